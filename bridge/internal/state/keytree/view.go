package keytree

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"
)

// A View has the keys with a prefix as they were at one moment. It shares its memory with the tree
// until that changes, and needs no lock.
type View struct {
	prefix []byte
	leaves [][]byte
}

// View returns the keys that begin with a prefix. It takes a few nanoseconds for each kilobyte of
// them.
func (t *Tree) View(prefix []byte) View {
	v := View{prefix: prefix}
	if t.n == 0 {
		return v
	}
	for bi, li := t.find(prefix); bi < len(t.blocks); bi, li = t.after(bi, li) {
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
			leaf := append(binary.AppendUvarint(nil, uint64(len(key))), key...)
			v.leaves = append(v.leaves, appendEntry(leaf, nil, value))
		}
	}
	return v
}

// beginsWith reports whether a leaf's first key has a prefix.
func beginsWith(leaf, prefix []byte) bool {
	own, at := head(leaf)
	if len(own) >= len(prefix) {
		return bytes.HasPrefix(own, prefix)
	}
	first, _, _ := entry(leaf, at)
	return bytes.HasPrefix(prefix, own) && bytes.HasPrefix(first, prefix[len(own):])
}

// All yields the keys in order, with their values. A key is valid only until the next one.
func (v View) All(yield func(key, value []byte) bool) {
	var key []byte
	for i, leaf := range v.leaves {
		prefix, at := head(leaf)
		if i == 0 {
			at, _ = seek(leaf, v.prefix)
		}
		key = append(key[:0], prefix...)
		for last := i == len(v.leaves)-1; at < len(leaf); {
			rest, value, end := entry(leaf, at)
			key = append(key[:len(prefix)], rest...)
			if last && !bytes.HasPrefix(key, v.prefix) || !yield(key, value) {
				return
			}
			at = end
		}
	}
}

// Leaves returns the memory of a View of all keys, for Load. The caller must not change it.
func (v View) Leaves() [][]byte { return v.leaves }

// ErrMalformed means that bytes are not the next leaf of a tree.
var ErrMalformed = errors.New("malformed leaf of a tree of keys")

// Load adds a copy of a leaf from Leaves after all keys of the tree.
func (t *Tree) Load(leaf []byte) error {
	fields := 0
	for at := 0; at < len(leaf); fields++ {
		n, w := binary.Uvarint(leaf[at:])
		if w <= 0 || n > uint64(len(leaf)-at-w) || n == 0 && fields > 0 && fields%2 == 0 {
			return ErrMalformed
		}
		at += w + int(n)
	}
	if fields < 3 || fields%2 == 0 {
		return ErrMalformed
	}
	prefix, at := head(leaf)
	before, _, at := entry(leaf, at)
	if t.n > 0 && bytes.Compare(t.lastKey(), slices.Concat(prefix, before)) >= 0 {
		return ErrMalformed
	}
	for at < len(leaf) {
		rest, _, end := entry(leaf, at)
		if bytes.Compare(before, rest) >= 0 {
			return ErrMalformed
		}
		before, at = rest, end
	}
	t.appendLeaf(append(room(len(leaf)), leaf...), fields/2)
	return nil
}

func (t *Tree) lastKey() []byte {
	block := t.blocks[len(t.blocks)-1]
	leaf := block[len(block)-1].b
	prefix, at := head(leaf)
	var rest []byte
	for at < len(leaf) {
		rest, _, at = entry(leaf, at)
	}
	return slices.Concat(prefix, rest)
}
