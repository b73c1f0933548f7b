package delivery

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/wsedge/internal/removals"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/rights"
)

// A Subscription is one subscriber's interest in one subject or pattern. It holds no records, only
// a cursor for each partition that may have records for it.
type Subscription struct {
	// Set once.
	s             *Subscriber
	Subject       protocol.Subject
	Text          string
	every         time.Duration                // conflation interval; 0: every record
	wrapper       protocol.SubscriptionWrapper // nil: frames are sent as they are in the cache, or as converter makes them
	converter     protocol.Converter           // nil: frames are sent as they are in the cache
	answer        bool                         // whether it stands for a one-time response, see Subscriber.SendRecordsLocked
	onlyPartition int32                        // the only partition to read, plus one; 0: all partitions
	state         bool                         // the client holds the newest record of each key, see past/state.go
	reconnects    bool                         // the client can subscribe again only on another connection
	moves         bool                         // rows move within the subject, see moves.go
	paged         bool                         // the client may load rows that the subscription has not sent
	sentKeys      *sentKeys                    // nil without a filter, or if the client may have keys from elsewhere
	pages         *loadedRange                 // nil without `within`

	// These change once if the subscription begins as pending: attach replaces them before there is any cursor, with
	// Subscriber.mu and the lock of the new topicHub held. So they may be read under Subscriber.mu, or by way of a cursor
	// or of that hub.
	th     *topicHub
	filter *sharedFilter // nil without a filter

	// Guarded by topicHub.mu.
	slot   int32 // index in its bucket
	listed bool

	ended bool // guarded by Subscriber.mu; here it fits into padding
	// skippedConflict is set if, before `live`, a record was skipped in favour of a newer one in another
	// partition. Subscriber.mu guards it.
	skippedConflict bool
	// needsMoveEnd is set if a tombstone that may be half of a move was sent since the last `at` message (see
	// moves.go). Subscriber.mu guards it.
	needsMoveEnd bool
	// endingMoves is set while that message waits for a cursor. Subscriber.mu guards it.
	endingMoves bool
	// defersLive is set while `live` waits for the same. Subscriber.mu guards it.
	defersLive bool

	// mu guards changes of cursors. The slice is replaced, never changed, so that dispatchers can
	// read it without the lock. For patterns it is ordered by partition. For keys the partition to
	// which the key belongs comes first.
	mu      sync.Mutex
	cursors atomic.Pointer[[]*cursor]

	// Guarded by Subscriber.mu.
	counted    int32 // how many of its cursors subscriptions.cursors includes
	waiting    int32 // cursors that have not yet read what was cached at the start
	caughtUpAt int64 // when cursor.catchUp last started a round, by mono.Milliseconds
	moveAsOf   int64 // while endingMoves is set, the client shows what Kafka had at this time
	staleAsOf  int64 // the time that the last `stale` message named; 0: the list is fresh
	// Grant is the Decider's permission, if there is a Decider. The owner sets it, and ends the
	// subscription with it.
	Grant rights.Grant
	// Witness has the keys by which a rule allows the subscription, if one does. The owner sets it.
	Witness removals.Dependencies
}

// Ended reports whether the subscription gets no more records. The subscriber's lock is held.
func (sub *Subscription) Ended() bool { return sub.ended }

// skipsRecords reports whether a newer record of the same key may replace one that waits.
func (sub *Subscription) skipsRecords() bool { return sub.state || sub.every > 0 }

// cursorFor returns the cursor for a partition, or nil.
func (sub *Subscription) cursorFor(partition int32) *cursor {
	list := *sub.cursors.Load()
	if int(partition) < len(list) && list[partition].partition == partition {
		return list[partition]
	}
	for _, c := range list {
		if c.partition == partition {
			return c
		}
	}
	return nil
}

