// Package keytree stores a few bytes for each of millions of keys in little memory.
package keytree

import (
	"bytes"
	"encoding/binary"
	"slices"
	"sort"
)

// A Tree is a sorted map from keys to short values. The zero Tree is empty. Several goroutines may
// call Get at the same time, but not while one changes the tree or takes a View.
//
// The keys are in leaves of about a kilobyte (leaf.go). No leaf and no block is empty.
type Tree struct {
	blocks [][]leaf // in blocks of at most maxLeaves
	n      int
	bytes  int64
}

type leaf struct {
	b      []byte
	shared bool  // a View has b, so a change must copy it
	start  start // of its first key
}

// A start has the first bytes of a key, filled up with zeros. Most steps of a search compare only these,
// which avoids a CPU cache miss for the leaf's bytes.
type start [7]byte

func newLeaf(b []byte) leaf {
	l := leaf{b: b}
	if prefix, at := head(b); at < len(b) { // a leaf without entries is about to be removed
		first, _ := field(b, at)
		copy(l.start[copy(l.start[:], prefix):], first)
	}
	return l
}

func (s *start) number() uint64 {
	return uint64(binary.BigEndian.Uint32(s[:]))<<32 | uint64(binary.BigEndian.Uint32(s[3:]))
}

const (
	maxLeaf    = 1 << 10 // bytes; a leaf with a single key may have more
	minLeaf    = maxLeaf / 8
	maxLeaves  = 256
	leafBytes  = 32 // size of a leaf in its block
	blockBytes = 24
)

// Len returns the number of keys.
func (t *Tree) Len() int { return t.n }

// Bytes returns how much memory the tree uses.
func (t *Tree) Bytes() int64 { return t.bytes }

// Get returns the value of a key, or nil. It is valid until the tree changes.
func (t *Tree) Get(key []byte) []byte {
	if t.n == 0 {
		return nil
	}
	bi, li := t.find(key)
	b := t.blocks[bi][li].b
	at, ok := seek(b, key)
	if !ok {
		return nil
	}
	_, value, _ := entry(b, at)
	return value
}

// Change replaces the value of a key by what f makes of it. An empty value means that there is no
// such key. The result of f must not share memory with its argument.
func (t *Tree) Change(key []byte, f func(old []byte) []byte) {
	if t.n == 0 {
		if value := f(nil); len(value) > 0 {
			t.appendLeaf(rewrite(key, 0, nil, appendEntry(nil, nil, value)), 1)
		}
		return
	}
	bi, li := t.find(key)
	b := t.blocks[bi][li].b
	at, had := seek(b, key)
	var old []byte
	end := at
	if had {
		_, old, end = entry(b, at)
	}
	switch value := f(old); {
	case bytes.Equal(value, old):
	case len(value) == 0:
		t.remove(bi, li, at, end)
	case had:
		t.put(bi, li, key, value, at, end)
	default:
		t.insert(bi, li, key, value, at)
	}
}

// insert adds a new key. at is its index in the leaf.
func (t *Tree) insert(bi, li int, key, value []byte, at int) {
	t.n++
	b := t.blocks[bi][li].b
	// The key may also go to the start of the next leaf. That is better than copying a huge one.
	if at == len(b) && len(b) > maxLeaf {
		if nb, nl := t.after(bi, li); nb < len(t.blocks) && len(t.blocks[nb][nl].b) < len(b) {
			bi, li, b = nb, nl, t.blocks[nb][nl].b
			at, _ = seek(b, key)
		}
	}
	if prefix, from := head(b); !bytes.HasPrefix(key, prefix) {
		n := common(prefix, key)
		b = rewrite(prefix[:n], 0, prefix[n:], b[from:])
		t.set(bi, li, b)
		at, _ = seek(b, key)
	}
	t.put(bi, li, key, value, at, at)
}

// put replaces the bytes [at, end) of a leaf by an entry. The key has the leaf's prefix.
func (t *Tree) put(bi, li int, key, value []byte, at, end int) {
	var small [128]byte
	prefix, _ := head(t.blocks[bi][li].b)
	if b := t.replace(bi, li, at, end, appendEntry(small[:0], key[len(prefix):], value)); len(b) > maxLeaf {
		t.split(bi, li)
	}
}

// replace replaces the bytes [at, end) of a leaf, and returns the leaf's new bytes.
func (t *Tree) replace(bi, li, at, end int, by []byte) []byte {
	l := &t.blocks[bi][li]
	if size := len(l.b) - (end - at) + len(by); l.shared || size > cap(l.b) || size < cap(l.b)/2 {
		t.set(bi, li, append(append(append(room(size), l.b[:at]...), by...), l.b[end:]...))
	} else if size == len(l.b) { // only a value changes
		copy(l.b[at:], by)
	} else {
		*l = newLeaf(slices.Replace(l.b, at, end, by...))
	}
	return l.b
}

