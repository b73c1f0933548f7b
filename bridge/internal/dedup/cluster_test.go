package dedup_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/bridge/internal/dedup"
	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/testutil/leaktest"
)

func TestMain(m *testing.M) { leaktest.Main(m) }

// many is more publishes than fit into the ledger's deduplication window.
const many = ledger.MidWindowSize + 76

// A cluster is two nodes and a fake Kafka with the topic "orders". It simulates long periods by backdating all
// records and attempts.
type cluster struct {
	*Kafka
	t          *testing.T
	raft       *Raft
	nodes      []*Node
	partitions int32
	exposed    bool
	cached     bool
	outbox     []*outboxEntry
	others     int
	joined     int

	compacted  atomic.Bool
	fetchBytes atomic.Int64 // the size that each fetch reports, if not 0
	fetches    atomic.Int64
	forbidden  atomic.Bool
	retention  atomic.Int64 // of the topic, as a time.Duration
	forwarding func()       // called once, before a node forwards a publish
}

// An outboxEntry is a publish that a client may retry. writes counts how often it was written to Kafka.
type outboxEntry struct {
	bridge.PublishRequest
	writes int
}

// newCluster starts a cluster. Unless cached is true, the nodes' record caches are too small to answer a
// search.
func newCluster(t *testing.T, cached bool) *cluster {
	w := &cluster{Kafka: NewKafka(), t: t, raft: NewRaft(), partitions: 1, exposed: true, cached: cached}
	w.OnProduce = func(_ bridge.TopicPartition, r bridge.Record) (bool, error) {
		headers := map[string]string{}
		for _, h := range r.Headers {
			headers[h.Key] = string(h.Value)
		}
		user, mid := headers[port.HeaderUser], cmp.Or(headers[dedup.HeaderReusedMid], headers[port.HeaderMid])
		for _, l := range w.outbox {
			if l.Mid == mid && l.User == user && slices.Equal(l.Key, r.Key) && (l.Key == nil) == (r.Key == nil) {
				l.writes++
			}
		}
		return true, nil
	}
	for _, id := range []bridge.NodeID{"n1", "n2"} {
		w.nodes = append(w.nodes, w.raft.AddNode(t, w.Kafka, id, w.configure))
	}
	w.announce()
	w.nodes[0].TakeLead()
	w.waitConsumed()
	return w
}

func (w *cluster) configure(c *bridge.Config) {
	c.Replayer, c.Policies, c.NoState, c.Peers = w, w, true, olderPeers{c.Peers, w}
	if !w.cached {
		c.Cache = cache.NewStore(cache.Config{Budget: 1})
	}
}

// olderPeers strips the attempt times from forwarded publishes, as a coordinator of an older release would
// ignore them.
type olderPeers struct {
	bridge.Peers
	w *cluster
}

func (p olderPeers) Publish(ctx context.Context, node bridge.NodeID, tp bridge.TopicPartition, req bridge.PublishRequest) (bridge.PublishResult, error) {
	if f := p.w.forwarding; f != nil {
		p.w.forwarding = nil
		f()
	}
	req.Tried = nil
	return p.Peers.Publish(ctx, node, tp, req)
}

func (w *cluster) Cleanups(context.Context, []string) (map[string]port.Cleanup, error) {
	return map[string]port.Cleanup{"orders": {Compacted: w.compacted.Load(), KeepsDeletions: 24 * time.Hour}}, nil
}

func (w *cluster) Retention(context.Context, string) (time.Duration, error) {
	return time.Duration(w.retention.Load()), nil
}

func (w *cluster) Replay(ctx context.Context, r bridge.ReplayRange, emit func(bridge.Fetched) error) error {
	if w.forbidden.Load() {
		return port.ErrMayNotRead
	}
	return w.Kafka.Replay(ctx, r, func(f bridge.Fetched) error {
		if err := ctx.Err(); err != nil {
			return err
		}
		w.fetches.Add(1)
		f.Bytes = max(f.Bytes, int(w.fetchBytes.Load()))
		return emit(f)
	})
}

func (w *cluster) announce() {
	topics := map[string]bridge.TopicMeta{"orders": {ID: bridge.TopicID{1}, Partitions: w.partitions, Exposed: w.exposed, Publish: true, Initial: true}}
	for _, n := range w.nodes {
		n.TopicsChanged(topics)
	}
}

