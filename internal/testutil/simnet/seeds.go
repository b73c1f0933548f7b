package simnet

import (
	"hash/crc32"
	"os"
	"strconv"
	"strings"
	"testing"
)

// Seeds runs a test with each seed from 1 to few, each in its own bubble. TIDEWIRE_TEST_STORM
// selects other seeds: 7, or 1-1000, or commit:HASH for the one of the few that the hash selects.
func Seeds(t *testing.T, few uint64, test func(t *testing.T, seed uint64)) {
	selection := os.Getenv("TIDEWIRE_TEST_STORM")
	first, last, ok := seedRange(selection, few)
	if !ok {
		t.Fatalf("TIDEWIRE_TEST_STORM=%q: want a seed, such as 7, a range, such as 1-1000, or commit:HASH", selection)
	}
	for seed := first; seed <= last; seed++ {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			t.Parallel()
			Bubble(t, func(t *testing.T) { test(t, seed) })
		})
	}
}

func seedRange(selection string, few uint64) (first, last uint64, ok bool) {
	if selection == "" {
		return 1, few, true
	}
	if strings.HasPrefix(selection, "commit:") {
		seed := 1 + uint64(crc32.ChecksumIEEE([]byte(selection)))%few
		return seed, seed, true
	}
	from, to, isRange := strings.Cut(selection, "-")
	if !isRange {
		to = from
	}
	first, firstErr := strconv.ParseUint(from, 10, 64)
	last, lastErr := strconv.ParseUint(to, 10, 64)
	return first, last, firstErr == nil && lastErr == nil && first <= last
}
