package ledger

import (
	"encoding/binary"
	"fmt"

	"github.com/tidewire/tidewire/bridge/port"
)

// A Raft entry is a format byte and a run of operations:
//
//	entry   = format(1) op…
//	op      = kind(1) body
//	start   = tp topicID(16) partitions atStart scattered(1) first epochs leaders  kind 1
//	batch   = tp from next leader count record…                 kind 2
//	reset   = tp topicID(16) expect first reason                kind 3
//	note    = tp partitions scattered(1)                        kind 4
//	mids    = tp next count (id(16) offset−previous)… count (offset−previous)…  kind 5 (RestoreMidsOp)
//	revoke  = time revocations                                  kind 6, in group 0 (revocations_codec.go)
//	number  = epoch             kind 7, before a start, batch or reset: an epoch that this opens has no lower number
//	schema  = number or GUID, type text count (name text)…      kind 8, before the batch that needs it first (schema.go)
//	move    = tp number topicID(16) move reason failover topicID(16) partitions atStart scattered(1) first next segments epochs  kind 9 (move.go)
//	failover = tp failover                                      kind 10
//	recover = nothing                                           kind 11, for all partitions of the group (recovery.go)
//	record  = offset−previous timestamp−previous key value headers
//	headers = count (name value)…
//
// Numbers are varints. Byte strings are length+1 and the bytes; 0 means null. Decoded records share
// the entry's memory.
//
// A RestoreMidsOp follows its start in the same entry. In the logs of older builds it has an entry of its own.
const entryFormat = 1

// EntryFormat and SnapshotFormat are the formats of this build. Nodes exchange them.
const (
	EntryFormat    = entryFormat
	SnapshotFormat = snapshotFormat
)

const (
	kindStart byte = 1 + iota
	kindBatch
	kindReset
	kindNote
	kindRestoreMids
	kindRevoke
	kindNumber
	kindSchema
	kindMove
	kindFailover
	kindRecover
)

// An Op is one operation of an entry: *StartOp, *BatchOp, *ResetOp, *NoteOp, *RestoreMidsOp, *RevokeOp,
// *SchemaOp, *MoveOp, *FailoverOp or *RecoverOp.
type Op interface{ AppendTo(b []byte) []byte }

// NewEntry starts an entry, with capacity for size bytes.
func NewEntry(size int) []byte { return append(make([]byte, 0, size), entryFormat) }

// appendNumber appends the number of the epoch that the next operation may open. 0: it has none.
func appendNumber(b []byte, e port.Epoch) []byte {
	if e == 0 {
		return b
	}
	return binary.AppendUvarint(append(b, kindNumber), uint64(e))
}

func (o *StartOp) AppendTo(b []byte) []byte {
	b = appendTP(append(appendNumber(b, o.Number), kindStart), o.TP)
	b = append(b, o.Topic[:]...)
	b = binary.AppendUvarint(b, uint64(o.Partitions))
	b = binary.AppendUvarint(b, uint64(o.AtStart))
	b = appendBool(b, o.Scattered)
	b = binary.AppendVarint(b, int64(o.First))
	return appendLeaders(appendEpochs(b, o.Epochs), o.Leaders)
}

func (o *BatchOp) AppendTo(b []byte) []byte {
	b = appendTP(append(appendNumber(b, o.Number), kindBatch), o.TP)
	b = binary.AppendVarint(b, int64(o.From))
	b = binary.AppendVarint(b, int64(o.Next))
	b = binary.AppendVarint(b, int64(o.Leader))
	b = binary.AppendUvarint(b, uint64(len(o.Records)))
	off, ts := o.From, int64(0)
	for i := range o.Records {
		r := &o.Records[i]
		b = binary.AppendUvarint(b, uint64(r.Offset-off))
		b = binary.AppendVarint(b, r.Timestamp-ts)
		off, ts = r.Offset, r.Timestamp
		b = appendContent(appendBytes(b, r.Key), r)
	}
	return b
}

// appendContent appends a record's value and headers.
func appendContent(b []byte, r *port.Record) []byte {
	b = binary.AppendUvarint(appendBytes(b, r.Value), uint64(len(r.Headers)))
	for _, h := range r.Headers {
		b = appendBytes(appendString(b, h.Key), h.Value)
	}
	return b
}

func (o *ResetOp) AppendTo(b []byte) []byte {
	b = appendTP(append(appendNumber(b, o.Number), kindReset), o.TP)
	b = append(b, o.Topic[:]...)
	b = binary.AppendVarint(b, int64(o.Expect))
	b = binary.AppendVarint(b, int64(o.First))
	return appendString(b, o.Reason)
}

func (o *NoteOp) AppendTo(b []byte) []byte {
	b = appendTP(append(b, kindNote), o.TP)
	b = binary.AppendUvarint(b, uint64(o.Partitions))
	return appendBool(b, o.Scattered)
}

func (o *RestoreMidsOp) AppendTo(b []byte) []byte {
	b = appendTP(append(b, kindRestoreMids), o.TP)
	b = binary.AppendVarint(b, int64(o.Next))
	b = binary.AppendUvarint(b, uint64(len(o.Mids)))
	previous := port.Offset(0)
	for _, m := range o.Mids {
		b = append(b, m.Key[:]...)
		b = binary.AppendUvarint(b, uint64(m.Offset-previous))
		previous = m.Offset
	}
	b = binary.AppendUvarint(b, uint64(len(o.Dropped)))
	previous = 0
	for _, at := range o.Dropped {
		b = binary.AppendUvarint(b, uint64(at-previous))
		previous = at
	}
	return b
}

