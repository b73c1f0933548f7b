package presence

import (
	"github.com/tidewire/tidewire/bridge"
)

const (
	// lanes is into how many queues the writes are divided, by their partitions. A partition that
	// takes no writes then holds up only its own lane.
	lanes = 8
	// maxWaiting limits the writes that wait. Beyond it no new key is taken, and the repairs and
	// deletions that a comparison finds are left to the next one.
	maxWaiting = 1 << 16
)

// A book has the keys of this run, and decides what to write for them and for silent runs.
//
// Invariants:
//
//  1. An entry is in at most one place: in its lane, or with a writer. So the writes of a key follow
//     each other, and a key that changes faster than Kafka answers costs one write for each answer.
//  2. An entry that is in neither place has its value in Kafka, unless a comparison will find otherwise.
type book struct {
	roster  *roster
	laneOf  func(key string) int
	entries map[string]*entry
	lanes   [lanes]lane

	held       int    // entries with a value
	pending    int    // entries that are in a lane or with a writer
	comparison uint64 // the number of the running or last comparison
	anyKeys    bool   // the last comparison has met a key of any run
	repairs    int64  // writes that comparisons have caused for this run's keys
}

// An entry is a key of this run: one that a connection holds, or one whose deletion is not certain yet.
type entry struct {
	key    string
	value  []byte // nil: the key must not exist
	user   string
	holder Holder // nil if value is

	pending bool // it is in its lane, or with a writer
	changed bool // since a writer took it
	tried   bool // Kafka may have the key

	landed   bridge.PublishResult // where its last write is
	landedIn uint64               // book.comparison at that time
	metIn    uint64               // the last comparison that has found that write in the state
}

// A lane has writes that wait, the oldest first.
type lane struct {
	own    []*entry
	ghosts []string // keys of silent runs
	turn   bool     // the ghosts are next
}

// A write is a record for Kafka.
type write struct {
	key   string
	value []byte
	user  string
	entry *entry // nil: the key is a ghost
}

func newBook(r *roster, laneOf func(string) int) *book {
	return &book{roster: r, laneOf: laneOf, entries: make(map[string]*entry)}
}

// hold gives a key a value, which is not nil. It returns false if the key is new and too much waits.
func (b *book) hold(key string, value []byte, user string, holder Holder) bool {
	e := b.entries[key]
	if e == nil {
		if b.pending >= maxWaiting {
			return false
		}
		e = &entry{key: key}
		b.entries[key] = e
	}
	if e.value == nil {
		b.held++
	}
	e.value, e.user, e.holder = value, user, holder
	b.enqueue(e)
	return true
}

// release deletes a key.
func (b *book) release(key string) {
	if e := b.entries[key]; e != nil && e.value != nil {
		b.held--
		e.value, e.holder = nil, nil
		b.enqueue(e)
	}
}

// enqueue makes sure that an entry is written as it is now.
func (b *book) enqueue(e *entry) {
	e.changed = true
	if !e.pending {
		e.pending = true
		b.pending++
		l := &b.lanes[b.laneOf(e.key)]
		l.own = append(l.own, e)
	}
}

// waiting returns how many writes wait in a lane.
func (b *book) waiting(lane int) int { return len(b.lanes[lane].own) + len(b.lanes[lane].ghosts) }

// next takes a write from a lane, or returns false if it has none. wrote or failed must follow. Own keys
// and ghosts take turns, so that a flood of one kind does not hold up the other.
func (b *book) next(lane int) (write, bool) {
	l := &b.lanes[lane]
	for b.waiting(lane) > 0 {
		l.turn = !l.turn
		if len(l.own) == 0 || l.turn && len(l.ghosts) > 0 {
			key := shift(&l.ghosts)
			if other, _ := runOf([]byte(key)); b.roster.isSilent(other) {
				return write{key: key}, true
			}
			continue
		}
		e := shift(&l.own)
		if e.value == nil && !e.tried {
			b.pending--
			delete(b.entries, e.key)
			continue
		}
		e.changed, e.tried = false, true
		return write{key: e.key, value: e.value, user: e.user, entry: e}, true
	}
	return write{}, false
}

// shift removes the first element of a queue. A queue that is empty keeps no memory.
func shift[T any](queue *[]T) T {
	first := (*queue)[0]
	clear((*queue)[:1])
	*queue = (*queue)[1:]
	if len(*queue) == 0 {
		*queue = nil
	}
	return first
}

// wrote ends a write that the cluster has read back. With a zero result it ends one that must not be
// repeated at once.
func (b *book) wrote(w write, at bridge.PublishResult) {
	e := w.entry
	if e == nil {
		return
	}
	e.landed, e.landedIn = at, b.comparison
	e.pending = false
	b.pending--
	if e.changed {
		b.enqueue(e)
	}
}

// failed ends a write that may or may not be in Kafka. A ghost is left to the next comparison.
func (b *book) failed(w write) {
	if w.entry != nil {
		w.entry.changed = true
		b.wrote(w, bridge.PublishResult{})
	}
}

// refused ends a write that Kafka will never take. It returns who must be told, or nil if the key has
// changed meanwhile or was to be deleted.
func (b *book) refused(w write) (holder Holder) {
	if w.entry != nil && !w.entry.changed {
		holder = w.entry.holder
	}
	b.wrote(w, bridge.PublishResult{})
	return holder
}

// needsBeats reports whether this node must beat: to keep its keys, or to judge those of others.
func (b *book) needsBeats() bool { return b.held > 0 || b.anyKeys }
