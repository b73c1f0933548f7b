package keytree

import (
	"bytes"
	"encoding/binary"
	"math/bits"
)

// A leaf is one byte slice without pointers, so the garbage collector does not scan it. It has one entry for each key,
// in key order. Keys are prefix-compressed: an entry omits the bytes that its key shares with the previous key.
//
//	size     uvarint   the number of bytes that follow in this entry
//	shared   uvarint   the length of the omitted prefix; 0 in the first entry
//	header   uvarint   the length of suffix times 4, plus the flags suffixPacked and valuePacked
//	suffix   bytes     the rest of the key, plain or packed (uuid.go)
//	value    bytes     the value, plain or packed

const (
	suffixPacked = 1 << iota
	valuePacked
	flagBits = iota
)

// stackBufferSize is the size of temporary buffers on the stack. Few keys and values are longer, so most need no
// allocation.
const stackBufferSize = 128

// An entry is one parsed key and value of a leaf. shared is the length of the prefix that it omits.
type entry struct {
	shared        int
	suffix, value encodedBytes
	end           int // end is the byte offset of the next entry in the leaf.
}

func uvarint(b []byte, at int) (n, end int) {
	if b[at] < 0x80 {
		return int(b[at]), at + 1
	}
	v, width := binary.Uvarint(b[at:])
	return int(v), at + width
}

func uvarintLen(n int) int { return (bits.Len(uint(n)|1) + 6) / 7 }

// entryAt parses the entry that begins at byte at of a leaf.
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

// key returns the entry's full key. It builds that from the previous key, whose memory it overwrites.
func (e *entry) key(before []byte) []byte { return e.suffix.appendTo(before[:e.shared]) }

// appendEntry appends an encoded entry. Its key consists of the first shared bytes of the previous key, followed by
// rest.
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

// firstKey returns the first key of a leaf. If the key is packed, it is decoded into scratch.
func firstKey(leaf, scratch []byte) []byte { return entryAt(leaf, 0).suffix.decode(scratch) }

// lastKey returns the last key of a leaf. It builds the key in scratch if it fits.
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

// A seekResult says where a key is in a leaf, or where it would be inserted.
type seekResult struct {
	at    int  // at is the byte offset of the first entry whose key is not less than the key, or else the leaf's length.
	found bool // found means that the entry there has exactly the key.
	// These are the lengths of the prefixes that the key shares with the entry before at, and with the entry that
	// begins at at.
	sharedWithPrevious, sharedWithNext int
}

// seek finds the position of a key in a leaf. It decodes few keys, because the length of an entry's omitted prefix
// usually decides the comparison. If the entry shares more bytes with its predecessor than the sought key does, it is
// less than the sought key. If it shares fewer, it is greater.
func seek(leaf, key []byte) (p seekResult) {
	var scratch [stackBufferSize]byte
	for p.at < len(leaf) {
		// This is a fast path for the first case of the switch below, when both varints are single bytes.
		if size, shared := leaf[p.at], leaf[p.at+1]; size|shared < 0x80 && int(shared) > p.sharedWithPrevious {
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
	at         int    // at is the byte offset of the next entry.
	key, value []byte // These belong to the current entry, and are valid until next is called again.
	scratch    []byte // Packed values are decoded into this buffer.
}

// reset positions the cursor in a leaf, so that next reads the first key that is not less than from.
func (c *cursor) reset(leaf, from []byte) {
	c.leaf = leaf
	c.at = 0
	if len(from) > 0 {
		p := seek(leaf, from)
		c.at = p.at
		// These bytes include the prefix that the next entry omits.
		c.key = append(c.key[:0], from[:p.sharedWithPrevious]...)
	}
}

// next reads the next entry, and reports whether there was one.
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

// allocate concatenates the parts into a new slice. Unlike with make, the capacity of the slice includes the bytes by
// which the allocator rounds up, so Tree.bytes counts the memory that is really used.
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
