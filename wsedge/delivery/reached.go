package delivery

import (
	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

// This file is for clients that get nothing for long, because few records have their subject or fit
// their filter. With each ping they learn how far the node has looked for them. Otherwise they
// would resume from an old position: the node would search everything since then again, and once
// Kafka had deleted that, they would get a gap although they missed nothing.

// idleAt returns the position up to which there is nothing more for a cursor, if that is known. The
// lock is held.
func (s *Subscriber) idleAt(c *cursor) (done bridge.Position, idle bool) {
	if r := c.replay; r != nil {
		// A state is not read in the order of the log.
		return r.reached, len(r.pending) == 0 && r.reached != bridge.Position{} && !c.sub.state && !c.sub.ended
	}
	if s.leaving { // no dispatcher looks for a subscription that has begun since, see Recall
		return done, false
	}
	// Read done before c.found: a record that is found after the check below is then after done.
	done = c.d.dispatched()
	if c.pos.After(done) { // the cursor is ahead of the log, or the dispatcher is new or late
		done = c.pos
	}
	return done, c.found.Load() == 0 && !c.more && !s.isActive(c) && !c.sub.ended
}

// reportReached sends the positions to a client with a vector. It need not know them while it waits
// for new records without a filter: the cache finds the next record of a key at once. With state it
// needs them now and then, because old deletions are forgotten. The lock is held.
func (s *Subscriber) reportReached() {
	for sub := range s.subs.all {
		if sub.state && sub.waiting > 0 || sub.owesAt {
			continue
		}
		var at protocol.Vector
		for _, c := range *sub.cursors.Load() {
			waits := sub.want == nil && c.replay == nil
			if waits && !sub.state {
				continue
			}
			pos := c.pos
			if done, idle := s.idleAt(c); idle {
				pos = done
			} else if c.replay != nil {
				continue // pos may be after records that still wait
			}
			if pos.After(c.known) && (!waits || passed(c.known, pos) > maxPassed) {
				c.known = pos
				at = append(at, protocol.PartitionPosition{Partition: c.partition, Position: pos})
			}
		}
		if at != nil {
			protocol.SortVector(at)
			s.SendLocked(protocol.Reached{Subject: sub.Text, At: at})
		}
	}
}

// reportIdle reports the positions to the client's protocol, if that converts frames. The lock is
// held.
func (s *Subscriber) reportIdle() {
	for sub := range s.subs.all {
		old := false
		for _, c := range *sub.cursors.Load() {
			if done, idle := s.idleAt(c); idle {
				sub.wrapper.Reached(protocol.PartitionPosition{Partition: c.partition, Position: done})
				old = old || (sub.want != nil || c.replay != nil) && passed(c.known, done) > maxPassed
			}
		}
		if r, ok := sub.wrapper.(renewObserver); ok && old && !sub.awaitsState() {
			if d := r.Renew(); d.End != "" {
				s.resubscribe(sub, d)
			}
		}
	}
}

// A renewObserver is a SubscriptionWrapper whose client has an old position. If the client can get
// a new one only when it subscribes, it should do so.
type renewObserver interface{ Renew() protocol.Wrapped }

// maxPassed is how many records may follow the position that a client knows, if none of them is for
// it. When it resumes, the node looks at them again.
const maxPassed = 10_000

// passed returns how many records at least lie between two positions.
func passed(from, to bridge.Position) bridge.Seqno {
	if !to.After(from) {
		return 0
	}
	if from.Epoch == to.Epoch {
		return to.Seqno - from.Seqno
	}
	return to.Seqno
}
