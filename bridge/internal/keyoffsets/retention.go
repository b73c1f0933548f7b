package keyoffsets

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/mono"
)

const (
	// cleanEvery is how often the index follows the free space and Kafka's retention.
	cleanEvery = 5 * time.Minute
	// logStartTimeout limits one question to Kafka.
	logStartTimeout = 5 * time.Second
	// shortfallRetry is the pause after an estimate that lacked an answer, as it does while the node starts.
	shortfallRetry = 10 * time.Second
	// epochsDelay lets the epochs of many partitions change before the index asks for them.
	epochsDelay = time.Second
)

// followKafka regularly deletes the files whose epochs have all ended or whose records Kafka has all deleted, and finds
// the topics of which Kafka has more than the index can keep.
func (x *Index) followKafka(ctx context.Context) {
	ticker := time.NewTicker(cleanEvery)
	defer ticker.Stop()
	for {
		areEpochsKnown := x.deleteEnded()
		x.evict()
		var retry <-chan time.Time
		if !x.findShortfalls(ctx, &logStarts{ask: x.cfg.FirstServed}) || !areEpochsKnown {
			retry = time.After(shortfallRetry)
		}
		select {
		case <-x.cut:
		case <-retry:
		case <-x.epochsChanged:
			_ = mono.Sleep(ctx, epochsDelay)
		case <-ticker.C:
			x.deleteEmptied(ctx, &logStarts{ask: x.cfg.LogStart})
		case <-ctx.Done():
			return
		}
	}
}

// logStarts asks Kafka once for the first offset of each partition.
type logStarts struct {
	ask   func(context.Context, port.TopicPartition) (port.Offset, error)
	known map[port.TopicPartition]port.Offset
}

// of returns -1 if Kafka does not answer.
func (l *logStarts) of(ctx context.Context, t Topic, partition int32) port.Offset {
	tp := port.TopicPartition{Topic: t.Source, Partition: partition}
	if start, isKnown := l.known[tp]; isKnown {
		return start
	}
	ctx, cancel := context.WithTimeout(ctx, logStartTimeout)
	defer cancel()
	start, err := l.ask(ctx, tp)
	if err != nil {
		start = -1
	}
	if l.known == nil {
		l.known = make(map[port.TopicPartition]port.Offset)
	}
	l.known[tp] = start
	return start
}

func (x *Index) deleteEmptied(ctx context.Context, starts *logStarts) {
	for _, t := range x.sortedTopics() {
		for _, f := range t.files {
			isKept := func(s span) bool { return starts.of(ctx, t.Topic, s.partition) < s.To }
			if ctx.Err() == nil && !slices.ContainsFunc(t.liveSpans(f.spans), isKept) {
				x.delete(f)
			}
		}
	}
}

// findShortfalls estimates what the large topics of a full index lack. The missing records are taken to be like the
// covered ones. If a first offset is unknown, it keeps the last estimate and returns false.
func (x *Index) findShortfalls(ctx context.Context, starts *logStarts) bool {
	var shortfalls []port.KeyIndexShortfall
	var needed float64
	var largest int64
	topics := x.sortedTopics()
	for _, t := range topics {
		if t.isLimited {
			largest = max(largest, t.bytes)
		}
	}
	for _, t := range topics {
		if t.isObsolete {
			continue
		}
		needed += float64(t.bytes)
		if t.isLimited && t.bytes < t.evicted { // Too little is left to estimate what is missing.
			needed += float64(t.evicted)
			shortfalls = append(shortfalls, port.KeyIndexShortfall{Topic: t.Name, Oldest: t.startTime()})
			continue
		}
		// After a restart only the largest topic is limited, although others of about its size have lost entries too.
		if largest == 0 || t.bytes == 0 || !t.isLimited && 2*t.bytes < largest {
			continue
		}
		covered, missing, isKnown := t.countOffsets(ctx, starts)
		if !isKnown {
			return false
		}
		lacking := float64(t.bytes) * float64(missing) / float64(covered)
		needed += lacking
		if missing > 0 && (t.isLimited || float64(largest-t.bytes) < lacking) {
			shortfalls = append(shortfalls, port.KeyIndexShortfall{Topic: t.Name, Oldest: cmp.Or(t.files[0].oldest, t.files[0].time)})
		}
	}
	for i := range shortfalls {
		shortfalls[i].Limit, shortfalls[i].NeededLimit = x.limit(), x.limitFor(int64(min(needed, 1<<60)))
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	x.shortfalls = shortfalls
	return true
}

// countOffsets returns how many offsets the files cover, and how many clients may get before those.
func (t *topic) countOffsets(ctx context.Context, starts *logStarts) (covered, missing port.Offset, isKnown bool) {
	var spans []span
	for _, f := range t.files {
		spans = append(spans, t.liveSpans(f.spans)...)
	}
	extents := extentsOf(spans)
	for i, e := range extents {
		covered += e.To - e.From
		if i > 0 && extents[i-1].partition == e.partition {
			continue
		}
		start := starts.of(ctx, t.Topic, e.partition)
		if start < 0 {
			return 0, 0, false
		}
		missing += max(0, e.From-start)
	}
	return covered, missing, true
}

// limitFor returns about the lowest limit under which so many bytes of files do not make the index full.
func (x *Index) limitFor(bytes int64) int64 {
	for limit := bytes; ; limit += limit/16 + 1 {
		if _, full := x.thresholds(limit); full >= bytes {
			return limit
		}
	}
}
