package recordbatch

import (
	"testing"

	"github.com/tidewire/tidewire/bridge/port"
)

func TestSizes(t *testing.T) {
	first, commit, last := newBatch(5, "a", "b", "c").bytes(t), marker(8, 4, 1).bytes(t), newBatch(20, "d", "e").bytes(t)
	old := legacySet{magic: 1, attrs: codecGzip, records: newBatch(5, "a", "b", "c").records}.bytes(t)
	all := string(first) + string(commit) + string(last)
	for name, c := range map[string]struct {
		raw                     string
		batches, bytes, offsets int
	}{
		"nothing":                 {"", 0, 0, 0},
		"from inside a batch":     {string(first), 1, len(first), 3},
		"a marker and a hole":     {all, 2, len(all), 17},
		"a batch that was cut":    {all[:len(all)-10], 2, len(all), 17},
		"a header that was cut":   {all[:len(all)-len(last)+lastDeltaAt], 1, len(all) - len(last), 4},
		"a wrapper of old format": {string(old), 1, len(old), 2},
	} {
		want := port.BatchSizes{Batches: float64(c.batches), Bytes: float64(c.bytes), Offsets: float64(c.offsets)}
		if got := Sizes([]byte(c.raw), 6); got != want {
			t.Errorf("%s: got %+v, want %+v", name, got, want)
		}
	}
}
