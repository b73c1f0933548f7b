package keytree

import (
	"bytes"
	"encoding/binary"
)

// An Iterator reads the keys of a View in order. Unlike View.All, it can stop and continue later.
type Iterator struct {
	view   View
	leaves int // leaves is how many leaves the cursor has entered.
	at     int // at is the byte offset of the current entry in its leaf.
	cursor cursor
}

// Iterator returns an iterator that is before the view's first key.
func (v View) Iterator() Iterator { return Iterator{view: v} }

// Next moves to the next key, and reports whether there is one.
func (it *Iterator) Next() bool {
	c, v := &it.cursor, &it.view
	for c.at == len(c.leaf) {
		switch it.leaves {
		case len(v.leaves):
			return false
		case 0:
			c.reset(v.leaves[0], v.prefix)
		default:
			c.reset(v.leaves[it.leaves], nil)
		}
		it.leaves++
	}
	it.at = c.at
	c.next()
	if it.leaves == len(v.leaves) && !bytes.HasPrefix(c.key, v.prefix) {
		c.at = len(c.leaf)
		return false
	}
	return true
}

// Entry returns the current key and its value. Both are valid only until the next call of Next.
func (it *Iterator) Entry() (key, value []byte) { return it.cursor.key, it.cursor.value }

// A Subset selects some keys of a View. It stores only where they are, so a key takes two or three bytes, however long
// it is. The zero Subset is empty.
type Subset struct {
	// places has two uvarints for each key: how many leaves it is after the previous key, and its byte offset in its leaf.
	places   []byte
	lastLeaf int
}

// Add adds the current key of an iterator, which must be greater than the keys that the subset has.
func (s *Subset) Add(it *Iterator) {
	leaf := it.leaves - 1
	s.places = binary.AppendUvarint(binary.AppendUvarint(s.places, uint64(leaf-s.lastLeaf)), uint64(it.at))
	s.lastLeaf = leaf
}

// Each yields the keys of a subset of the view in order, with their values, which are valid only until the next key. It
// returns false if yield has. Its time depends on the size of the subset, and not on that of the view.
func (v View) Each(s Subset, yield func(key, value []byte) bool) bool {
	var c cursor
	for i, leaf := 0, 0; i < len(s.places); {
		var distance, at int
		distance, i = uvarint(s.places, i)
		at, i = uvarint(s.places, i)
		if distance > 0 || c.leaf == nil {
			leaf += distance
			c.reset(v.leaves[leaf], nil)
		}
		c.skipTo(at)
		c.next()
		if !yield(c.key, c.value) {
			return false
		}
	}
	return true
}

// skipTo moves the cursor forward, so that next reads the entry at a byte offset. It decodes only the entries that
// contribute to that entry's key: those that omit a shorter prefix than all entries after them.
func (c *cursor) skipTo(target int) {
	type skipped struct{ at, shared int }
	contributors := make([]skipped, 0, 16)
	for at := c.at; at <= target; {
		size, body := uvarint(c.leaf, at)
		shared, _ := uvarint(c.leaf, body)
		for len(contributors) > 0 && contributors[len(contributors)-1].shared >= shared {
			contributors = contributors[:len(contributors)-1]
		}
		contributors = append(contributors, skipped{at, shared})
		at = body + size
	}
	for _, s := range contributors[:len(contributors)-1] {
		e := entryAt(c.leaf, s.at)
		c.key = e.key(c.key)
	}
	c.at = target
}
