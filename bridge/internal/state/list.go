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

// A querySnapshot is a snapshot of the keys that a query has selected, across all partitions. The per-partition lists
// that port.StateQuery.With links together share one snapshot, so that a key which moves between partitions appears in
// only one of them.
type querySnapshot struct {
	// These fields are set once.
	generation *generation
	index      *index
	keys       *keyindex.View
}

// A stateList is the result of a query in one partition: the records of a querySnapshot that the reader does not have
// yet.
type stateList struct {
	// These fields are set before the reader gets the list.
	*querySnapshot
	partition *partition
	borrow    bool // borrow means that the reader keeps no record, so buffers can be reused.
	query     keyindex.Query
	result    keyindex.ListResult
	topic     port.TopicID
	head      port.Position // The list has all changes up to this position.
	prefetch  *prefetch

	// prefetched has the list's first rows. prefetchRows stores them, possibly on behalf of another list of the
	// same prefetch, and the reader of this list takes them.
	prefetched atomic.Pointer[port.RowsFound]

	// The entries are built on first use, so that a list needs little memory while it is queued for reading.
	listOnce sync.Once
	listed   []listEntry
}

var _ port.StateList = (*stateList)(nil)

// A listEntry says where the newest record of a key is.
type listEntry struct {
	key     []byte
	pos     port.Position
	offset  port.Offset // In a mapped partition this is a scaled offset: see ledger.Scale.
	time    int64       // time is the record's timestamp. It is used only for a deletion, whose record is not read.
	deleted bool
}

// A reader gets a list in batches. A batch ends at maxBatchRows records, or with the record that reaches maxBatchBytes.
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

// Shrink frees the memory that the queries of all partitions have used for their keys.
func (s *stateList) Shrink() { s.keys.Shrink() }

// entries returns the list's entries, sorted by position.
func (s *stateList) entries() []listEntry {
	s.listOnce.Do(func() {
		if s.Len() == 0 {
			return
		}
		all := make([]listEntry, 0, s.Len())
		// This cannot fail: the same call has succeeded in query, and the snapshot is immutable.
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

// cloneKey returns a copy that is never nil, because an empty key is valid while nil means that there is no key.
func cloneKey(key []byte) []byte { return append([]byte{}, key...) }

// nextOffsets returns the Kafka offsets of the records to read for the first maxBatchRows entries. Deletions need no
// record.
func (s *stateList) nextOffsets(entries []listEntry) []port.Offset {
	entries = entries[:min(len(entries), maxBatchRows)]
	offsets := make([]port.Offset, 0, len(entries))
	for _, e := range entries {
		if !e.deleted {
			offsets = append(offsets, s.partition.Scale.Kafka(e.offset))
		}
	}
	return slices.Compact(offsets) // Several subjects may come from the same record.
}

// rowRequest returns a request for the rows at some Kafka offsets of the list's partition.
func (s *stateList) rowRequest(offsets []port.Offset) port.RowsWanted {
	head := s.head
	head.Seqno /= port.Seqno(s.partition.Scale)
	return port.RowsWanted{Partition: s.partition.TP.Partition, Head: head, Offsets: offsets}
}

// generationHasEnded reports whether the list's offsets may no longer match Kafka's log. It takes the partition's lock,
// so that it also sees a ledger jump that is being applied right now (invariant 3).
func (s *stateList) generationHasEnded() (ended bool) {
	s.partition.View(func(*ledger.Ledger) { ended = s.generation.ctx.Err() != nil })
	return ended
}
