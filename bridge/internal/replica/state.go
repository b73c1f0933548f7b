package replica

import (
	"context"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/state/keyindex"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/mono"
)

// The state of a topic is the newest record of each key. The files state_*.go keep it:
//
//	topics    which topics have one, within the node's memory
//	untold    which had one, while Kafka does not say
//	table     the life of one topic's state: load, catch up, then follow the ledgers
//	index     where the newest records are, for the topic and for each of its mappings
//	recent    the records between the ledger and the file
//	copy      the file on a voter's disk; load and save use it
//	watch     what changes a state without a record: retention, long gaps, other settings
//	read      the records of a list: from the copy, or from Kafka (fetch)
//	page      the keys of a state in an order
//	peers     what a voter gives to edge nodes
//
// This file answers queries. Locks are taken in this order: Replica.mu, indexer.mu, Partition.mu of a
// source, of a mapped partition, then index.mu.

// State returns which records a query selects, without reading them. It waits until the topic's
// index is built. The errors are *port.NoStateError, port.ErrStateForgotten, port.ErrTooManyKeys and
// *port.UnavailableError.
func (b *Replica) State(ctx context.Context, q port.StateQuery) (*port.State, error) {
	return b.state(ctx, q, func(x *keyindex.Index) *keyindex.Moment {
		if q.Prefix {
			return x.Look(q.Key)
		}
		return x.LookUp(q.Key)
	})
}

// A lookup selects the keys of a query.
type lookup func(*keyindex.Index) *keyindex.Moment

func (b *Replica) state(ctx context.Context, q port.StateQuery, look lookup) (*port.State, error) {
	p := b.StartedPartition(q.TP)
	if p == nil {
		return nil, Unavailable(fmt.Errorf("the cluster has not started to read %v", q.TP))
	}
	m, err := b.momentFor(ctx, p, q, look)
	if err != nil {
		return nil, err
	}
	select {
	case <-p.ready(): // else the index is ahead of the cache
	case <-ctx.Done():
		return nil, Unavailable(fmt.Errorf("the cache of %v is still being filled: %w", p.TP, ctx.Err()))
	}
	s := &stateList{moment: m, p: p, borrow: q.Borrow}
	known := false
	p.View(func(l *ledger.Ledger) {
		if err = m.r.ctx.Err(); err == nil {
			known = s.locate(l, q)
		}
	})
	switch {
	case err != nil:
		return nil, errIndexedAgain(q.TP)
	case !known:
		return nil, port.ErrStateForgotten
	case !q.Cached || m.x.Contested():
		if s.found, err = m.keys.List(s.query, nil); err != nil {
			return nil, err
		}
	}
	if q.Cached {
		s.found, s.head = keyindex.Found{}, q.After
	}
	if !q.Again {
		b.states.served.Add(1)
	}
	m.add(s)
	state := port.StateOf(q.TP, s.topic, s.head, s)
	// The edge's encoder knows the other settings. So most topics keep the ETags of earlier releases.
	if isNew := b.cfg.reading(m.r.topic) != ""; isNew || m.x.mapping != nil || b.cfg.keysWithSchema(m.r.topic) {
		state.Settings, state.SameSettings = m.x.settings, m.undoubted && !isNew
	}
	if m.r.voter() != nil {
		state.Ask = s.ask
	}
	if state.Ranks = m.x; s.found.Hidden {
		state.Hidden = s.head
	}
	return state, nil
}

func errIndexedAgain(tp port.TopicPartition) error {
	return Unavailable(fmt.Errorf("the state of %v is being indexed again", tp))
}

// resumeWait is how long a resume waits for Kafka, and then for this node, if keys are in several
// partitions.
const resumeWait = 500 * time.Millisecond

// momentFor returns the keys of a query as they are now, or as they were for query.With.
func (b *Replica) momentFor(ctx context.Context, p *Partition, q port.StateQuery, look lookup) (*moment, error) {
	if q.With != nil {
		if with, ok := q.With.List.(*stateList); ok && int(p.TP.Partition) < len(with.r.parts) {
			return with.moment, nil
		}
	}
	r, x, err := b.states.await(ctx, p, false)
	if err != nil {
		return nil, err
	}
	if q.Held != nil && x.Contested() {
		// The reader's last node has judged records by newer ones that the vector does not show.
		if kafka, err := r.look(resumeWait); err == nil {
			r.reached(kafka, resumeWait)
		}
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	if q.Held != nil && x.doubt.Covers(q.Held) {
		return nil, port.ErrStateForgotten
	}
	return &moment{r: r, x: x, keys: look(x.keys), undoubted: x.doubt.Never(), asking: make(chan struct{}, 1)}, nil
}

// locate turns the positions of a query into offsets. It returns false if the index lacks keys that
// were deleted after the reader's position.
func (s *stateList) locate(l *ledger.Ledger, q port.StateQuery) bool {
	part := s.keys.Part(q.TP.Partition)
	s.topic, s.head = l.Topic(), l.Before(part.Next)
	s.query = keyindex.Query{Partition: q.TP.Partition, Marks: part.Next, Resumed: q.Held != nil, Most: q.Most}
	if q.After == (port.Position{}) && q.Whole == (port.Position{}) {
		if q.Again { // the reader has other partitions, and this one was added
			s.query.Marks = 0
		}
		return true
	}
	from, known := l.StateNext(q.After)
	if q.After == (port.Position{}) {
		from, known = 0, true
	}
	s.query.From, s.query.Marks = from, from
	switch {
	case !known:
		return false
	case q.Whole != (port.Position{}):
		whole, held := l.StateNext(q.Whole)
		s.query.Marks = max(from, whole)
		// Begun is after Next if the node is behind. What the reader has got here is in the index.
		return held && s.query.Marks >= max(part.Trimmed, min(part.Begun, part.Next))
	case q.Cached: // but a mapping's deletions in the cache are made from the index
		return !s.p.mappedWithState || from >= part.Begun || q.Held == nil
	}
	return q.After.Epoch > 0 && from >= max(part.Trimmed, part.Begun)
}

// entriesWait is how long after its start a node that lacks entries gives no state. Then an old
// state is better than none: a group may have no leader.
const entriesWait = 30 * time.Second

// awaitEntries waits after a start until this node has applied what the leaders had. Before that, a
// state would be as old as the node's log, and the node may have been down for long.
func (b *Replica) awaitEntries(ctx context.Context) error {
	select {
	case <-b.wired:
	case <-ctx.Done():
		return ctx.Err()
	}
	for mono.Now()-b.wiredAt < int64(entriesWait) {
		if all, _ := b.cfg.Replicator.CaughtUp(); all {
			break
		}
		if err := mono.Sleep(ctx, startedRetry); err != nil {
			return err
		}
	}
	return nil
}
