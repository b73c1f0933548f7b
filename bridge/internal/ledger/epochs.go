package ledger

import (
	"cmp"
	"math"
	"slices"

	"github.com/tidewire/tidewire/bridge/port"
)

// An EpochRange is one epoch of a partition: it gave positions to the offsets [First, End), with
// Seqno o-First+1 for the record at offset o.
type EpochRange struct {
	Epoch port.Epoch
	First port.Offset
	// End is one past the last offset that got a position in this epoch. In the current epoch it is
	// the ledger's next offset. Usually the next epoch starts there. It starts lower if Kafka
	// truncated the log, and higher if Kafka deleted or the cluster skipped records in between.
	End port.Offset
}

// MaxEpochs is how many epochs a ledger keeps. Each failover that is followed by a record adds one.
// Beyond that, old epochs are merged (merge.go).
const MaxEpochs = 256

// EpochList is the history of a partition's epochs, oldest first. It converts between positions and
// offsets. Epochs rise strictly. The list of a started ledger is never empty.
type EpochList []EpochRange

// Last returns the newest epoch.
func (l EpochList) Last() EpochRange { return l[len(l)-1] }

// At returns the epoch of the record that Kafka has at an offset now: the newest epoch that starts
// at or before it, because after a truncation the later epoch uses the offsets again. It returns
// nil if the offset is before the first epoch.
func (l EpochList) At(o port.Offset) *EpochRange {
	for i := len(l) - 1; i >= 0; i-- {
		if l[i].First <= o {
			return &l[i]
		}
	}
	return nil
}

// Position returns the position of the record at offset o. ok is false if no epoch covers it.
func (l EpochList) Position(o port.Offset) (port.Position, bool) {
	e := l.At(o)
	if e == nil || o >= e.End {
		return port.Position{}, false
	}
	return port.Position{Epoch: e.Epoch, Seqno: port.Seqno(o-e.First) + 1}, true
}

// before returns the position of a reader that has everything before offset o. Several positions
// mean that; it returns the highest, in the epoch of the record at o.
func (l EpochList) before(o port.Offset) port.Position {
	e := l.At(o)
	if e == nil {
		return port.Position{}
	}
	return port.Position{Epoch: e.Epoch, Seqno: port.Seqno(min(o, e.End) - e.First)}
}

// Hole returns the first offsets in [from, to) that no epoch covers although a later one continues
// after them: Kafka had deleted the records, or they could not be read. ok is false if there are
// none.
func (l EpochList) Hole(from, to port.Offset) (first, next port.Offset, ok bool) {
	for o := from; o < to; {
		e, onward := l.At(o), l.firstAfter(o, math.MaxInt64)
		switch {
		case e == nil:
			o = onward
		case o < e.End:
			o = min(e.End, onward)
		default:
			return o, onward, onward < math.MaxInt64
		}
	}
	return 0, 0, false
}

// firstAfter returns where the next epoch after o starts, or limit if that is lower.
func (l EpochList) firstAfter(o, limit port.Offset) port.Offset {
	for i := range l {
		if l[i].First > o {
			limit = min(limit, l[i].First)
		}
	}
	return limit
}

// Assigned returns the first and the last position of the records in [from, to). ok is false if no
// record there has one, as Kafka deleted them before the cluster read them.
func (l EpochList) Assigned(from, to port.Offset) (first, last port.Position, ok bool) {
	for from < to {
		e := l.At(from)
		if e != nil && from < e.End {
			first, ok = port.Position{Epoch: e.Epoch, Seqno: port.Seqno(from-e.First) + 1}, true
			break
		}
		from = l.firstAfter(from, to)
	}
	for o := to - 1; ok && o >= from; {
		e := l.At(o)
		if o < e.End {
			return first, port.Position{Epoch: e.Epoch, Seqno: port.Seqno(o-e.First) + 1}, true
		}
		o = max(e.End, e.First) - 1
	}
	return first, last, ok
}

// Onward says how a reader continues that has everything up to a position.
type Onward struct {
	Next port.Offset // the first offset that the reader lacks
	// Truncated is set if records after the position were delivered, and Kafka has lost them since,
	// because the partition was truncated or created again. LostFrom and LostTo are the first and
	// the last of them. Some in between may still exist.
	Truncated        bool
	LostFrom, LostTo port.Position
	// Evicted is set if the position is before the list's first epoch, or if the cluster never got
	// the records right after the position. It is then unknown which records are missing. It is not
	// set for such a hole further on: the reader learns of it when it gets there.
	Evicted bool
	// Moved is set if the position is from before the ledger's last move, and is the reason of that move.
	Moved string
}

// Resolve returns how a reader continues after a position. ok is false for a position that this
// ledger never assigned.
func (l EpochList) Resolve(p port.Position) (o Onward, ok bool) {
	i, known := slices.BinarySearchFunc(l, p.Epoch, func(r EpochRange, e port.Epoch) int { return cmp.Compare(r.Epoch, e) })
	switch {
	case p.Epoch == 0 && p.Seqno > 0:
		return Onward{}, false
	case p.Epoch < l[0].Epoch: // before everything, or no longer in the list
		i, o.Next, o.Evicted = 0, l[0].First, l[0].Epoch > 1
	case !known: // not opened yet, or opened by an earlier cluster after its last commit
		return Onward{}, false
	default:
		if p.Seqno > port.Seqno(l[i].End-l[i].First) {
			return Onward{}, false
		}
		o.Next = l[i].First + port.Offset(p.Seqno)
	}
	for j := i + 1; j < len(l); j++ {
		end, first := l[j-1].End, l[j].First
		switch {
		case first < end: // the records that had positions in [first, end) are lost
			if from, to, known := l[:j].Assigned(max(o.Next, first), end); known {
				if !o.Truncated || o.LostFrom.After(from) {
					o.LostFrom = from
				}
				if !o.Truncated || to.After(o.LostTo) {
					o.LostTo = to
				}
				o.Truncated = true
			}
			o.Next = min(o.Next, first)
		case first > end && o.Next >= end:
			o.Next, o.Evicted = first, true
		}
	}
	return o, true
}
