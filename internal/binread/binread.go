// Package binread reads the varints and byte strings of Tidewire's own binary formats, from a slice or from a stream.
// After the first failure both readers return zero values, so a decoder checks for a failure once, at its end.
package binread

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io"
)

// A Slice reads from memory. The slices that it returns share that memory.
type Slice struct {
	rest      []byte
	hasFailed bool
}

// Of returns a reader of b.
func Of(b []byte) Slice { return Slice{rest: b} }

// Len returns the number of unread bytes, which is 0 after a failure.
func (r *Slice) Len() int { return len(r.rest) }

// Failed reports whether a value was missing or malformed, or Fail was called.
func (r *Slice) Failed() bool { return r.hasFailed }

// Fail ends the reading. A decoder calls it for a value that its format does not allow.
func (r *Slice) Fail() { r.rest, r.hasFailed = nil, true }

// Uvarint reads what binary.AppendUvarint wrote.
func (r *Slice) Uvarint() uint64 {
	v, n := binary.Uvarint(r.rest)
	if n <= 0 {
		r.Fail()
		return 0
	}
	r.rest = r.rest[n:]
	return v
}

// Varint reads what binary.AppendVarint wrote.
func (r *Slice) Varint() int64 {
	v, n := binary.Varint(r.rest)
	if n <= 0 {
		r.Fail()
		return 0
	}
	r.rest = r.rest[n:]
	return v
}

// Byte reads one byte.
func (r *Slice) Byte() byte {
	if len(r.rest) == 0 {
		r.Fail()
		return 0
	}
	v := r.rest[0]
	r.rest = r.rest[1:]
	return v
}

// Next reads n bytes. It returns nil if there are fewer.
func (r *Slice) Next(n uint64) []byte {
	if n > uint64(len(r.rest)) {
		r.Fail()
		return nil
	}
	v := r.rest[:n:n]
	r.rest = r.rest[n:]
	return v
}

// Count reads the number of items that follow, of at least size bytes each. It fails if they cannot fit into the
// unread bytes, so the caller may allocate by the result.
func (r *Slice) Count(size int) int {
	n := r.Uvarint()
	if n > uint64(len(r.rest)/size) {
		r.Fail()
		return 0
	}
	return int(n)
}

// A Stream reads from a connection. It cannot see where the input ends, so each number has a limit.
type Stream struct {
	*bufio.Reader
	// Malformed is the error for a number above its limit, so that each protocol names itself.
	Malformed error
	// Err is the first failure.
	Err error
}

// Number reads a uvarint of at most limit.
func (r *Stream) Number(limit uint64) uint64 {
	if r.Err != nil {
		return 0
	}
	n, err := binary.ReadUvarint(r.Reader)
	if err == nil && n > limit {
		err = fmt.Errorf("%w: %d, at most %d", r.Malformed, n, limit)
	}
	if err != nil {
		r.Err = err
		return 0
	}
	return n
}

// Fill reads len(b) bytes into b, and returns b.
func (r *Stream) Fill(b []byte) []byte {
	if r.Err == nil {
		_, r.Err = io.ReadFull(r.Reader, b)
	}
	return b
}
