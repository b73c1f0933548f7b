package state_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/bridge/port"
)

const (
	ofCustomer = "mine+state=orders:${value.c}/${key}"
	ofSeller   = "mine+state=orders:${value.s}/${key}"
)

// A shop is the test fixture: a compacted topic "orders" with two partitions, and a coordinator that keeps no state,
// all in virtual time. Each test adds the nodes that it examines.
type shop struct {
	t               *testing.T
	k               *Kafka
	raft            *Raft
	leader          *Node
	deleteRetention time.Duration // This is the topic's delete.retention.ms.
	started         int
}

func inShop(t *testing.T, test func(t *testing.T, s *shop)) {
	synctest.Test(t, func(t *testing.T) {
		s := &shop{t: t, k: NewKafka(), raft: NewRaft(), deleteRetention: time.Hour}
		s.leader = s.raft.AddNode(t, s.k, "leader")
		s.leader.TopicsChanged(TopicMap("orders", 2, 1))
		s.leader.TakeLead()
		test(t, s)
	})
}

func (s *shop) Cleanups(context.Context, []string) (map[string]port.Cleanup, error) {
	if _, err := s.k.Earliest(s.t.Context(), Orders0); err != nil {
		return nil, err
	}
	return map[string]port.Cleanup{"orders": {Compacted: true, KeepsDeletions: s.deleteRetention}}, nil
}

func (*shop) Retention(context.Context, string) (time.Duration, error) { return 0, nil }

func orders(partition int32) bridge.TopicPartition {
	return bridge.TopicPartition{Topic: "orders", Partition: partition}
}

// order writes an order for a customer, or a tombstone if customer is empty.
func (s *shop) order(partition int32, key, customer string) {
	r := bridge.Record{Key: []byte(key)}
	if customer != "" {
		r.Value = fmt.Appendf(nil, `{"c":%q,"s":"seller"}`, customer)
	}
	s.k.Do(func() { s.k.Part(orders(partition)).Append(r) })
	time.Sleep(10 * time.Millisecond)
}

// compact runs Kafka's log compaction. It leaves the newest record of each key, and removes all tombstones.
func (s *shop) compact() { s.compactUntil(math.MaxInt64) }

// compactUntil is like compact, but keeps the tombstones with a later timestamp.
func (s *shop) compactUntil(timestamp int64) {
	s.k.Do(func() {
		for _, p := range s.k.Parts {
			all := p.Records
			p.Records = slices.DeleteFunc(slices.Clone(all), func(r bridge.Record) bool {
				return r.Value == nil && r.Timestamp <= timestamp || slices.ContainsFunc(all, func(o bridge.Record) bool { return o.Offset > r.Offset && string(o.Key) == string(r.Key) })
			})
		}
	})
}

// A shopNode is a node that counts the records that it reads from Kafka, and records which keys it invalidates.
type shopNode struct {
	*Node
	s          *shop
	voter      *shopNode // voter is set if this is an edge node.
	fetched    atomic.Int64
	calls      atomic.Int64 // calls counts the requests for rows.
	indexBytes atomic.Int64 // indexBytes counts the bytes of indexes that the node has got from its voter.

	mu          sync.Mutex
	invalidated []string
}

func (n *shopNode) Replay(ctx context.Context, r bridge.ReplayRange, emit func(bridge.Fetched) error) error {
	return n.s.k.Replay(ctx, r, func(f bridge.Fetched) error { n.fetched.Add(int64(len(f.Records))); return emit(f) })
}

// statePeers routes a shopNode's calls about the state to its voter and to the leader.
type statePeers struct {
	bridge.Peers
	n *shopNode
}

func (p statePeers) Index(ctx context.Context, topic string, settings uint64, emit func([]byte) error) error {
	if p.n.voter == nil {
		return bridge.ErrNoCopy
	}
	return p.n.voter.StateService().Index(ctx, topic, settings, func(chunk []byte) error {
		p.n.indexBytes.Add(int64(len(chunk)))
		return emit(chunk)
	})
}

func (p statePeers) Rows(ctx context.Context, topic string, wants []bridge.RowsWanted, bytes int) ([]bridge.RowsFound, error) {
	if p.n.calls.Add(1); p.n.voter == nil {
		return nil, bridge.ErrNoCopy
	}
	return p.n.voter.StateService().Rows(ctx, topic, wants, bytes)
}

