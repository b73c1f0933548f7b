package past

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strconv"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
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

// MaxStateKeys limits the keys in the initial snapshot of a subscription.
const MaxStateKeys = 100_000

// GapState is the gap reason that tells a client to discard its records, because a full snapshot follows.
const GapState = "state"

// openState finds where a subscription with state starts. If a resume is no longer possible, it falls back to a
// full snapshot, unless the client asked for a strict resume.
func (svc *Service) openState(ctx context.Context, op *protocol.Op, view bridge.TopicView) (*Opening, *protocol.Error) {
	if op.Subject.Kind == protocol.NullSubject {
		return nil, ErrKeyless
	}
	view = view.OfState()
	partitions := PartitionsOf(op, view)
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
			o.Gap = GapState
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
	if positions != nil && (op.Since == 0 || svc.WasInvalidated(op.Subject.Topic, op.Since)) {
		held = heldBy(op)
	}
	o := &Opening{Within: op.Held, Starts: make([]Start, 0, len(partitions))}
	limit := resumeLimitOf(op)
	list := listQuery{svc: svc, partitions: len(partitions)}
	defer list.end()
	for i, p := range partitions {
		st := Start{Partition: p, Log: svc.Cache.Log(op.Subject.Topic, p), From: FromReplay}
		if positions != nil && !svc.resumeState(&st, positions[i], view) {
			return nil, bridge.ErrStateForgotten
		}
		limit.apply(&st)
		q := stateQuery(&op.Subject, p, st.Pos)
		q.Within = op.Held
		q.Most, q.Held, q.Cached, q.Borrow = limit.maxKeys(list.records), held, st.From != FromReplay, true
		state, err := list.next(ctx, q)
		if err != nil {
			return nil, err
		}
		o.Ranks = list.first.Ranks
		if !q.Cached {
			if q.After == (bridge.Position{}) {
				if st.List.SnapshotHead = state.Head; positions != nil && op.NoLive && op.Since == 0 && state.Len() > 0 {
					// This client gets no `live` message, and would take a successful resume for a complete
					// snapshot. But it may have disconnected before it received the first record of this
					// partition.
					return nil, bridge.ErrStateForgotten
				}
			}
			if state.Len() > 0 {
				st.List.result = state
			} else {
				st.startAfter(state.Head)
			}
		}
		if limit.isExceeded(list.records) {
			return nil, bridge.ErrTooManyKeys
		}
		st.skipQuiet(&op.Subject)
		o.Starts = append(o.Starts, st)
	}
	o.Rows = list.records
	priority := priorityOf(list.records)
	for i := range o.Starts {
		o.Starts[i].List.priority = priority
	}
	return o, nil
}

// heldBy returns the positions of a resume by partition.
func heldBy(op *protocol.Op) map[int32]bridge.Position {
	held := make(map[int32]bridge.Position, len(op.Resume))
	for _, at := range op.Resume {
		held[at.Partition] = at.Position
	}
	return held
}

// resumeState sets the start of one partition for a resuming client. It returns false if the node cannot tell
// what has changed since the client's position.
func (svc *Service) resumeState(st *Start, client resolved, view bridge.TopicView) bool {
	at, how := client.at, &client.how
	if at == (bridge.Position{}) {
		// The client has nothing from this partition, so it would get a snapshot without tombstones. That is
		// wrong if keys have moved between partitions, since the client may have a deleted key from another
		// one.
		return !view.Scattered
	}
	svc.Resumes.WithLabelValues(outcome(how)).Inc()
	st.Pos = at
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
func (st *Start) startAfter(at bridge.Position) {
	st.Pos = at
	if index, ok := SeekState(st.Log, at); ok {
		st.From, st.Index = FromIndex, index
	}
}

// SeekState is Log.Seek for a subscription with state. It also fails if the cache has a gap after the position,
// because only the index can then tell which of the client's records are outdated.
func SeekState(l *cache.Log, at bridge.Position) (cache.Index, bool) {
	if at.Epoch == 0 && at.Seqno > 0 {
		// The cluster started to consume after this record, so the cache may lack the changes in between.
		return 0, false
	}
	index, ok := l.Seek(at)
	return index, ok && !slices.ContainsFunc(l.Gaps(index), LosesState)
}

// LosesState reports whether a gap may hide changes to the state. Unreadable records do not count, because they
// are never part of a state.
func LosesState(g cache.Gap) bool { return g.Reason != bridge.ReasonUnreadable }

// stateQuery returns the query for the keys of a subject that have changed in one partition after a position.
// The zero position selects all keys.
func stateQuery(subject *protocol.Subject, partition int32, after bridge.Position) bridge.StateQuery {
	return bridge.StateQuery{
		TP:  bridge.TopicPartition{Topic: subject.Topic, Partition: partition},
		Key: subject.Key, Prefix: subject.IsPattern(), After: after, Most: MaxStateKeys,
	}
}

// IsStateLost reports whether an error of Backend.State means that the client must subscribe again.
func IsStateLost(err error) bool {
	var none *bridge.NoStateError
	return errors.Is(err, bridge.ErrStateForgotten) || errors.Is(err, bridge.ErrTooManyKeys) || errors.As(err, &none)
}

// ErrKeyless refuses the state of records without a key. All sessions share it.
var ErrKeyless = &protocol.Error{Code: protocol.CodeBadSubject, Message: "records without a key have no state: name a key or a pattern, such as /topic/*"}

// stateError converts an error of Backend.State into the error for the client.
func stateError(err error) *protocol.Error {
	var none *bridge.NoStateError
	switch {
	case errors.As(err, &none):
		return &protocol.Error{Code: protocol.CodeNoState, Message: none.Error(), Status: http.StatusNotFound}
	case errors.Is(err, bridge.ErrTooManyKeys):
		return &protocol.Error{Code: protocol.CodeLimit, Message: "the subject has more than " + strconv.Itoa(MaxStateKeys) + " keys, or very long ones: use a longer prefix"}
	}
	return protocol.Unavailable("cannot read the state now; try again", err)
}
