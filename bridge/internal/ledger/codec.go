package ledger

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/binread"
)

// errShort is the error of every decoder here for input that ends too early or has an impossible
// length.
var errShort = errors.New("truncated or malformed")

// A reader decodes a byte slice. After the first failure it returns zero values. The slices that it returns share the
// input's memory. It never allocates by a length in the input that it has not checked.
type reader struct{ binread.Slice }

func newReader(b []byte) *reader { return &reader{binread.Of(b)} }

// bytes reads what appendBytes wrote: nil stays nil, empty stays empty.
func (r *reader) bytes() []byte {
	n := r.Uvarint()
	if n == 0 {
		return nil
	}
	return r.Next(n - 1)
}

func (r *reader) string() string { return string(r.Next(r.Uvarint())) }

func (r *reader) tp() port.TopicPartition {
	t := r.string()
	p := r.Uvarint()
	if p > 1<<31-1 {
		r.Fail()
	}
	return port.TopicPartition{Topic: t, Partition: int32(p)}
}

func (r *reader) topicID() (id port.TopicID) {
	copy(id[:], r.Next(uint64(len(id))))
	return id
}

// int32 reads a non-negative number that fits.
func (r *reader) int32() int32 {
	v := r.Uvarint()
	if v > 1<<31-1 {
		r.Fail()
		return 0
	}
	return int32(v)
}

// offset reads a non-negative offset.
func (r *reader) offset() port.Offset {
	v := r.Varint()
	if v < 0 {
		r.Fail()
		return 0
	}
	return port.Offset(v)
}

// maxEpoch is the highest epoch that a decoder accepts, so that later epochs can still be higher.
// It is the largest integer that JavaScript can count to.
const maxEpoch = 1 << 53

func (r *reader) epoch() port.Epoch {
	e := port.Epoch(r.Uvarint())
	if e == 0 || e > maxEpoch {
		r.Fail()
	}
	return e
}

func (r *reader) epochs() EpochList {
	n := r.Count(3)
	if n > MaxEpochs {
		r.Fail()
		return nil
	}
	var l EpochList
	for range n {
		e := EpochRange{Epoch: r.epoch(), First: r.offset()}
		size := r.offset()
		if e.First > 1<<61 || size > 1<<61 { // so that End stays an offset
			r.Fail()
		}
		e.End = e.First + size
		if len(l) > 0 && e.Epoch <= l.Last().Epoch {
			r.Fail()
		}
		if r.Failed() {
			return nil
		}
		l = append(l, e)
	}
	return l
}

// leader reads a leader epoch, or NoLeaderEpoch.
func (r *reader) leader() port.LeaderEpoch {
	v := r.Varint()
	if v < int64(port.NoLeaderEpoch) || v > 1<<31-1 {
		r.Fail()
		return port.NoLeaderEpoch
	}
	return port.LeaderEpoch(v)
}

func (r *reader) leaders() LeaderList {
	n := r.Count(2)
	if n > maxLeaders {
		r.Fail()
		return nil
	}
	var l LeaderList
	for range n {
		s := LeaderStart{Leader: port.LeaderEpoch(r.int32()), First: r.offset()}
		if len(l) > 0 && (s.Leader <= l.Last() || s.First <= l[len(l)-1].First) {
			r.Fail()
		}
		if r.Failed() {
			return nil
		}
		l = append(l, s)
	}
	return l
}

// bool reads a byte that is 0 or 1.
func (r *reader) bool() bool {
	v := r.Byte()
	if v > 1 {
		r.Fail()
	}
	return v == 1
}

// done returns the reader's error, or one if some input was not read.
func (r *reader) done(what string) error {
	if r.Failed() || r.Len() > 0 {
		return fmt.Errorf("%s: %w", what, errShort)
	}
	return nil
}

func appendBytes(b, v []byte) []byte {
	if v == nil {
		return append(b, 0)
	}
	b = binary.AppendUvarint(b, uint64(len(v))+1)
	return append(b, v...)
}

func appendString(b []byte, v string) []byte {
	b = binary.AppendUvarint(b, uint64(len(v)))
	return append(b, v...)
}

func appendTP(b []byte, tp port.TopicPartition) []byte {
	b = appendString(b, tp.Topic)
	return binary.AppendUvarint(b, uint64(tp.Partition))
}

func appendEpochs(b []byte, l EpochList) []byte {
	b = binary.AppendUvarint(b, uint64(len(l)))
	for _, e := range l {
		b = binary.AppendUvarint(b, uint64(e.Epoch))
		b = binary.AppendVarint(b, int64(e.First))
		b = binary.AppendVarint(b, int64(e.End-e.First))
	}
	return b
}

func appendLeaders(b []byte, l LeaderList) []byte {
	b = binary.AppendUvarint(b, uint64(len(l)))
	for _, s := range l {
		b = binary.AppendUvarint(b, uint64(s.Leader))
		b = binary.AppendVarint(b, int64(s.First))
	}
	return b
}

func appendBool(b []byte, v bool) []byte {
	if v {
		return append(b, 1)
	}
	return append(b, 0)
}
