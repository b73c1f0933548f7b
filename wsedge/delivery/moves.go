package delivery

import (
	"bytes"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

// In a sorted mapping the sort fields are part of the key. So a row that changes its place in the order is sent
// as two frames: a tombstone for its old key, and then the record under its new key. The second frame may never
// come, because the row may have left the subject or the client's pages, and with conflation other records come
// between the two. So the client cannot tell when a move is complete. The node tells it: after tombstones it
// sends an `at` message, as soon as no cursor is in the middle of a move.

// keyAtOf returns Subbed.KeyAt: the number of key segments before the row's own key, by which a client
// recognizes a moved row. It is zero unless rows can move within the subject and each appears there only once.
// It is also zero for protocols other than the native one, since they have no `at` message.
func (s *Subscriber) keyAtOf(op *protocol.Op, view bridge.TopicView) int {
	fixed := bytes.Count(op.Subject.Key, []byte("/"))
	hasEachRowOnce, rowsCanMove := fixed >= view.Sorted.OnceFrom, fixed < view.Sorted.KeyAt
	isNativeList := op.State && op.Subject.IsPattern() && s.wrapper == nil
	if !isNativeList || !hasEachRowOnce || !rowsCanMove {
		return 0
	}
	return view.Sorted.KeyAt
}

// beginMove is called for a frame that may be the first half of a move. The client applies no changes from there until
// the `at` message, so its list ages although the cursors advance. The caller holds Subscriber.mu.
func (sub *Subscription) beginMove(now int64) {
	if sub.needsMoveEnd {
		return
	}
	sub.needsMoveEnd, sub.moveAsOf = true, now-sub.th.lag.at(now)
	for _, c := range *sub.cursors.Load() {
		if c.delay.asOf != 0 {
			sub.moveAsOf = min(sub.moveAsOf, c.delay.asOf)
		}
	}
}

// mayBeMidMove reports whether the cursor's last frame may be the first half of a move. Both halves enter the
// cache together, so a cursor that has read all there is has sent both. The caller holds Subscriber.mu.
func (c *cursor) mayBeMidMove() bool {
	return c.replay != nil || c.more && (c.conflate == nil || c.conflate.running)
}

// awaitsMoveEnd reports whether the cursor must wait until the others have completed their moves, after which endMoves
// activates it. Otherwise, on a slow link, some cursor would always be in the middle of one, and the client would
// never apply its changes. The caller holds Subscriber.mu.
func (c *cursor) awaitsMoveEnd() bool {
	return c.sub.endingMoves && !c.mayBeMidMove()
}

// endMoves sends the `at` message that tells the client that all moves are complete, unless a cursor is still
// in the middle of one. It is called after each flush that read a cursor of the subscription. The caller holds
// Subscriber.mu.
func (sub *Subscription) endMoves() {
	s := sub.s
	if sub.waiting > 0 || sub.ended || s.Ending() {
		return
	}
	var at protocol.Vector
	cursors := *sub.cursors.Load()
	for _, c := range cursors {
		if c.mayBeMidMove() {
			sub.endingMoves = true
			return
		}
	}
	othersWaited := sub.endingMoves
	sub.needsMoveEnd, sub.endingMoves = false, false
	if sub.defersLive {
		sub.defersLive = false
		sub.becomeLive()
	}
	for _, c := range cursors {
		if othersWaited && (c.more || c.found.Load() != 0 || c.delay.asOf != 0) {
			s.activate(c)
		}
		if c.pos.After(c.known) {
			c.known = c.pos
			at = append(at, protocol.PartitionPosition{Partition: c.partition, Position: c.pos})
		}
	}
	// The client waits for this message, so it is sent even if no position has advanced.
	if at == nil {
		at = protocol.Vector{{Partition: cursors[0].partition, Position: cursors[0].pos}}
	}
	protocol.SortVector(at)
	s.SendLocked(protocol.Reached{Subject: sub.Text, At: at})
}
