package config

import (
	"runtime/debug"
	"testing"

	"github.com/rs/zerolog"
)

func TestLimitMemory(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(-1))
	total := memory()
	if total == 0 {
		t.Fatal("the memory of this machine is unknown")
	}
	for _, tc := range []struct{ budget, want int64 }{
		{1 << 20, total / 5 * 4},
		{2 * total, 2*total + total/2},
	} {
		c := Config{CacheBytes: tc.budget, Log: zerolog.Nop()}
		c.LimitMemory()
		if got := debug.SetMemoryLimit(-1); got != tc.want {
			t.Errorf("budget %d: limit %d, want %d", tc.budget, got, tc.want)
		}
	}
	t.Setenv("GOMEMLIMIT", "123MiB")
	before := debug.SetMemoryLimit(-1)
	c := Config{CacheBytes: 1 << 20, Log: zerolog.Nop()}
	if c.LimitMemory(); debug.SetMemoryLimit(-1) != before {
		t.Error("GOMEMLIMIT was overridden")
	}
}
