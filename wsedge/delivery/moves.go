package delivery

import (
	"bytes"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

// A row that moves in a sorted mapping is two frames: a null at its old subject, and then its record at the
// new one. The record may not come at all, as the row may have left the subject or the client's pages. With
// conflation, other records lie between the two. So a client cannot tell when it has a whole change, and the
// node tells it: `at` follows the nulls, once no cursor is in the middle of what it has to send.

// keyAtOf returns Subbed.KeyAt for a subscription: zero unless rows move within its subject, and each is
// there only once. Other protocols have no `at`.
func (s *Subscriber) keyAtOf(op *protocol.Op, view bridge.TopicView) int {
	fixed := bytes.Count(op.Subject.Key, []byte("/"))
	if !op.State || !op.Subject.IsPattern() || s.wrapper != nil || fixed < view.Sorted.OnceFrom || fixed >= view.Sorted.KeyAt {
		return 0
	}
	return view.Sorted.KeyAt
}

// isMidway reports whether the last frame of a cursor may be the first half of a move. Both halves enter the
// cache together. Subscriber.mu is held.
func (c *cursor) isMidway() bool {
	return c.replay != nil || c.more && (c.conflate == nil || c.conflate.running)
}

// endMoves sends the `at` for which a client waits, unless it is too early. It is called after each turn in
// which a cursor of the subscription was read. Subscriber.mu is held.
func (s *Subscriber) endMoves(sub *Subscription) {
	if sub.waiting > 0 || sub.ended || s.closing {
		return
	}
	var at protocol.Vector
	cursors := *sub.cursors.Load()
	for _, c := range cursors {
		if c.isMidway() {
			return
		}
	}
	for _, c := range cursors {
		if c.pos.After(c.known) {
			c.known = c.pos
			at = append(at, protocol.PartitionPosition{Partition: c.partition, Position: c.pos})
		}
	}
	if at == nil { // the frame counts, also if it has no news
		at = protocol.Vector{{Partition: cursors[0].partition, Position: cursors[0].pos}}
	}
	protocol.SortVector(at)
	sub.owesAt = false
	s.SendLocked(protocol.Reached{Subject: sub.Text, At: at})
}
