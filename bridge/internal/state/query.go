package state

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/replica"
	"github.com/tidewire/tidewire/bridge/internal/state/keyindex"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/limiter"
	"github.com/tidewire/tidewire/internal/waitctx"
)

// State runs a query against the index, and returns the list of matching records without reading them. It waits until
// the topic's index is built. The errors are *port.NoStateError, port.ErrStateForgotten, port.ErrTooManyKeys and
// *port.UnavailableError.
func (s *Service) State(ctx context.Context, q port.StateQuery) (*port.State, error) {
	return s.query(ctx, q, func(keys *keyindex.Index) *keyindex.View {
		if q.Prefix {
			return keys.ViewRange(q.Key, q.Within)
		}
		return keys.ViewKeys(q.Key)
	})
}

// StateOfKeys implements Bridge.StateOfKeys.
func (s *Service) StateOfKeys(ctx context.Context, tp port.TopicPartition, keys [][]byte) (*port.State, error) {
	keys = slices.SortedFunc(slices.Values(keys), bytes.Compare)
	keys = slices.CompactFunc(keys, bytes.Equal)
	// A call without keys only waits for the index, so the metrics do not count it as a client's request.
	q := port.StateQuery{TP: tp, Most: math.MaxInt, Again: len(keys) == 0}
	return s.query(ctx, q, func(all *keyindex.Index) *keyindex.View { return all.ViewKeys(keys...) })
}

// A keySelector takes a snapshot of the keys that a query asks for. It is called with the index's lock held.
type keySelector func(*keyindex.Index) *keyindex.View

func (s *Service) query(ctx context.Context, q port.StateQuery, selectKeys keySelector) (*port.State, error) {
	p := s.startedPartition(q.TP)
	if p == nil {
		return nil, errNotStarted(q.TP)
	}
	m, err := s.snapshotForQuery(ctx, p, q, selectKeys)
	if err != nil {
		return nil, err
	}
	// After the list, the reader continues from the record cache. That lags behind the index until its initial fill is
	// complete, so the query waits for it.
	if waitctx.Closed(ctx, p.Ready()) != nil {
		return nil, replica.Unavailable(fmt.Errorf("the cache of %v is still being filled: %w", p.TP, ctx.Err()))
	}

	list := &stateList{querySnapshot: m, partition: p, borrow: q.Borrow}
	p.View(func(l *ledger.Ledger) {
		if m.generation.ctx.Err() != nil { // The ledger may now describe another log than the keys do (invariant 3).
			err = errIndexedAgain(q.TP)
		} else if !list.setOffsets(l, q) {
			err = port.ErrStateForgotten
		}
	})
	if err != nil {
		return nil, err
	}
	// A reader whose missing changes are all in the cache needs no rows. But if keys have conflicting records, only the
	// index's rows show whether those changes are enough.
	if !q.Cached || m.index.Contested() {
		list.result, err = s.countRows(ctx, m.keys, list.query)
		if err != nil {
			return nil, err
		}
	}
	if q.Cached {
		list.result = keyindex.ListResult{}
		list.head = q.After
	}
	if !q.Again {
		s.queriesServed.Add(1)
	}
	if q.With != nil {
		list.PrefetchWith(q.With.List)
	}
	return list.asState(q.TP), nil
}

// fewKeys is the length up to which going through a list costs less than the request for it.
const fewKeys = 256

// countRows goes through the keys of a query. Only a long list needs a permit for that, so no short one waits behind
// another user's long ones. The permit is taken this late so that queries that wait for an index delay no others.
func (s *Service) countRows(ctx context.Context, keys *keyindex.View, q keyindex.Query) (keyindex.ListResult, error) {
	short := q
	short.Limit = min(q.Limit, fewKeys)
	result, err := keys.List(short, nil)
	if err == nil || short.Limit == q.Limit {
		return result, err
	}
	permit := limiter.Permit{Of: s.queryPermits}
	// A crowd's queries may all wait here, so none keeps what its walk has collected so far.
	if permit.Acquire(waitctx.OnWait(ctx, keys.Shrink)) != nil {
		return result, replica.Unavailable(fmt.Errorf("too many lists are being opened: %w", ctx.Err()))
	}
	defer permit.Release()
	return keys.List(q, nil)
}

func errNotStarted(tp port.TopicPartition) error {
	return replica.Unavailable(fmt.Errorf("the cluster has not started to read %v", tp))
}

func errIndexedAgain(tp port.TopicPartition) error {
	return replica.Unavailable(fmt.Errorf("the state of %v is being indexed again", tp))
}

// These name the values of awaitServing's last argument.
const (
	forEdgeNode = true
	forClient   = false
)