// DecodeEntry returns the operations of an entry, or an error if any of them is malformed: an entry
// is applied completely or not at all.
func DecodeEntry(b []byte) ([]Op, error) {
	r := newReader(b)
	if f := r.Byte(); !r.Failed() && f != entryFormat {
		return nil, fmt.Errorf("entry of format %d: this build reads format %d", f, entryFormat)
	}
	var ops []Op
	for r.Len() > 0 {
		kind, number := r.Byte(), port.Epoch(0)
		if kind == kindNumber {
			if number, kind = r.epoch(), r.Byte(); kind != kindStart && kind != kindBatch && kind != kindReset {
				r.Fail()
			}
		}
		switch kind {
		case kindStart:
			ops = append(ops, &StartOp{Number: number, TP: r.tp(), Topic: r.topicID(), Partitions: r.int32(), AtStart: r.int32(),
				Scattered: r.bool(), First: r.offset(), Epochs: r.epochs(), Leaders: r.leaders()})
		case kindBatch:
			o := r.batch()
			o.Number = number
			ops = append(ops, o)
		case kindReset:
			ops = append(ops, &ResetOp{Number: number, TP: r.tp(), Topic: r.topicID(), Expect: r.offset(), First: r.offset(), Reason: r.string()})
		case kindNote:
			ops = append(ops, &NoteOp{TP: r.tp(), Partitions: r.int32(), Scattered: r.bool()})
		case kindRestoreMids:
			ops = append(ops, r.restoreMids())
		case kindRevoke:
			ops = append(ops, r.revoke())
		case kindSchema:
			ops = append(ops, r.schema())
		case kindMove:
			ops = append(ops, r.move())
		case kindFailover:
			ops = append(ops, &FailoverOp{TP: r.tp(), Failover: Failover(r.Uvarint())})
		case kindRecover:
			ops = append(ops, &RecoverOp{})
		default:
			if !r.Failed() {
				return nil, fmt.Errorf("entry: unknown operation %d", kind)
			}
		}
	}
	return ops, r.done("entry")
}

// minRecord is the least that a record takes in an entry. It limits the counts that a decoder
// accepts.
const minRecord = 5

func (r *reader) batch() *BatchOp {
	o := &BatchOp{TP: r.tp(), From: r.offset(), Next: r.offset(), Leader: r.leader()}
	n := r.Count(minRecord)
	if n > 0 {
		o.Records = make([]port.Record, 0, n)
	}
	off, ts := o.From, int64(0)
	for i := range n {
		delta := r.Uvarint()
		if delta > 1<<62 || (i > 0 && delta == 0) {
			r.Fail()
		}
		off += port.Offset(delta)
		ts += r.Varint()
		rec := port.Record{Offset: off, Timestamp: ts, Key: r.bytes()}
		r.content(&rec)
		if off < o.From || off >= o.Next {
			r.Fail() // also detects an overflow
		}
		if r.Failed() {
			return o
		}
		o.Records = append(o.Records, rec)
	}
	if o.Next < o.From {
		r.Fail()
	}
	return o
}

// content reads what appendContent wrote.
func (r *reader) content(rec *port.Record) {
	rec.Value = r.bytes()
	if h := r.Count(2); h > 0 {
		rec.Headers = make([]port.Header, 0, h)
		for range h {
			rec.Headers = append(rec.Headers, port.Header{Key: r.string(), Value: r.bytes()})
		}
	}
}

func (r *reader) restoreMids() *RestoreMidsOp {
	o := &RestoreMidsOp{TP: r.tp(), Next: r.offset()}
	mids := r.Count(len(MidKey{}) + 1)
	if mids > MidWindowSize {
		r.Fail()
		return o
	}
	previous := port.Offset(0)
	for i := range mids {
		var m MidEntry
		copy(m.Key[:], r.Next(uint64(len(m.Key))))
		m.Offset = r.rising(previous, o.Next, i == 0)
		if r.Failed() {
			return o
		}
		o.Mids, previous = append(o.Mids, m), m.Offset
	}
	dropped := r.Count(1)
	if dropped > maxDropped {
		r.Fail()
		return o
	}
	previous = 0
	for i := range dropped {
		at := r.rising(previous, o.Next, i == 0)
		if r.Failed() {
			return o
		}
		o.Dropped, previous = append(o.Dropped, at), at
	}
	return o
}

// rising reads an offset before end, written as its distance from the previous one in a list.
func (r *reader) rising(previous, end port.Offset, first bool) port.Offset {
	delta := r.Uvarint()
	if delta > 1<<62 || (delta == 0 && !first) {
		r.Fail()
		return 0
	}
	at := previous + port.Offset(delta)
	if at < previous || at >= end {
		r.Fail()
	}
	return at
}

const (
	// MaxEntryBytes is the size at which an entry is closed. A single larger record gets an entry
	// of its own, up to port.MaxEntry.
	MaxEntryBytes = 256 << 10
	// EntrySlack is capacity for the fields around a batch's records.
	EntrySlack = 512
)

// AppendKept appends what the cache keeps of a record whose frame is made later: a byte that says
// whether its value can be decoded, 0 or 1, and then its value and headers as in an entry.
func AppendKept(b []byte, r *port.Record, decodes bool) []byte {
	return appendContent(appendBool(b, decodes), r)
}

// ReadKept reads what AppendKept wrote into rec, which then shares the memory of b.
func ReadKept(b []byte, rec *port.Record) (decodes bool) {
	r := newReader(b)
	decodes = r.bool()
	r.content(rec)
	return decodes
}
