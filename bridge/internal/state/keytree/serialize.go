package keytree

import (
	"bytes"
	"encoding/binary"
	"errors"
)

// Leaves are saved on disk and sent to other nodes in a simpler format than the one in memory. All releases read it:
//
//	the prefix that all keys of the leaf share; then for each key in order: the rest of the key, the value
//
// Each field is preceded by its length as a uvarint.

func appendField(b, field []byte) []byte {
	return append(binary.AppendUvarint(b, uint64(len(field))), field...)
}

// cutField returns the first field of b and what follows it. ok is false if b does not begin with a field.
func cutField(b []byte) (field, rest []byte, ok bool) {
	n, width := binary.Uvarint(b)
	if width <= 0 || n > uint64(len(b)-width) {
		return nil, nil, false
	}
	end := width + int(n)
	return b[width:end], b[end:], true
}

// Leaves yields each leaf in its serialized format, which Load reads. The View must have all keys of its tree. The
// yielded bytes are valid only until the next leaf.
func (v View) Leaves(yield func(saved []byte) bool) {
	var c cursor
	var saved []byte
	for _, leaf := range v.leaves {
		c.reset(leaf, nil)
		c.next()
		prefix := len(c.key)
		for at := c.at; at < len(leaf); {
			e := entryAt(leaf, at)
			prefix = min(prefix, e.shared)
			at = e.end
		}
		saved = appendField(saved[:0], c.key[:prefix])
		for more := true; more; more = c.next() {
			saved = appendField(appendField(saved, c.key[prefix:]), c.value)
		}
		if !yield(saved) {
			return
		}
	}
}

// ErrMalformed means that the bytes given to Load are not a serialized leaf, or that its keys are out of order.
var ErrMalformed = errors.New("malformed leaf of a tree of keys")

// Load appends a serialized leaf, as Leaves yields it, to the tree. Its keys must be greater than all keys of the tree.
// After an error the tree is unchanged.
func (t *Tree) Load(saved []byte) error {
	prefix, fields, ok := cutField(saved)
	if !ok || len(fields) == 0 {
		return ErrMalformed
	}
	var leafBuf [2 * maxLeafBytes]byte
	var scratch [stackBufferSize]byte
	leaf := leafBuf[:0]
	var before []byte // before is the previous key without the leaf's prefix.
	n := 0
	for ; len(fields) > 0; n++ {
		rest, after, ok := cutField(fields)
		if !ok {
			return ErrMalformed
		}
		var value []byte
		value, fields, ok = cutField(after)
		switch shared := commonPrefixLen(before, rest); {
		case !ok || len(value) == 0:
			return ErrMalformed
		case n == 0:
			var key [stackBufferSize]byte
			leaf = appendEntry(leaf, 0, append(append(key[:0], prefix...), rest...), pack(scratch[:0], value))
		case bytes.Compare(before[shared:], rest[shared:]) >= 0:
			return ErrMalformed
		default:
			leaf = appendEntry(leaf, len(prefix)+shared, rest[shared:], pack(scratch[:0], value))
		}
		before = rest
	}
	return t.appendKeys(leaf, n)
}

// appendKeys copies a leaf with n keys to the end of the tree. It merges it into the last leaf if both fit into one,
// because each leaf has a memory overhead, and a serialized leaf of UUIDs shrinks to less than half when it is packed.
func (t *Tree) appendKeys(leaf []byte, n int) error {
	if t.keyCount == 0 {
		t.appendLeaf(allocate(leaf), n)
		return nil
	}
	bi := len(t.blocks) - 1
	li := len(t.blocks[bi]) - 1
	last := t.blocks[bi][li].b
	var firstBuf, lastBuf, entryBuf [stackBufferSize]byte
	first := entryAt(leaf, 0)
	key := first.suffix.decode(firstBuf[:])
	before := lastKey(last, lastBuf[:])
	switch shared := commonPrefixLen(before, key); {
	case bytes.Compare(before, key) >= 0:
		return ErrMalformed
	case len(last)+len(leaf) > maxLeafBytes:
		t.appendLeaf(allocate(leaf), n)
	default:
		t.setLeaf(bi, li, allocate(last, appendEntry(entryBuf[:0], shared, key[shared:], first.value), leaf[first.end:]))
		t.keyCount += n
	}
	return nil
}
