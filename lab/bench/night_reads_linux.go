package bench

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	nightPhones = 200 // So many phones read at a time.
	firstPhones = 10
	// A nightFilter fits one order in a hundred.
	nightFilter = "total>=9900"
)

// A nightRead is one way to read old records.
type nightRead struct {
	metric  string
	atATime int
	isTopic bool // The read passes all records, and its figure is in µs for each. Other figures are in ms for a read.
	read    func(ctx context.Context) error
}

// reads returns the reads of a node, other than those of single phones that resume.
func (n *nightNode) reads() []nightRead {
	p := n.phones
	phone := func(p *phones, names []string, sub map[string]any) func(context.Context) error {
		return func(ctx context.Context) error {
			own := maps.Clone(sub)
			own["subject"] = p.subject(p.next(names))
			return p.readSome(ctx, own)
		}
	}
	topic := func(sub map[string]any) func(context.Context) error { return phone(p, []string{"*"}, sub) }
	history, names := map[string]any{"history": wakeRecords}, p.topic.phones
	if n.limit != nil { // The cache lacks the first records.
		return []nightRead{
			{"history_cpu_ms", nightPhones, false, phone(p, names, history)},
			{"topics_us", 8, true, topic(map[string]any{"history": -1})},
		}
	}
	compressed := &phones{topic: p.topic, addr: p.addr, offer: browserOffer}
	return []nightRead{
		{"popular_cpu_ms", nightPhones, false, phone(p, names[:min(len(names), popularRooms)], history)},
		{"history_cpu_ms", nightPhones, false, phone(p, names, history)},
		{"deflate_cpu_ms", nightPhones, false, phone(compressed, names, history)},
		{"search_cpu_ms", 1, false, topic(map[string]any{"history": 50, "filter": nightFilter})},
		{"topic_us", 1, true, topic(map[string]any{"resume": p.vector})},
		{"topics_us", 8, true, topic(map[string]any{"resume": p.vector})},
		{"filter_us", 1, true, topic(map[string]any{"resume": p.vector, "filter": nightFilter})},
		{"conflate_us", 1, true, topic(map[string]any{"resume": p.vector, "conflate_ms": 1})},
	}
}

// measure lets all kinds of clients read from a node.
func (h *night) measure(ctx context.Context, n *nightNode) error {
	v, window := n.values, h.b.o.Duration
	if !h.s.night.isLimited {
		if err := h.measurePhones(ctx, n); err != nil {
			return err
		}
	}
	staying, leave := context.WithCancel(ctx)
	var clients sync.WaitGroup
	defer clients.Wait()
	defer leave()
	connect := func() error { return n.connect(staying, &clients, h.b.clientsOf(h.s)) }
	if h.s.night.isLimited { // The peak is highest if the reads come on top of the connections.
		if err := connect(); err != nil {
			return err
		}
	}
	for _, r := range n.reads() {
		if _, err := n.repeat(ctx, r, window/4); err != nil {
			return fmt.Errorf("%s: %w", r.metric, err)
		}
	}
	if !h.s.night.isLimited {
		if err := connect(); err != nil {
			return err
		}
	}
	use, err := usageOf(n.pid())
	v["peak_mb"] = float64(use.peak) / 1e6
	m, errMetrics := n.metrics(n.front().Admin)
	v["cache_mb"], v["cache_records"] = m["tidewire_cache_bytes"]/1e6, m["tidewire_cache_records"]
	return errors.Join(err, errMetrics)
}

