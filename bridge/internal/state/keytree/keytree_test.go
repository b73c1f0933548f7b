package keytree

import (
	"bytes"
	"fmt"
	"maps"
	"math/bits"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"testing"
)

func put(tree *Tree, key, value []byte) (was string) {
	tree.Update(key, func(old []byte) []byte { was = string(old); return value })
	return was
}

// checkView compares a view with the keys of a map that have its prefix.
func checkView(t *testing.T, v View, prefix string, want map[string]string) {
	t.Helper()
	keys := slices.DeleteFunc(slices.Sorted(maps.Keys(want)), func(key string) bool { return !strings.HasPrefix(key, prefix) })
	i := 0
	for key, value := range v.All {
		if i >= len(keys) || string(key) != keys[i] || string(value) != want[keys[i]] {
			t.Fatalf("entry %d under %.50q is %.50q = %q; there are %d", i, prefix, key, value, len(keys))
		}
		i++
	}
	if i != len(keys) {
		t.Fatalf("%d keys under %.50q, want %d", i, prefix, len(keys))
	}
	checkSubsets(t, v, keys, want)
}

// checkSubsets deals the keys of a view out to subsets of very different sizes, and compares each with what it was
// dealt.
func checkSubsets(t *testing.T, v View, keys []string, values map[string]string) {
	t.Helper()
	var subsets [8]Subset
	var dealt [8][]string
	r := rand.New(rand.NewPCG(uint64(len(keys)), 0))
	for it, i := v.Iterator(), 0; it.Next(); i++ {
		to := min(bits.TrailingZeros64(r.Uint64()), len(subsets)-1)
		subsets[to].Add(&it)
		dealt[to] = append(dealt[to], keys[i]+"="+values[keys[i]])
	}
	for i, s := range subsets {
		var got []string
		v.Each(s, func(key, value []byte) bool { got = append(got, string(key)+"="+string(value)); return true })
		if !slices.Equal(got, dealt[i]) {
			t.Fatalf("subset %d has %.50q, want %.50q", i, got, dealt[i])
		}
	}
}

// check compares a tree with a map, and checks that Len and Bytes agree with the tree's leaves.
func check(t *testing.T, tree *Tree, want map[string]string) {
	t.Helper()
	checkView(t, tree.View(nil), "", want)
	if tree.Len() != len(want) {
		t.Fatalf("Len is %d, want %d", tree.Len(), len(want))
	}
	held := blockHeaderBytes * int64(cap(tree.blocks))
	for _, b := range tree.blocks {
		held += leafStructBytes * int64(cap(b))
		for _, leaf := range b {
			held += int64(cap(leaf.b))
			if len(leaf.b) == 0 {
				t.Fatal("a leaf is empty")
			}
		}
	}
	if tree.Bytes() != held {
		t.Fatalf("Bytes is %d, the leaves have %d", tree.Bytes(), held)
	}
}

// randomKey returns a random key. Many of the keys share a prefix, and some are larger than a leaf.
func randomKey(r *rand.Rand) []byte {
	switch r.IntN(20) {
	case 0:
		return bytes.Repeat([]byte{byte(r.IntN(3))}, r.IntN(4))
	case 1:
		return []byte(strings.Repeat("long", r.IntN(800)) + fmt.Sprint(r.IntN(4)))
	case 2:
		return fmt.Appendf(nil, "%c", r.IntN(1000))
	case 3, 4, 5, 6, 7, 8, 9, 10:
		return []byte(nearUUID(r) + "/" + nearUUID(r))
	}
	return fmt.Appendf(nil, "customer-%d/order-%03d", r.IntN(9), r.IntN(900))
}

func randomUUID(r *rand.Rand) string {
	return fmt.Sprintf("%08x-%04x-4%03x-%04x-%012x", r.Uint32(), r.IntN(1<<16), r.IntN(1<<12), r.IntN(1<<16), r.Uint64()>>16)
}

// nearUUID returns one of four UUIDs, often truncated, in upper case, or with one character replaced. So two keys may
// begin to differ at any character of a UUID.
func nearUUID(r *rand.Rand) string {
	uuid := []byte(randomUUID(rand.New(rand.NewPCG(r.Uint64N(4), 0))))
	switch r.IntN(6) {
	case 0:
		uuid = bytes.ToUpper(uuid)
	case 1:
		uuid = uuid[:r.IntN(len(uuid))]
	case 2, 3:
		const others = "-/09afAFg"
		uuid[r.IntN(len(uuid))] = others[r.IntN(len(others))]
	}
	return string(uuid)
}

// After random changes a tree must equal a map, an earlier view must equal an earlier copy of the map, and the
// serialized leaves must load into an equal tree.
func TestTreeIsLikeAMap(t *testing.T) {
	for seed := range uint64(6) {
		r := rand.New(rand.NewPCG(seed, 1))
		tree, want := new(Tree), map[string]string{}
		for phase := range 8 {
			prefix := randomKey(r)
			prefix = prefix[:r.IntN(len(prefix)+1)]
			view, then := tree.View(prefix), maps.Clone(want)
			removes := []int{1, 9, 5, 10}[phase%4] // This many of ten operations delete a key.
			for range 2000 {
				key, value := randomKey(r), ""
				if got := tree.Get(key); string(got) != want[string(key)] {
					t.Fatalf("seed %d: Get(%.50q) is %q", seed, key, got)
				}
				if r.IntN(10) >= removes {
					value = strings.Repeat(fmt.Sprint(r.IntN(1000)), 1+r.IntN(3)*r.IntN(3)*r.IntN(20))
					value += strings.Repeat(nearUUID(r), r.IntN(3))
				}
				if was := put(tree, key, []byte(value)); was != want[string(key)] {
					t.Fatalf("seed %d: Change(%.50q) finds %q", seed, key, was)
				}
				if want[string(key)] = value; value == "" {
					delete(want, string(key))
				}
			}
			checkView(t, view, string(prefix), then)
			check(t, tree, want)
			if phase%3 == 0 {
				loaded := new(Tree)
				for leaf := range tree.View(nil).Leaves {
					if err := loaded.Load(leaf); err != nil {
						t.Fatal(err)
					}
				}
				tree = loaded
				check(t, tree, want)
			}
		}
		for key, value := range want {
			checkView(t, tree.ViewKeys([]byte(key)), "", map[string]string{key: value})
			put(tree, []byte(key), nil)
		}
		check(t, tree, nil)
	}
}