// awaitServing waits until a generation serves a partition, and returns that generation and the partition's index. An
// edge node gets a topic's index even if only the topic's mappings have a state, because they need that index.
func (s *Service) awaitServing(ctx context.Context, p *partition, isEdgeNode bool) (*generation, *index, error) {
	if p.From != p.TP && !p.MappedWithState() {
		return nil, nil, &port.NoStateError{Reason: reasonStatelessMapping}
	}
	for {
		s.mu.Lock()
		changed := s.changed
		d := s.decisions[p.TP.Topic]
		t := s.tables[p.From.Topic]
		ignoresReason := isEdgeNode && t != nil && p.source == p
		noStateReason := ""
		if d != nil && !ignoresReason {
			noStateReason = d.noStateReason
		}
		s.mu.Unlock()

		switch {
		case noStateReason == reasonNoAnswer:
			return nil, nil, replica.Unavailable(errors.New(noStateReason))
		case noStateReason != "":
			return nil, nil, &port.NoStateError{Reason: noStateReason}
		case t != nil && d != nil:
			g := t.serving()
			x := t.index(p.TP.Topic)
			if g != nil && x != nil && int(p.TP.Partition) < len(g.partitions) {
				return g, x, nil
			}
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, nil, replica.Unavailable(fmt.Errorf("the keys of %v are still being indexed: %w", p.TP, ctx.Err()))
		}
	}
}

// resumeTimeout limits each of the two waits of a resume when keys have conflicting records: for Kafka's end offsets,
// and for this node to reach them.
const resumeTimeout = 500 * time.Millisecond

// snapshotForQuery returns a snapshot of the query's keys, or the snapshot that q.With already has. It returns
// port.ErrStateForgotten if the reader resumes and must resync.
func (s *Service) snapshotForQuery(ctx context.Context, p *partition, q port.StateQuery, selectKeys keySelector) (*querySnapshot, error) {
	if q.With != nil {
		with, ok := q.With.List.(*stateList)
		if ok && int(p.TP.Partition) < len(with.generation.partitions) {
			return with.querySnapshot, nil
		}
	}
	g, x, err := s.awaitServing(ctx, p, forClient)
	if err != nil {
		return nil, err
	}
	if q.Held != nil && x.Contested() {
		// The reader's previous node may have withheld a record because a newer, conflicting one wins, which the reader
		// has yet to get. The reader's positions do not show this, so this node first tries to catch up with Kafka.
		waitctx.Announce(ctx)
		if bounds, err := g.fetchBounds(resumeTimeout); err == nil {
			g.awaitBounds(bounds, resumeTimeout)
		}
	}
	g.updateRevision()
	x.mu.Lock()
	defer x.mu.Unlock()
	if q.Held != nil && x.resync.covers(q.Held) {
		return nil, port.ErrStateForgotten
	}
	return &querySnapshot{
		generation: g,
		index:      x,
		keys:       selectKeys(x.keys),
	}, nil
}

// setOffsets translates the positions of a query into offsets, and sets the list's query, topic and head. It returns
// false if the reader needs the whole state, because its position is unknown or the index may lack the tombstone of a
// key that it has.
func (s *stateList) setOffsets(l *ledger.Ledger, q port.StateQuery) bool {
	part := s.keys.Progress(q.TP.Partition)
	s.topic = l.Topic()
	s.head = l.Before(part.Next)
	s.query = keyindex.Query{Partition: q.TP.Partition, TombstonesFrom: part.Next, Resumed: q.Held != nil, Limit: q.Most, Within: q.Within}

	var zero port.Position
	if q.After == zero && q.Whole == zero {
		// A new reader needs no tombstones. The exception is a partition that was added while the reader was reading
		// the others: it may then have got keys that were deleted in this one.
		if q.Again {
			s.query.TombstonesFrom = 0
		}
		return true
	}
	var from port.Offset
	if q.After != zero {
		var known bool
		from, known = l.StateNext(q.After)
		if !known {
			return false
		}
	}
	s.query.From = from
	s.query.TombstonesFrom = from
	switch {
	case q.Whole != zero:
		whole, known := l.StateNext(q.Whole)
		s.query.TombstonesFrom = max(from, whole)
		// CompleteFrom is beyond Next while the node lags behind Kafka. The reader got its keys from this index, so it
		// cannot need a tombstone that the index has not reached yet.
		return known && s.query.TombstonesFrom >= max(part.EvictedBefore, min(part.CompleteFrom, part.Next))
	case q.Cached:
		// The cache has the deletions. But a mapping's deletions are generated from the index, so before CompleteFrom
		// they may lack subjects that the reader got from another node.
		return !s.partition.MappedWithState() || from >= part.CompleteFrom || q.Held == nil
	}
	return q.After.Epoch > 0 && from >= max(part.EvictedBefore, part.CompleteFrom)
}

// asState wraps the list in the port.State that readers get.
func (s *stateList) asState(tp port.TopicPartition) *port.State {
	state := port.StateOf(tp, s.topic, s.head, s)
	state.Ranks = s.index
	if s.result.Hidden {
		state.Hidden = s.head
	}
	if s.generation.voter() != nil {
		state.Ask = s.prefetchRows
	}
	// The settings hash goes into HTTP ETags. It is set only if there are settings that the encoder does not already
	// cover, so that most topics keep the ETags of earlier releases.
	d := s.generation.decoder
	if d.Name != "" || s.index.mapping != nil || d.KeysWithSchema || d.ChecksAuthors {
		state.Settings = s.index.settingsHashFor(s.generation.hasRevisedRecords())
	}
	if s.generation.hasExtensions.Load() {
		state.Settings += extensionsMark
	}
	if r := s.generation.revision.Load(); r > 0 {
		state.Settings += revisionMark(r)
	}
	return state
}
