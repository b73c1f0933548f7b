package ledger

import (
	"slices"

	"github.com/tidewire/tidewire/bridge/port"
)

// A mapping with [*] may show one record under several keys. Each of these needs its own position,
// so that a client that was disconnected after one of them continues with the next. So the
// partitions of such a mapping have MaxKeys offsets for each of Kafka's. A record has the last of
// its offsets, as does the last of its keys; the other keys have the offsets before it. The rest of
// a ledger does not depend on this, because operations and records from Kafka are scaled before the
// ledger gets them.

// MaxKeys is how many subjects a mapping may make from one record.
const MaxKeys = 64

// A Scale is how many offsets a partition has for each of Kafka's: 1 or MaxKeys, and twice that
// with state.
type Scale port.Offset

// Edge returns the first offset of the record at Kafka's offset o.
func (scale Scale) Edge(o port.Offset) port.Offset { return o * port.Offset(scale) }

// Record returns the offset of the record at Kafka's offset o: the last one.
func (scale Scale) Record(o port.Offset) port.Offset { return (o+1)*port.Offset(scale) - 1 }

// Kafka returns the offset in Kafka that an offset belongs to. A negative offset means that there
// is none, and stays.
func (scale Scale) Kafka(o port.Offset) port.Offset {
	if o < 0 {
		return o
	}
	return o / port.Offset(scale)
}

// Records returns a copy of records with scaled offsets.
func (scale Scale) Records(list []port.Record) []port.Record {
	list = slices.Clone(list)
	for i := range list {
		list[i].Offset = scale.Record(list[i].Offset)
	}
	return list
}

func (scale Scale) epochs(list EpochList) EpochList {
	list = slices.Clone(list)
	for i := range list {
		list[i].First, list[i].End = scale.Edge(list[i].First), scale.Edge(list[i].End)
	}
	return list
}

func (scale Scale) leaders(list LeaderList) LeaderList {
	list = slices.Clone(list)
	for i := range list {
		list[i].First = scale.Edge(list[i].First)
	}
	return list
}

func (scale Scale) mids(list []MidEntry) []MidEntry {
	list = slices.Clone(list)
	for i := range list {
		list[i].Offset = scale.Record(list[i].Offset)
	}
	return list
}

func (scale Scale) dropped(list []port.Offset) []port.Offset {
	list = slices.Clone(list)
	for i := range list {
		list[i] = scale.Record(list[i])
	}
	return list
}

func (scale Scale) segments(list []Segment) []Segment {
	list = slices.Clone(list)
	for i := range list {
		list[i].From.Seqno *= port.Seqno(scale)
		list[i].To, list[i].Len = scale.Edge(list[i].To), scale.Edge(list[i].Len)
	}
	return list
}

// Op returns a committed operation with scaled offsets.
func (scale Scale) Op(o Op) Op {
	if scale == 1 {
		return o
	}
	switch o := o.(type) {
	case *StartOp:
		s := *o
		s.First, s.Epochs, s.Leaders = scale.Edge(o.First), scale.epochs(o.Epochs), scale.leaders(o.Leaders)
		return &s
	case *BatchOp:
		s := *o
		s.From, s.Next, s.Records = scale.Edge(o.From), scale.Edge(o.Next), scale.Records(o.Records)
		return &s
	case *ResetOp:
		s := *o
		s.Expect, s.First = scale.Edge(o.Expect), scale.Edge(o.First)
		return &s
	case *RestoreMidsOp:
		s := *o
		s.Next, s.Mids, s.Dropped = scale.Edge(o.Next), scale.mids(o.Mids), scale.dropped(o.Dropped)
		return &s
	case *MoveOp:
		s := *o
		s.First, s.Next, s.Segments, s.Former = scale.Edge(o.First), scale.Edge(o.Next), scale.segments(o.Segments), scale.epochs(o.Former)
		return &s
	}
	return o
}

// Ledger returns a copy of a ledger with scaled offsets.
func (scale Scale) Ledger(l *Ledger) *Ledger {
	l = l.Clone()
	if scale == 1 {
		return l
	}
	l.epochs, l.leaders, l.confirmed.End, l.dropped = scale.epochs(l.epochs), scale.leaders(l.leaders), scale.Edge(l.confirmed.End), scale.dropped(l.dropped)
	l.move.first, l.move.segments, l.move.former = scale.Edge(l.move.first), scale.segments(l.move.segments), scale.epochs(l.move.former)
	mids := scale.mids(l.mids.entries())
	l.mids = MidWindow{}
	for _, m := range mids {
		l.mids.Add(m)
	}
	return l
}
