package delivery

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/waitctx"
	"github.com/tidewire/tidewire/wsedge/internal/optional"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

// A subscription with state, or list, starts with a snapshot: the newest record of each key. The client keeps
// these records, and each later record replaces the one with its key.
//
// Unlike other subscriptions, it never catches up by reading the Kafka log, because compaction may have removed
// the tombstone of a key that the client still has. Its replays query the node's index of newest records
// instead, which also knows deleted keys. The result is in position order. So a client that is interrupted has
// everything up to the last record that it received, and at the end of the result the cursor continues in the
// record cache.

// maxStateKeys limits the keys in the initial snapshot of a subscription.
const maxStateKeys = 100_000

// gapState is the gap reason that tells a client to discard its records, because a full snapshot follows.
const gapState = "state"

// stateLost ends a subscription that cannot continue from what its client has. The client then subscribes
// again, and the answer tells it whether changes or a full snapshot follow.
var stateLost = protocol.Wrapped{End: gapState}

// openState finds where a subscription with state starts. If a resume is no longer possible, it falls back to a
// full snapshot, unless the client asked for a strict resume.
func (svc *Service) openState(ctx context.Context, op *protocol.Op, view bridge.TopicView) (*Opening, *protocol.Error) {
	if op.Subject.Kind == protocol.NullSubject {
		return nil, errKeyless
	}
	view = view.OfState()
	partitions := partitionsOf(op, view)
	positions, err := svc.resolve(ctx, op, partitions)
	if err != nil {
		return nil, protocol.Unavailable("cannot look up the position to resume from now; try again", err)
	}
	if op.Page.Limit > 0 {
		return svc.openPage(ctx, op, view, partitions, positions)
	}
	o, err := svc.stateAfter(ctx, op, view, partitions, positions)
	if op.Resumed && (errors.Is(err, bridge.ErrStateForgotten) || errors.Is(err, bridge.ErrTooManyKeys)) {
		if op.Strict {
			return nil, &protocol.Error{Code: protocol.CodeUnrecoverable, Message: "the changes after this position are no longer known: load the state again"}
		}
		if o, err = svc.stateAfter(ctx, op, view, partitions, nil); err == nil {
			o.gap = gapState
		}
	}
	if err != nil {
		return nil, stateError(err)
	}
	return o, nil
}

// stateAfter finds where each partition starts for a client that has the state up to positions. If positions is
// nil, the client has nothing and gets a full snapshot.
func (svc *Service) stateAfter(ctx context.Context, op *protocol.Op, view bridge.TopicView, partitions []int32, positions []resolved) (*Opening, error) {
	if positions != nil && op.Gap != "" {
		return nil, bridge.ErrStateForgotten
	}
	var held map[int32]bridge.Position
	// The query must check the client's positions against the state's resync points, unless the client has
	// stayed connected to this node and the topic has had no invalidation since it subscribed.
	if positions != nil && (op.Since == 0 || svc.invalidations.since(op.Subject.Topic, op.Since)) {
		held = make(map[int32]bridge.Position, len(op.Resume))
		for _, at := range op.Resume {
			held[at.Partition] = at.Position
		}
	}
	o, records := &Opening{within: op.Held}, 0
	limit := resumeLimitOf(op)
	var first *bridge.State
	for i, p := range partitions {
		st := start{partition: p, log: svc.Cache.Log(op.Subject.Topic, p), from: fromReplay}
		if positions != nil && !svc.resumeState(&st, positions[i], view) {
			return nil, bridge.ErrStateForgotten
		}
		limit.apply(&st)
		q := stateQuery(&op.Subject, p, st.pos)
		q.Within = op.Held
		q.Most, q.Held, q.Cached, q.With, q.Borrow = limit.maxKeys(records), held, st.from != fromReplay, first, true
		state, err := svc.queryState(ctx, q, records)
		if err != nil {
			return nil, err
		}
		if first == nil {
			first, o.ranks = state, state.Ranks
		}
		if !q.Cached {
			if q.After == (bridge.Position{}) {
				if st.snapshotHead = state.Head; positions != nil && op.NoLive && op.Since == 0 && state.Len() > 0 {
					// This client gets no `live` message, and would take a successful resume for a complete
					// snapshot. But it may have disconnected before it received the first record of this
					// partition.
					return nil, bridge.ErrStateForgotten
				}
			}
			if records += state.Len(); state.Len() > 0 {
				st.list = state
			} else {
				st.startAfter(state.Head)
			}
		}
		if limit.isExceeded(records) {
			return nil, bridge.ErrTooManyKeys
		}
		st.skipQuiet(&op.Subject)
		o.starts = append(o.starts, st)
	}
	priority := listPriority(records)
	for i := range o.starts {
		o.starts[i].priority = priority
	}
	return o, nil
}

