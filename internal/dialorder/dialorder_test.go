package dialorder

import (
	"slices"
	"strings"
	"testing"
)

func take(o *Order, count int) (addrs []string) {
	for range count {
		addrs = append(addrs, o.Next())
	}
	return addrs
}

func TestEachRoundTriesEachAddressOnce(t *testing.T) {
	all := []string{"a", "b", "c", "d"}
	tried := take(New(all, false), 400)
	for round := range slices.Chunk(tried, len(all)) {
		if !slices.Equal(slices.Sorted(slices.Values(round)), all) {
			t.Fatalf("a round has %v", round)
		}
	}
	if len(slices.Compact(tried)) != 400 {
		t.Error("an address was tried twice in a row")
	}
}

func TestHintsComeFirst(t *testing.T) {
	for _, c := range []struct {
		all     []string
		inOrder bool
		want    string
	}{
		{[]string{"a", "b"}, true, "x a a b a"},
		{[]string{"a", "b"}, false, "x a b a b"},
		{[]string{"a"}, false, "x a a a a"},
	} {
		o := New(c.all, c.inOrder)
		o.Hints = []string{"x", "a"}
		if got := strings.Join(take(o, 5), " "); got != c.want {
			t.Errorf("%v, in order %v: got %s, want %s", c.all, c.inOrder, got, c.want)
		}
	}
}
