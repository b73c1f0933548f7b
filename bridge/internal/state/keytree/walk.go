package keytree

import "slices"

// Forward calls f with each key in order, starting at from, until f returns false. The key is valid only
// during the call, and f must not change the tree.
func (t *Tree) Forward(from []byte, f func(key, value []byte) bool) {
	if t.n == 0 {
		return
	}
	bi, li := t.find(from)
	at, _ := seek(t.blocks[bi][li].b, from)
	for key := []byte(nil); bi < len(t.blocks); bi, li = t.after(bi, li) {
		leaf := t.blocks[bi][li].b
		prefix, first := head(leaf)
		key = append(key[:0], prefix...)
		for at = max(at, first); at < len(leaf); {
			rest, value, end := entry(leaf, at)
			key = append(key[:len(prefix)], rest...)
			if !f(key, value) {
				return
			}
			at = end
		}
		at = 0
	}
}

// Backward is Forward in the opposite order. It starts at the last key that is less than before, or at
// the very last if before is nil.
func (t *Tree) Backward(before []byte, f func(key, value []byte) bool) {
	if t.n == 0 {
		return
	}
	bi := len(t.blocks) - 1
	li := len(t.blocks[bi]) - 1
	end := len(t.blocks[bi][li].b)
	if before != nil {
		bi, li = t.find(before)
		end, _ = seek(t.blocks[bi][li].b, before)
	}
	var key []byte
	var entries []int // a leaf can be read only forward
	for {
		leaf := t.blocks[bi][li].b
		prefix, at := head(leaf)
		for entries = entries[:0]; at < end; _, _, at = entry(leaf, at) {
			entries = append(entries, at)
		}
		key = append(key[:0], prefix...)
		for _, at := range slices.Backward(entries) {
			rest, value, _ := entry(leaf, at)
			key = append(key[:len(prefix)], rest...)
			if !f(key, value) {
				return
			}
		}
		li--
		if li < 0 {
			bi--
			if bi < 0 {
				return
			}
			li = len(t.blocks[bi]) - 1
		}
		end = len(t.blocks[bi][li].b)
	}
}
