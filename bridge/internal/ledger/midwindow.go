package ledger

import (
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"

	"github.com/tidewire/tidewire/bridge/port"
)

// MidKey identifies a publish: a hash of the publisher and its message id. It has 16 bytes of
// SHA-256, so that nobody can make another user's publish look like a repeat.
type MidKey [16]byte

// KeyOfMid returns the key of a user's message id.
func KeyOfMid(user, mid string) MidKey {
	h := sha256.New()
	var n [8]byte
	binary.BigEndian.PutUint64(n[:], uint64(len(user)))
	h.Write(n[:]) // so that ("ab", "c") and ("a", "bc") differ
	h.Write([]byte(user))
	h.Write([]byte(mid))
	return MidKey(h.Sum(nil)[:16])
}

// WrittenFor is the value of HeaderFor: a hash of the topic, the key and the value.
func WrittenFor(topic string, r port.Record) []byte {
	h := sha256.New()
	var b []byte
	for _, part := range [][]byte{[]byte(topic), r.Key, r.Value} {
		n := uint64(len(part)) + 1 // so that null and empty differ
		if part == nil {
			n = 0
		}
		h.Write(binary.AppendUvarint(b[:0], n))
		h.Write(part)
	}
	return base64.RawURLEncoding.AppendEncode(nil, h.Sum(nil)[:12])
}

// MidOf returns the key of the message id in a record's headers. ok is false if the record was not
// published through Tidewire with a message id. HeaderFor also detects a record to which a stream
// processor copied the headers of another one; builds before it did not write HeaderFor.
func MidOf(topic string, r port.Record) (k MidKey, ok bool) {
	var mid, user string
	var written []byte
	for _, h := range r.Headers {
		switch h.Key {
		case port.HeaderMid:
			mid, ok = string(h.Value), true
		case port.HeaderUser:
			user = string(h.Value)
		case port.HeaderFor:
			written = h.Value
		}
	}
	if !ok || mid == "" || written != nil && !bytes.Equal(written, WrittenFor(topic, r)) {
		return MidKey{}, false
	}
	return KeyOfMid(user, mid), true
}

// MidWindowSize is how many message ids a partition remembers.
const MidWindowSize = 1024

// A MidEntry is a message id with the offset of its record.
type MidEntry struct {
	Key    MidKey
	Offset port.Offset
	// RecordKey is unknown if the id is from a RestoreMidsOp, or from a snapshot that came without record keys.
	RecordKey KeyHash
}

// MidWindow remembers the last message ids of one partition with their offsets, oldest first.
type MidWindow struct {
	ring  []MidEntry // in order of arrival from head on
	head  int
	index map[MidKey]int // the places in ring
}

// Find returns the entry with the message id k.
func (w *MidWindow) Find(k MidKey) (MidEntry, bool) {
	i, ok := w.index[k]
	if !ok {
		return MidEntry{}, false
	}
	return w.ring[i], true
}

// Add adds e, and removes the oldest id if the window is full. The id of e must not be in it.
func (w *MidWindow) Add(e MidEntry) {
	if w.index == nil {
		w.index = make(map[MidKey]int)
	}
	if len(w.ring) < MidWindowSize {
		w.index[e.Key] = len(w.ring)
		w.ring = append(w.ring, e)
		return
	}
	delete(w.index, w.ring[w.head].Key)
	w.ring[w.head], w.index[e.Key] = e, w.head
	w.head = (w.head + 1) % MidWindowSize
}

// entries returns the ids, the oldest first.
func (w *MidWindow) entries() []MidEntry {
	out := make([]MidEntry, 0, len(w.ring))
	out = append(out, w.ring[w.head:]...)
	return append(out, w.ring[:w.head]...)
}

// forget removes the ids whose records are gone.
func (w *MidWindow) forget(gone func(port.Offset) bool) {
	kept := MidWindow{}
	for _, e := range w.entries() {
		if !gone(e.Offset) {
			kept.Add(e)
		}
	}
	*w = kept
}

// A MidCollector collects the message ids and repeats of records as a ledger does, for a RestoreMidsOp.
// The zero value is ready to use.
type MidCollector struct{ seen Ledger }

// Add adds the next record of a topic.
func (r *MidCollector) Add(topic string, record port.Record) { r.seen.isRepeat(topic, record) }

// Op returns the operation that gives the ids to a ledger that ends at next.
func (r *MidCollector) Op(tp port.TopicPartition, next port.Offset) *RestoreMidsOp {
	return &RestoreMidsOp{TP: tp, Next: next, Mids: r.seen.mids.entries(), Dropped: r.seen.dropped}
}
