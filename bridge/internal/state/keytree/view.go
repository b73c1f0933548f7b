package keytree

// A View is an immutable snapshot of the keys with a prefix, and can be read without a lock. It shares the tree's
// leaves, which the tree copies before it changes them.
type View struct {
	prefix []byte
	leaves [][]byte
}

// View returns a snapshot of the keys that begin with a prefix. It copies no keys, and so takes only a few nanoseconds
// for each leaf.
func (t *Tree) View(prefix []byte) View {
	v := View{prefix: prefix}
	if t.keyCount == 0 {
		return v
	}
	for bi, li := t.findLeaf(prefix); bi < len(t.blocks); bi, li = t.nextLeaf(bi, li) {
		l := &t.blocks[bi][li]
		if len(v.leaves) > 0 && !beginsWith(l.b, prefix) {
			break
		}
		l.shared = true
		v.leaves = append(v.leaves, l.b)
	}
	return v
}

// ViewKeys returns a View of those of the given keys that the tree has. The caller passes them sorted.
func (t *Tree) ViewKeys(keys ...[]byte) (v View) {
	for _, key := range keys {
		if value := t.Get(key); value != nil {
			v.leaves = append(v.leaves, appendEntry(nil, 0, key, encodedBytes{b: value}))
		}
	}
	return v
}

// All yields the keys in order, with their values. Both are valid only until the next key.
func (v View) All(yield func(key, value []byte) bool) {
	for it := v.Iterator(); it.Next(); {
		if !yield(it.Entry()) {
			return
		}
	}
}
