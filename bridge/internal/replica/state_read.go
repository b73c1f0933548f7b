package replica

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/tidewire/tidewire/bridge/internal/fetched"
	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/recent"
	"github.com/tidewire/tidewire/bridge/internal/state/keyindex"
	"github.com/tidewire/tidewire/bridge/internal/state/rowfile"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/bufpool"
)

// A moment has the keys of a subject at one time, for the lists of all its partitions.
type moment struct {
	r    *round
	x    *index
	keys *keyindex.Moment

	undoubted bool // the node has never doubted the readers of x

	// asking has one slot, whose holder owns the following.
	asking chan struct{}
	lists  []*stateList // until their rows were requested
	rows   int          // of all lists
}

// add adds a list. All are added before any is read.
func (m *moment) add(s *stateList) {
	if m.rows += s.Len(); s.Len() > 0 && m.rows <= runRows {
		m.lists = append(m.lists, s)
	}
}

// A stateList implements port.StateList for one partition.
type stateList struct {
	*moment
	p      *Partition
	borrow bool
	query  keyindex.Query
	found  keyindex.Found
	topic  port.TopicID
	head   port.Position
	early  atomic.Pointer[port.RowsFound] // see ask

	listed  sync.Once
	entries []stateEntry // in the order of their positions
}

// A stateEntry is the newest record of a key.
type stateEntry struct {
	key     []byte
	pos     port.Position
	offset  port.Offset
	time    int64 // of a deletion
	deleted bool
}

const (
	// A run has at most runRows records, or maxRunBytes plus one record.
	runRows     = 256
	maxRunBytes = 256 << 10
)

func (s *stateList) Len() int { return s.found.Rows }

func (s *stateList) Positions() []port.Position {
	at := make([]port.Position, 0, s.Len())
	for _, e := range s.list() {
		at = append(at, e.pos)
	}
	return at
}

func (s *stateList) list() []stateEntry {
	s.listed.Do(func() {
		if s.Len() == 0 {
			return
		}
		s.entries = make([]stateEntry, 0, s.Len())
		_, _ = s.keys.List(s.query, func(key []byte, r keyindex.Row) { // State has seen its result
			s.entries = append(s.entries, stateEntry{key: append([]byte{}, key...), offset: r.Offset, time: r.Time, deleted: r.Deleted})
		})
		slices.SortFunc(s.entries, func(a, b stateEntry) int { return cmp.Compare(a.offset, b.offset) })
		s.p.View(func(l *ledger.Ledger) {
			for i := range s.entries {
				s.entries[i].pos, _ = l.StateAt(s.entries[i].offset)
			}
		})
		// The cluster has skipped those without a position.
		s.entries = slices.DeleteFunc(s.entries, func(e stateEntry) bool { return e.pos == port.Position{} })
	})
	return s.entries
}

// offsets returns the offsets in Kafka that the first runRows entries need.
func (s *stateList) offsets(entries []stateEntry) []port.Offset {
	offsets := make([]port.Offset, 0, min(len(entries), runRows))
	for _, e := range entries[:cap(offsets)] {
		if !e.deleted {
			offsets = append(offsets, s.p.Scale.Kafka(e.offset))
		}
	}
	return slices.Compact(offsets)
}

// A listReader reads a list. It looks for each record in the copy, and then in Kafka.
type listReader struct {
	*stateList
	before func(context.Context) error
	emit   func(port.Replayed) error

	*listMemory
	rows     []byte // the memory of copied
	looked   port.Offset
	noVoter  bool
	uncopied bool // it has needed Kafka
	fetcher

	at   port.Position
	size int
}

// A listMemory has a reader's slices. They are used again, since each garbage collection delays live
// records. All are zero after their length.
type listMemory struct {
	copied []port.Record         // what the copy has before looked
	run    []port.Record         // not yet emitted, as Kafka has them
	of     []*stateEntry         // for each of them
	lent   []port.ReplayedRecord // for a reader that only borrows them
}

var listMemories = sync.Pool{New: func() any { return new(listMemory) }}

func emptied[T any](s []T) []T {
	clear(s)
	return s[:0]
}

func (r *listReader) release() {
	if r.borrow {
		bufpool.Put(r.rows)
	}
	r.copied, r.run, r.of, r.lent = emptied(r.copied), emptied(r.run), emptied(r.of), emptied(r.lent)
	listMemories.Put(r.listMemory)
}

func (s *stateList) Read(ctx context.Context, before func(context.Context) error, emit func(port.Replayed) error) error {
	r := &listReader{stateList: s, before: before, emit: emit, listMemory: listMemories.Get().(*listMemory)}
	defer r.release()
	entries := s.list()
	for i := range entries {
		e := &entries[i]
		found := fetched.Record{Record: port.Record{Timestamp: e.time}}
		if !e.deleted {
			var err error
			if found, err = r.find(ctx, entries[i:]); err != nil {
				return err
			}
		}
		var err error
		switch {
		case found.Gone:
			r.at = e.pos
			s.forget(e)
		case found.Unreadable:
			if err = r.flush(ctx); err == nil {
				err = emit(port.Replayed{At: e.pos, Gap: port.ReasonUnreadable})
			}
		default:
			r.run, r.of, r.at = append(r.run, found.Record), append(r.of, e), e.pos
			if r.size += len(e.key) + len(found.Value); i+1 < len(entries) && (r.size >= maxRunBytes || len(r.run) >= runRows) {
				err = r.flush(ctx)
			}
		}
		if err != nil {
			return err
		}
	}
	r.at = s.head
	return r.flush(ctx)
}

