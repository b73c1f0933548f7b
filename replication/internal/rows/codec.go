// Package rows carries the records of lists from a voter to an edge node, on connections of their own.
// With gRPC that took a quarter of a list's CPU time, and live records waited behind them.
//
// A connection has one call at a time. Numbers are uvarints, and a text follows its length:
//
//	request  topic, bytes, number of wants; for each: partition, epoch, seqno, number of offsets, the offsets
//	answer   0, then for each want: looked, length of its rows; then the rows
//	         1 (bridge.ErrNoCopy) or 2 (another error), then a text
package rows

import (
	"bufio"
	"encoding/binary"
	"errors"
	"math"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/binread"
	"github.com/tidewire/tidewire/internal/bufpool"
)

const (
	// maxNumbers limits the wants and offsets of a request together. A run of a list has 256 records.
	maxNumbers = 4096
	maxText    = 4096
	// maxRows limits the bytes of an answer. It has a few megabytes at most, plus one record.
	maxRows = 32 << 20
)

// The first number of an answer.
const (
	answered = iota
	noCopy
	failed
)

var errMalformed = errors.New("malformed call for rows")

type request struct {
	topic string
	bytes int
	wants []bridge.RowsWanted
}

// A refusal is the error of the voter's service.
type refusal struct {
	text   string
	noCopy bool
}

func (e *refusal) Error() string        { return e.text }
func (e *refusal) Is(target error) bool { return e.noCopy && target == bridge.ErrNoCopy }

func appendNumbers(b []byte, numbers ...uint64) []byte {
	for _, n := range numbers {
		b = binary.AppendUvarint(b, n)
	}
	return b
}

func appendText(b []byte, text string) []byte {
	text = text[:min(len(text), maxText)]
	return append(appendNumbers(b, uint64(len(text))), text...)
}

func appendRequest(b []byte, r request) []byte {
	b = appendNumbers(appendText(b, r.topic), uint64(r.bytes), uint64(len(r.wants)))
	for _, w := range r.wants {
		b = appendNumbers(b, uint64(w.Partition), uint64(w.Head.Epoch), uint64(w.Head.Seqno), uint64(len(w.Offsets)))
		for _, at := range w.Offsets {
			b = appendNumbers(b, uint64(at))
		}
	}
	return b
}

// newAnswer returns a spare slice with an answer. The rows become spare.
func newAnswer(found []bridge.RowsFound, err error) []byte {
	if errors.Is(err, bridge.ErrNoCopy) {
		return appendText([]byte{noCopy}, err.Error())
	} else if err != nil {
		return appendText([]byte{failed}, err.Error())
	}
	size := 1
	for _, f := range found {
		size += 2*binary.MaxVarintLen32 + len(f.Rows)
	}
	b := append(bufpool.Get(size), answered)
	for _, f := range found {
		b = appendNumbers(b, uint64(f.Looked), uint64(len(f.Rows)))
	}
	for _, f := range found {
		b = append(b, f.Rows...)
		bufpool.Put(f.Rows)
	}
	return b
}

// A reader returns zeros after its first error.
type reader struct{ binread.Stream }

func newReader(from *bufio.Reader) reader {
	return reader{binread.Stream{Reader: from, Malformed: errMalformed}}
}

// count reads a number, and takes it from left.
func (r *reader) count(left *int) int {
	n := int(r.Number(uint64(*left)))
	*left -= n
	return n
}

func (r *reader) text() string { return string(r.Fill(make([]byte, r.Number(maxText)))) }

func (r *reader) request() (request, error) {
	left := maxNumbers
	q := request{topic: r.text(), bytes: int(r.Number(math.MaxInt32))}
	q.wants = make([]bridge.RowsWanted, r.count(&left))
	for i := range q.wants {
		w := &q.wants[i]
		w.Partition = int32(r.Number(math.MaxInt32))
		w.Head = bridge.Position{Epoch: bridge.Epoch(r.Number(math.MaxUint64)), Seqno: bridge.Seqno(r.Number(math.MaxUint64))}
		w.Offsets = make([]bridge.Offset, r.count(&left))
		for k := range w.Offsets {
			w.Offsets[k] = bridge.Offset(r.Number(math.MaxInt64))
		}
	}
	return q, r.Err
}

// answer reads the answer to some wants. The rows are spare slices. After an error the connection can be
// used again only if that is a *refusal.
func (r *reader) answer(wants []bridge.RowsWanted) ([]bridge.RowsFound, error) {
	if kind := r.Number(failed); kind != answered {
		if text := r.text(); r.Err == nil {
			return nil, &refusal{text, kind == noCopy}
		}
	}
	found, sizes, left := make([]bridge.RowsFound, len(wants)), make([]int, len(wants)), maxRows
	for i, w := range wants {
		found[i].Looked, sizes[i] = int(r.Number(uint64(len(w.Offsets)))), r.count(&left)
	}
	for i, size := range sizes {
		if size > 0 && r.Err == nil {
			found[i].Rows = r.Fill(bufpool.Get(size)[:size])
		}
	}
	if r.Err != nil {
		return nil, r.Err
	}
	return found, nil
}
