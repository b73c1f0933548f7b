package presence

import (
	"github.com/tidewire/tidewire/bridge"
)

const (
	// numQueues is the number of write queues. A key's partition selects its queue, so a partition that accepts
	// no writes blocks only that queue.
	numQueues = 8
	// maxPending limits the pending writes. At the limit new keys are refused, and the repairs and deletions
	// that a reconciliation finds are left to the next one.
	maxPending = 1 << 16
)

// localKeys tracks the keys that this incarnation holds. It decides what to write to Kafka for them, and queues
// the deletions of orphaned keys.
//
// Invariants:
//
//  1. An entry is either queued, or in flight, or neither. So the writes of one key are sequential, and changes
//     that come faster than Kafka acknowledges them are coalesced into one write.
//  2. If an entry is neither queued nor in flight, Kafka has its value, or else a reconciliation will find the
//     difference.
type localKeys struct {
	detector *failureDetector
	queueOf  func(key string) int
	entries  map[string]*entry
	queues   [numQueues]writeQueue

	// See handover.go.
	grace        map[string]int // for each key that has outlived its connection, the ticks that it has left
	replacements []*replacement
	evictions    []eviction // collected for the next tick

	held       int    // the number of entries with a value
	pending    int    // the number of entries that are queued or in flight
	generation uint64 // the sequence number of the current or last reconciliation
	anyKeys    bool   // whether the last reconciliation saw a key of any incarnation
	repairs    int64  // how many rewrites of local keys reconciliations have caused
}

// An entry is a key of this incarnation. Either a connection holds it, or it was released and its deletion is
// not confirmed yet.
type entry struct {
	key    string
	value  []byte // nil if the key is to be deleted
	user   string
	holder Holder // nil if value is nil, and during a grace period

	pending   bool // whether the entry is queued or in flight
	dirty     bool // whether it has changed since its last write began
	attempted bool // whether a write was ever attempted, so that Kafka may have the key
	written   bool // whether Kafka has ever confirmed a write

	lastWrite bridge.PublishResult // the location of its last write
	writtenIn uint64               // the value of localKeys.generation when that write ended
	seenIn    uint64               // the last reconciliation that saw that write in the state
}

// A writeQueue holds the writes that wait for a writer, oldest first.
type writeQueue struct {
	local       []*entry
	checks      []*replacement
	orphans     []string // keys of dead incarnations, to be deleted
	orphansNext bool     // alternates, so that both kinds of write make progress
}

// A write is a record to produce to Kafka. A nil value makes it a tombstone.
type write struct {
	key   string
	value []byte
	user  string
	entry *entry // nil for the deletion of an orphaned key
	// check, if not nil, stands for the whole write. Its outcome is reported with replacement.checked.
	check *replacement
}

func newLocalKeys(d *failureDetector, queueOf func(string) int) *localKeys {
	return &localKeys{detector: d, queueOf: queueOf, entries: make(map[string]*entry), grace: make(map[string]int)}
}

// hold sets a key's value, which must not be nil. It returns false if the key is new and maxPending writes are
// already pending.
func (k *localKeys) hold(key string, value []byte, user string, holder Holder) bool {
	e := k.entries[key]
	if e == nil {
		if k.pending >= maxPending {
			return false
		}
		e = &entry{key: key}
		k.entries[key] = e
	}
	if e.value == nil {
		k.held++
	}
	e.value, e.user, e.holder = value, user, holder
	k.enqueue(e)
	return true
}

// release queues the deletion of a held key.
func (k *localKeys) release(key string) {
	if e := k.entries[key]; e != nil && e.value != nil {
		k.clearValue(e)
		k.enqueue(e)
	}
}

func (k *localKeys) clearValue(e *entry) {
	k.held--
	e.value, e.holder = nil, nil
	delete(k.grace, e.key)
}

// enqueue marks an entry as changed, and queues it unless it is already queued or in flight.
func (k *localKeys) enqueue(e *entry) {
	e.dirty = true
	if !e.pending {
		e.pending = true
		k.pending++
		q := &k.queues[k.queueOf(e.key)]
		q.local = append(q.local, e)
	}
}

// queued returns the number of writes in a queue.
func (k *localKeys) queued(queue int) int {
	q := &k.queues[queue]
	return len(q.local) + len(q.checks) + len(q.orphans)
}

// next removes the next write from a queue, or returns false if the queue is empty. The caller must report the
// outcome with completed, failed or refused. Local keys alternate with the other writes, so that a flood of one
// kind cannot starve the other.
func (k *localKeys) next(queue int) (write, bool) {
	q := &k.queues[queue]
	for k.queued(queue) > 0 {
		q.orphansNext = !q.orphansNext
		if len(q.checks) > 0 && (len(q.local) == 0 || q.orphansNext) {
			return write{check: shift(&q.checks)}, true
		}
		if len(q.local) == 0 || q.orphansNext && len(q.orphans) > 0 {
			key := shift(&q.orphans)
			if other, _ := ownerOf([]byte(key)); k.detector.isDead(other) {
				return write{key: key}, true
			}
			continue
		}
		e := shift(&q.local)
		if e.value == nil && !e.attempted {
			k.pending--
			delete(k.entries, e.key)
			continue
		}
		e.dirty, e.attempted = false, true
		return write{key: e.key, value: e.value, user: e.user, entry: e}, true
	}
	return write{}, false
}

// shift removes and returns the first element of a queue. It frees the backing array when the queue becomes
// empty.
func shift[T any](queue *[]T) T {
	first := (*queue)[0]
	clear((*queue)[:1])
	*queue = (*queue)[1:]
	if len(*queue) == 0 {
		*queue = nil
	}
	return first
}

// completed records that a write has ended, and queues the entry again if it has changed since. at is where the
// record was written, or zero if the write failed.
func (k *localKeys) completed(w write, at bridge.PublishResult) {
	e := w.entry
	if e == nil {
		return
	}
	e.lastWrite, e.writtenIn = at, k.generation
	e.written = e.written || at != bridge.PublishResult{}
	e.pending = false
	k.pending--
	if e.dirty {
		k.enqueue(e)
	}
}

// failed records a write whose outcome is unknown, and queues it for a retry. The deletion of an orphaned key
// is left to the next reconciliation instead.
func (k *localKeys) failed(w write) {
	if w.entry != nil {
		w.entry.dirty = true
		k.completed(w, bridge.PublishResult{})
	}
}

// refused records a write that failed permanently. It returns the holder to notify, or nil if the key has
// changed in the meantime or the write was a deletion.
func (k *localKeys) refused(w write) (holder Holder) {
	if w.entry != nil && !w.entry.dirty {
		holder = w.entry.holder
	}
	k.completed(w, bridge.PublishResult{})
	return holder
}

// needsHeartbeats reports whether this node must write heartbeats, either to keep its own keys alive or to
// detect that the owners of other keys are dead.
func (k *localKeys) needsHeartbeats() bool { return k.held > 0 || k.anyKeys }
