package keyindex

import (
	"slices"
	"testing"

	"github.com/tidewire/tidewire/bridge/port"
)

func TestListWithinARange(t *testing.T) {
	c := newRandomIndex(1, false, 1, 3*maxRangeKeys)
	c.write(2000, 3*maxRangeKeys)
	list := func(m *View, q Query) (keys []string) {
		t.Helper()
		if _, err := m.List(q, func(key []byte, _ Row) { keys = append(keys, string(key)) }); err != nil {
			t.Fatal(err)
		}
		return keys
	}
	for _, prefix := range []string{"", "0/", "1/"} {
		for _, within := range []port.KeyRange{{High: []byte("0/101")}, {Low: []byte("1/99")}, {Low: []byte("0/99")}, {High: []byte("1/101")}} {
			q := Query{From: 1000, TombstonesFrom: 1000, Limit: 1 << 20}
			want := slices.DeleteFunc(list(c.ViewPrefix([]byte(prefix)), q), func(key string) bool { return !within.Contains([]byte(key)) })
			q.Within = within
			if len(want) < 1000 {
				q.Limit = 1000 // The keys outside a short range must not count against the limit.
			}
			if got := list(c.ViewRange([]byte(prefix), within), q); !slices.Equal(got, want) {
				t.Errorf("%q within %q: %d keys, want %d", prefix, within, len(got), len(want))
			}
		}
	}
}
