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

// A recordID identifies a record in Kafka. It includes the table's generation, which changes when a log is truncated or
// recreated, so that cached records of the old log are no longer found.
type recordID struct {
	generation uint64 // generation is the value of generation.number.
	partition  int32
	offset     port.Offset
}

// A fetchResult is what Kafka has at an offset: a record, nothing, or data that cannot be read.
type fetchResult struct {
	port.Record
	gone       bool // gone means that log compaction or retention has removed the record.
	unreadable bool
}

// A fetchCache is an LRU cache of the records that readers of lists have fetched from Kafka. It also merges concurrent
// fetches of the same record into one, because a thousand clients may subscribe to the same old key. Any goroutine may
// use it.
type fetchCache struct {
	reads atomic.Int64 // reads counts the records that were fetched, for metrics.

	mu       sync.Mutex
	byID     map[recordID]*list.Element // byID points to the elements of order.
	order    list.List                  // order holds *cachedRecord values, the most recently used first.
	bytes    int                        // bytes estimates the memory of the cached records.
	inFlight map[recordID]*sharedFetch  // inFlight has the running fetches, by the first record of each.
}

// maxFetchedBytes limits the memory of a fetchCache.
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

// A sharedFetch is a running fetch for whose result other readers can wait.
type sharedFetch struct {
	done  chan struct{} // done is closed once found and err are set.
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

// get returns a record. On a cache miss, one caller runs fetch, which may also return further records for the cache.
// Concurrent callers wait for its result. If Kafka is unavailable, they all get that error.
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
		// The fetch failed for a reason of its own caller, such as a disconnected client, so another caller retries.
	}
}

// finish completes the fetch that began at the record first. It wakes the callers that wait for that record, and caches
// all results except unreadable ones.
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

// cloneRecord returns a deep copy of a record, so that caching it does not keep its whole Kafka record batch in memory.
func cloneRecord(r port.Record) port.Record {
	r.Key = slices.Clone(r.Key)
	r.Value = slices.Clone(r.Value)
	r.Headers = slices.Clone(r.Headers)
	for i := range r.Headers {
		r.Headers[i].Value = slices.Clone(r.Headers[i].Value)
	}
	return r
}