func (w *cluster) each(f func(tp bridge.TopicPartition)) {
	for p := range w.partitions {
		f(bridge.TopicPartition{Topic: "orders", Partition: p})
	}
}

// waitConsumed waits until the nodes have read all records.
func (w *cluster) waitConsumed() {
	w.t.Helper()
	for _, n := range w.nodes {
		if w.exposed {
			w.each(func(tp bridge.TopicPartition) { n.WantNext(tp, w.EndOf(tp)) })
		}
	}
}

// publishOthers adds n publishes of other users to each partition.
func (w *cluster) publishOthers(n int) {
	w.each(func(tp bridge.TopicPartition) {
		w.Do(func() {
			for range n {
				w.others++
				r := MidRecord(0, "other", fmt.Sprint(w.others))
				r.Key = fmt.Appendf(nil, "other/%d", w.others%700)
				w.Part(tp).Append(r)
			}
		})
	})
	w.waitConsumed()
}

// advance simulates d passing, which must be a minute or more. The first minute passes on the nodes' clocks, so
// that their search caches expire. The rest is simulated by backdating.
func (w *cluster) advance(d time.Duration) {
	w.waitConsumed()
	time.Sleep(time.Minute)
	d -= time.Minute
	w.Do(func() {
		for _, p := range w.Parts {
			p.Records = slices.Clone(p.Records)
			for i := range p.Records {
				p.Records[i].Timestamp -= d.Milliseconds()
			}
		}
	})
	for _, l := range w.outbox {
		if a := l.Tried; a != nil && !a.First.IsZero() {
			a.First, a.Last = a.First.Add(-d), a.Last.Add(-d)
		}
	}
}

// remove removes records, as compaction does.
func (w *cluster) remove(gone func(bridge.Record) bool) {
	w.waitConsumed()
	w.Do(func() {
		for _, p := range w.Parts {
			p.Records = slices.DeleteFunc(slices.Clone(p.Records), gone)
		}
	})
}

func (w *cluster) newPublish(key string) *outboxEntry {
	l := &outboxEntry{PublishRequest: Pub(fmt.Sprint("m", len(w.outbox)), "v")}
	if l.Key = []byte(key); key == "" {
		l.Key = nil
	}
	w.outbox = append(w.outbox, l)
	return l
}

// attemptWithoutAck makes an attempt whose acknowledgement is lost. arrives says whether it reaches Kafka, and
// off is the error of the time that the client records for it.
func (w *cluster) attemptWithoutAck(l *outboxEntry, arrives bool, off time.Duration) {
	if arrives {
		_, _ = w.send(l, w.nodes[0])
	}
	now := time.Now().Add(off)
	switch a := l.Tried; {
	case a == nil:
		l.Tried = &port.Attempts{First: now, Last: now, By: l.User}
	case a.First.IsZero():
	case now.Before(a.First):
		a.First = now
	case now.After(a.Last):
		a.Last = now
	}
}

// send retries a publish until it gets a result or an error that is not retryable.
func (w *cluster) send(l *outboxEntry, n *Node) (res bridge.PublishResult, err error) {
	w.t.Helper()
	Eventually(w.t, func() bool {
		res, err = n.Publish(w.t.Context(), l.PublishRequest)
		return !errors.As(err, new(*port.SearchingError)) && !errors.As(err, new(*port.UnavailableError))
	}, func() string { return fmt.Sprint(err) })
	return res, err
}

// want retries a publish at the second node, which did not handle the first attempt, and checks the outcome and
// the number of writes.
func (w *cluster) want(l *outboxEntry, outcome string, writes int) {
	w.t.Helper()
	res, err := w.send(l, w.nodes[1])
	got := "written"
	switch {
	case errors.Is(err, port.ErrUncertain):
		got = "uncertain"
	case err != nil:
		w.t.Fatal(err)
	case res.Duplicate:
		got = "duplicate"
	}
	if got != outcome || l.writes != writes {
		w.t.Errorf("%s (%v) after %d writes, want %s after %d", got, err, l.writes, outcome, writes)
	}
}
