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
)

// State returns which records a query selects, without reading them. It waits until the topic's
// index is built. The errors are *port.NoStateError, port.ErrStateForgotten, port.ErrTooManyKeys and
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
	// A caller without keys only waits for the index, which does not count as a client's request.
	q := port.StateQuery{TP: tp, Most: math.MaxInt, Again: len(keys) == 0}
	return s.query(ctx, q, func(all *keyindex.Index) *keyindex.View { return all.ViewKeys(keys...) })
}

// A selector selects the keys of a query. It is called with the lock of the index held.
type selector func(*keyindex.Index) *keyindex.View

func (s *Service) query(ctx context.Context, q port.StateQuery, selectKeys selector) (*port.State, error) {
	p := s.startedPartition(q.TP)
	if p == nil {
		return nil, errNotStarted(q.TP)
	}
	m, err := s.snapshotForQuery(ctx, p, q, selectKeys)
	if err != nil {
		return nil, err
	}
	// The reader goes on in the cache after its list, and the cache is behind the index until it is filled.
	select {
	case <-p.Ready():
	case <-ctx.Done():
		return nil, replica.Unavailable(fmt.Errorf("the cache of %v is still being filled: %w", p.TP, ctx.Err()))
	}

	list := &stateList{querySnapshot: m, partition: p, borrow: q.Borrow}
	p.View(func(l *ledger.Ledger) {
		if m.generation.ctx.Err() != nil { // the ledger may be of another log than the keys (invariant 3)
			err = errIndexedAgain(q.TP)
		} else if !list.setOffsets(l, q) {
			err = port.ErrStateForgotten
		}
	})
	if err != nil {
		return nil, err
	}
	// A reader that has its changes in the cache needs no rows. But if keys have rivals, only the rows show
	// whether those changes are enough.
	if !q.Cached || m.index.Contested() {
		list.result, err = m.keys.List(list.query, nil)
		if err != nil {
			return nil, err
		}
	}
	if q.Cached {
		list.result = keyindex.ListResult{}
		list.head = q.After
	}
	if !q.Again {
		s.served.Add(1)
	}
	m.add(list)
	return list.asState(q.TP), nil
}

func errNotStarted(tp port.TopicPartition) error {
	return replica.Unavailable(fmt.Errorf("the cluster has not started to read %v", tp))
}

func errIndexedAgain(tp port.TopicPartition) error {
	return replica.Unavailable(fmt.Errorf("the state of %v is being indexed again", tp))
}

// The values of the last argument of await.
const (
	forEdgeNode = true
	forClient   = false
)

// await waits until a round serves a partition, and returns it with the partition's index. An edge node
// also gets the index of a topic that has no state of its own, because the topic's mappings need it.
func (s *Service) await(ctx context.Context, p *partition, isEdgeNode bool) (*generation, *index, error) {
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

// resumeTimeout is how long a resume waits for Kafka, and then for this node, if keys have rivals.
const resumeTimeout = 500 * time.Millisecond

// snapshotForQuery returns the keys of a query as they are now, or as they were for q.With.
func (s *Service) snapshotForQuery(ctx context.Context, p *partition, q port.StateQuery, selectKeys selector) (*querySnapshot, error) {
	if q.With != nil {
		with, ok := q.With.List.(*stateList)
		if ok && int(p.TP.Partition) < len(with.generation.partitions) {
			return with.querySnapshot, nil
		}
	}
	g, x, err := s.await(ctx, p, forClient)
	if err != nil {
		return nil, err
	}
	if q.Held != nil && x.Contested() {
		// The node that served the reader before may have left out a record because of a newer rival, which
		// the reader has yet to get. The reader's positions do not show this, so this node first tries to
		// catch up with Kafka.
		if bounds, err := g.fetchBounds(resumeTimeout); err == nil {
			g.awaitBounds(bounds, resumeTimeout)
		}
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	if q.Held != nil && x.resync.covers(q.Held) {
		return nil, port.ErrStateForgotten
	}
	return &querySnapshot{
		generation:    g,
		index:         x,
		keys:          selectKeys(x.keys),
		neverResynced: x.resync.wasNeverOpened(),
		prefetching:   make(chan struct{}, 1),
	}, nil
}

// setOffsets turns the positions of a query into offsets, and sets the list's query, topic and head. It
// returns false if the index may lack the mark of a key that the reader holds.
func (s *stateList) setOffsets(l *ledger.Ledger, q port.StateQuery) bool {
	part := s.keys.Progress(q.TP.Partition)
	s.topic = l.Topic()
	s.head = l.Before(part.Next)
	s.query = keyindex.Query{Partition: q.TP.Partition, TombstonesFrom: part.Next, Resumed: q.Held != nil, Limit: q.Most, Within: q.Within}

	var zero port.Position
	if q.After == zero && q.Whole == zero {
		// A new reader needs no marks, unless this partition was added while it read the others: then it may
		// hold keys that were deleted here.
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
		// Begun is after Next while the node is behind Kafka. The reader has got its keys from this index,
		// so it needs no mark that the index lacks for that reason.
		return known && s.query.TombstonesFrom >= max(part.EvictedBefore, min(part.CompleteFrom, part.Next))
	case q.Cached:
		// The cache has the deletions. But those of a mapping are made from the index, so before Begun they
		// may lack subjects that the reader has got on another node.
		return !s.partition.MappedWithState() || from >= part.CompleteFrom || q.Held == nil
	}
	return q.After.Epoch > 0 && from >= max(part.EvictedBefore, part.CompleteFrom)
}

// asState returns the list as readers get it.
func (s *stateList) asState(tp port.TopicPartition) *port.State {
	state := port.StateOf(tp, s.topic, s.head, s)
	state.Ranks = s.index
	if s.result.Hidden {
		state.Hidden = s.head
	}
	if s.generation.voter() != nil {
		state.Ask = s.prefetchRows
	}
	// Settings go into ETags. They are named only if the encoder does not know them all, so that most
	// topics keep the ETags that earlier releases gave.
	d := s.generation.decoding
	if d.Name != "" || s.index.mapping != nil || d.KeysWithSchema {
		state.Settings = s.index.settingsHashFor(s.generation.isRevised())
		state.SameSettings = s.neverResynced && d.Name == ""
	}
	return state
}
