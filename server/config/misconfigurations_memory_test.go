package config

import (
	"strconv"
	"strings"
	"testing"
)

// GOMEMLIMIT does not make a cache smaller, so the warning does not depend on it.
func TestCheckWarnsOfCacheBeyondTheMemory(t *testing.T) {
	total := memory()
	if total == 0 {
		t.Fatal("the memory of this machine is unknown")
	}
	t.Setenv("GOMEMLIMIT", "1GiB")
	for cacheBytes, want := range map[int64]string{total / 2: "", total / 10 * 7: "leaves too little", 2 * total: "does not fit"} {
		setEnv(t, map[string]string{"TIDEWIRE_LISTEN": "127.0.0.1:8080", "TIDEWIRE_CACHE_BYTES": strconv.FormatInt(cacheBytes, 10)})
		var out strings.Builder
		faults, err := Check(&out)
		if err != nil || faults != (want != "") || !strings.Contains(out.String(), want) || strings.Contains(out.String(), "TIDEWIRE_CACHE_BYTES") != faults {
			t.Errorf("%d of %d bytes: want %q; faults: %v, %v\n%s", cacheBytes, total, want, faults, err, &out)
		}
	}
}
