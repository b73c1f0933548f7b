package ledger

import (
	"slices"

	"github.com/tidewire/tidewire/bridge/port"
)

// This file has the questions that a ledger answers. None changes it. The lists that it returns
// share its memory: callers must not change them, and they are valid until the next operation.

// Topic returns the id of the topic that the ledger has read. Zero: Kafka gave it none.
func (l *Ledger) Topic() port.TopicID { return l.topic }

// Epochs returns the epochs that the ledger remembers, oldest first.
func (l *Ledger) Epochs() EpochList { return l.epochs }

// Term returns the Raft term in which the current epoch was opened.
func (l *Ledger) Term() port.Term { return l.term }

// Leaders returns Kafka's leader epochs of the last records that were read.
func (l *Ledger) Leaders() LeaderList { return l.leaders }

// Partitions returns how many partitions the topic had according to the last note.
func (l *Ledger) Partitions() int32 { return l.partitions }

// AtStart returns how many partitions the topic had when the cluster first read this one.
func (l *Ledger) AtStart() int32 { return l.atStart }

// Scattered reports whether the records of one key may be in several partitions.
func (l *Ledger) Scattered() bool { return l.scattered }

// HasCheckedAllKeys reports whether every key so far was where murmur2 puts it among AtStart partitions. An adoption or a
// recovery gives positions to records without reading them.
func (l *Ledger) HasCheckedAllKeys() bool {
	return l.Started() && !l.scattered && l.partitions == l.atStart && l.confirmed == epochEnd{}
}

// Dropped returns the offsets of the last records that were dropped as repeated publishes.
func (l *Ledger) Dropped() []port.Offset { return l.dropped }

// AdoptedAt returns the offset of the commit that the ledger was adopted from. ok is false if it
// was never adopted.
func (l *Ledger) AdoptedAt() (commit port.Offset, ok bool) {
	return l.confirmed.End, l.confirmed.Epoch != 0
}

// FindMid returns what the deduplication window has for a message id.
func (l *Ledger) FindMid(k MidKey) (MidEntry, bool) { return l.mids.Find(k) }

// MidsFrom returns the offset from which the ledger remembers every message id. whole: that is where
// the cluster started to read, so it has forgotten none.
func (l *Ledger) MidsFrom() (from port.Offset, whole bool) {
	from, whole = l.First(), l.epochs[0].Epoch == 1 && l.confirmed.Epoch == 0 && len(l.mids.ring) < MidWindowSize
	for i, e := range l.epochs[1:] {
		if e.First != l.epochs[i].End { // records were skipped, or their ids removed from the window
			from, whole = e.First, false
		}
	}
	switch {
	case whole:
		return from, true
	case !l.HasMids():
		return l.Next(), false
	}
	return max(from, l.mids.ring[l.mids.head].Offset), false
}

// Began returns the offset at which the cluster started to read the partition. ok is false unless the
// ledger has read every offset since, and no earlier cluster is known to have read any.
func (l *Ledger) Began() (first port.Offset, ok bool) {
	if l.epochs[0].Epoch != 1 || l.confirmed.Epoch != 0 {
		return 0, false
	}
	reset := l.LastReset()
	for _, e := range l.epochs {
		if e.Epoch == reset {
			return e.First, true
		}
		if e.End > e.First {
			break
		}
	}
	return 0, false
}

// LastReset returns the last epoch that did not start where the one before it ended, or else the oldest.
func (l *Ledger) LastReset() port.Epoch {
	i := len(l.epochs) - 1
	for i > 0 && l.epochs[i].First == l.epochs[i-1].End {
		i--
	}
	return l.epochs[i].Epoch
}

// HasMids reports whether the ledger remembers any message id.
func (l *Ledger) HasMids() bool { return len(l.mids.ring) > 0 }

// Started reports whether the cluster has started to read the partition.
func (l *Ledger) Started() bool { return len(l.epochs) > 0 }

// Adopted reports whether the ledger was adopted from commits and has read nothing since. The next
// record, in whatever term, opens the epoch nextEpoch.
func (l *Ledger) Adopted() bool { return l.Started() && l.term == 0 }

// extended reports whether the last epoch was extended by the adoption.
func (l *Ledger) extended() bool {
	e := l.epochs.Last()
	return e.Epoch == l.confirmed.Epoch && e.End > l.confirmed.End
}

// Next returns the next offset to read. The ledger must have started.
func (l *Ledger) Next() port.Offset { return l.epochs.Last().End }

// First returns the offset at which the oldest epoch starts.
func (l *Ledger) First() port.Offset { return l.epochs[0].First }

// Head returns the position of a reader that has everything.
func (l *Ledger) Head() port.Position {
	e := l.issued().Last()
	return port.Position{Epoch: e.Epoch, Seqno: port.Seqno(e.End - e.First)}
}

// Before returns the position of a reader that has everything before offset o, in an epoch that
// clients may know.
func (l *Ledger) Before(o port.Offset) port.Position { return l.issued().before(o) }

// issued returns the epochs of the positions that clients may get. After an adoption without
// numbers the last epoch is empty, and is left out until its first record: the commits do not have
// it yet. A client with a position at its start would be unknown after another loss of all disks.
// The end of the epoch before it means the same.
func (l *Ledger) issued() EpochList {
	issued := l.epochs
	for n := len(issued); l.term == 0 && !l.numbered && n > 1 && issued[n-1].First == issued[n-1].End && issued[n-2].End == issued[n-1].First; n-- {
		issued = issued[:n-1]
	}
	return issued
}

// IsDropped reports whether the record at o was dropped as a repeated publish.
func (l *Ledger) IsDropped(o port.Offset) bool {
	if len(l.dropped) == 0 {
		return false
	}
	return slices.Contains(l.dropped, o)
}
