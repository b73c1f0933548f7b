// Package dedup deduplicates retried publishes that are too old for the ledger's deduplication window. It also
// defines which publishes are the same message (identity.go).
//
// The ledger (a partition's replicated state machine) keeps only the latest message ids, but Kafka has all of
// them in the record headers. So a client that retries a publish sends the times of its earlier attempts, and
// the node searches that part of the Kafka log for the message id. Nothing is persisted for this. If the search
// finds nothing, the coordinator receives an ordinary publish.
//
// After an outage many clients retry at once, so Kafka is read only as a last resort (start.go). The ledger is
// enough if its window reaches back to the first attempt. The record cache is enough if it reaches back that
// far and has no record with the publish's key. What one search fetches is cached for the others, without the
// record values (cache.go).
//
// A search has three outcomes: it finds the record, it proves that there is none, or it returns
// port.ErrUncertain. The proof assumes that the clocks of nodes and brokers differ by less than maxSkew. If
// Kafka has deleted records of that time, the proof also assumes that no producer backdated later records. For
// the last minutes before the cluster began to consume the partition, it assumes that Kafka kept records for as
// long as the topic's retention says.
package dedup

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/replica"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/limiter"
)

const (
	// searchTimeout is how long one request may search. The search then pauses, and the client's next retry
	// resumes it.
	searchTimeout = 3 * time.Second
	// fetchTimeout limits one call to Kafka. A call may start just before searchTimeout expires, and outlast
	// it.
	fetchTimeout = 5 * time.Second
	// confirmTimeout limits the check for a duplicate that follows the write.
	confirmTimeout = 2 * time.Second
	// maxPaused limits the paused searches that wait for their client's next retry. At the limit an arbitrary
	// one is evicted, and has to start over.
	maxPaused = 8192
	// maxFetches limits a node's concurrent Kafka fetches for searches. It is low so that subscribers' replays
	// can still read from Kafka.
	maxFetches = 4
)

// A Finder searches Kafka for records that earlier attempts of a publish have written. It is safe for
// concurrent use.
type Finder struct {
	cfg     *replica.Config
	replica *replica.Replica
	fetches *limiter.FairSemaphore[string]
	quotas  readQuotas
	cache   searchCache

	mu     sync.Mutex
	paused map[searchKey]*search
}

// A searchKey identifies a retried publish, so that the next retry finds its paused search.
type searchKey struct {
	tp    port.TopicPartition
	id    Identity
	tried port.Attempts
}

// New returns the Finder of a node.
func New(cfg *replica.Config, r *replica.Replica) *Finder {
	return &Finder{cfg: cfg, replica: r, fetches: limiter.NewFairSemaphore[string](maxFetches), paused: make(map[searchKey]*search)}
}

// Once makes a retried publish idempotent. If one of the attempts in req.Tried has written the record, Once
// returns that record's location. If it is certain that none has, it calls write, which must publish req to tp.
// Apart from the errors of write, it returns port.ErrUncertain, *port.SearchingError and
// *port.UnavailableError.
func (f *Finder) Once(ctx context.Context, tp port.TopicPartition, req port.PublishRequest, write func() (port.PublishResult, error)) (port.PublishResult, error) {
	key := searchKey{tp, f.Identify(req), *req.Tried}
	s := f.resume(key)
	s.requestState = requestState{request: ctx, recordKey: req.Key}
	searchCtx, cancel := context.WithTimeout(ctx, searchTimeout)
	defer cancel()
	res, endWrite, err := s.runAndAcquireWrite(searchCtx)
	switch {
	case err == nil && res.Duplicate:
		f.cfg.Metrics.Published("duplicate")
		return res, nil
	case errors.Is(err, port.ErrUncertain):
		return res, err
	case errors.As(err, new(*port.SearchingError)):
		f.pause(s)
		return res, err
	case err != nil && searchCtx.Err() != nil && s.progressed:
		f.pause(s)
		return res, &port.SearchingError{RetryAfter: 100 * time.Millisecond}
	case err != nil:
		return res, replica.Unavailable(fmt.Errorf("search %v for an earlier attempt: %w", tp, err))
	}
	defer endWrite()
	if res, err = write(); err != nil || res.Duplicate || res.Partition != tp.Partition {
		return res, err
	}
	ctx, cancel = context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	s.request = ctx
	if err := s.confirm(ctx, res.Offset); err != nil {
		return port.PublishResult{}, uncertain("it is written now, and perhaps twice: " + err.Error())
	}
	return res, nil
}

// runAndAcquireWrite runs the search and, if the record does not exist, acquires a permit to write it. endWrite
// releases the permit, and is nil in every other case.
func (s *search) runAndAcquireWrite(ctx context.Context) (res port.PublishResult, endWrite func(), err error) {
	res, err = s.run(ctx)
	if err != nil || res.Duplicate {
		return res, nil, err
	}
	waited := false
	endWrite, err = s.cached.writing.Acquire(ctx, s.tried.By, func() { waited = true })
	s.progressed = s.progressed || waited
	if err != nil {
		return res, nil, err
	}
	// The log has grown during the wait, so the new records must be searched too.
	if waited {
		res, err = s.run(ctx)
	}
	if err == nil && !res.Duplicate {
		// A slow fetch may have used up the time that the write needs.
		err = ctx.Err()
	}
	if err != nil || res.Duplicate {
		endWrite()
		return res, nil, err
	}
	return res, endWrite, nil
}

// resume removes the paused search for a publish and returns it, or returns a new one. The caller is its only
// user.
func (f *Finder) resume(key searchKey) *search {
	f.mu.Lock()
	s := f.paused[key]
	delete(f.paused, key)
	f.mu.Unlock()
	if s == nil {
		s = &search{Finder: f, searchKey: key}
	}
	return s
}

func (f *Finder) pause(s *search) {
	s.requestState = requestState{}
	f.mu.Lock()
	defer f.mu.Unlock()
	for key := range f.paused {
		if len(f.paused) < maxPaused {
			break
		}
		delete(f.paused, key)
	}
	f.paused[s.searchKey] = s
}

func uncertain(why string) error { return fmt.Errorf("%w: %s", port.ErrUncertain, why) }
