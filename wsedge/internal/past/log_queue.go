package past

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/fetchqueue"
	"github.com/tidewire/tidewire/internal/limiter"
	"github.com/tidewire/tidewire/wsedge/rights"
)

// sharedReads has what the readers of each partition share: the queue of those that wait, the passes that fetch for
// them, the fetches for single subjects, and the batches that were fetched last.
//
// The memory of batches has three limits: maxRecentBytes for each recentList, a fetch for each permit of
// package fetchqueue, and a batch for each permit of keptBatches.
type sharedReads struct {
	svc         *Service
	keptBatches *limiter.FairSemaphore[rights.User] // see keptBatch

	scanned, indexed atomic.Int64 // These count bytes for Service.ReplayedBytes.

	mu     sync.Mutex
	queues map[queueKey]*readQueue
	// Each kind of fetch has its own list, so that a scan does not evict what a subject's readers are about to take.
	recentScans, recentOwn recentList
}

// minRecentBytes is the least that a pass's batch counts for. It limits their number, which recentAfter goes through.
const minRecentBytes = 32 << 10

// Readers share only within an epoch, because their offsets may mean other records in the next. See HeadEpoch.
type queueKey struct {
	log   *cache.Log
	epoch bridge.Epoch
}

// A readQueue is the shared state of one partition. sharedReads.mu guards it.
//
// No group is forgotten, because a queue with groups always has a pass: enqueue starts one unless the group can wait for
// another (pass.isAwaitedBy). Each pass repeats that check for all groups before each fetch and at its end.
type readQueue struct {
	queueKey
	reads  *sharedReads
	tp     bridge.TopicPartition
	end    bridge.Offset // about where the cache begins
	groups map[groupKey]*readerGroup
	passes []*pass
	recent []*sharedBatch // oldest first

	subjects map[subjectKey]*subjectReads
	sizes    batchSizes
	sized    chan struct{} // The first ownFetch that ends with known sizes closes it, and sets it to nil.
}

// A readerGroup is the readers that wait for the same records. It is never empty.
type readerGroup struct {
	groupKey
	offset  bridge.Offset // where to fetch them
	needs   bridge.Offset // the least LogReader.needs of its readers
	first   *LogReader    // The fetch is decoded with its priority. It may have left the group.
	readers map[*LogReader]*fetchqueue.Request
}

type groupKey struct {
	at     bridge.Position
	isSlow bool
}

func newSharedReads(svc *Service) *sharedReads {
	return &sharedReads{
		svc: svc, queues: make(map[queueKey]*readQueue),
		keptBatches: limiter.NewFairSemaphore[rights.User](svc.Limits.Replays),
	}
}

// recentFor returns a recent batch that continues the reader's position, or nil.
func (s *sharedReads) recentFor(r *LogReader) *sharedBatch {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.queues[queueKey{r.log, r.epoch}].recentAfter(r.at)
}

// recentOrEnqueue is like recentFor. But if it returns nil, the reader has been queued, and will get one answer.
func (s *sharedReads) recentOrEnqueue(r *LogReader) *sharedBatch {
	s.mu.Lock()
	defer s.mu.Unlock()
	q := s.queueOf(r)
	batch := q.recentAfter(r.at)
	if batch == nil {
		q.enqueue(r)
	}
	return batch
}

// queueOf returns the reader's queue, which is new if there was none. The caller holds mu.
func (s *sharedReads) queueOf(r *LogReader) *readQueue {
	key := queueKey{r.log, r.epoch}
	q := s.queues[key]
	if q == nil {
		q = &readQueue{
			queueKey: key, reads: s, tp: r.tp, sized: make(chan struct{}),
			groups: make(map[groupKey]*readerGroup), subjects: make(map[subjectKey]*subjectReads),
		}
		s.queues[key] = q
	}
	return q
}

func (q *readQueue) enqueue(r *LogReader) {
	q.end = max(q.end, r.end)
	place := r.place()
	g := q.groups[place]
	if g == nil {
		g = &readerGroup{groupKey: place, needs: r.needs, first: r, readers: make(map[*LogReader]*fetchqueue.Request)}
		q.groups[place] = g
	}
	g.offset, g.needs = max(g.offset, r.offset), min(g.needs, r.needs)
	r.wait = waitQueued
	g.readers[r] = r.request
	if p := q.passFor(g); p == nil {
		q.startPass(g)
	} else if !r.request.HasBegun() {
		p.ticket.Add(r.request, p.at != g.at || q.isLong(g))
	}
}

// dequeue ends a reader's wait. It returns false if the reader has its answer already, or is about to get it.
func (s *sharedReads) dequeue(r *LogReader) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r.wait == waitServed {
		r.wait = waitLeaving
	}
	if r.wait != waitQueued {
		return false
	}
	r.wait = waitNone
	q := s.queues[queueKey{r.log, r.epoch}]
	g := q.groups[r.place()]
	delete(g.readers, r)
	if len(g.readers) == 0 {
		delete(q.groups, g.groupKey)
		q.cancelNeedlessFetches()
	}
	return true
}

// recentAfter returns a recent batch that continues a position, or nil. q may be nil.
func (q *readQueue) recentAfter(at bridge.Position) *sharedBatch {
	if q == nil {
		return nil
	}
	for _, batch := range slices.Backward(q.recent) {
		if batch.continues(at) {
			return batch
		}
	}
	return nil
}

// fail ends the wait of a group's readers with an error.
func (q *readQueue) fail(g *readerGroup, err error) {
	for r := range g.readers {
		r.wait = waitNone
		r.got <- err
	}
	delete(q.groups, g.groupKey)
}

// takeReaders removes the readers whose position a batch continues. The caller must call endServing for each.
func (q *readQueue) takeReaders(batch *sharedBatch) (readers []*LogReader) {
	for key, g := range q.groups {
		if !batch.continues(g.at) {
			continue
		}
		for r := range g.readers {
			r.wait = waitServed
			readers = append(readers, r)
		}
		delete(q.groups, key)
	}
	return readers
}

// endServing answers a reader. If that would only wait for the next fetch, it is queued again instead, and its goroutine
// sleeps on.
func (q *readQueue) endServing(r *LogReader, err error) {
	q.reads.mu.Lock()
	defer q.reads.mu.Unlock()
	if err == nil && r.wait == waitServed && r.pace != pacePaused && !r.needsCandidates() && q.recentAfter(r.at) == nil {
		q.enqueue(r)
		return
	}
	r.wait = waitNone
	r.got <- err
}

// addRecent keeps a pass's new batch for the readers that are a little behind it, such as a crowd's later clients.
func (q *readQueue) addRecent(batch *sharedBatch) {
	q.recent = append(q.recent, batch)
	q.reads.recentScans.add(&q.reads.mu, max(batch.size, minRecentBytes), func() {
		q.recent = slices.Delete(q.recent, 0, 1)
		q.dropIfUnused()
	})
}

func (q *readQueue) dropIfUnused() {
	if len(q.groups) == 0 && len(q.passes) == 0 && len(q.recent) == 0 && len(q.subjects) == 0 {
		delete(q.reads.queues, q.queueKey)
	}
}

// ReplayedBytes returns how many bytes replays have read from Kafka: by scanning, and where the index of keys led them.
func (svc *Service) ReplayedBytes() (scanned, indexed int64) {
	return svc.reads.scanned.Load(), svc.reads.indexed.Load()
}
