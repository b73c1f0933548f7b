package state

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/state/keyindex"
	"github.com/tidewire/tidewire/bridge/port"
)

// A querySnapshot has the keys that a reader has selected, as they were at one time. The lists that
// port.StateQuery.With joins share it, so that a key which moves between partitions is in only one of them.
type querySnapshot struct {
	// Set once.
	generation    *generation
	index         *index
	keys          *keyindex.View
	neverResynced bool // the doubt of the index was never raised

	// prefetching is a lock that can be waited for with a context. Once lists are read, it guards the following.
	prefetching chan struct{}
	lists       []*stateList // those whose rows prefetchRows has yet to request
	rows        int          // the number of rows in all lists together
}

// add adds a list. All are added before any is read.
func (m *querySnapshot) add(s *stateList) {
	m.rows += s.Len()
	if s.Len() > 0 && m.rows <= maxBatchRows {
		m.lists = append(m.lists, s)
	}
}

// A stateList lists the records that a reader lacks in one partition, for the keys of a moment.
type stateList struct {
	// Set before the reader gets the list.
	*querySnapshot
	partition *partition
	borrow    bool // port.StateQuery.Borrow
	query     keyindex.Query
	result    keyindex.ListResult
	topic     port.TopicID
	head      port.Position // the list has all changes up to here

	// prefetched has the list's first rows. Written in prefetchRows by the reader of any list of the moment, and
	// taken by the reader of this one.
	prefetched atomic.Pointer[port.RowsFound]

	// The entries are made on their first use, so that a list needs little memory while it waits for its turn.
	listOnce sync.Once
	listed   []listEntry
}

var _ port.StateList = (*stateList)(nil)

// A listEntry says where the newest record of a key is.
type listEntry struct {
	key     []byte
	pos     port.Position
	offset  port.Offset // scaled, in a mapped partition
	time    int64       // the record's timestamp; only used for a deletion, whose record is not read
	deleted bool
}

// A reader gets a list in runs. Each has at most maxBatchRows records, and maxBatchBytes plus one record.
const (
	maxBatchRows  = 256
	maxBatchBytes = 256 << 10
)

// Len implements port.StateList.
func (s *stateList) Len() int { return s.result.Rows }

// Positions implements port.StateList.
func (s *stateList) Positions() []port.Position {
	at := make([]port.Position, 0, s.Len())
	for _, e := range s.entries() {
		at = append(at, e.pos)
	}
	return at
}

// Undecoded implements port.StateList.
func (s *stateList) Undecoded(ctx context.Context) []port.SchemaID {
	return s.generation.unknownSchemas(ctx)
}

// entries returns the entries in the order of their positions.
func (s *stateList) entries() []listEntry {
	s.listOnce.Do(func() {
		if s.Len() == 0 {
			return
		}
		all := make([]listEntry, 0, s.Len())
		// This cannot fail: the same call has succeeded in query, and a moment does not change.
		_, _ = s.keys.List(s.query, func(key []byte, r keyindex.Row) {
			all = append(all, listEntry{key: cloneKey(key), offset: r.Offset, time: r.Time, deleted: r.Deleted})
		})
		slices.SortFunc(all, func(a, b listEntry) int { return cmp.Compare(a.offset, b.offset) })
		s.partition.View(func(l *ledger.Ledger) {
			for i := range all {
				all[i].pos, _ = l.StateAt(all[i].offset)
			}
		})
		// A record has no position if the cluster has skipped it.
		s.listed = slices.DeleteFunc(all, func(e listEntry) bool { return e.pos == port.Position{} })
	})
	return s.listed
}

// cloneKey returns a copy that is never nil: an empty key is a key, and nil is none.
func cloneKey(key []byte) []byte { return append([]byte{}, key...) }

// nextOffsets returns the offsets in Kafka of the records that the first maxBatchRows entries need.
func (s *stateList) nextOffsets(entries []listEntry) []port.Offset {
	entries = entries[:min(len(entries), maxBatchRows)]
	offsets := make([]port.Offset, 0, len(entries))
	for _, e := range entries {
		if !e.deleted {
			offsets = append(offsets, s.partition.Scale.Kafka(e.offset))
		}
	}
	return slices.Compact(offsets) // several subjects may be made from one record
}

// rowRequest returns the request for the rows at some offsets in Kafka.
func (s *stateList) rowRequest(offsets []port.Offset) port.RowsWanted {
	head := s.head
	head.Seqno /= port.Seqno(s.partition.Scale)
	return port.RowsWanted{Partition: s.partition.TP.Partition, Head: head, Offsets: offsets}
}

// prefetchRows gets the rows of all lists at once, if they fit into one run: a call to the voter, or a wait
// for the disk, costs far more than a few rows do. Only its first call does that, and the others wait.
func (m *querySnapshot) prefetchRows(ctx context.Context) {
	select {
	case m.prefetching <- struct{}{}:
		defer func() { <-m.prefetching }()
	case <-ctx.Done():
		return
	}
	lists := m.lists
	m.lists = nil
	if len(lists) == 0 || m.rows > maxBatchRows {
		return
	}
	wants := make([]port.RowsWanted, len(lists))
	for i, s := range lists {
		wants[i] = s.rowRequest(s.nextOffsets(s.entries()))
	}
	all, _ := m.generation.storedRows(ctx, wants) // after an error each list asks for itself
	for i := range min(len(all), len(lists)) {
		lists[i].prefetched.Store(&all[i])
	}
}

// generationHasEnded reports whether the list may no longer be of the log that Kafka has. It takes the
// partition's lock, so that it also sees a jump that is being applied (invariant 3).
func (s *stateList) generationHasEnded() (ended bool) {
	s.partition.View(func(*ledger.Ledger) { ended = s.generation.ctx.Err() != nil })
	return ended
}
