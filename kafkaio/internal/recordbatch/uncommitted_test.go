package recordbatch

import (
	"slices"
	"testing"

	"github.com/tidewire/tidewire/bridge"
)

func TestSkipUncommitted(t *testing.T) {
	const controlCommit = 1
	open := newBatch(5, "a", "b").txn(1).bytes(t)
	other := newBatch(7, "c").txn(2).bytes(t)
	damaged := slices.Clone(other)
	damaged[len(damaged)-1]++
	for name, c := range map[string]struct {
		raw       []byte
		next      bridge.Offset
		committed bool
	}{
		"nothing":                      {nil, 5, false},
		"two open transactions":        {slices.Concat(open, other), 8, false},
		"an aborted one":               {slices.Concat(open, other, marker(8, 2, controlAbort).bytes(t)), 9, false},
		"a committed one":              {slices.Concat(open, other, marker(8, 2, controlCommit).bytes(t)), 8, true},
		"a record outside transaction": {slices.Concat(open, newBatch(7, "c").bytes(t)), 7, true},
		"a batch before the offset":    {slices.Concat(newBatch(4, "z").bytes(t), open), 7, false},
		"a cut batch":                  {slices.Concat(open, other[:len(other)-1]), 7, false},
		"a damaged batch":              {slices.Concat(open, damaged), 7, true},
	} {
		if next, committed := SkipUncommitted(c.raw, 5); next != c.next || committed != c.committed {
			t.Errorf("%s: next %d, committed %t; want %d, %t", name, next, committed, c.next, c.committed)
		}
	}
}
