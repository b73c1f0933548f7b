package dedup

import (
	"context"
	"slices"
	"sort"
	"sync"
	"time"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/limiter"
)

const (
	// maxSummaryBytes limits the memory of all cached fetch summaries on a node. It is enough for about
	// 300,000 publishes.
	maxSummaryBytes = 16 << 20
	// cacheTTL is how long a partition's cache is kept after a search has last used it.
	cacheTTL = 45 * time.Second
	// maxLookups limits the results of Kafka lookups that are cached for a partition.
	maxLookups = 1024
	// maxWrites limits the retries that a node writes to one partition concurrently. Without a limit, a burst
	// of retries would push each other out of the ledger's deduplication window, and confirm would have to read
	// Kafka within its short timeout.
	maxWrites = 128
)

// A partitionCache keeps what searches have read from one Kafka partition, so that concurrent searches read
// each offset only once. It has no goroutine: the first search that misses fetches the data, and the others
// wait for it.
type partitionCache struct {
	log logID

	// fetching allows one fetch at a time, because two fetches from nearby offsets would return the same
	// records.
	fetching  *limiter.FairSemaphore[string]
	lookingUp *limiter.FairSemaphore[string] // has one permit, which guards lookups
	writing   *limiter.FairSemaphore[string]
	lookups   map[lookupKey]int64

	// searchCache.mu guards the fields below.
	summaries      []*summary  // sorted by offset; neighbours may overlap
	compacted      bool        // whether a fetch has found that the topic is compacted
	widest         port.Offset // the most offsets that one summary has covered
	bytesPerOffset float64     // the bytes per offset that Kafka sent for that summary
	expiry         *time.Timer
}

// A logID identifies one history of a partition's log. It changes when the topic is re-created or the log is
// truncated, since the same offsets may then hold other records.
type logID struct {
	topic port.TopicID
	// reset is the last epoch in which the partition's offsets did not continue those of the epoch before. It
	// is zero for a partition without a ledger, where checkLog detects truncation instead.
	reset port.Epoch
}

// A lookupKey identifies a cached Kafka lookup by its kind and its timestamp in Unix milliseconds.
type lookupKey struct {
	kind string
	at   int64
}

// A searchCache holds the caches of all partitions on a node, and limits their total memory. The zero value is
// ready to use.
type searchCache struct {
	mu         sync.Mutex
	partitions map[port.TopicPartition]*partitionCache
	entries    []cacheEntry // in order of insertion, which is the order of eviction
	bytes      int          // the memory of all entries
}

type cacheEntry struct {
	owner   *partitionCache
	summary *summary
}

// get returns the cache of a partition. It starts a new one if there is none, or if the log's identity has
// changed.
func (c *searchCache) get(tp port.TopicPartition, log logID) *partitionCache {
	c.mu.Lock()
	defer c.mu.Unlock()
	if pc := c.partitions[tp]; pc != nil && pc.log == log {
		pc.expiry.Reset(cacheTTL)
		return pc
	}
	pc := &partitionCache{
		log:       log,
		fetching:  limiter.NewFairSemaphore[string](1),
		lookingUp: limiter.NewFairSemaphore[string](1),
		writing:   limiter.NewFairSemaphore[string](maxWrites),
		lookups:   make(map[lookupKey]int64),
	}
	pc.expiry = time.AfterFunc(cacheTTL, func() { c.drop(tp, pc) })
	if c.partitions == nil {
		c.partitions = make(map[port.TopicPartition]*partitionCache)
	}
	c.partitions[tp] = pc
	return pc
}

// drop removes a partition's cache and frees its summaries.
func (c *searchCache) drop(tp port.TopicPartition, pc *partitionCache) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.partitions[tp] == pc {
		delete(c.partitions, tp)
	}
	c.release(func(e cacheEntry) bool { return e.owner == pc })
	pc.summaries = nil
}

