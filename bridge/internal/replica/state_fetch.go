package replica

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tidewire/tidewire/bridge/internal/fetched"
	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/recent"
	"github.com/tidewire/tidewire/bridge/port"
)

// Records that are in no copy come from Kafka, which sends the whole batch for each.

// A fetcher is what a listReader remembers of its fetches.
type fetcher struct {
	fetched      map[fetched.ID]fetched.Record // by the last ones
	fetchedBytes int                           // since the last run
	// span is the most offsets that a fetch of one batch has brought. 0: there was none.
	span port.Offset
}

const (
	// sideBySide is how many fetches of a list run at the same time. A broker may be far away, or keep
	// old records in an object store.
	sideBySide = 4
	// Records are fetched together, not batch by batch, if the next dense are within denseOffsets, or
	// the next near within nearOffsets.
	dense, denseOffsets = 64, 2000
	near, nearOffsets   = 8, 64
)

func (s *stateList) id(e stateEntry) fetched.ID {
	return fetched.ID{Round: s.r.number, Partition: s.p.TP.Partition, At: s.p.Scale.Kafka(e.offset)}
}

// areClose reports whether a fetch of a megabyte is better for the first entries than one for each.
func (s *stateList) areClose(entries []stateEntry) bool {
	within := func(n int, offsets port.Offset) bool {
		return len(entries) > n && s.id(entries[n]).At-s.id(entries[0]).At <= offsets
	}
	return within(dense, denseOffsets) || within(near, nearOffsets)
}

// fromKafka returns the record of the first entry, and fetches those of the next ones too.
func (r *listReader) fromKafka(ctx context.Context, entries []stateEntry) (fetched.Record, error) {
	first, kept := r.id(entries[0]), r.r.b.kept
	found, ok := r.fetched[first]
	if !ok {
		found, ok = kept.Look(first)
	}
	if ok {
		return found, nil
	}
	if err := r.flush(ctx); err != nil { // no records stay in memory while it waits for Kafka
		return found, err
	}
	r.fetched = make(map[fetched.ID]fetched.Record)
	var mu sync.Mutex
	var fetches errgroup.Group
	for _, from := range r.plan(entries) {
		if r.before != nil { // not within get, where others wait
			if err := r.before(ctx); err != nil {
				return found, errors.Join(err, fetches.Wait())
			}
		}
		fetches.Go(func() error {
			id := r.id(from[0])
			found, err := kept.Get(ctx, id, func() (map[fetched.ID]fetched.Record, error) {
				all, f, err := r.fetch(ctx, from)
				mu.Lock()
				defer mu.Unlock()
				maps.Copy(r.fetched, all)
				if r.fetchedBytes += f.Bytes; !r.areClose(from) {
					r.span = max(r.span, f.Next-f.From)
				}
				return all, err
			})
			mu.Lock()
			defer mu.Unlock()
			r.fetched[id] = found
			return err
		})
	}
	err := fetches.Wait()
	return r.fetched[first], err
}

// plan returns the entries from which to fetch: the first, and later ones that are likely to be in other
// batches and in no copy.
func (r *listReader) plan(entries []stateEntry) [][]stateEntry {
	plan, last := [][]stateEntry{entries}, r.id(entries[0]).At
	for i := 1; i < len(entries) && len(plan) < sideBySide && r.span > 0 && !r.areClose(plan[len(plan)-1]); i++ {
		id := r.id(entries[i])
		if id.At >= r.looked {
			break
		}
		_, copied := recent.Search(r.copied, id.At)
		if _, kept := r.r.b.kept.Look(id); !entries[i].deleted && !copied && !kept && id.At >= last+r.span {
			plan, last = append(plan, entries[i:]), id.At
		}
	}
	return plan
}

// fetch reads the record of the first entry from Kafka, and those of others in the same answer. It also
// returns that answer, without its records.
func (s *stateList) fetch(ctx context.Context, entries []stateEntry) (_ map[fetched.ID]fetched.Record, answer port.Fetched, _ error) {
	from, out := s.id(entries[0]).At, make(map[fetched.ID]fetched.Record)
	r := s.p.source.ReplayRange(from, from+1)
	s.p.source.View(func(l *ledger.Ledger) {
		if l.Started() {
			r.To = max(r.To, l.Next())
		}
	})
	r.Topic, r.Impatient, r.One = s.topic, true, !s.areClose(entries)
	r.Before = func(context.Context) error {
		if s.moved() { // else it may wait at the end of a truncated log for the record
			return errLogChanged
		}
		return nil
	}
	removed := false
	collect := func(to port.Offset, find func(port.Offset) fetched.Record) {
		for _, e := range entries {
			id := s.id(e)
			if id.At >= to {
				break
			}
			if !e.deleted {
				out[id] = find(id.At)
				removed = removed || out[id].Gone
			}
		}
	}
	err := s.r.b.ReplayRange(ctx, s.p.source, r, func(f port.Fetched) error {
		same := false
		s.p.source.View(func(l *ledger.Ledger) { same = l.Started() && l.Leaders().Matches(f, l.Next()) })
		if !same {
			return errLogChanged
		}
		collect(f.Next, func(at port.Offset) fetched.Record {
			i, ok := recent.Search(f.Records, at)
			if !ok {
				return fetched.Record{Gone: f.Unreadable == nil, Unreadable: f.Unreadable != nil}
			}
			return fetched.Record{Record: fetched.Own(f.Records[i])}
		})
		answer = port.Fetched{From: f.From, Next: f.Next, Bytes: f.Bytes}
		return port.ErrStop
	})
	var gone *port.OffsetOutOfRangeError
	if errors.As(err, &gone) && from < gone.LogStart { // retention has removed them
		collect(gone.LogStart, func(port.Offset) fetched.Record { return fetched.Record{Gone: true} })
		err = nil
	}
	if err == nil && removed {
		err = s.awaitNewer(ctx)
	}
	switch {
	case err == nil:
		return out, answer, nil
	case ctx.Err() == nil:
		err = Unavailable(fmt.Errorf("read the state of %v: %w", s.p.TP, err))
	}
	return nil, answer, err // nothing is kept: the next reader must wait too
}

// newerWait is how long a reader waits for the node to get what Kafka has.
const newerWait = 5 * time.Second

// awaitNewer waits until this node has got what Kafka has now. The key of a removed record may have
// a newer one that the node has not seen. Until then the key would seem not to exist.
func (s *stateList) awaitNewer(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, newerWait)
	defer cancel()
	end, err := s.r.b.cfg.Offsets.Latest(ctx, s.p.From)
	for _, x := range s.r.indexes {
		if p := x.of(s.p.source); err == nil {
			err = p.Wait(ctx, func(l *ledger.Ledger) bool { return l.Started() && l.Next() >= p.Scale.Edge(end) })
		}
	}
	if err != nil {
		return fmt.Errorf("wait for records that have replaced others: %w", err)
	}
	return nil
}

// forget removes a key whose record Kafka no longer has, unless it has a newer one.
func (s *stateList) forget(e *stateEntry) {
	own, at := s.p.ownKey(e.key), s.p.Scale.Kafka(e.offset)
	for _, x := range s.r.indexes {
		if scale := x.of(s.p.source).Scale; !s.moved() {
			s.r.remove(x, slices.Values([][]byte{own}), func(partition int32, o port.Offset) bool {
				return partition == s.p.TP.Partition && scale.Kafka(o) == at
			})
		}
	}
}
