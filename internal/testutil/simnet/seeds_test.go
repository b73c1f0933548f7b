package simnet

import (
	"fmt"
	"maps"
	"slices"
	"testing"
)

func TestSeedRange(t *testing.T) {
	for selection, want := range map[string][2]uint64{"": {1, 3}, "7": {7, 7}, "5-100": {5, 100}} {
		first, last, ok := seedRange(selection, 3)
		if !ok || [2]uint64{first, last} != want {
			t.Errorf("%q selects %d-%d (%v), want %v", selection, first, last, ok, want)
		}
	}
	for _, selection := range []string{"x", "7-", "-7", "7-5"} {
		_, _, ok := seedRange(selection, 3)
		if ok {
			t.Errorf("%q was accepted", selection)
		}
	}
}

func TestCommitsSelectEachSeed(t *testing.T) {
	selected := map[uint64]bool{}
	for commit := range 50 {
		first, last, ok := seedRange(fmt.Sprintf("commit:%040x", commit), 4)
		if !ok || first != last {
			t.Fatalf("a commit selects %d-%d (%v)", first, last, ok)
		}
		selected[first] = true
	}
	if !slices.Equal(slices.Sorted(maps.Keys(selected)), []uint64{1, 2, 3, 4}) {
		t.Errorf("commits select %v", selected)
	}
}
