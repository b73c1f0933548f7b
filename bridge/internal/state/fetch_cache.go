package state

import (
	"container/list"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/tidewire/tidewire/bridge/port"
)

// A recordID identifies a record in Kafka. If a log is truncated or created again, its table begins a
// new round, so the records that were fetched before are no longer found.
type recordID struct {
	generation uint64 // round.number
	partition  int32
	offset     port.Offset
}

// A fetchResult is what Kafka has at an offset.
type fetchResult struct {
	port.Record
	gone       bool // compaction or retention has removed it
	unreadable bool
}

// A fetchCache has the records that lists have last fetched from Kafka. If several clients need the same
// record at the same time, it is fetched once: a thousand may subscribe to the same old key. Any
// goroutine may use it.
type fetchCache struct {
	reads atomic.Int64 // how many records were fetched

	mu       sync.Mutex
	byID     map[recordID]*list.Element // the elements of order
	order    list.List                  // holds *cachedRecord, the most recently used first
	bytes    int                        // about how much memory the cached records take
	inFlight map[recordID]*sharedFetch  // the fetches in progress, by their first records
}

// maxFetchedBytes limits a fetchCache.
const maxFetchedBytes = 16 << 20

type cachedRecord struct {
	id    recordID
	found fetchResult
}

func (r *cachedRecord) size() int {
	n := len(r.found.Key) + len(r.found.Value) + 264
	for _, h := range r.found.Headers {
		n += len(h.Key) + len(h.Value)
	}
	return n
}

// A sharedFetch is a fetch that other readers may wait for.
type sharedFetch struct {
	done  chan struct{} // closed when found and err are set
	found fetchResult
	err   error
}

func newFetchCache() *fetchCache {
	return &fetchCache{byID: make(map[recordID]*list.Element), inFlight: make(map[recordID]*sharedFetch)}
}

// peek returns a record if it is cached.
func (c *fetchCache) peek(id recordID) (fetchResult, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.peekLocked(id)
}

func (c *fetchCache) peekLocked(id recordID) (fetchResult, bool) {
	e := c.byID[id]
	if e == nil {
		return fetchResult{}, false
	}
	c.order.MoveToFront(e)
	return e.Value.(*cachedRecord).found, true
}

// get returns a record. If it is not cached, one caller fetches it, together with the records that this
// caller needs next. Other callers wait for the result. If Kafka cannot be read, all get the error.
func (c *fetchCache) get(ctx context.Context, id recordID, fetch func() (map[recordID]fetchResult, error)) (fetchResult, error) {
	for {
		c.mu.Lock()
		if found, ok := c.peekLocked(id); ok {
			c.mu.Unlock()
			return found, nil
		}
		shared := c.inFlight[id]
		if shared == nil {
			c.inFlight[id] = &sharedFetch{done: make(chan struct{})}
			c.mu.Unlock()
			all, err := fetch()
			c.finish(id, all, err)
			return all[id], err
		}
		c.mu.Unlock()
		select {
		case <-shared.done:
		case <-ctx.Done():
			return fetchResult{}, ctx.Err()
		}
		if shared.err == nil || errors.As(shared.err, new(*port.UnavailableError)) {
			return shared.found, shared.err
		}
		// The client of the caller that fetched has gone, so another caller takes over.
	}
}

// finish ends the fetch that began at the record first. It wakes the callers that wait for that record, and
// caches every readable result of the fetch.
func (c *fetchCache) finish(first recordID, all map[recordID]fetchResult, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	shared := c.inFlight[first]
	delete(c.inFlight, first)
	shared.found = all[first]
	shared.err = err
	close(shared.done)

	for id, found := range all {
		c.reads.Add(1)
		if c.byID[id] != nil || found.unreadable {
			continue
		}
		cached := &cachedRecord{id, found}
		c.byID[id] = c.order.PushFront(cached)
		c.bytes += cached.size()
	}
	for c.bytes > maxFetchedBytes {
		oldest := c.order.Remove(c.order.Back()).(*cachedRecord)
		delete(c.byID, oldest.id)
		c.bytes -= oldest.size()
	}
}

// cloneRecord returns a copy of a record that does not keep the batch that it came in alive.
func cloneRecord(r port.Record) port.Record {
	r.Key = slices.Clone(r.Key)
	r.Value = slices.Clone(r.Value)
	r.Headers = slices.Clone(r.Headers)
	for i := range r.Headers {
		r.Headers[i].Value = slices.Clone(r.Headers[i].Value)
	}
	return r
}
