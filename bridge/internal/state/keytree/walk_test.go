package keytree

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
)

func TestWalks(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	var tree Tree
	var keys []string
	for _, size := range []int{0, 1, 100, 60_000} { // The largest tree has several blocks.
		for len(keys) < size {
			keys = append(keys, fmt.Sprintf("%x", r.Uint64()))
			put(&tree, []byte(keys[len(keys)-1]), fiveBytes)
		}
		slices.Sort(keys)
		befores := [][]byte{nil, {}, []byte("8"), []byte("z")}
		for range min(size, 5) {
			befores = append(befores, []byte(keys[r.IntN(size)]))
		}
		for _, before := range befores {
			n, _ := slices.BinarySearch(keys, string(before))
			if before == nil {
				n = size
			}
			var got []string
			tree.Backward(before, func(key, _ []byte) bool { got = append(got, string(key)); return true })
			if slices.Reverse(got); !slices.Equal(got, keys[:n]) {
				t.Errorf("%d of %d keys are before %q, want %d", len(got), size, before, n)
			}
			tree.Forward(before, func(key, _ []byte) bool { got = append(got, string(key)); return true })
			if before != nil && !slices.Equal(got, keys) {
				t.Errorf("%d of %d keys are before %q or from there on", len(got), size, before)
			}
		}
	}
}
