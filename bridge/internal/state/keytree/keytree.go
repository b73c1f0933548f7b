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
	blocks   [][]leaf // in blocks of at most maxLeavesPerBlock
	keyCount int
	bytes    int64
	scratch  []byte // in which Change unpacks a value
}

type leaf struct {
	b              []byte
	shared         bool      // a View has b, so a change must copy it
	firstKeyPrefix keyPrefix // of its first key
}

// A keyPrefix has the first bytes of a key, filled up with zeros. Most steps of a search compare only these,
// which avoids a CPU cache miss for the leaf's bytes.
type keyPrefix [7]byte

func newLeaf(b []byte) leaf {
	l := leaf{b: b}
	if len(b) > 0 { // a leaf without entries is about to be removed
		var scratch [stackBufferSize]byte
		copy(l.firstKeyPrefix[:], firstKey(b, scratch[:]))
	}
	return l
}

func (s *keyPrefix) asUint64() uint64 {
	return uint64(binary.BigEndian.Uint32(s[:]))<<32 | uint64(binary.BigEndian.Uint32(s[3:]))
}

const (
	maxLeafBytes      = 1 << 10 // bytes; a leaf with a single key may have more
	minLeafBytes      = maxLeafBytes / 8
	maxLeavesPerBlock = 256
	leafStructBytes   = 32 // size of a leaf in its block
	blockHeaderBytes  = 24
)

// Len returns the number of keys.
func (t *Tree) Len() int { return t.keyCount }

// Bytes returns how much memory the tree uses.
func (t *Tree) Bytes() int64 { return t.bytes }

// Get returns the value of a key, or nil. It is valid until the tree changes.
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

// Update replaces the value of a key by what f makes of it. An empty value means that there is no
// such key. The result of f must not share memory with its argument.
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

// insert adds a new key at its place in a leaf.
func (t *Tree) insert(bi, li int, p seekResult, key []byte, value encodedBytes) {
	t.keyCount++
	b := t.blocks[bi][li].b
	// The key may also go to the start of the next leaf. That is better than copying a huge one.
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
		if next := entryAt(b, p.at); p.sharedWithNext > next.shared { // it has more in common with the new key than with the one before
			var suffixBuf [stackBufferSize]byte
			entries = appendEntry(entries, p.sharedWithNext, next.suffix.decode(suffixBuf[:])[p.sharedWithNext-next.shared:], next.value)
			end = next.end
		}
	}
	t.replaceAndSplit(bi, li, p.at, end, entries)
}

// replaceAndSplit replaces the bytes [at, end) of a leaf by some entries.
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

// remove removes the entry at an index of a leaf, which has a key.
func (t *Tree) remove(bi, li, at int, key []byte) {
	t.keyCount--
	b := t.blocks[bi][li].b
	e := entryAt(b, at)
	end := e.end
	var by []byte
	if end < len(b) {
		if next := entryAt(b, end); next.shared > e.shared { // it leaves out bytes that only the removed entry has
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
	case len(b) < minLeafBytes && len(t.blocks)+len(t.blocks[0]) > 2: // there is another leaf
		t.removeLeaf(bi, li)
		for c := (cursor{leaf: b}); c.next(); { // move the remaining keys to the leaves next to it
			t.Update(c.key, func([]byte) []byte { return c.value })
			t.keyCount--
		}
	}
}

// findLeaf returns the leaf in which a key is, or would be: the last one whose first key is not
// greater, or else the first leaf.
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

// nextLeaf returns the next leaf. After the last one, bi is the number of blocks.
func (t *Tree) nextLeaf(bi, li int) (int, int) {
	if li+1 < len(t.blocks[bi]) {
		return bi, li + 1
	}
	return bi + 1, 0
}

// previousLeaf returns the previous leaf. Before the first one, bi is negative.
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
		// Keys are often added in order. Then nothing more is added to the left leaf, so leave it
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

// replaceBlocks replaces some blocks by others, which have the same leaves, and updates t.bytes.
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

// removeLeaf removes a leaf. If its block has become small, it is merged with the next one.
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
