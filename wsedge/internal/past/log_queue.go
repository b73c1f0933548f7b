package past

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/limiter"
	"github.com/tidewire/tidewire/wsedge/rights"
)

// sharedReads has what the readers of each partition share: the queue of those that wait, the passes that fetch for
// them, and the batches that were fetched last.
//
// The memory of batches has three limits: maxRecentBytes, a fetch for each permit of Service.replays, and a batch for
// each permit of keptBatches.
type sharedReads struct {
	svc *Service
	// longFetches has half as many permits as Service.replays, so a short replay finds one of those free, and few fetches
	// before it at the rate limit.
	longFetches *limiter.FairSemaphore[rights.User]
	keptBatches *limiter.FairSemaphore[rights.User] // see keptBatch

	scanned, indexed atomic.Int64 // These count bytes for Service.ReplayedBytes.

	mu          sync.Mutex
	queues      map[queueKey]*readQueue
	recent      []recentBatch // of all queues, oldest first
	recentBytes int
	expiry      *time.Timer // nil before the first batch
}

const (
	// Recent batches serve the readers that are a little behind a pass, such as a crowd's later clients.
	maxRecentBytes = 32 << 20
	// minRecentBytes is the least that a batch counts for. It limits their number, because they are searched one by one.
	minRecentBytes = 32 << 10
	recentTime     = 5 * time.Second
)

type recentBatch struct {
	queue   *readQueue
	expires time.Time
}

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
	costs  fetchCosts
}

// A readerGroup is the readers that wait for the same records. It is never empty.
type readerGroup struct {
	groupKey
	offset  bridge.Offset // where to fetch them
	needs   bridge.Offset // the least LogReader.needs of its readers
	who     rights.User   // whose permit the fetch takes
	readers map[*LogReader]struct{}
}

type groupKey struct {
	at bridge.Position
	readerKind
}

// Each kind of readers has its own passes.
type readerKind struct{ isSlow, isSparse bool }

var readerKinds = [...]readerKind{{false, false}, {false, true}, {true, false}, {true, true}}

func newSharedReads(svc *Service) *sharedReads {
	return &sharedReads{
		svc: svc, queues: make(map[queueKey]*readQueue),
		longFetches: limiter.NewFairSemaphore[rights.User](max(1, svc.Limits.Replays/2)),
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
	key := queueKey{r.log, r.epoch}
	q := s.queues[key]
	batch := q.recentAfter(r.at)
	if batch != nil {
		return batch
	}
	if q == nil {
		q = &readQueue{queueKey: key, reads: s, tp: r.tp, groups: make(map[groupKey]*readerGroup)}
		s.queues[key] = q
	}
	q.enqueue(r)
	return nil
}

func (q *readQueue) enqueue(r *LogReader) {
	q.end = max(q.end, r.end)
	place := r.place()
	g := q.groups[place]
	if g == nil {
		g = &readerGroup{groupKey: place, needs: r.needs, who: r.who, readers: make(map[*LogReader]struct{})}
		q.groups[place] = g
	}
	g.offset, g.needs = max(g.offset, r.offset), min(g.needs, r.needs)
	r.wait = waitQueued
	g.readers[r] = struct{}{}
	if !q.hasPassFor(g) {
		q.startPass(g)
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

// addRecent keeps a new batch, and evicts the oldest ones of all partitions to make room.
func (q *readQueue) addRecent(batch *sharedBatch) {
	s := q.reads
	q.recent = append(q.recent, batch)
	s.recent = append(s.recent, recentBatch{q, time.Now().Add(recentTime)})
	s.recentBytes += max(batch.size, minRecentBytes)
	for s.recentBytes > maxRecentBytes && len(s.recent) > 1 {
		s.evictOldest()
	}
	if s.expiry == nil {
		s.expiry = time.AfterFunc(recentTime, s.expire)
	} else if len(s.recent) == 1 {
		s.expiry.Reset(recentTime)
	}
}

// expire evicts the batches that are older than recentTime, so that they take no memory between crowds, and do not show
// records for long that Kafka has compacted away.
func (s *sharedReads) expire() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for len(s.recent) > 0 {
		left := time.Until(s.recent[0].expires)
		if left > 0 {
			s.expiry.Reset(left)
			return
		}
		s.evictOldest()
	}
}

func (s *sharedReads) evictOldest() {
	q := s.recent[0].queue
	s.recentBytes -= max(q.recent[0].size, minRecentBytes)
	s.recent = slices.Delete(s.recent, 0, 1)
	q.recent = slices.Delete(q.recent, 0, 1)
	q.dropIfUnused()
}

func (q *readQueue) dropIfUnused() {
	if len(q.groups) == 0 && len(q.passes) == 0 && len(q.recent) == 0 {
		delete(q.reads.queues, q.queueKey)
	}
}
