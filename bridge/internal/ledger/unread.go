package ledger

import (
	"slices"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/unread"
)

// The records from before a ledger's first offset are unread: no epoch covers them. A reader who starts from a time may
// still get them. Their positions are in epoch 0 and follow from their offsets, so the ledger stores nothing for them, and
// no other position changes. Resolve, like older builds, takes them for unknown. So nobody reaches unread records except
// through UnreadOffset, whose caller decides how far back that is allowed.

// unreadBase is the seqno of a reader who lacks offset 0.
const unreadBase = unread.FirstSeqno

// HasUnread reports whether unread records have positions. They have none once offsets may have changed their meaning,
// because such a position does not say to which log it belongs.
func (l *Ledger) HasUnread() bool {
	if l.epochs[0].Epoch != 1 || l.move.epoch != 0 {
		return false
	}
	for i, e := range l.epochs[1:] {
		if e.First < l.epochs[i].End {
			return false
		}
	}
	return l.First() > 0
}

// IsUnread reports whether a position has the form of one among unread records.
func IsUnread(at port.Position) bool { return at.Epoch == 0 && at.Seqno >= unreadBase }

// UnreadOffset returns the first offset that a reader at a position among the unread records lacks. ok is false for
// any other position.
func (l *Ledger) UnreadOffset(at port.Position) (next port.Offset, ok bool) {
	if !IsUnread(at) || !l.HasUnread() || at.Seqno-unreadBase > port.Seqno(l.First()) {
		return 0, false
	}
	return port.Offset(at.Seqno - unreadBase), true
}

// BeforeAny is like Before, but the offset may be that of an unread record.
func (l *Ledger) BeforeAny(o port.Offset) port.Position {
	if o < l.First() && l.HasUnread() {
		return port.Position{Seqno: unreadBase + port.Seqno(o)}
	}
	return l.Before(o)
}

// replayedUnread is Replayed for a range of unread records.
func (l *Ledger) replayedUnread(f port.Fetched, to port.Offset) port.Replayed {
	out := port.Replayed{At: l.BeforeAny(to)}
	out.Records = slices.Grow(out.Records, len(f.Records))
	if f.Unreadable != nil {
		out.Gap = port.ReasonUnreadable
	}
	for _, r := range f.Records {
		if r.Offset < to {
			out.Records = append(out.Records, port.ReplayedRecord{Record: r, Pos: port.Position{Seqno: unreadBase + port.Seqno(r.Offset) + 1}})
		}
	}
	return out
}
