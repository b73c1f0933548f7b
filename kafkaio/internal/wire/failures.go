package wire

import (
	"maps"
	"sync"
	"time"
)

// An Operation is a kind of work with Kafka. Its value is the label of a metric, so it must not change.
type Operation string

// These are the operations whose failures are recorded.
const (
	OpLogin    Operation = "login"
	OpMetadata Operation = "metadata"
	OpGroup    Operation = "group"
	OpCommit   Operation = "commit"
	OpFetch    Operation = "fetch"
	OpProduce  Operation = "produce"
)

const (
	// failureLasts is how long attempts must have failed. It is longer than an election in Kafka, and
	// than a rebalance that waits for a dead member.
	failureLasts = 15 * time.Second
	// failureExpires is how long a failure counts if nobody tries again. All retries come sooner.
	failureExpires = time.Minute
	// minOutage is how long probes must have failed to explain other failures. Otherwise occasional lost
	// requests could hide a lasting refusal.
	minOutage = 5 * time.Second
)

// Failures records which operations of a Client keep failing. Each part of a node reports its attempts
// under a source: any comparable value, such as a partition or an address. So the success of one
// partition does not hide the failure of another. Any goroutine may call the methods, also while it
// holds a lock.
type Failures struct {
	mu      sync.Mutex
	streaks map[failureKey]Failure
	pruned  time.Time
}

type failureKey struct {
	op     Operation
	source any
}

// A Failure is a series of failed attempts without a success in between.
type Failure struct {
	Since, Last time.Time // These are the times of the first and the last attempt.
	Err         error     // It is that of the last attempt.
}

// Failures returns the failures of c.
func (c *Client) Failures() *Failures { return &c.failures }

// Record records the result of an attempt. nil is a success, and is also right for work that is no
// longer needed.
func (f *Failures) Record(op Operation, source any, err error) {
	key := failureKey{op, source}
	f.mu.Lock()
	defer f.mu.Unlock()
	if err == nil {
		delete(f.streaks, key)
		return
	}
	now := time.Now()
	if now.Sub(f.pruned) > failureExpires {
		f.pruned = now
		maps.DeleteFunc(f.streaks, func(_ failureKey, s Failure) bool { return s.expired(now) })
	}
	s, ok := f.streaks[key]
	if !ok || s.expired(now) {
		s.Since = now
	}
	s.Last, s.Err = now, err
	if f.streaks == nil {
		f.streaks = map[failureKey]Failure{}
	}
	f.streaks[key] = s
}

// RecordProbe records the regular metadata request that shows whether Kafka answers at all. The end of an
// outage also ends the other operations' failures, because their next attempts may be far off. Only those
// remain that were lasting before the outage.
func (f *Failures) RecordProbe(source any, err error) {
	f.mu.Lock()
	outage, wasFailing := f.streaks[failureKey{OpMetadata, source}]
	if err == nil && wasFailing && time.Since(outage.Since) >= minOutage {
		maps.DeleteFunc(f.streaks, func(_ failureKey, s Failure) bool { return outage.Since.Sub(s.Since) < failureLasts })
	}
	f.mu.Unlock()
	f.Record(OpMetadata, source, err)
}

func (s Failure) expired(now time.Time) bool { return now.Sub(s.Last) > failureExpires }

// Lasting returns the oldest lasting failure of each operation that has one.
func (f *Failures) Lasting() map[Operation]Failure {
	f.mu.Lock()
	defer f.mu.Unlock()
	now := time.Now()
	oldest := map[Operation]Failure{}
	for key, s := range f.streaks {
		if s.expired(now) || s.Last.Sub(s.Since) < failureLasts {
			continue
		}
		if other, ok := oldest[key.op]; !ok || s.Since.Before(other.Since) {
			oldest[key.op] = s
		}
	}
	return oldest
}