// cursorAt returns the cursor for a partition, and creates it if necessary: for a key's first
// record in an unexpected partition, found at index i, or for a new partition. Earlier entries of
// that partition have other subjects, or are older than the subscription. If the log was reset
// (found), the client may lack all that was not dispatched.
func (sub *Subscription) cursorAt(d *dispatcher, i cache.Index, found uint64) *cursor {
	c := sub.cursorFor(d.log.Partition())
	if c != nil && c.d == d {
		return c
	}
	sub.mu.Lock()
	defer sub.mu.Unlock()
	if c = sub.cursorFor(d.log.Partition()); c != nil && c.d == d {
		return c
	}
	old, pos := c, d.head
	if at := d.log.At(i); found < lostTrack && at.After(pos) { // else entry i may have left the log
		pos = at
	}
	c = &cursor{sub: sub, d: d, log: d.log, partition: d.log.Partition(), index: i, pos: pos, live: true, conflate: newConflation(sub.every)}
	c.begin(i)
	list := *sub.cursors.Load()
	grown := make([]*cursor, 0, len(list)+1)
	for _, o := range list {
		if o != old {
			grown = append(grown, o)
		}
	}
	grown = append(grown, c)
	sub.cursors.Store(&grown)
	return c
}

// becomeLive sends `live` with the positions of the cursors. Subscriber.mu is held.
func (sub *Subscription) becomeLive() {
	// A client that must subscribe again for a new position gets none with `live`.
	_, renews := sub.wrapper.(protocol.RenewObserver)

	// The vector also covers the records of other subjects, so that a resume need not scan them again.
	var at protocol.Vector
	for _, c := range *sub.cursors.Load() {
		if c.replay == nil { // before a replay ends, pos may be after records that still wait
			if !renews {
				c.known = c.pos
			}
			at = append(at, protocol.PartitionPosition{Partition: c.partition, Position: c.pos})
		}
	}
	protocol.SortVector(at)
	sub.sendLive(at)
	sub.afterLive()
}

// end ends a subscription. Subscriber.mu is held.
func (sub *Subscription) end() {
	if sub.ended { // Its subject may have a new subscription.
		return
	}
	sub.s.subs.remove(sub.Text)
	if sub.skipsRecords() {
		sub.s.pacer.listEndedAt = mono.Milliseconds()
	}
	sub.release()
}

// release is end for a caller that removes the subscription from Subscriber.subs by itself. Subscriber.mu is held.
func (sub *Subscription) release() {
	s := sub.s
	if sub.ended {
		return
	}
	sub.ended = true
	sub.th.remove(sub) // from here on no dispatcher adds a cursor
	for _, c := range *sub.cursors.Load() {
		s.queue.forgetParked(c)
		if r := c.replay; r != nil {
			r.cancel()
			// This does not call replay.sent, because a flush may be sending the buffered bytes right now.
			r.all.sent(len(r.buffered))
		}
	}
	if sub.staleAsOf != 0 {
		s.svc.staleLists.Add(-1)
	}
	s.svc.subscriptions.add(s, -1)
	_ = s.owner.Subscribes(-1)
}

// drop ends a subscription that the client did not ask to end. An event stream cannot subscribe
// again: if it has no other subscription, it is closed with this code. Subscriber.mu is held.
func (sub *Subscription) drop(reason string, code int) {
	s := sub.s
	if sub.ended {
		return
	}
	sub.end()
	s.SendLocked(protocol.Unsubbed{Subject: sub.Text, Reason: reason})
	if s.Stream && s.subs.len() == 0 {
		s.CloseLocked(code, reason, "")
	}
}

// topicGone ends a subscription whose topic was removed.
func (sub *Subscription) topicGone() {
	s := sub.s
	s.mu.Lock()
	sub.drop("topic_gone", 1001)
	s.mu.Unlock()
	s.Enqueue()
}

// resubscribe ends a subscription and asks the client to subscribe again from its position.
// Subscriber.mu is held. The caller must call Enqueue.
func (sub *Subscription) resubscribe(d protocol.Wrapped) {
	s := sub.s
	if sub.ended { // a close has ended all subscriptions
		return
	}
	if d.Reconnect || s.Stream {
		// The client cannot resubscribe to one subject, but it reconnects for all.
		s.CloseLocked(1001, d.End, "")
		return
	}
	sub.end()
	s.SendLocked(protocol.Unsubbed{Subject: sub.Text, Reason: d.End, Again: true})
}

// afterLive notifies the subscription's protocol that it has caught up. The caller holds Subscriber.mu.
func (sub *Subscription) afterLive() {
	if t, ok := sub.wrapper.(protocol.LiveObserver); ok {
		if d := t.Live(); d.End != "" {
			sub.resubscribe(d)
		}
	}
}