// release removes the matching entries from the eviction queue. The caller holds mu, and must also remove the
// summaries from their partitions' caches.
func (c *searchCache) release(gone func(cacheEntry) bool) {
	c.entries = slices.DeleteFunc(c.entries, func(e cacheEntry) bool {
		if !gone(e) {
			return false
		}
		c.bytes -= e.summary.memory()
		return true
	})
}

// index returns the index of the first summary that ends after the offset. The caller holds searchCache.mu.
func (pc *partitionCache) index(at port.Offset) int {
	return sort.Search(len(pc.summaries), func(i int) bool { return pc.summaries[i].next > at })
}

// from returns the summary that covers the offset, or else the first one after it, or nil.
func (c *searchCache) from(pc *partitionCache, at port.Offset) *summary {
	c.mu.Lock()
	defer c.mu.Unlock()
	if i := pc.index(at); i < len(pc.summaries) {
		return pc.summaries[i]
	}
	return nil
}

// last returns the summary with the highest offsets, or nil.
func (c *searchCache) last(pc *partitionCache) *summary {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(pc.summaries) == 0 {
		return nil
	}
	return pc.summaries[len(pc.summaries)-1]
}

// isCompacted reports whether an earlier fetch has found that the topic is compacted.
func (c *searchCache) isCompacted(pc *partitionCache) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return pc.compacted
}

// estimateBytes estimates how many bytes Kafka will send for that many offsets. The estimate comes from the
// widest fetch so far: Kafka sends whole batches, so a narrow fetch overstates the bytes per offset.
func (c *searchCache) estimateBytes(pc *partitionCache, offsets port.Offset) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return int(min(pc.bytesPerOffset*float64(offsets), maxSearchBytes))
}

// add caches a summary. It replaces the summaries that it covers entirely, and those that cover its first
// offset. Above maxSummaryBytes the oldest summaries are evicted.
func (c *searchCache) add(pc *partitionCache, p *summary) {
	c.mu.Lock()
	defer c.mu.Unlock()
	first := pc.index(p.from)
	end := first
	for end < len(pc.summaries) && (pc.summaries[end].next <= p.next || pc.summaries[end].from <= p.from) {
		end++
	}
	if replaced := pc.summaries[first:end]; len(replaced) > 0 {
		c.release(func(e cacheEntry) bool { return slices.Contains(replaced, e.summary) })
	}
	pc.summaries = slices.Replace(pc.summaries, first, end, p)
	pc.compacted = pc.compacted || p.cleanup.Compacted
	if width := p.next - p.from; width > pc.widest {
		pc.widest = width
		pc.bytesPerOffset = float64(p.wireBytes) / float64(width)
	}
	c.entries = append(c.entries, cacheEntry{pc, p})
	c.bytes += p.memory()
	for c.bytes > maxSummaryBytes {
		oldest := c.entries[0]
		c.entries[0] = cacheEntry{}
		c.entries = c.entries[1:]
		c.bytes -= oldest.summary.memory()
		i := oldest.owner.index(oldest.summary.next - 1)
		oldest.owner.summaries = slices.Delete(oldest.owner.summaries, i, i+1)
	}
}

// lookup returns the cached result of a lookup. On a miss it calls kafka and caches the result.
func (s *search) lookup(ctx context.Context, key lookupKey, kafka func(context.Context) (int64, error)) (int64, error) {
	pc := s.cached
	end, err := s.acquire(ctx, pc.lookingUp)
	if err != nil {
		return 0, err
	}
	defer end()
	if result, known := pc.lookups[key]; known {
		return result, nil
	}
	ctx, cancel := s.fetchContext()
	defer cancel()
	result, err := kafka(ctx)
	if err != nil {
		return 0, err
	}
	if len(pc.lookups) >= maxLookups {
		clear(pc.lookups)
	}
	pc.lookups[key] = result
	s.progressed = true
	return result, nil
}
