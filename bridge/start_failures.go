package bridge

import (
	"errors"
	"sync"
	"time"
)

// logFailuresEvery is the least time between two log lines about partitions that cannot start for
// the same reason.
const logFailuresEvery = 10 * time.Second

// startFailures knows which partitions cannot start, and why, so that each reason is logged once, however
// many partitions it holds up. The zero value is ready to use.
type startFailures struct {
	mu     sync.Mutex
	causes map[string]*failureCause
	of     map[TopicPartition]string // the current reason of each partition
}

type failureCause struct {
	partitions map[TopicPartition]bool // true: counted in a log line
	next       time.Time               // the earliest time of the next log line
}

// add stores that a partition has failed. If this must be logged now it returns how many partitions
// fail for the same reason, else 0.
func (f *startFailures) add(tp TopicPartition, err error, now time.Time) (partitions int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	reason := innermost(err).Error() // without the partition's name
	if old, ok := f.of[tp]; ok && old != reason {
		f.remove(tp)
	}
	if f.of == nil {
		f.of, f.causes = make(map[TopicPartition]string), make(map[string]*failureCause)
	}
	c := f.causes[reason]
	if c == nil {
		c = &failureCause{partitions: make(map[TopicPartition]bool)}
		f.causes[reason] = c
	}
	f.of[tp] = reason
	if c.partitions[tp] {
		return 0
	}
	c.partitions[tp] = false
	if now.Before(c.next) {
		return 0
	}
	c.next = now.Add(logFailuresEvery)
	for tp := range c.partitions {
		c.partitions[tp] = true
	}
	return len(c.partitions)
}

// clear removes a partition that no longer fails.
func (f *startFailures) clear(tp TopicPartition) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.remove(tp)
}

func (f *startFailures) remove(tp TopicPartition) {
	reason, ok := f.of[tp]
	if !ok {
		return
	}
	delete(f.of, tp)
	c := f.causes[reason]
	delete(c.partitions, tp)
	if len(c.partitions) == 0 {
		delete(f.causes, reason)
	}
}

// innermost returns the error that all others wrap.
func innermost(err error) error {
	for {
		inner := errors.Unwrap(err)
		if inner == nil {
			return err
		}
		err = inner
	}
}