// measurePhones measures the first phones, the first reader of the whole topic, and then a crowd of phones.
func (h *night) measurePhones(ctx context.Context, n *nightNode) (err error) {
	v, p := n.values, n.phones
	var waits []float64
	for range firstPhones {
		waits, err = p.wakeNext(ctx, waits)
		if err != nil {
			return err
		}
	}
	v["lone_ms"], v["lone_max_ms"] = spread(waits).Median, spread(waits).Max
	first := nightRead{"first_topic_us", 1, true, func(ctx context.Context) error {
		var got int
		err := p.readTopic(ctx, func() { got++ })
		if err == nil && got != p.topic.records() {
			return fmt.Errorf("the whole topic has %d of %d records", got, p.topic.records())
		}
		return err
	}}
	if _, err := n.repeat(ctx, first, 0); err != nil {
		return err
	}
	h.b.prof.start(h.b, h.s.Name+"-"+n.server, n.front().Admin, h.b.o.Duration)
	defer h.b.prof.wait()
	resume := func(ctx context.Context) error {
		_, err := p.resume(ctx)
		return err
	}
	v["phones_s"], err = n.repeat(ctx, nightRead{"phone_cpu_ms", nightPhones, false, resume}, h.b.o.Duration)
	use, errUse := usageOf(n.pid())
	v["rss_mb"] = float64(use.rss) / 1e6
	return errors.Join(err, errUse)
}

// repeat repeats a read during a window, but at least once for each client. It notes the node's CPU time, and returns
// the reads a second.
func (n *nightNode) repeat(ctx context.Context, r nightRead, window time.Duration) (rate float64, _ error) {
	before, err1 := usageOf(n.pid())
	began := time.Now()
	var count atomic.Int64
	all, ctx := errgroup.WithContext(ctx)
	for range r.atATime {
		all.Go(func() error {
			for {
				if err := r.read(ctx); err != nil {
					return err
				}
				count.Add(1)
				if time.Since(began) >= window {
					return nil
				}
			}
		})
	}
	err2 := all.Wait()
	took, reads := time.Since(began), float64(max(1, count.Load()))
	after, err3 := usageOf(n.pid())
	n.values[r.metric] = millis(after.cpu-before.cpu) / reads
	if r.isTopic {
		n.values[r.metric] = micros(after.cpu-before.cpu) / reads / float64(n.phones.topic.records())
	}
	return reads / took.Seconds(), errors.Join(err1, err2, err3)
}

// connect subscribes clients that stay until ctx ends, and notes the node's CPU time for each.
func (n *nightNode) connect(ctx context.Context, clients *sync.WaitGroup, count int) error {
	p := n.phones
	before, err1 := usageOf(n.pid())
	var arriving errgroup.Group
	arriving.SetLimit(nightPhones)
	for range count {
		arriving.Go(func() error {
			return p.stay(ctx, clients, map[string]any{"subject": p.subject(p.next(p.topic.phones))})
		})
	}
	err2 := arriving.Wait()
	after, err3 := usageOf(n.pid())
	n.values["connect_cpu_ms"] = millis(after.cpu-before.cpu) / float64(count)
	return errors.Join(err1, err2, err3)
}

// stay returns when a subscription is live. Its client goes on reading, as one of clients, until ctx ends.
func (p *phones) stay(ctx context.Context, clients *sync.WaitGroup, sub map[string]any) error {
	result := make(chan error, 2) // The first result counts, and the second must not block.
	clients.Go(func() {
		isLive := false
		result <- p.subscribe(ctx, sub, func(frame []byte) (bool, error) {
			if !isLive && bytes.HasPrefix(frame, []byte(`{"op":"live"`)) {
				isLive = true
				result <- nil
			}
			return false, nil
		})
	})
	return <-result
}

// readSome subscribes, and returns when the subscription is live. It must have brought a record and no gap. Records may
// be compressed, so any frame counts as one that is not a known op.
func (p *phones) readSome(ctx context.Context, sub map[string]any) error {
	records := 0
	return p.subscribe(ctx, sub, func(frame []byte) (bool, error) {
		switch {
		case bytes.HasPrefix(frame, []byte(`{"op":"msg"`)), !bytes.HasPrefix(frame, []byte(`{"op":"`)):
			records++
		case bytes.HasPrefix(frame, []byte(`{"op":"gap"`)):
			return false, fmt.Errorf("it has a gap: %.200s", frame)
		case bytes.HasPrefix(frame, []byte(`{"op":"live"`)) && records == 0:
			return false, errors.New("it is live without a record")
		case bytes.HasPrefix(frame, []byte(`{"op":"live"`)):
			return true, nil
		}
		return false, nil
	})
}
