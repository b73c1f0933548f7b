package delivery

import (
	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

// This file reports progress to idle subscriptions: those that get nothing for a long time, because few records
// match their subject or filter. With each ping the client learns up to which position the node has checked for
// it. Otherwise it would resume from an old position, and the node would scan everything since then again. Once
// retention had deleted that position, the client would even get a gap although it missed nothing.

// idleAt returns the position up to which the cursor has nothing more to send. idle is false if that is not
// known. The caller holds Subscriber.mu.
func (c *cursor) idleAt() (done bridge.Position, idle bool) {
	if r := c.replay; r != nil {
		// A replay of a state does not scan the log, so it has no such position.
		return r.reached, len(r.buffered) == 0 && r.reached != bridge.Position{} && !c.sub.state && !c.sub.ended
	}
	// While the node drains, new subscriptions are not registered with a dispatcher (see Recall), so the
	// dispatcher's position says nothing about them.
	if c.sub.s.phase == phaseDraining {
		return done, false
	}
	// done must be read before c.found. A record that the dispatcher finds after the check below then comes
	// after done.
	done = c.d.dispatched()
	// The cursor is ahead of this node's cache, or the dispatcher is new or lagging.
	if c.pos.After(done) {
		done = c.pos
	}
	return done, c.found.Load() == 0 && !c.more && !c.sub.s.queue.isActive(c) && !c.sub.ended
}

// reportProgress sends the positions that idle cursors have reached to a client of the native protocol. A live
// subscription without a filter needs them only once its position has left the cache, because on a resume the cache
// finds a key's next record directly. One with state needs them now and then, because the index forgets old
// tombstones. The caller holds Subscriber.mu.
func (s *Subscriber) reportProgress() {
	for sub := range s.subs.all {
		if sub.state && sub.waiting > 0 || sub.needsMoveEnd {
			continue
		}
		var at protocol.Vector
		for _, c := range *sub.cursors.Load() {
			waits := sub.filter == nil && c.replay == nil
			if waits && !sub.state && !c.d.log.Bounds().Base.After(c.known) {
				continue
			}
			pos := c.pos
			if done, idle := c.idleAt(); idle {
				pos = done
			} else if c.replay != nil {
				// The cursor's position may be after records that are still queued.
				continue
			}
			if pos.After(c.known) && (!waits || !sub.state || distance(c.known, pos) > maxUnreported) {
				c.known = pos
				if c.replay == nil { // A later replay starts here, or it would send nulls from before the client's vector.
					c.pos = pos
				}
				at = append(at, protocol.PartitionPosition{Partition: c.partition, Position: pos})
			}
		}
		if at != nil {
			protocol.SortVector(at)
			s.SendLocked(protocol.Reached{Subject: sub.Text, At: at})
		}
	}
}

// reportProgressToWrapper gives the positions of idle cursors to the wrapper that adapts frames to another
// protocol, such as Centrifuge's. If the client's position has become too old, the wrapper may make it
// subscribe again. The caller holds Subscriber.mu.
func (s *Subscriber) reportProgressToWrapper() {
	for sub := range s.subs.all {
		old := false
		for _, c := range *sub.cursors.Load() {
			if done, idle := c.idleAt(); idle {
				sub.wrapper.Reached(protocol.PartitionPosition{Partition: c.partition, Position: done})
				old = old || (sub.filter != nil || c.replay != nil) && distance(c.known, done) > maxUnreported
			}
		}
		if r, ok := sub.wrapper.(protocol.RenewObserver); ok && old && !sub.awaitsState() {
			if d := r.Renew(); d.End != "" {
				sub.resubscribe(d)
			}
		}
	}
}

// maxUnreported is how many irrelevant records may follow the client's last known position before it gets a
// newer one. On a resume the node has to scan these records again.
const maxUnreported = 10_000

// distance returns a lower bound on how far apart two positions are, in sequence numbers.
func distance(from, to bridge.Position) bridge.Seqno {
	if !to.After(from) {
		return 0
	}
	if from.Epoch == to.Epoch {
		return to.Seqno - from.Seqno
	}
	return to.Seqno
}
