package state

import (
	"bytes"
	"context"
	"errors"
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

// This file gives the derived tombstones of a mapping to readers without state, which get its other records from Kafka.

const (
	// maxTombstones limits one answer, and so the memory of each reader.
	maxTombstones = 1024
	// maxOwnWalk is how many keys a query goes through by itself. Readers of more keys share one list of all tombstones,
	// because each would otherwise go through the index once for each partition and answer.
	maxOwnWalk = 4096
	// sharedTombstonesTTL is how long that list stays in memory.
	sharedTombstonesTTL = time.Minute
)

// endOfTime is after all positions.
var endOfTime = port.Position{Epoch: math.MaxUint64, Seqno: math.MaxUint64}

// Tombstones implements Bridge.Tombstones.
func (s *Service) Tombstones(ctx context.Context, q port.TombstoneQuery) (port.Tombstones, error) {
	r, err := s.newTombstoneReader(q)
	if err != nil {
		return port.Tombstones{}, err
	}
	err = r.awaitIndex(ctx)
	if _, hasNoState := errors.AsType[*port.NoStateError](err); hasNoState {
		return port.Tombstones{Head: endOfTime, MissingTo: endOfTime}, nil
	}
	if err != nil {
		return port.Tombstones{}, err
	}
	list, err := r.list(ctx)
	if err != nil {
		return port.Tombstones{}, err
	}
	return r.answer(list)
}

// MissingTombstones implements Bridge.MissingTombstones.
func (s *Service) MissingTombstones(ctx context.Context, q port.TombstoneQuery) (to port.Position, err error) {
	r, err := s.newTombstoneReader(q)
	if err != nil {
		return to, err
	}
	// A reader of the cache does not wait for the build, which cannot end while Kafka is down.
	to, isCached := r.missingInCache()
	if isCached {
		return to, nil
	}
	err = r.awaitIndex(ctx)
	if _, hasNoState := errors.AsType[*port.NoStateError](err); hasNoState {
		return endOfTime, nil
	}
	if err != nil {
		return to, err
	}
	r.generation.updateRevision()
	found, err := r.answer(new(keyindex.TombstoneList))
	return found.MissingTo, err
}

// A tombstoneReader answers one query.
type tombstoneReader struct {
	port.TombstoneQuery
	partition *partition
	// awaitIndex sets the following fields.
	generation *generation
	index      *index
	from       port.Offset // from is the first offset that the reader lacks.
}

func (s *Service) newTombstoneReader(q port.TombstoneQuery) (*tombstoneReader, error) {
	p := s.startedPartition(q.TP)
	if p == nil {
		return nil, errNotStarted(q.TP)
	}
	return &tombstoneReader{TombstoneQuery: q, partition: p}, nil
}

// offsetAfter returns the first offset that a reader at a position lacks.
func offsetAfter(l *ledger.Ledger, at port.Position) port.Offset {
	if next, isUnread := l.UnreadOffset(at); isUnread {
		return next
	}
	_, onward, _ := l.Resolve(at)
	return onward.Next
}

// missingInCache is MissingTombstones for a reader whose records are all in the cache, which keeps the tombstones that
// the index has evicted.
func (r *tombstoneReader) missingInCache() (to port.Position, isCached bool) {
	p := r.partition
	p.View(func(l *ledger.Ledger) {
		if !l.Started() || p.Log.Bounds().Base.After(r.After) {
			return
		}
		isCached = true
		if p.index == nil {
			if p.unindexedTo.After(r.After) {
				to = endOfTime
			}
			return
		}
		from := offsetAfter(l, r.After)
		p.index.mu.Lock()
		defer p.index.mu.Unlock()
		if neverDerived, _ := p.index.keys.MissingTombstones(r.TombstoneQuery, from); neverDerived > from {
			to = l.BeforeAny(neverDerived)
		}
		if r.mayHaveRemappedRows(p.index) {
			to = l.Head()
		}
	})
	return to, isCached
}

// mayHaveRemappedRows reports whether a change of settings may have taken rows from the reader's subject, for which no
// tombstone exists. The caller holds the index's lock.
func (r *tombstoneReader) mayHaveRemappedRows(x *index) bool {
	if r.Held == nil || !x.resync.coversSettings(r.Held) {
		return false
	}
	isExistingKey := false
	if !r.Prefix {
		x.keys.Each(r.Key, false, func(_ []byte, exists bool, _ keyindex.Tag) bool {
			isExistingKey = exists
			return false
		})
	}
	return !isExistingKey
}

func (r *tombstoneReader) awaitIndex(ctx context.Context) (err error) {
	r.generation, r.index, err = r.partition.svc.awaitServing(ctx, r.partition, forClient)
	if err != nil {
		return err
	}
	return r.view(func(l *ledger.Ledger) { r.from = offsetAfter(l, r.After) })
}

// view calls f with the ledger, unless that may describe another log than the index does (invariant 3).
func (r *tombstoneReader) view(f func(l *ledger.Ledger)) (err error) {
	r.partition.View(func(l *ledger.Ledger) {
		if r.generation.ctx.Err() != nil {
			err = errIndexedAgain(r.TP)
			return
		}
		f(l)
	})
	return err
}

// list returns a list that has the reader's next tombstones, and perhaps others.
func (r *tombstoneReader) list(ctx context.Context) (*keyindex.TombstoneList, error) {
	x := r.index
	x.mu.Lock()
	keys := x.keys.ViewKeys(r.Key)
	if r.Prefix {
		keys = x.keys.ViewPrefix(r.Key)
	}
	x.mu.Unlock()
	own := keys.ListTombstones(maxOwnWalk, func(row keyindex.Row) bool {
		return row.Partition == r.TP.Partition && row.Offset >= r.from
	})
	if own != nil {
		return own, nil
	}
	return r.sharedList(ctx, min(r.from+1, keys.Progress(r.TP.Partition).Next))
}

// sharedTombstones is the list of all tombstones of an index. Its offsets are valid only in that generation.
type sharedTombstones struct {
	list       *keyindex.TombstoneList
	generation uint64
}

// sharedList returns a list of all tombstones that reaches up to an offset. An old list serves as long as it gets the
// reader further, so one usually serves all who return within its TTL.
func (r *tombstoneReader) sharedList(ctx context.Context, next port.Offset) (*keyindex.TombstoneList, error) {
	x := r.index
	usable := func() *keyindex.TombstoneList {
		shared := x.sharedTombstones.Load()
		if shared == nil || shared.generation != r.generation.number || shared.list.Next(r.TP.Partition) < next {
			return nil
		}
		return shared.list
	}
	if list := usable(); list != nil {
		return list, nil
	}
	waitctx.Announce(ctx)
	permit := limiter.Permit{Of: x.listingTombstones}
	if err := permit.Acquire(ctx); err != nil {
		return nil, replica.Unavailable(err)
	}
	defer permit.Release()
	if list := usable(); list != nil {
		return list, nil
	}
	list := x.snapshot().ListTombstones(math.MaxInt, func(keyindex.Row) bool { return true })
	x.sharedTombstones.Store(&sharedTombstones{list: list, generation: r.generation.number})
	if x.sharedTombstonesExpiry == nil {
		x.sharedTombstonesExpiry = time.AfterFunc(sharedTombstonesTTL, func() { x.sharedTombstones.Store(nil) })
	}
	x.sharedTombstonesExpiry.Reset(sharedTombstonesTTL)
	return list, nil
}

// answer takes the reader's next tombstones from a list. It asks what is missing only now, so that the answer covers an
// eviction at any time before the list was made.
func (r *tombstoneReader) answer(list *keyindex.TombstoneList) (found port.Tombstones, err error) {
	r.index.mu.Lock()
	neverDerived, evicted := r.index.keys.MissingTombstones(r.TombstoneQuery, r.from)
	isRemapped := r.mayHaveRemappedRows(r.index)
	r.index.mu.Unlock()
	missingTo, next := max(neverDerived, evicted), list.Next(r.TP.Partition)
	for _, t := range list.From(r.TP.Partition, r.from) {
		if !bytes.HasPrefix(t.Key, r.Key) {
			continue
		}
		if len(found.Records) == maxTombstones {
			next = t.Offset
			break
		}
		if t.IsCrossPartition {
			missingTo = max(missingTo, t.Offset+1)
		}
		record := port.Record{Offset: t.Offset, Timestamp: t.Time, Key: t.Key}
		found.Records = append(found.Records, port.ReplayedRecord{Record: record})
	}
	// Only cross-partition tombstones can share an offset, and the reader gets a gap for those.
	found.Records = slices.CompactFunc(found.Records, func(a, b port.ReplayedRecord) bool { return a.Offset == b.Offset })
	err = r.view(func(l *ledger.Ledger) {
		for i := range found.Records {
			record := &found.Records[i]
			record.Pos = l.BeforeAny(record.Offset)
			record.Pos.Seqno++
		}
		found.Head = l.BeforeAny(next)
		if missingTo > r.from {
			found.MissingTo = l.BeforeAny(missingTo)
		}
		if isRemapped {
			found.MissingTo = l.Head()
		}
	})
	return found, err
}