func FuzzTree(f *testing.F) {
	f.Add([]byte("\x03abc\x13abd\x83abc"))
	f.Add(bytes.Repeat([]byte("\x0fcustomer/order-1\x0fcustomer/order-2\x8fcustomer/order-1"), 40))
	f.Fuzz(func(t *testing.T, ops []byte) {
		tree, want := new(Tree), map[string]string{}
		if tree.Load(ops) == nil { // If Load accepts the input, the result must be a valid tree.
			for key, value := range tree.View(nil).All {
				want[string(key)] = string(value)
			}
		}
		for len(ops) > 0 {
			remove, n := ops[0] >= 0x80, min(int(ops[0]&0x7f), len(ops)-1)
			key := ops[1 : 1+n]
			if n > 100 { // This makes the key longer than a leaf.
				key = bytes.Repeat(key, 20)
			}
			if ops = ops[1+n:]; remove {
				put(tree, key, nil)
				delete(want, string(key))
				continue
			}
			want[string(key)] = fmt.Sprint(len(ops))
			put(tree, key, []byte(want[string(key)]))
		}
		check(t, tree, want)
	})
}

// fiveBytes is a value that takes six bytes together with its length.
var fiveBytes = []byte("12345")

// The memory for each key decides how many keys fit into a node. This test limits it for typical kinds of keys, and
// checks that Tree.Bytes agrees with the heap.
func TestBytesPerKey(t *testing.T) {
	const n = 50_000
	for _, kind := range []struct {
		name string
		most int64
		key  func(i int) []byte
	}{
		{"order-00000042", 15, func(i int) []byte { return fmt.Appendf(nil, "order-%08d", i) }},
		{"customer/order", 34, func(i int) []byte { return fmt.Appendf(nil, "%d/order-%08d", uint32(i)*2654435761%20000, i) }},
		{"UUID", 29, func(i int) []byte { return []byte(randomUUID(rand.New(rand.NewPCG(uint64(i), 0)))) }},
		{"UUID/UUID", 33, func(i int) []byte {
			return []byte(randomUUID(rand.New(rand.NewPCG(uint64(i%1000), 1))) + "/" + randomUUID(rand.New(rand.NewPCG(uint64(i), 0))))
		}},
	} {
		var before, after runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&before)
		tree := new(Tree)
		for i := range n {
			put(tree, kind.key(i), fiveBytes)
		}
		runtime.GC()
		runtime.ReadMemStats(&after)
		heap := int64(after.HeapAlloc) - int64(before.HeapAlloc)
		t.Logf("%s: %d bytes a key, %d on the heap", kind.name, tree.Bytes()/n, heap/n)
		if tree.Bytes()/n > kind.most || heap > tree.Bytes()*11/10 {
			t.Errorf("%s: %d bytes a key, %d on the heap; want at most %d", kind.name, tree.Bytes()/n, heap/n, kind.most)
		}
		runtime.KeepAlive(tree)
	}
}

// Keys that expire in the order in which they were added must not leave empty leaves behind. A huge
// key must not be copied each time another key is added next to it.
func TestEmptyLeavesAreRemoved(t *testing.T) {
	tree := new(Tree)
	key := func(i int) []byte { return fmt.Appendf(nil, "event-%09d", i) }
	for i := range 100_000 {
		put(tree, key(i), fiveBytes)
		if old := i - 1000; old >= 0 && old%100 != 0 {
			put(tree, key(old), nil)
		}
	}
	if tree.Bytes() > 40*int64(tree.Len()) {
		t.Errorf("%d keys take %d bytes", tree.Len(), tree.Bytes())
	}
	put(tree, []byte("event-000050000a"+strings.Repeat("x", 4<<20)), fiveBytes)
	for i := range 50_000 { // If each insert copied the huge key, this loop would copy 200 GB.
		put(tree, fmt.Appendf(nil, "event-000050000b%06d", 50_000-i), fiveBytes)
	}
}

func BenchmarkPut(b *testing.B) {
	r := rand.New(rand.NewPCG(1, 1))
	tree := new(Tree)
	var key []byte
	for b.Loop() {
		key = fmt.Appendf(key[:0], "order-%08d", r.IntN(1_000_000))
		put(tree, key, fiveBytes)
	}
}

func BenchmarkPutUUID(b *testing.B) {
	r := rand.New(rand.NewPCG(1, 1))
	keys := make([][]byte, 1_000_000)
	for i := range keys {
		keys[i] = []byte(randomUUID(r))
	}
	tree := new(Tree)
	for i := 0; b.Loop(); i++ {
		put(tree, keys[i%len(keys)], fiveBytes)
	}
}
