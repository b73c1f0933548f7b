package keytree

import (
	"bytes"
	"slices"
)

// Forward calls f with each key in order, starting at from, until f returns false. Key and value are valid
// only during the call, and f must not change the tree.
func (t *Tree) Forward(from []byte, f func(key, value []byte) bool) {
	if t.keyCount == 0 {
		return
	}
	var c cursor
	for bi, li := t.findLeaf(from); bi < len(t.blocks); bi, li = t.nextLeaf(bi, li) {
		for c.reset(t.blocks[bi][li].b, from); c.next(); {
			if !f(c.key, c.value) {
				return
			}
		}
		from = nil
	}
}

// Backward is like Forward, but visits the keys in descending order. It starts at the last key that is less than
// before, or at the last key of the tree if before is nil.
func (t *Tree) Backward(before []byte, f func(key, value []byte) bool) {
	if t.keyCount == 0 {
		return
	}
	bi := len(t.blocks) - 1
	li := len(t.blocks[bi]) - 1
	if before != nil {
		bi, li = t.findLeaf(before)
	}
	// Prefix compression allows a leaf to be read only forward, so its keys and values are collected first.
	type span struct{ key, value, end int }
	var spans []span
	var all []byte
	var c cursor
	for ; bi >= 0; bi, li = t.previousLeaf(bi, li) {
		spans = spans[:0]
		all = all[:0]
		for c.reset(t.blocks[bi][li].b, nil); c.next() && (before == nil || bytes.Compare(c.key, before) < 0); {
			spans = append(spans, span{len(all), len(all) + len(c.key), len(all) + len(c.key) + len(c.value)})
			all = append(append(all, c.key...), c.value...)
		}
		for _, s := range slices.Backward(spans) {
			if !f(all[s.key:s.value:s.value], all[s.value:s.end:s.end]) {
				return
			}
		}
		before = nil
	}
}
