package keytree

import (
	"bytes"
	"encoding/binary"
	"math"
	"slices"
)

// The bytes of a leaf have no pointers, so the garbage collector does not search them. They have
// the common prefix of the leaf's keys only once:
//
//	prefix, then for each key in order: the rest of the key, value
//
// Each of these fields is preceded by its length, a uvarint.

// head returns the common prefix of a leaf's keys, and the index of the first entry.
func head(leaf []byte) (prefix []byte, from int) {
	n, w := binary.Uvarint(leaf)
	from = w + int(n)
	return leaf[w:from], from
}

// entry returns the entry at an index of a leaf, and the index of the next one.
func entry(leaf []byte, at int) (rest, value []byte, end int) {
	rest, at = field(leaf, at)
	value, end = field(leaf, at)
	return rest, value, end
}

func field(leaf []byte, at int) (_ []byte, end int) {
	n, w := uint64(leaf[at]), 1
	if n >= 0x80 {
		n, w = binary.Uvarint(leaf[at:])
	}
	end = at + w + int(n)
	return leaf[at+w : end], end
}

func appendEntry(b, rest, value []byte) []byte {
	b = append(binary.AppendUvarint(b, uint64(len(rest))), rest...)
	return append(binary.AppendUvarint(b, uint64(len(value))), value...)
}

// beginsAfter reports whether a leaf's first key is greater than a key.
func beginsAfter(leaf, key []byte) bool {
	prefix, at := head(leaf)
	if n := common(prefix, key); n < len(prefix) {
		return n == len(key) || prefix[n] > key[n]
	}
	first, _, _ := entry(leaf, at)
	return bytes.Compare(first, key[len(prefix):]) > 0
}

// seek returns the index of a key's entry in a leaf, or the index at which to insert it.
func seek(leaf, key []byte) (at int, ok bool) {
	prefix, at := head(leaf)
	if n := common(prefix, key); n < len(prefix) {
		if n == len(key) || prefix[n] > key[n] {
			return at, false
		}
		return len(leaf), false
	}
	rest := key[len(prefix):]
	for at = skip(leaf, at, rest); at < len(leaf); {
		var r []byte
		var end int
		if n := int(leaf[at]); n < 0x80 && leaf[at+1+n] < 0x80 { // as entry does, without its calls
			r, end = leaf[at+1:at+1+n], at+2+n+int(leaf[at+1+n])
		} else {
			r, _, end = entry(leaf, at)
		}
		if n := common(r, rest); n == len(rest) || n < len(r) && r[n] > rest[n] {
			return at, n == len(r)
		}
		at = end
	}
	return at, false
}

// skip passes short entries whose first 8 bytes show that they are before a key. Unlike a comparison of
// single bytes it has no branch that the processor mispredicts.
func skip(leaf []byte, at int, rest []byte) int {
	var first [8]byte
	copy(first[:], rest)
	own := binary.BigEndian.Uint64(first[:])
	for at+9 <= len(leaf) {
		n := int(leaf[at])
		if n >= 0x80 || leaf[at+1+n] >= 0x80 || binary.BigEndian.Uint64(leaf[at+1:])&^(math.MaxUint64>>(8*uint(n))) >= own {
			break
		}
		at += 2 + n + int(leaf[at+1+n])
	}
	return at
}

func common(a, b []byte) int {
	n := min(len(a), len(b))
	for i := range n {
		if a[i] != b[i] {
			return i
		}
	}
	return n
}

// room returns an empty slice for n bytes. Unlike with make, its capacity includes the bytes by which the
// allocator rounds up. So t.bytes counts the memory that is really used.
func room(n int) []byte { return append([]byte(nil), make([]byte, n)...)[:0] }

// pack makes a new leaf from some entries of a leaf with this prefix.
func pack(prefix, entries []byte) []byte {
	first, _, _ := entry(entries, 0)
	last := first
	for at := 0; at < len(entries); {
		last, _, at = entry(entries, at)
	}
	n := common(first, last) // the entries are sorted, so all of them start with these bytes
	return rewrite(slices.Concat(prefix, first[:n]), n, nil, entries)
}

// rewrite makes a leaf from entries. From the front of each entry's key it cuts as many bytes as lose says,
// and puts the bytes of more in their place.
func rewrite(prefix []byte, lose int, more, entries []byte) []byte {
	leaf := binary.AppendUvarint(make([]byte, 0, 2*maxLeaf), uint64(len(prefix)))
	leaf = append(leaf, prefix...)
	key := append(make([]byte, 0, 64), more...)
	for at := 0; at < len(entries); {
		rest, value, end := entry(entries, at)
		key = append(key[:len(more)], rest[lose:]...)
		leaf = appendEntry(leaf, key, value)
		at = end
	}
	return append(room(len(leaf)), leaf...)
}
