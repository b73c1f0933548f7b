package simnet

import (
	"os"
	"strconv"
	"strings"
	"testing"
)

// Seeds runs a test with each seed from 1 to few, each in its own bubble. TIDEWIRE_TEST_STORM
// selects other seeds: 7, or 1-1000.
func Seeds(t *testing.T, few uint64, test func(t *testing.T, seed uint64)) {
	first, last := uint64(1), few
	if seeds := os.Getenv("TIDEWIRE_TEST_STORM"); seeds != "" {
		from, to, isRange := strings.Cut(seeds, "-")
		if !isRange {
			to = from
		}
		var err1, err2 error
		first, err1 = strconv.ParseUint(from, 10, 64)
		last, err2 = strconv.ParseUint(to, 10, 64)
		if err1 != nil || err2 != nil || last < first {
			t.Fatalf("TIDEWIRE_TEST_STORM=%q: want a seed, such as 7, or a range, such as 1-1000", seeds)
		}
	}
	for seed := first; seed <= last; seed++ {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			t.Parallel()
			Bubble(t, func(t *testing.T) { test(t, seed) })
		})
	}
}