func (p statePeers) CompareSettings(_ context.Context, _ bridge.NodeID, settings port.StateSettings) (port.ComparedSettings, error) {
	return p.n.s.leader.StateService().CompareSettings(settings), nil
}

// start starts a node from a Raft snapshot, with an empty cache. If voter is not nil, the node is an edge node.
func (s *shop) start(dir, mapping string, voter *shopNode, more ...Option) *shopNode {
	time.Sleep(time.Second)
	s.started++
	n := &shopNode{s: s, voter: voter}
	n.Node = s.raft.HeldNode(s.t, s.k, bridge.NodeID(fmt.Sprint("n", s.started)), append([]Option{WithMapping(s.t, cmp.Or(mapping, ofCustomer)), func(c *bridge.Config) {
		// By default the node counts as having started together with the cluster.
		c.Now = func() time.Time { return NumberOrigin }
		c.StateDir, c.Policies, c.Replayer, c.Peers, c.CacheTTL = dir, s, n, statePeers{c.Peers, n}, time.Millisecond
	}}, more...)...)
	n.OnOutdated(func(topic string, keys [][]byte) {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.invalidated = append(n.invalidated, fmt.Sprintf("%s%s", topic, keys))
	})
	// This must come before Join, because the harness has listed only one partition, which would not match the file.
	n.TopicsChanged(TopicMap("orders", 2, 1))
	n.Join(s.leader.TakeSnapshot())
	synctest.Wait()
	return n
}

func (n *shopNode) invalidatedKeys() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return strings.Join(slices.Sorted(slices.Values(n.invalidated)), " ")
}

// crash stops a node, and returns a copy of its directory from just before the stop, as a crash would have left it.
func (n *shopNode) crash(dir string) string {
	synctest.Wait()
	left := n.s.t.TempDir()
	if err := os.CopyFS(left, os.DirFS(dir)); err != nil {
		n.s.t.Fatal(err)
	}
	n.Stop()
	return left
}

// An app is a client that keeps the keys of a topic with a prefix.
type app struct {
	topic, prefix string
	held          map[string]bool
	at            map[int32]bridge.Position
	got           int // got is the number of records in its last sync.
}

// sync brings an app up to date, and reports whether it could resume without getting the whole state.
func (a *app) sync(n *shopNode) (recovered bool) {
	t := n.s.t
	t.Helper()
	var states []*bridge.State
	for p := range int32(2) {
		q := bridge.StateQuery{TP: bridge.TopicPartition{Topic: a.topic, Partition: p}, Key: []byte(a.prefix), Prefix: true, Most: 1 << 20, After: a.at[p], Held: a.at}
		if p > 0 {
			q.With = states[0]
		}
		state, err := n.State(Context(t), q)
		if errors.Is(err, bridge.ErrStateForgotten) && a.at != nil {
			a.at = nil
			return a.sync(n)
		}
		if err != nil {
			t.Fatal(err)
		}
		states = append(states, state)
	}
	if recovered = a.at != nil; !recovered {
		a.held = map[string]bool{}
	}
	a.at, a.got = map[int32]bridge.Position{}, 0
	for p, state := range states {
		a.at[int32(p)] = state.Head
		if err := state.Read(Context(t), nil, func(batch bridge.Replayed) error {
			for _, r := range batch.Records {
				if a.got++; r.Value == nil {
					delete(a.held, string(r.Key))
				} else {
					a.held[string(r.Key)] = true
				}
			}
			return nil
		}); err != nil {
			t.Fatal(err)
		}
	}
	return recovered
}

const (
	viaResume = true
	viaResync = false
)

// want syncs the app with a node, and checks whether it could resume and which keys it then has.
func (a *app) want(n *shopNode, recovered bool, keys string) {
	n.s.t.Helper()
	got := a.sync(n)
	if held := strings.Join(slices.Sorted(maps.Keys(a.held)), " "); got != recovered || held != keys {
		n.s.t.Errorf("an app of %s/%s* holds %q, by changes %v; want %q, %v", a.topic, a.prefix, held, got, keys, recovered)
	}
}

func (n *shopNode) wantFetched(when string, records int64) {
	n.s.t.Helper()
	if got := n.fetched.Swap(0); got != records {
		n.s.t.Errorf("%s: %d records were read from Kafka, want %d", when, got, records)
	}
}
