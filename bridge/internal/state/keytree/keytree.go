// Package keytree is a sorted in-memory map for millions of keys with short values. It saves memory by prefix
// compression of the keys, and by storing UUIDs in binary.
package keytree

import (
	"bytes"
	"encoding/binary"
	"slices"
	"sort"
)

// A Tree is a sorted map from keys to short values. The zero Tree is empty. Several goroutines may call Get at the same
// time, but not while one changes the tree or takes a View.
//
// It is a B+ tree of fixed depth: a list of blocks, each of which is a list of leaves. A leaf stores about a kilobyte
// of keys and values (leaf.go). No leaf and no block is empty. In this package, bi is the index of a block and li the
// index of a leaf within that block.
type Tree struct {
	blocks   [][]leaf // Each block has at most maxLeavesPerBlock leaves.
	keyCount int
	bytes    int64
	scratch  []byte // Update decodes packed values into this buffer.
}

// A leaf is a sorted sequence of encoded entries. leaf.go describes the encoding.
type leaf struct {
	b              []byte
	shared         bool      // shared is set once a View refers to b. A change must then copy b first (copy-on-write).
	firstKeyPrefix keyPrefix // firstKeyPrefix has the first bytes of the leaf's first key.
}

// A keyPrefix has the first bytes of a key, padded with zeros. Most steps of a binary search compare only these
// prefixes, which avoids a CPU cache miss on the bytes of the leaf.
type keyPrefix [7]byte

func newLeaf(b []byte) leaf {
	l := leaf{b: b}
	if len(b) > 0 { // An empty leaf has no first key. It is about to be removed.
		var scratch [stackBufferSize]byte
		copy(l.firstKeyPrefix[:], firstKey(b, scratch[:]))
	}
	return l
}

// asUint64 returns a number that sorts in the same order as the prefix.
func (s *keyPrefix) asUint64() uint64 {
	return uint64(binary.BigEndian.Uint32(s[:]))<<32 | uint64(binary.BigEndian.Uint32(s[3:]))
}

const (
	maxLeafBytes      = 1 << 10 // A leaf is split above this size, unless it has only one key.
	minLeafBytes      = maxLeafBytes / 8
	maxLeavesPerBlock = 256
	leafStructBytes   = 32 // This is the size of the leaf struct, for memory accounting.
	blockHeaderBytes  = 24
)

// Len returns the number of keys.
func (t *Tree) Len() int { return t.keyCount }

// Bytes returns how much memory the tree uses.
func (t *Tree) Bytes() int64 { return t.bytes }

// Get returns the value of a key, or nil. The value is valid until the tree changes.
func (t *Tree) Get(key []byte) []byte {
	if t.keyCount == 0 {
		return nil
	}
	bi, li := t.findLeaf(key)
	b := t.blocks[bi][li].b
	p := seek(b, key)
	if !p.found {
		return nil
	}
	return entryAt(b, p.at).value.decode(nil)
}

// Update calls f with the value of a key, or with nil if the key is absent, and stores the result. An empty result
// deletes the key. The result of f must not share memory with its argument.
func (t *Tree) Update(key []byte, f func(old []byte) []byte) {
	var valueBuf, entryBuf [stackBufferSize]byte
	if t.keyCount == 0 {
		if value := f(nil); len(value) > 0 {
			t.appendLeaf(allocate(appendEntry(entryBuf[:0], 0, key, pack(valueBuf[:0], value))), 1)
		}
		return
	}
	bi, li := t.findLeaf(key)
	b := t.blocks[bi][li].b
	p := seek(b, key)
	if !p.found {
		if value := f(nil); len(value) > 0 {
			t.insert(bi, li, p, key, pack(valueBuf[:0], value))
		}
		return
	}
	e := entryAt(b, p.at)
	old := e.value.decode(t.scratch)
	if e.value.packed && cap(old) <= maxLeafBytes {
		t.scratch = old
	}
	switch value := f(old); {
	case bytes.Equal(value, old):
	case len(value) == 0:
		t.remove(bi, li, p.at, key)
	default:
		t.replaceAndSplit(bi, li, p.at, e.end, appendEntry(entryBuf[:0], e.shared, key[e.shared:], pack(valueBuf[:0], value)))
	}
}

