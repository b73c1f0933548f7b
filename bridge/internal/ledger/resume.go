package ledger

import "github.com/tidewire/tidewire/bridge/port"

// This file says where a reader continues, and gives records from Kafka their positions again.

// Resolve is EpochList.resolve, but for an unknown position it continues from the earliest position
// that the reader can have. For a position from before the last move it continues from its translation.
func (l *Ledger) Resolve(at port.Position) (from port.Position, o Onward, known bool) {
	if at.Epoch != 0 && at.Epoch < l.move.epoch {
		at = l.move.translate(at)
		o, _ = l.epochs.Resolve(at)
		o.Moved = l.move.reason
		return at, o, true
	}
	if o, known = l.epochs.Resolve(at); !known {
		at = l.oldest(at)
		o, _ = l.epochs.Resolve(at)
	}
	return at, o, known
}

// Replayed returns the records of f that can be emitted next, in [from, to), and where they end:
// before a hole that the cluster could not read, or after it.
func (l *Ledger) Replayed(f port.Fetched, from, to port.Offset) (next port.Offset, out port.Replayed) {
	if from < min(to, l.First()) && l.HasUnread() {
		to = min(to, l.First())
		return to, l.replayedUnread(f, to)
	}
	hole, holeEnd, ok := l.epochs.Hole(from, to)
	switch {
	case ok && hole == from:
		return holeEnd, port.Replayed{At: l.Before(holeEnd), Gap: port.ReasonUnreadable}
	case f.Unreadable != nil && from < to:
		return to, port.Replayed{At: l.Before(to), Gap: port.ReasonUnreadable}
	case ok:
		to = hole
	}
	out = port.Replayed{At: l.Before(to), Records: make([]port.ReplayedRecord, 0, len(f.Records))}
	for _, r := range f.Records {
		if pos, ok := l.oldPosition(r.Offset, to); ok {
			out.Records = append(out.Records, port.ReplayedRecord{Record: r, Pos: pos})
		}
	}
	return to, out
}

// ResetSince reports whether an epoch after e started at another offset than the one where the
// epoch before it ended.
func (l *Ledger) ResetSince(e port.Epoch) bool {
	for i := len(l.epochs) - 1; i >= 0 && l.epochs[i].Epoch > e; i-- {
		if i == 0 || l.epochs[i].First != l.epochs[i-1].End {
			return true
		}
	}
	return false
}

// oldest returns the earliest position that a reader can have whose position p the ledger does not
// know. An earlier cluster assigned p, and this ledger remembers only a part of that cluster's
// epochs, because the disks were lost or restored from an old copy. The earlier cluster continued
// from where that part ends. If the ledger does know the epoch of p, then p is after its end.
//
// The epoch before a forgotten one may have been extended past the start of that one: by an adoption,
// by a recovery, or by a process that was restored with its memory and has noticed nothing. So a
// reader goes back to the start of that epoch, unless the ledger's own adoption or move shows its
// true end. For the same reason, a reader from an epoch that was merged goes back to the start of the merged one.
func (l *Ledger) oldest(p port.Position) port.Position {
	i := len(l.epochs) - 1
	// No client has a position in an empty epoch.
	for i >= 0 && (l.epochs[i].Epoch > p.Epoch || i > 0 && l.epochs[i].First == l.epochs[i].End) {
		i--
	}
	if i < 0 {
		return port.Position{}
	}
	e := l.epochs[i]
	_, isListed := l.epochs.find(p.Epoch)
	switch {
	case e.Epoch == p.Epoch, e.Epoch == l.move.epoch:
	case e.Epoch == l.confirmed.Epoch && (isListed || !l.NeedsRecovery()):
		e.End = min(e.End, l.confirmed.End)
	case e.Epoch < l.confirmed.Epoch, !isListed:
		e.End = e.First
	}
	if i == 0 && e.First == e.End && len(l.epochs) > 1 && l.epochs[1].First == e.End {
		// The same place, but in an epoch that no other cluster uses, as each starts with epoch 1.
		e.Epoch = l.epochs[1].Epoch
	}
	return port.Position{Epoch: e.Epoch, Seqno: port.Seqno(e.End - e.First)}
}

// Fillable returns the first offset from which positions rise up to offset to without lost records
// in between.
func (l *Ledger) Fillable(to port.Offset) port.Offset {
	first := l.epochs[0].First
	for i := 1; i < len(l.epochs); i++ {
		if l.epochs[i].First != l.epochs[i-1].End {
			first = l.epochs[i].First
		}
	}
	return first
}

// StampOld gives records their positions again, up to offset next, after the ledger has read them
// before. It drops the repeated publishes that were dropped then.
func (l *Ledger) StampOld(records []port.Record, next port.Offset) Stamped {
	var s Stamped
	for _, r := range records {
		if pos, ok := l.oldPosition(r.Offset, next); ok {
			s.Records = append(s.Records, r)
			s.Positions = append(s.Positions, pos)
		}
	}
	s.Head = l.Before(next)
	return s
}

// oldPosition returns the position of a record that was read again. ok is false if readers do not get it, or if it is not
// before next.
func (l *Ledger) oldPosition(o, next port.Offset) (pos port.Position, ok bool) {
	pos, ok = l.epochs.Position(o)
	return pos, ok && o < next && !l.IsDropped(o)
}

// StateNext returns the offset after a position from StateAt. ok is false if records
// before it may have changed since.
func (l *Ledger) StateNext(at port.Position) (next port.Offset, ok bool) {
	if at.Epoch == 0 {
		next = port.Offset(at.Seqno)
		return next, l.epochs.At(next-1) == nil
	}
	if at.Epoch < l.epochs[0].Epoch {
		return 0, false
	}
	o, known := l.epochs.Resolve(at)
	if !known || o.Truncated {
		return 0, false
	}
	// A truncation may also have removed nothing after the position, but records up to it.
	i, _ := l.epochs.find(at.Epoch)
	return o.Next, o.Next >= l.epochs[i].First+port.Offset(at.Seqno)
}

// StateOffset is the inverse of StateAt. ok is false for a position that StateAt does not give now, as after a truncation.
func (l *Ledger) StateOffset(at port.Position) (o port.Offset, ok bool) {
	o, ok = l.epochs.Offset(at)
	if at.Epoch == 0 {
		o, ok = port.Offset(at.Seqno)-1, true
	}
	if !ok || o < 0 {
		return 0, false
	}
	current, ok := l.StateAt(o)
	return o, ok && current == at
}

// StateAt returns the position of a record. Those that are older than the ledger's epochs get one
// in epoch 0, which is before all others. ok is false for a record that the cluster has skipped.
func (l *Ledger) StateAt(o port.Offset) (pos port.Position, ok bool) {
	if l.epochs.At(o) == nil {
		return port.Position{Seqno: port.Seqno(o) + 1}, true
	}
	return l.epochs.Position(o)
}
