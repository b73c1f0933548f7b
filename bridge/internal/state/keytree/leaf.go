package keytree

import (
	"bytes"
	"encoding/binary"
	"math/bits"
)

// The bytes of a leaf have no pointers, so the garbage collector does not search them. They have an
// entry for each key, in order. An entry leaves out all that its key has in common with the key before it:
//
//	size      uvarint   the number of bytes that follow in this entry
//	shared    uvarint   the number of bytes that are left out; 0 in the first entry
//	form      uvarint   the length of rest, times 4, and the bits suffixPacked and valuePacked
//	rest                the end of the key, as a text (uuid.go)
//	value               a text too

const (
	suffixPacked = 1 << iota
	valuePacked
	flagBits = iota
)

// stackBufferSize is a length that few keys and values exceed. Buffers of this size are on the stack.
const stackBufferSize = 128

type entry struct {
	shared        int
	suffix, value encodedBytes
	end           int // the index of the next entry in the leaf
}

func uvarint(b []byte, at int) (n, end int) {
	if b[at] < 0x80 {
		return int(b[at]), at + 1
	}
	v, width := binary.Uvarint(b[at:])
	return int(v), at + width
}

func uvarintLen(n int) int { return (bits.Len(uint(n)|1) + 6) / 7 }

// entryAt returns the entry at an index of a leaf.
func entryAt(leaf []byte, at int) (e entry) {
	size, at := uvarint(leaf, at)
	e.end = at + size
	e.shared, at = uvarint(leaf, at)
	header, at := uvarint(leaf, at)
	value := at + header>>flagBits
	e.suffix = encodedBytes{leaf[at:value], header&suffixPacked != 0}
	e.value = encodedBytes{leaf[value:e.end], header&valuePacked != 0}
	return e
}

// key turns the key before the entry into the entry's own, in place.
func (e *entry) key(before []byte) []byte { return e.suffix.appendTo(before[:e.shared]) }

// appendEntry appends an entry for a key that ends with rest.
func appendEntry(b []byte, shared int, rest []byte, value encodedBytes) []byte {
	var scratch [stackBufferSize]byte
	end := pack(scratch[:0], rest)
	header := len(end.b) << flagBits
	if end.packed {
		header |= suffixPacked
	}
	if value.packed {
		header |= valuePacked
	}
	b = binary.AppendUvarint(b, uint64(uvarintLen(shared)+uvarintLen(header)+len(end.b)+len(value.b)))
	b = binary.AppendUvarint(b, uint64(shared))
	b = binary.AppendUvarint(b, uint64(header))
	return append(append(b, end.b...), value.b...)
}

// firstKey returns the first key of a leaf. It unpacks it into room if it must.
func firstKey(leaf, scratch []byte) []byte { return entryAt(leaf, 0).suffix.decode(scratch) }

// lastKey returns the last key of a leaf, in room if it fits.
func lastKey(leaf, scratch []byte) []byte {
	key := scratch[:0]
	for at := 0; at < len(leaf); {
		e := entryAt(leaf, at)
		key = e.key(key)
		at = e.end
	}
	return key
}

// beginsAfter reports whether a leaf's first key is greater than a key.
func beginsAfter(leaf, key []byte) bool {
	var scratch [stackBufferSize]byte
	return bytes.Compare(firstKey(leaf, scratch[:]), key) > 0
}

// beginsWith reports whether a leaf's first key has a prefix.
func beginsWith(leaf, prefix []byte) bool {
	var scratch [stackBufferSize]byte
	return bytes.HasPrefix(firstKey(leaf, scratch[:]), prefix)
}

// A seekResult is where a key is in a leaf, or belongs.
type seekResult struct {
	at    int  // the index of the first entry that is not less than the key, or the leaf's length
	found bool // that entry has the key
	// How many bytes the key has in common with the key of the entry before at, and with that of the entry at it.
	sharedWithPrevious, sharedWithNext int
}

// seek finds the place of a key. It reads few of the leaf's keys: one that shares more with its predecessor than
// the sought key does is less than the sought key, and one that shares less is greater.
func seek(leaf, key []byte) (p seekResult) {
	var scratch [stackBufferSize]byte
	for p.at < len(leaf) {
		if size, shared := leaf[p.at], leaf[p.at+1]; size|shared < 0x80 && int(shared) > p.sharedWithPrevious { // as below, but quicker
			p.at += 1 + int(size)
			continue
		}
		e := entryAt(leaf, p.at)
		wanted := key[p.sharedWithPrevious:]
		switch {
		case e.shared > p.sharedWithPrevious:
		case e.shared < p.sharedWithPrevious:
			p.sharedWithNext = e.shared
			return p
		case len(wanted) > 0 && len(e.suffix.b) > 0 && e.suffix.firstByte() < wanted[0]:
		default:
			rest := e.suffix.decode(scratch[:])
			n := commonPrefixLen(rest, wanted)
			if n == len(wanted) || n < len(rest) && rest[n] > wanted[n] {
				p.found = n == len(rest)
				p.sharedWithNext = p.sharedWithPrevious + n
				return p
			}
			p.sharedWithPrevious += n
		}
		p.at = e.end
	}
	return p
}

// A cursor reads the entries of a leaf in order.
type cursor struct {
	leaf       []byte
	at         int    // the index of the next entry
	key, value []byte // of the last entry; valid until the next
	scratch    []byte // for values that are packed
}

// reset makes the cursor read a leaf, from the first key that is not less than from.
func (c *cursor) reset(leaf, from []byte) {
	c.leaf = leaf
	c.at = 0
	if len(from) > 0 {
		p := seek(leaf, from)
		c.at = p.at
		c.key = append(c.key[:0], from[:p.sharedWithPrevious]...) // has all that the next entry leaves out
	}
}

// next reads an entry, and reports whether there was one.
func (c *cursor) next() bool {
	if c.at == len(c.leaf) {
		return false
	}
	e := entryAt(c.leaf, c.at)
	c.at = e.end
	c.key = e.key(c.key)
	c.value = e.value.decode(c.scratch)
	if e.value.packed {
		c.scratch = c.value
	}
	return true
}

func commonPrefixLen(a, b []byte) int {
	n := min(len(a), len(b))
	for i := range n {
		if a[i] != b[i] {
			return i
		}
	}
	return n
}

// allocate returns the parts as one slice. Unlike with make, its capacity includes the bytes by which the
// allocator rounds up. So Tree.bytes counts the memory that is really used.
func allocate(parts ...[]byte) []byte {
	n := 0
	for _, part := range parts {
		n += len(part)
	}
	b := append([]byte(nil), make([]byte, n)...)[:0]
	for _, part := range parts {
		b = append(b, part...)
	}
	return b
}