// resumeState sets the start of one partition for a resuming client. It returns false if the node cannot tell
// what has changed since the client's position.
func (svc *Service) resumeState(st *start, client resolved, view bridge.TopicView) bool {
	at, how := client.at, &client.how
	if at == (bridge.Position{}) {
		// The client has nothing from this partition, so it would get a snapshot without tombstones. That is
		// wrong if keys have moved between partitions, since the client may have a deleted key from another
		// one.
		return !view.Scattered
	}
	svc.Resumes.WithLabelValues(outcome(how)).Inc()
	st.pos = at
	switch {
	// The client's last record predates the cluster, which may therefore have missed later tombstones.
	case at.Epoch == 0:
		return false
	case how.Verdict == bridge.FromCache && !how.Filled:
		// The start is at, not how.At. The latter may lie in a re-created topic, which no longer has the
		// client's keys.
		st.startAfter(at)
	case how.Verdict == bridge.Lost:
		// Unreadable records are no reason to resync, because a full snapshot would lack them too.
		return how.Reason == bridge.ReasonUnreadable
	}
	return true
}

// startAfter makes the subscription start after a position. It reads from the record cache if that has every
// later change.
func (st *start) startAfter(at bridge.Position) {
	st.pos = at
	if index, ok := seekState(st.log, at); ok {
		st.from, st.index = fromIndex, index
	}
}

// seekState is Log.Seek for a subscription with state. It also fails if the cache has a gap after the position,
// because only the index can then tell which of the client's records are outdated.
func seekState(l *cache.Log, at bridge.Position) (cache.Index, bool) {
	if at.Epoch == 0 && at.Seqno > 0 {
		// The cluster started to consume after this record, so the cache may lack the changes in between.
		return 0, false
	}
	index, ok := l.Seek(at)
	return index, ok && !slices.ContainsFunc(l.Gaps(index), losesState)
}

// losesState reports whether a gap may hide changes to the state. Unreadable records do not count, because they
// are never part of a state.
func losesState(g cache.Gap) bool { return g.Reason != bridge.ReasonUnreadable }

// stateQuery returns the query for the keys of a subject that have changed in one partition after a position.
// The zero position selects all keys.
func stateQuery(subject *protocol.Subject, partition int32, after bridge.Position) bridge.StateQuery {
	return bridge.StateQuery{
		TP:  bridge.TopicPartition{Topic: subject.Topic, Partition: partition},
		Key: subject.Key, Prefix: subject.IsPattern(), After: after, Most: maxStateKeys,
	}
}

// afterLive notifies the subscription's protocol that it has caught up. The caller holds Subscriber.mu.
func (sub *Subscription) afterLive() {
	if t, ok := sub.wrapper.(optional.LiveObserver); ok {
		if d := t.Live(); d.End != "" {
			sub.resubscribe(d)
		}
	}
}

// maxListWait is how long a replay keeps a long query result while it waits for a slow client. The result pins
// an old version of the index, which costs more memory with every change.
const maxListWait = 30 * time.Second

