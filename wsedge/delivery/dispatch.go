package delivery

import (
	"sync"
	"sync/atomic"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

// A dispatcher follows one log and finds the subscribers that each new record is for. It reads the
// log like a subscription does, but sends nothing: it marks the subscription's cursor and puts the
// subscriber into its shard's queue, unless the subscriber is already there. So a burst of records
// costs a busy subscriber one flush, and a quiet subscriber gets its record at once.
type dispatcher struct {
	// Set once.
	th     *topicHub
	log    *cache.Log
	wakeup chan struct{} // one slot
	stopCh chan struct{}
	once   sync.Once

	// done is the position up to which all entries have been dispatched. If a reader takes done
	// first, and then sees a cursor without found records, the log has nothing for that cursor up
	// to done.
	doneMu sync.Mutex
	done   bridge.Position
	// resets counts the resets of the log. before has the value of head at the latest ones, indexed
	// by the reset's number modulo its length.
	resets uint64
	before [8]bridge.Position

	// begun is the highest cursor.begun among the subscriptions that are told when a key no longer matches
	// their filter. See evaluator.evaluate.
	begun atomic.Uint64

	// Owned by run.
	index      cache.Index
	head       bridge.Position // position that a reader at index has reached
	entries    []cache.Entry
	ready      [][]*Subscriber      // subscribers to queue, by shard
	marked     map[*bucket]struct{} // see wakeOnce
	key        []byte               // of the record that is being dispatched
	evaluator  evaluator
	overloaded bool // whether it has stopped evaluating filters, see maxEvalBacklog
}

// dispatchStep is how many entries are dispatched each time the topic's lock is taken.
const dispatchStep = 256

func newDispatcher(th *topicHub, l *cache.Log, from cache.Index, head bridge.Position) *dispatcher {
	return &dispatcher{
		th: th, log: l, index: from, head: head,
		wakeup: make(chan struct{}, 1), stopCh: make(chan struct{}),
		ready: make([][]*Subscriber, len(th.svc.shards)), marked: make(map[*bucket]struct{}),
	}
}

func (d *dispatcher) notify() { signal(d.wakeup) }

func (d *dispatcher) stop() { d.once.Do(func() { close(d.stopCh) }) }

func (d *dispatcher) run() {
	for {
		select {
		case <-d.wakeup:
		case <-d.stopCh:
			return
		case <-d.th.svc.Crew.Context.Done():
			return
		}
		for d.step() {
			select {
			case <-d.stopCh:
				return
			default:
			}
		}
		d.evaluator.clear()
	}
}

// dispatched returns the position up to which all entries have been dispatched.
func (d *dispatcher) dispatched() bridge.Position {
	d.doneMu.Lock()
	defer d.doneMu.Unlock()
	return d.done
}

// reset records a reset of the log, and returns the value that marks its cursors.
func (d *dispatcher) reset() (found uint64) {
	d.doneMu.Lock()
	defer d.doneMu.Unlock()
	d.resets++
	d.before[d.resets%uint64(len(d.before))] = d.head
	return lostTrack + d.resets
}

// atReset returns the position up to which all entries had been dispatched at the reset that marked
// a cursor. It returns zero if that reset is too long ago.
func (d *dispatcher) atReset(found uint64) bridge.Position {
	d.doneMu.Lock()
	defer d.doneMu.Unlock()
	if n := found - lostTrack; d.resets-n < uint64(len(d.before)) {
		return d.before[n%uint64(len(d.before))]
	}
	return bridge.Position{}
}

// step dispatches some entries and reports whether there may be more.
func (d *dispatcher) step() bool {
	entries, next, head, evicted := d.log.Entries(d.index, d.head, dispatchStep, d.entries[:0])
	if evicted {
		// Entries were dropped before they were dispatched, or never were in the log: the log was
		// reset, or the cache is too small for the rate of new records. Every subscriber must look
		// for itself.
		bounds, found := d.log.Bounds(), d.reset()
		d.th.mu.RLock()
		d.th.each(func(b *bucket) { d.wakeAll(b, found, bounds.Start, false) })
		d.th.mu.RUnlock()
		d.index, d.head = bounds.Start, bounds.Base
		d.queue()
		return true
	}
	if d.entries = entries; len(entries) == 0 {
		d.head = head
		return d.log.Bounds().End > d.index
	}
	d.th.mu.RLock()
	d.overloaded = d.isOverloaded()
	for i := range entries {
		// Other goroutines may be waiting for the topic's lock or for the CPU.
		if d.evaluator.cost > maxCompressed {
			d.th.mu.RUnlock()
			d.queue()
			d.evaluator.cost = 0
			clear(d.marked) // A bucket may get subscriptions meanwhile.
			d.th.mu.RLock()
		}
		d.dispatch(&entries[i])
	}
	d.th.mu.RUnlock()
	clear(entries)
	clear(d.marked)
	d.key = nil
	d.index, d.head = next, head // not the log's present end: it may have been reset since
	d.doneMu.Lock()
	d.done = head
	d.doneMu.Unlock()
	d.queue()
	return true
}

// dispatch marks the cursors that an entry is for. th.mu is held for reading.
func (d *dispatcher) dispatch(e *cache.Entry) {
	th, found := d.th, uint64(e.Index)+1
	if e.Gap {
		th.each(func(b *bucket) { d.wakeAll(b, found, e.Index, false) })
		return
	}
	d.key = e.Key
	d.wakeFor(&th.all, found, e.Index)
	if e.Key == nil {
		d.wakeFor(&th.null, found, e.Index)
		return
	}
	if b := th.keys[string(e.Key)]; b != nil {
		d.wakeFor(b, found, e.Index)
	}
	for _, l := range th.lengths {
		if l.length > len(e.Key) {
			break // lengths are in ascending order
		}
		if e.Key[l.length-1] != '/' {
			continue
		}
		if b := th.prefixes[string(e.Key[:l.length])]; b != nil {
			d.wakeFor(b, found, e.Index)
		}
	}
}

// minSharedBucket is the number of subscriptions from which looking a bucket up costs less than going through it.
const minSharedBucket = 8

// wakeOnce marks the cursors of a bucket for a record, unless all of them were marked earlier in this step. A marked
// cursor reads up to the end of the log, which already has all entries of the step. So a burst costs a subscription
// one look, also while its client takes nothing.
func (d *dispatcher) wakeOnce(b *bucket, found uint64, i cache.Index) {
	if len(b.subs) < minSharedBucket {
		d.wakeAll(b, found, i, true)
		return
	}
	if _, isMarked := d.marked[b]; !isMarked && d.wakeAll(b, found, i, true) {
		d.marked[b] = struct{}{}
	}
}

// wakeAll marks the cursors of a bucket. record means that the entry at i is a record of the
// bucket's subject: then a subscription without a cursor for this partition gets one. It returns
// false if it has left one out because of the record's key.
func (d *dispatcher) wakeAll(b *bucket, found uint64, i cache.Index, record bool) (all bool) {
	all = true
	for _, sub := range b.subs {
		if sub.onlyPartition != 0 && sub.onlyPartition != d.log.Partition()+1 {
			continue
		}
		if record && sub.pages.excludes(d.key) {
			all = false
			continue
		}
		c := sub.cursorFor(d.log.Partition())
		if c == nil || c.d != d {
			if !record && sub.Subject.Kind == protocol.KeySubject {
				continue // the key has had no record in this partition, so it misses none
			}
			c = sub.cursorAt(d, i, found)
		}
		if c.wake(found) && sub.s.queued.CompareAndSwap(false, true) {
			k := sub.s.shard.index
			d.ready[k] = append(d.ready[k], sub.s)
		}
	}
	return all
}

// queue puts the subscribers that were found into the queues of their shards, with one push for
// each shard.
func (d *dispatcher) queue() {
	for k, subscribers := range d.ready {
		if len(subscribers) > 0 {
			d.th.svc.shards[k].push(subscribers...)
			clear(subscribers)
			d.ready[k] = subscribers[:0]
		}
	}
}
