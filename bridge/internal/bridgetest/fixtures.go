package bridgetest

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/internal/ledger"
)

func EncodeOps(ops []ledger.Op) []byte {
	b := ledger.NewEntry(0)
	for _, o := range ops {
		b = o.AppendTo(b)
	}
	return b
}

// CountMetrics checks that each node sees each committed record once.
type CountMetrics struct {
	Ingests, Publishes, LagsGone, Skips, Undecodable atomic.Int64
}

func (m *CountMetrics) Ingested(_ string, r []bridge.Record) { m.Ingests.Add(int64(len(r))) }

func (m *CountMetrics) Published(string) { m.Publishes.Add(1) }

func (m *CountMetrics) LagGone(bridge.TopicPartition) { m.LagsGone.Add(1) }

func (m *CountMetrics) Skipped(bridge.TopicPartition, bridge.Offset) { m.Skips.Add(1) }

func (*CountMetrics) Lag(bridge.TopicPartition, int64) {}
func (*CountMetrics) Scattered(string)                 {}
func (m *CountMetrics) Undecoded(string)               { m.Undecodable.Add(1) }

var Orders0 = bridge.TopicPartition{Topic: "orders", Partition: 0}

func At(e bridge.Epoch, s bridge.Seqno) bridge.Position { return bridge.Position{Epoch: e, Seqno: s} }

// MidRecord returns a record with the headers of a publish.
func MidRecord(o bridge.Offset, user, mid string) bridge.Record {
	r := bridge.Record{Offset: o, Timestamp: int64(o) * 10, Key: []byte("k"), Value: fmt.Appendf(nil, "v%d", o)}
	if mid != "" {
		r.Headers = append(r.Headers, bridge.Header{Key: bridge.HeaderMid, Value: []byte(mid)})
	}
	if user != "" {
		r.Headers = append(r.Headers, bridge.Header{Key: bridge.HeaderUser, Value: []byte(user)})
	}
	return r
}

func Pub(mid, value string) bridge.PublishRequest {
	return bridge.PublishRequest{Topic: "orders", Key: []byte("k"), Value: []byte(value), User: "u", Mid: mid}
}

// PublishNode returns a node that coordinates the only partition of "orders".
func PublishNode(t *testing.T, k *Kafka, r *Raft, opts ...Option) *Node {
	n := r.AddNode(t, k, "n1", opts...)
	n.TopicsChanged(TopicMap("orders", 1, 1))
	n.TakeLead()
	n.WantNext(Orders0, k.EndOf(Orders0))
	return n
}

func MustPublish(t *testing.T, b *bridge.Bridge, req bridge.PublishRequest) bridge.PublishResult {
	t.Helper()
	res, err := b.Publish(Context(t), req)
	if err != nil {
		t.Fatalf("publish %q: %v", req.Value, err)
	}
	return res
}

// Replay reads n records.
func Replay(t *testing.T, b *bridge.Bridge, tp bridge.TopicPartition, from bridge.Offset, n int) (got []string) {
	t.Helper()
	err := b.Replay(Context(t), tp, from, bridge.FetchOptions{}, func(r bridge.Replayed) error {
		last := bridge.Position{}
		for _, rec := range r.Records {
			got = append(got, fmt.Sprintf("%s@%d,%d", rec.Value, rec.Pos.Epoch, rec.Pos.Seqno))
			last = rec.Pos
		}
		if last.After(r.At) {
			t.Errorf("a record at %v comes after everything up to %v", last, r.At)
		}
		if len(got) >= n {
			return bridge.ErrStop
		}
		return nil
	})
	if err != nil {
		t.Fatalf("replay: %v after %v", err, got)
	}
	return got
}

// A replayed is what a replay has emitted, and how it ended.
type replayed struct {
	mu    sync.Mutex
	Shown []string
	At    bridge.Position
	Ended chan error
}

func (r *replayed) Is(want []string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Equal(r.Shown, want)
}

// ReadNode returns a node that has read these records, each slice in its own epoch.
func ReadNode(t *testing.T, k *Kafka, r *Raft, runs ...[]string) *Node {
	t.Helper()
	n := r.AddNode(t, k, "n1")
	n.TopicsChanged(TopicMap("orders", 1, 1))
	for _, values := range runs {
		n.TakeLead()
		k.Write(Orders0, "", values...)
		n.WantNext(Orders0, k.EndOf(Orders0))
	}
	return n
}

func Subject(v string, at, until int64) bridge.Revocation {
	return bridge.Revocation{By: bridge.BySubject, Value: v, At: at, Until: until, Reason: ""}
}

func TokenID(v string, at, until int64) bridge.Revocation {
	return bridge.Revocation{By: bridge.ByTokenID, Value: v, At: at, Until: until, Reason: ""}
}

// Electing starts a node that has read a, b, c, d, e from a first leader.
func Electing(t *testing.T) (*Kafka, *Raft, *Node) {
	k, r := NewKafka(), NewRaft()
	k.Elect(Orders0, 0)
	k.Write(Orders0, "", "a", "b", "c", "d", "e")
	n := r.AddNode(t, k, "n1")
	n.TopicsChanged(TopicMap("orders", 1, 1))
	n.TakeLead()
	n.WantNext(Orders0, 5)
	return k, r, n
}

var OldAtoE = []string{"a@1,1", "b@1,2", "c@1,3", "d@1,4", "e@1,5"}

// NumberOrigin is the time from which epochs are numbered. It is part of what is stored.
var NumberOrigin = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
