package traces

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/mono"
)

// A traced record has a span on its coordinator, from the fetch from Kafka to the commit in the
// Raft group. It has another one on each node with subscribers, from the commit to the first write
// to a socket.

// pending has the traced records that this node has, but has not written to a socket yet.
type pending struct {
	until atomic.Int64 // when the last of them expires, by mono.Now

	mu      sync.Mutex
	fetched map[origin]time.Time
	waiting map[bridge.TopicPartition][]waiting // in order
}

type origin struct {
	bridge.TopicPartition
	bridge.Offset
}

// waiting is a record that has not been written to a socket.
type waiting struct {
	at     bridge.Position
	offset bridge.Offset
	since  time.Time
	parent context.Context
}

const (
	waitingTime = 10 * time.Second // then the span is dropped: there may be no subscriber
	// maxFetched limits the size of fetched. A record that another coordinator commits is never
	// removed from it.
	maxFetched = 1024
)

// Sink adds the time of the fetch of traced records to s.
func (t *Traces) Sink(s bridge.FeedSink) bridge.FeedSink {
	if t == nil {
		return s
	}
	return &sink{s, t}
}

type sink struct {
	bridge.FeedSink
	t *Traces
}

func (s *sink) Fetched(run uint64, f bridge.Fetched) {
	for i := range f.Records {
		if r := &f.Records[i]; headers(r.Headers).sampled() {
			s.t.mu.Lock()
			if s.t.fetched == nil || len(s.t.fetched) >= maxFetched {
				s.t.fetched = make(map[origin]time.Time)
			}
			s.t.fetched[origin{f.TP, r.Offset}] = time.Now()
			s.t.mu.Unlock()
		}
	}
	s.FeedSink.Fetched(run, f)
}

// Arriving must be called with records that are committed.
func (t *Traces) Arriving(tp bridge.TopicPartition, all []bridge.Record, positions []bridge.Position) {
	for i := range all {
		r := &all[i]
		if hs := headers(r.Headers); !hs.sampled() || !t.allow(records, maxRecords) {
			continue
		}
		w := waiting{positions[i], r.Offset, time.Now(), headers(r.Headers).parent(context.Background())}
		t.mu.Lock()
		from, here := t.fetched[origin{tp, r.Offset}]
		delete(t.fetched, origin{tp, r.Offset})
		t.expire(w.since.Add(-waitingTime))
		if t.waiting == nil {
			t.waiting = make(map[bridge.TopicPartition][]waiting)
		}
		t.waiting[tp] = append(t.waiting[tp], w)
		t.until.Store(mono.Now() + int64(waitingTime))
		t.mu.Unlock()
		if here {
			t.record("replicate", trace.SpanKindInternal, tp, w, from, w.since)
		}
	}
}

// expire removes records that arrived before a time. The caller holds mu.
func (u *pending) expire(before time.Time) {
	for tp, ws := range u.waiting {
		for len(ws) > 0 && ws[0].since.Before(before) {
			ws = ws[1:]
		}
		if u.waiting[tp] = ws; len(ws) == 0 {
			delete(u.waiting, tp)
		}
	}
}

// Waiting implements delivery.Tracer.
func (t *Traces) Waiting() bool { return mono.Now() < t.until.Load() }

// Written implements delivery.Tracer.
func (t *Traces) Written(tp bridge.TopicPartition, after, to bridge.Position) {
	var written []waiting
	t.mu.Lock()
	ws := t.waiting[tp]
	if from, end := upTo(ws, after), upTo(ws, to); from < end {
		written = slices.Clone(ws[from:end])
		if t.waiting[tp] = slices.Delete(ws, from, end); len(ws) == len(written) {
			delete(t.waiting, tp)
		}
		if len(t.waiting) == 0 {
			t.until.Store(0)
		}
	}
	t.mu.Unlock()
	for _, w := range written {
		t.record("deliver", trace.SpanKindConsumer, tp, w, w.since, time.Now())
	}
}

// upTo returns how many records are at or before a position. It uses a binary search, because every
// write calls it, and many records may wait for slow clients.
func upTo(ws []waiting, at bridge.Position) int {
	n, _ := slices.BinarySearchFunc(ws, at, func(w waiting, at bridge.Position) int {
		if w.at.After(at) {
			return 1
		}
		return -1
	})
	return n
}

// record sends a span that has already ended.
func (t *Traces) record(operation string, kind trace.SpanKind, tp bridge.TopicPartition, w waiting, from, to time.Time) {
	_, span := t.start(w.parent, operation, kind, tp.Topic, trace.WithTimestamp(from))
	span.SetAttributes(kafkaAttributes(tp, w.offset)...)
	span.End(trace.WithTimestamp(to))
}