// find returns the record of the first entry.
func (r *listReader) find(ctx context.Context, entries []stateEntry) (fetched.Record, error) {
	at := r.p.Scale.Kafka(entries[0].offset)
	if at >= r.looked {
		offsets := r.offsets(entries)
		found := r.fromCopy(ctx, offsets)
		r.rows, r.copied = found.Rows, rowfile.ReadRows(emptied(r.copied), found.Rows)
		r.looked = offsets[min(max(found.Looked, 1), len(offsets))-1] + 1
	}
	if i, ok := recent.Search(r.copied, at); ok {
		return fetched.Record{Record: r.copied[i]}, nil
	}
	r.uncopied = true
	return r.fromKafka(ctx, entries)
}

// fromCopy returns what this node or its voter has at some of the first offsets.
func (r *listReader) fromCopy(ctx context.Context, offsets []port.Offset) port.RowsFound {
	r.ask(ctx)
	if early := r.early.Swap(nil); early != nil && early.Looked > 0 {
		return *early
	}
	if !r.noVoter {
		all, err := r.r.ownRows(ctx, []port.RowsWanted{r.wanted(offsets)})
		if r.noVoter = err != nil || len(all) != 1; !r.noVoter {
			return all[0]
		}
	}
	return port.RowsFound{Looked: len(offsets)}
}

// ownRows returns the rows for a run from this node, or from its voter.
func (r *round) ownRows(ctx context.Context, wants []port.RowsWanted) ([]port.RowsFound, error) {
	if voter := r.voter(); voter != nil {
		found, err := voter.Rows(ctx, r.topic, wants, maxRunBytes)
		if err != nil && ctx.Err() == nil && due(&r.progress.warned) {
			r.log.Warn().Err(err).Msg("the voter does not give the records of lists: they are read from Kafka, which is slow")
		}
		return found, err
	}
	return r.rows(wants, maxRunBytes), nil
}

// voter returns where an edge node gets rows; nil on a voter.
func (r *round) voter() port.StatePeers {
	if peers, ok := r.b.cfg.Peers.(port.StatePeers); ok && r.b.states.dir == nil {
		return peers
	}
	return nil
}

func (s *stateList) wanted(offsets []port.Offset) port.RowsWanted {
	head := s.head
	head.Seqno /= port.Seqno(s.p.Scale)
	return port.RowsWanted{Partition: s.p.TP.Partition, Head: head, Offsets: offsets}
}

// ask is port.State.Ask. The first reader of a small state asks for the rows of all partitions: a call,
// or a wait for the disk, costs far more than a few rows do.
func (s *stateList) ask(ctx context.Context) {
	select {
	case s.asking <- struct{}{}:
		defer func() { <-s.asking }()
	case <-ctx.Done():
		return
	}
	lists := s.lists
	if s.lists = nil; len(lists) == 0 || s.rows > runRows {
		return
	}
	wants := make([]port.RowsWanted, len(lists))
	for i, l := range lists {
		wants[i] = l.wanted(l.offsets(l.list()))
	}
	all, _ := s.r.ownRows(ctx, wants) // after an error each asks for itself
	for i := range min(len(all), len(lists)) {
		lists[i].early.Store(&all[i])
	}
}

// flush converts the records that were found to what clients see, and emits them.
func (r *listReader) flush(ctx context.Context) error {
	if r.at == (port.Position{}) && r.head != r.at {
		return nil
	}
	if r.moved() {
		return Unavailable(fmt.Errorf("read the state of %v again: %w", r.p.TP, errLogChanged))
	}
	r.lent = emptied(r.lent)
	// The copy has the very records that the index has got, so to map them again only serves to decode them.
	known := !r.uncopied && r.r.b.cfg.isPlain(r.r.topic)
	for i, rec := range r.r.b.schemas.decode(ctx, r.p, r.run) {
		e, written := r.of[i], rec
		switch {
		case !r.p.mappedWithState || e.deleted:
		case known && bytes.Equal(rec.Key, r.p.ownKey(e.key)):
			rec.Key = e.key
		default:
			rec = r.p.mappedTo(e, rec)
		}
		if e.deleted || bytes.Equal(rec.Key, e.key) {
			rec.Key, rec.Offset = e.key, e.offset
			r.lent = append(r.lent, port.ReplayedRecord{Record: rec, Pos: e.pos})
		} else if r.r.isEncoded(&written) { // else Kafka's log was truncated and has grown again
			return Unavailable(fmt.Errorf("read the state of %v: a schema that its index was made with is not available", r.p.TP))
		}
	}
	out := port.Replayed{At: r.at, Fetched: r.fetchedBytes, Records: r.lent}
	if !r.borrow {
		out.Records = slices.Clone(r.lent)
	}
	r.run, r.of, r.at, r.size, r.fetchedBytes = emptied(r.run), emptied(r.of), port.Position{}, 0, 0
	return r.emit(out)
}

// mappedTo returns the record that a mapping makes for an entry from a record in Kafka.
func (p *Partition) mappedTo(e *stateEntry, r port.Record) port.Record {
	r.Offset = p.Scale.Record(p.Scale.Kafka(e.offset))
	to := p.rekey([]port.Record{r}, []port.Position{{Seqno: port.Seqno(p.Scale)}})
	for _, r := range to.records {
		if bytes.Equal(r.Key, e.key) {
			return r
		}
	}
	return port.Record{}
}

// moved reports whether the list may no longer be of the log that Kafka has.
func (s *stateList) moved() (moved bool) {
	s.p.View(func(*ledger.Ledger) { moved = s.r.ctx.Err() != nil })
	return moved
}