// insert adds a new key to a leaf, at the position that seek has found.
func (t *Tree) insert(bi, li int, p seekResult, key []byte, value encodedBytes) {
	t.keyCount++
	b := t.blocks[bi][li].b
	// A key that belongs at the end of an oversized leaf can just as well go to the start of the next leaf. That avoids
	// copying the oversized one.
	if p.at == len(b) && len(b) > maxLeafBytes {
		if nb, nl := t.nextLeaf(bi, li); nb < len(t.blocks) && len(t.blocks[nb][nl].b) < len(b) {
			bi, li, b = nb, nl, t.blocks[nb][nl].b
			p = seek(b, key)
		}
	}
	var scratch [2 * stackBufferSize]byte
	entries := appendEntry(scratch[:0], p.sharedWithPrevious, key[p.sharedWithPrevious:], value)
	end := p.at
	if p.at < len(b) {
		if next := entryAt(b, p.at); p.sharedWithNext > next.shared {
			// The next key shares a longer prefix with the new key than with its old predecessor, so its entry is
			// encoded again.
			var suffixBuf [stackBufferSize]byte
			entries = appendEntry(entries, p.sharedWithNext, next.suffix.decode(suffixBuf[:])[p.sharedWithNext-next.shared:], next.value)
			end = next.end
		}
	}
	t.replaceAndSplit(bi, li, p.at, end, entries)
}

// replaceAndSplit replaces the bytes [at, end) of a leaf by encoded entries, and splits the leaf if it has become too
// large.
func (t *Tree) replaceAndSplit(bi, li, at, end int, entries []byte) {
	if b := t.replace(bi, li, at, end, entries); len(b) > maxLeafBytes {
		t.split(bi, li)
	}
}

// replace replaces the bytes [at, end) of a leaf, and returns the leaf's new bytes.
func (t *Tree) replace(bi, li, at, end int, by []byte) []byte {
	l := &t.blocks[bi][li]
	size := len(l.b) - (end - at) + len(by)
	switch {
	case l.shared || size > cap(l.b) || size < cap(l.b)/2:
		t.setLeaf(bi, li, allocate(l.b[:at], by, l.b[end:]))
	case at == 0:
		*l = newLeaf(slices.Replace(l.b, at, end, by...))
	case size == len(l.b):
		copy(l.b[at:], by)
	default:
		l.b = slices.Replace(l.b, at, end, by...)
	}
	return l.b
}

func (t *Tree) setLeaf(bi, li int, b []byte) {
	t.bytes += int64(cap(b) - cap(t.blocks[bi][li].b))
	t.blocks[bi][li] = newLeaf(b)
}

// remove deletes the entry that begins at byte at of a leaf. key is the full key of that entry.
func (t *Tree) remove(bi, li, at int, key []byte) {
	t.keyCount--
	b := t.blocks[bi][li].b
	e := entryAt(b, at)
	end := e.end
	var by []byte
	if end < len(b) {
		if next := entryAt(b, end); next.shared > e.shared {
			// The next entry omits prefix bytes that only the removed entry stores, so it is encoded again with them.
			var suffixBuf, entryBuf [stackBufferSize]byte
			rest := next.suffix.appendTo(append(suffixBuf[:0], key[e.shared:next.shared]...))
			by = appendEntry(entryBuf[:0], e.shared, rest, next.value)
			end = next.end
		}
	}
	b = t.replace(bi, li, at, end, by)
	switch {
	case len(b) == 0:
		t.removeLeaf(bi, li)
	case len(b) < minLeafBytes && len(t.blocks)+len(t.blocks[0]) > 2:
		// The leaf has become too small, and it is not the only leaf of the tree.
		t.removeLeaf(bi, li)
		for c := (cursor{leaf: b}); c.next(); { // Its remaining keys are inserted into the neighbouring leaves.
			t.Update(c.key, func([]byte) []byte { return c.value })
			t.keyCount--
		}
	}
}