func (t *Tree) set(bi, li int, b []byte) {
	t.bytes += int64(cap(b) - cap(t.blocks[bi][li].b))
	t.blocks[bi][li] = newLeaf(b)
}

// remove removes the entry [at, end) of a leaf.
func (t *Tree) remove(bi, li, at, end int) {
	t.n--
	b := t.replace(bi, li, at, end, nil)
	prefix, from := head(b)
	switch {
	case from == len(b):
		t.removeLeaf(bi, li)
	case len(b) < minLeaf && len(t.blocks)+len(t.blocks[0]) > 2: // there is another leaf
		t.removeLeaf(bi, li)
		for at := from; at < len(b); { // move the remaining keys to the leaves next to it
			rest, value, end := entry(b, at)
			t.Change(slices.Concat(prefix, rest), func([]byte) []byte { return value })
			t.n--
			at = end
		}
	}
}

// find returns the leaf in which a key is, or would be: the last one whose first key is not
// greater, or else the first leaf.
func (t *Tree) find(key []byte) (bi, li int) {
	var s start
	copy(s[:], key)
	own := s.number()
	after := func(l *leaf) bool {
		first := l.start.number()
		return first > own || first == own && beginsAfter(l.b, key)
	}
	bi = max(sort.Search(len(t.blocks), func(i int) bool { return after(&t.blocks[i][0]) })-1, 0)
	block := t.blocks[bi]
	return bi, max(sort.Search(len(block), func(i int) bool { return after(&block[i]) })-1, 0)
}

// after returns the next leaf. After the last one, bi is the number of blocks.
func (t *Tree) after(bi, li int) (int, int) {
	if li+1 < len(t.blocks[bi]) {
		return bi, li + 1
	}
	return bi + 1, 0
}

// split divides a leaf that is too large into two, unless it has only one key.
func (t *Tree) split(bi, li int) {
	b := t.blocks[bi][li].b
	prefix, from := head(b)
	half := from + (len(b)-from)/2
	if bi == len(t.blocks)-1 && li == len(t.blocks[bi])-1 {
		// Keys are often added in order. Then nothing more is added to the left leaf, so leave it
		// almost full.
		half = from + (len(b)-from)*9/10
	}
	last, cut := from, from
	for cut < half {
		last = cut
		_, _, cut = entry(b, cut)
	}
	if cut == len(b) {
		cut = last
	}
	if cut == from {
		return
	}
	t.set(bi, li, pack(prefix, b[from:cut]))
	t.insertLeaf(bi, li+1, pack(prefix, b[cut:]))
}

// appendLeaf adds a leaf with n keys after all others.
func (t *Tree) appendLeaf(b []byte, n int) {
	if len(t.blocks) == 0 {
		t.replaceBlocks(0, 0, nil)
	}
	t.n += n
	last := len(t.blocks) - 1
	t.insertLeaf(last, len(t.blocks[last]), b)
}

func (t *Tree) insertLeaf(bi, li int, b []byte) {
	block := slices.Insert(t.blocks[bi], li, newLeaf(b))
	t.bytes += int64(cap(b)) + leafBytes*int64(cap(block)-cap(t.blocks[bi]))
	t.blocks[bi] = block
	if n := len(block); n > maxLeaves {
		t.replaceBlocks(bi, bi+1, slices.Clone(block[:n/2]), slices.Clone(block[n/2:]))
	}
}

// replaceBlocks replaces some blocks by others, which have the same leaves, and updates t.bytes.
func (t *Tree) replaceBlocks(from, to int, by ...[]leaf) {
	for _, b := range t.blocks[from:to] {
		t.bytes -= leafBytes * int64(cap(b))
	}
	t.bytes -= blockBytes * int64(cap(t.blocks))
	t.blocks = slices.Replace(t.blocks, from, to, by...)
	t.bytes += blockBytes * int64(cap(t.blocks))
	for _, b := range by {
		t.bytes += leafBytes * int64(cap(b))
	}
}

// removeLeaf removes a leaf. If its block has become small, it is merged with the next one.
func (t *Tree) removeLeaf(bi, li int) {
	b := t.blocks[bi]
	t.bytes -= int64(cap(b[li].b))
	b = slices.Delete(b, li, li+1)
	t.blocks[bi] = b
	switch {
	case len(b) == 0:
		t.replaceBlocks(bi, bi+1)
	case len(b) < maxLeaves/8 && len(t.blocks) > 1:
		bi = min(bi, len(t.blocks)-2)
		if len(t.blocks[bi])+len(t.blocks[bi+1]) <= maxLeaves {
			t.replaceBlocks(bi, bi+2, slices.Concat(t.blocks[bi], t.blocks[bi+1]))
		}
	}
}
