// Package appends carries Raft's AppendEntries between nodes.
//
// The library's transport encodes the name of each field by reflection. For the one message that
// every record causes, that costs more than the system calls. All other messages, and heartbeats,
// stay with the library.
//
// A connection has one request at a time. Numbers are uvarints, and bytes follow their length:
//
//	request  header, term, leader, previous index, previous term, commit index, count, entries
//	entry    index, term, type, seconds and nanoseconds of its time, data, extensions
//	answer   the text of an error; if that is empty: header, term, last index, success, no backoff
//	header   protocol version, id, address
package appends

import (
	"bufio"
	"encoding/binary"
	"errors"
	"math"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/internal/binread"
)

const (
	// maxEntries limits the entries of a request. It is the most that the library can be set to send.
	maxEntries = 1024
	// maxText limits ids, addresses and errors, in bytes.
	maxText = 4 << 10
	// maxData limits the data of an entry, in bytes.
	maxData = 128 << 20
	// step is how much is allocated for bytes that have not arrived yet. It holds a full entry.
	step = 512 << 10
)

// ErrMalformed: a message has a number that is out of its range.
var ErrMalformed = errors.New("malformed AppendEntries")

// A writer's errors are reported by Flush.
type writer struct{ *bufio.Writer }

func (w writer) numbers(all ...uint64) {
	for _, n := range all {
		_, _ = w.Write(binary.AppendUvarint(w.AvailableBuffer(), n))
	}
}

func (w writer) bytes(b []byte) {
	w.numbers(uint64(len(b)))
	_, _ = w.Write(b)
}

func (w writer) header(h *raft.RPCHeader) {
	w.numbers(uint64(h.ProtocolVersion))
	w.bytes(h.ID)
	w.bytes(h.Addr)
}

func (w writer) request(m *raft.AppendEntriesRequest) error {
	w.header(&m.RPCHeader)
	w.numbers(m.Term)
	w.bytes(m.Leader) //lint:ignore SA1019 the library still sends it
	w.numbers(m.PrevLogEntry, m.PrevLogTerm, m.LeaderCommitIndex, uint64(len(m.Entries)))
	for _, e := range m.Entries {
		w.numbers(e.Index, e.Term, uint64(e.Type), uint64(e.AppendedAt.Unix()), uint64(e.AppendedAt.Nanosecond()))
		w.bytes(e.Data)
		w.bytes(e.Extensions)
	}
	return w.Flush()
}

func (w writer) answer(m *raft.AppendEntriesResponse) error {
	w.bytes(nil)
	w.header(&m.RPCHeader)
	w.numbers(m.Term, m.LastLog, bit(m.Success), bit(m.NoRetryBackoff))
	return w.Flush()
}

func (w writer) refusal(err error) error {
	text := []byte("refused: " + err.Error())
	w.bytes(text[:min(len(text), maxText)])
	return w.Flush()
}

func bit(b bool) uint64 {
	if b {
		return 1
	}
	return 0
}

// A reader returns zero values after its first error.
type reader struct{ binread.Stream }

func newReader(from *bufio.Reader) reader {
	return reader{binread.Stream{Reader: from, Malformed: ErrMalformed}}
}

func (r *reader) uint64() uint64 { return r.Number(math.MaxUint64) }

// bytes returns memory of its own, so that an entry that is kept does not keep its message. The
// memory grows with the bytes that arrive, not with the length that is claimed.
func (r *reader) bytes(limit uint64) (b []byte) {
	for size := int(r.Number(limit)); len(b) < size && r.Err == nil; {
		more := make([]byte, min(size, max(2*len(b), step)))
		r.Fill(more[copy(more, b):])
		b = more
	}
	return b
}

func (r *reader) header() raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersion(r.Number(math.MaxInt32)), ID: r.bytes(maxText), Addr: r.bytes(maxText)}
}

func (r *reader) request() (*raft.AppendEntriesRequest, error) {
	m := &raft.AppendEntriesRequest{
		//lint:ignore SA1019 the library still sends Leader
		RPCHeader: r.header(), Term: r.uint64(), Leader: r.bytes(maxText),
		PrevLogEntry: r.uint64(), PrevLogTerm: r.uint64(), LeaderCommitIndex: r.uint64(),
	}
	for n := r.Number(maxEntries); n > 0 && r.Err == nil; n-- {
		m.Entries = append(m.Entries, &raft.Log{
			Index: r.uint64(), Term: r.uint64(), Type: raft.LogType(r.Number(math.MaxUint8)),
			AppendedAt: time.Unix(int64(r.uint64()), int64(r.Number(999_999_999))).UTC(),
			Data:       r.bytes(maxData), Extensions: r.bytes(maxData),
		})
	}
	return m, r.Err
}

// answer returns the peer's answer, or the error that the peer has sent instead. Both are void if
// r.Err is set.
func (r *reader) answer() (m raft.AppendEntriesResponse, refusal error) {
	if text := r.bytes(maxText); len(text) > 0 {
		return m, errors.New(string(text))
	}
	return raft.AppendEntriesResponse{
		RPCHeader: r.header(), Term: r.uint64(), LastLog: r.uint64(), Success: r.Number(1) == 1, NoRetryBackoff: r.Number(1) == 1,
	}, nil
}