// findLeaf returns the leaf that contains a key or would contain it. That is the last leaf whose first key is not
// greater than the key, or the tree's first leaf if there is none.
func (t *Tree) findLeaf(key []byte) (bi, li int) {
	var s keyPrefix
	copy(s[:], key)
	own := s.asUint64()
	after := func(l *leaf) bool {
		first := l.firstKeyPrefix.asUint64()
		return first > own || first == own && beginsAfter(l.b, key)
	}
	bi = max(sort.Search(len(t.blocks), func(i int) bool { return after(&t.blocks[i][0]) })-1, 0)
	block := t.blocks[bi]
	return bi, max(sort.Search(len(block), func(i int) bool { return after(&block[i]) })-1, 0)
}

// nextLeaf returns the indexes of the following leaf. After the last leaf, bi is the number of blocks.
func (t *Tree) nextLeaf(bi, li int) (int, int) {
	if li+1 < len(t.blocks[bi]) {
		return bi, li + 1
	}
	return bi + 1, 0
}

// previousLeaf returns the indexes of the preceding leaf. Before the first leaf, bi is negative.
func (t *Tree) previousLeaf(bi, li int) (int, int) {
	switch {
	case li > 0:
		return bi, li - 1
	case bi > 0:
		return bi - 1, len(t.blocks[bi-1]) - 1
	}
	return -1, 0
}

// split divides a leaf that is too large into two, unless it has only one key.
func (t *Tree) split(bi, li int) {
	b := t.blocks[bi][li].b
	half := len(b) / 2
	if bi == len(t.blocks)-1 && li == len(t.blocks[bi])-1 {
		// Keys are often inserted in ascending order. The left half then gets no more keys, so the split leaves it
		// almost full.
		half = len(b) * 9 / 10
	}
	last, cut := 0, 0
	for cut < half {
		last = cut
		cut = entryAt(b, cut).end
	}
	if cut == len(b) {
		cut = last
	}
	if cut == 0 {
		return
	}
	var keyBuf, entryBuf [stackBufferSize]byte
	first := entryAt(b, cut)
	whole := appendEntry(entryBuf[:0], 0, lastKey(b[:first.end], keyBuf[:]), first.value)
	t.setLeaf(bi, li, allocate(b[:cut]))
	t.insertLeaf(bi, li+1, allocate(whole, b[first.end:]))
}

// appendLeaf adds a leaf with n keys after all others.
func (t *Tree) appendLeaf(b []byte, n int) {
	if len(t.blocks) == 0 {
		t.replaceBlocks(0, 0, nil)
	}
	t.keyCount += n
	last := len(t.blocks) - 1
	t.insertLeaf(last, len(t.blocks[last]), b)
}

func (t *Tree) insertLeaf(bi, li int, b []byte) {
	block := slices.Insert(t.blocks[bi], li, newLeaf(b))
	t.bytes += int64(cap(b)) + leafStructBytes*int64(cap(block)-cap(t.blocks[bi]))
	t.blocks[bi] = block
	if n := len(block); n > maxLeavesPerBlock {
		t.replaceBlocks(bi, bi+1, slices.Clone(block[:n/2]), slices.Clone(block[n/2:]))
	}
}

// replaceBlocks replaces the blocks [from, to) by blocks that contain the same leaves, and updates the memory count.
func (t *Tree) replaceBlocks(from, to int, by ...[]leaf) {
	for _, b := range t.blocks[from:to] {
		t.bytes -= leafStructBytes * int64(cap(b))
	}
	t.bytes -= blockHeaderBytes * int64(cap(t.blocks))
	t.blocks = slices.Replace(t.blocks, from, to, by...)
	t.bytes += blockHeaderBytes * int64(cap(t.blocks))
	for _, b := range by {
		t.bytes += leafStructBytes * int64(cap(b))
	}
}

// removeLeaf removes a leaf. If its block has become small, the block is merged with a neighbour.
func (t *Tree) removeLeaf(bi, li int) {
	b := t.blocks[bi]
	t.bytes -= int64(cap(b[li].b))
	b = slices.Delete(b, li, li+1)
	t.blocks[bi] = b
	switch {
	case len(b) == 0:
		t.replaceBlocks(bi, bi+1)
	case len(b) < maxLeavesPerBlock/8 && len(t.blocks) > 1:
		bi = min(bi, len(t.blocks)-2)
		if len(t.blocks[bi])+len(t.blocks[bi+1]) <= maxLeavesPerBlock {
			t.replaceBlocks(bi, bi+2, slices.Concat(t.blocks[bi], t.blocks[bi+1]))
		}
	}
}