// beginWithList waits as begin does, and returns the query result that the replay was created with. It returns
// nil if there was none or if it has expired, and the caller must then query again.
func (r *replay) beginWithList() (_ *bridge.State, end func(), err error) {
	var list atomic.Pointer[bridge.State]
	list.Store(r.list)
	// The replay drops its reference, because a list that has been read can take megabytes while the client is
	// slow.
	r.list = nil
	if !r.lists.isShort() {
		defer time.AfterFunc(maxListWait, func() { list.Store(nil) }).Stop()
	}
	end, err = r.begin()
	return list.Load(), end, err
}

// replayState sends the newest record of each key that the client lacks. It returns nil once the cursor has
// switched to the record cache.
func (r *replay) replayState() error {
	list, end, err := r.beginWithList()
	if err != nil {
		return err
	}
	defer end()
	if list == nil {
		ctx := waitctx.OnWait(r.ctx, r.lists.release)
		q := stateQuery(&r.c.sub.Subject, r.tp.Partition, r.at)
		q.Whole, q.Again, q.Borrow = r.snapshotHead, true, true
		if pages := r.c.sub.pages; pages != nil {
			q.Within = pages.keys
		}
		if list, err = r.nextList(ctx, q); err != nil {
			return err
		}
		r.skippedConflict = r.skippedConflict || list.Hidden != bridge.Position{}
	}
	if list.Len() > largeList {
		err = r.readLarge(list)
	} else {
		err = r.lists.read(r.ctx, list, r.emit)
	}
	if err != nil {
		return err
	}
	// The cursor switches to the cache only after the whole list. A cache that was filled from a compacted
	// topic may lack tombstones that the list has.
	if !r.join() {
		return errNotYet
	}
	return nil
}

var errYielded = errors.New("others wait while the client reads a large list slowly")

// readLarge reads a large list under one of the maxLargeLists permits. If the client is slow and other lists
// are waiting, it stops with errYielded, and the next attempt queues again for the remainder. A per-user quota
// alone would not help, because there may be more slow users than permits.
func (r *replay) readLarge(list *bridge.State) error {
	svc := r.s.svc
	r.lists.release()
	end, err := svc.lists.large.Acquire(r.ctx, r.lists.who, svc.replayWaits)
	if err != nil {
		return err
	}
	defer end()
	// waited counts only the time spent on the client, not on the queue. So on a busy node lists finish one
	// after the other instead of preempting each other.
	var waited time.Duration
	return r.lists.read(r.ctx, list, func(batch bridge.Replayed) error {
		begun := time.Now()
		if err := r.emit(batch); err != nil || batch.At == list.Head {
			return err
		}
		if waited += time.Since(begun); waited >= yieldAfter && svc.lists.large.HasWaiters(r.lists.who) {
			return errYielded
		}
		return nil
	})
}

// isStateLost reports whether an error of Backend.State means that the client must subscribe again.
func isStateLost(err error) bool {
	var none *bridge.NoStateError
	return errors.Is(err, bridge.ErrStateForgotten) || errors.Is(err, bridge.ErrTooManyKeys) || errors.As(err, &none)
}

var errKeyless = &protocol.Error{Code: protocol.CodeBadSubject, Message: "records without a key have no state: name a key or a pattern, such as /topic/*"}

// stateError converts an error of Backend.State into the error for the client.
func stateError(err error) *protocol.Error {
	var none *bridge.NoStateError
	switch {
	case errors.As(err, &none):
		return &protocol.Error{Code: protocol.CodeNoState, Message: none.Error(), Status: http.StatusNotFound}
	case errors.Is(err, bridge.ErrTooManyKeys):
		return &protocol.Error{Code: protocol.CodeLimit, Message: "the subject has more than " + strconv.Itoa(maxStateKeys) + " keys, or very long ones: use a longer prefix"}
	}
	return protocol.Unavailable("cannot read the state now; try again", err)
}
