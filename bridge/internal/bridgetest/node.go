package bridgetest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/replica"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/wait"
)

var (
	ErrAway = errors.New("no broker can be reached")
	NoLog   = func() zerolog.Logger {
		if os.Getenv("BRIDGE_TEST_LOG") != "" {
			return zerolog.New(zerolog.NewConsoleWriter())
		}
		return zerolog.New(io.Discard)
	}()
)

// A Encoder writes a frame that says which record it is, and its position.
type Encoder struct{}

func (Encoder) Cuts(string) bool       { return false }
func (Encoder) Settings(string) string { return "" }

func (Encoder) AppendMsg(dst []byte, _ bridge.TopicPartition, r bridge.Record, pos, _ bridge.Position, _ bool) []byte {
	return fmt.Appendf(dst, "%s@%d,%d\n", r.Value, pos.Epoch, pos.Seqno)
}

// A Node is a Bridge with its Feed.
type Node struct {
	*bridge.Bridge
	Replica *replica.Replica // of the Bridge
	t       *testing.T
	ID      bridge.NodeID
	raft    *Raft
	Kafka   *Kafka
	Feed    *Feed
	Store   *cache.Store
	Stop    func() // before the test ends

	mu    sync.Mutex
	roles map[bridge.GroupID]func() // ends the role and waits for it
}

type Option func(*bridge.Config)

// AddNode adds a node that runs until the test ends. It is returned after its start, unless an option
// says otherwise.
func (r *Raft) AddNode(t *testing.T, k *Kafka, id bridge.NodeID, opts ...Option) *Node {
	store := cache.NewStore(cache.Config{})
	rep := Replicator{r, id}
	cfg := bridge.Config{
		Node: id, Groups: 1, Cache: store, CacheTTL: time.Hour, Encoder: Encoder{}, Replicator: rep, Peers: rep,
		Offsets: k, Committed: k, Replayer: k, Producer: k, Start: bridge.StartPolicy{Earliest: true}, Log: NoLog,
		Now: k.now,
	}
	for _, o := range opts {
		o(&cfg)
	}
	n := &Node{Bridge: bridge.New(cfg), t: t, ID: id, raft: r, Kafka: k, Store: store, roles: make(map[bridge.GroupID]func())}
	n.Replica = n.Bridge.Replica()
	n.Feed = newFeed(k, n.Bridge)
	n.SetFeed(n.Feed)
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { n.Run(ctx) })
	r.mu.Lock()
	if len(r.nodes) == 0 {
		k.Do(func() { k.Lives++ })
	}
	r.nodes[id] = n
	r.mu.Unlock()
	n.Stop = sync.OnceFunc(func() {
		n.Depose()
		cancel()
		wg.Wait()
		n.Feed.Close()
	})
	t.Cleanup(n.Stop)
	return n
}

// TakeLead makes the node the leader of the groups, in a new term.
func (n *Node) TakeLead(groups ...bridge.GroupID) {
	if len(groups) == 0 {
		groups = []bridge.GroupID{0}
	}
	for _, g := range groups {
		fg := n.raft.Group(g)
		fg.mu.Lock()
		old := fg.Leader
		fg.mu.Unlock()
		if o := (Replicator{n.raft, n.ID}).other(old); o != nil {
			o.Depose(g)
		}
		fg.mu.Lock()
		fg.Term++
		term := fg.Term
		fg.Leader = n.ID
		fg.held[n.ID] = false
		n.raft.catchUp(g, fg)
		fg.mu.Unlock()
		ctx, cancel := context.WithCancel(context.Background())
		var wg sync.WaitGroup
		wg.Go(func() { n.Lead(ctx, g, term) })
		n.mu.Lock()
		n.roles[g] = func() { cancel(); wg.Wait() }
		n.mu.Unlock()
	}
}

// Depose ends the node's role in some groups, or in all if none is named.
func (n *Node) Depose(groups ...bridge.GroupID) {
	n.mu.Lock()
	var ends []func()
	for g, end := range n.roles {
		if len(groups) == 0 || slices.Contains(groups, g) {
			fg := n.raft.Group(g)
			ends = append(ends, func() {
				fg.mu.Lock()
				if fg.Leader == n.ID {
					fg.Leader = ""
				}
				fg.mu.Unlock()
				end()
			})
			delete(n.roles, g)
		}
	}
	n.mu.Unlock()
	for _, end := range ends {
		end()
	}
}

// leads reports whether the node coordinates a group.
func (n *Node) leads() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return len(n.roles) > 0
}

// Shown returns the content of a partition's log in order, with gaps as GAP:reason@position.
func (n *Node) Shown(tp bridge.TopicPartition) (out []string) {
	log, ok := n.Store.Lookup(tp.Topic, tp.Partition)
	if !ok {
		return nil
	}
	for i := log.Bounds().Start; ; {
		c := log.ReadAll(i, 1)
		switch {
		case c.Behind || c.Next == i:
			return out
		case c.Gap != nil:
			out = append(out, fmt.Sprintf("GAP:%s@%d,%d", c.Gap.Reason, c.Gap.At.Epoch, c.Gap.At.Seqno))
		default:
			out = append(out, string(c.Bytes[:len(c.Bytes)-1]))
		}
		i = c.Next
	}
}

func (n *Node) WantShown(tp bridge.TopicPartition, want ...string) {
	n.t.Helper()
	var got []string
	Eventually(n.t, func() bool { got = n.Shown(tp); return slices.Equal(got, want) }, func() string {
		return fmt.Sprintf("node %s shows of %v\n%q, want\n%q", n.ID, tp, got, want)
	})
}

// WantShownLast checks the end of the log.
func (n *Node) WantShownLast(tp bridge.TopicPartition, want ...string) {
	n.t.Helper()
	var got []string
	Eventually(n.t, func() bool {
		got = n.Shown(tp)
		return len(got) >= len(want) && slices.Equal(got[len(got)-len(want):], want)
	}, func() string { return fmt.Sprintf("node %s shows of %v\n%q, want\n%q at its end", n.ID, tp, got, want) })
}

// Next returns the ledger's next offset, or -1 before its start.
func (n *Node) Next(tp bridge.TopicPartition) bridge.Offset {
	o := bridge.Offset(-1)
	if p := n.Replica.StartedPartition(tp); p != nil {
		p.View(func(l *ledger.Ledger) { o = l.Next() })
	}
	return o
}

// WantNext waits until a partition has reached an offset. The partitions that mappings derive from it apply each
// batch a moment later, so it waits for them too.
func (n *Node) WantNext(tp bridge.TopicPartition, want bridge.Offset) {
	n.t.Helper()
	Eventually(n.t, func() bool { return n.Next(tp) == want }, func() string {
		return fmt.Sprintf("node %s: %v is at %d, want %d", n.ID, tp, n.Next(tp), want)
	})
	for _, mapped := range n.Replica.Partitions() {
		if mapped.From != tp || mapped.TP == tp {
			continue
		}
		Eventually(n.t, func() bool { return n.Next(mapped.TP) >= mapped.Scale.Edge(want) }, func() string {
			return fmt.Sprintf("node %s: %v has not followed %v to %d", n.ID, mapped.TP, tp, want)
		})
	}
}

// WaitTime is how long a test waits for something that must happen. It is long because machines may
// be busy.
const WaitTime = 45 * time.Second

// Eventually waits for a condition.
func Eventually(t *testing.T, cond func() bool, what func() string) {
	t.Helper()
	wait.Until(t, WaitTime, cond, what)
}

func TopicMap(name string, partitions int32, id byte) map[string]bridge.TopicMeta {
	return map[string]bridge.TopicMeta{name: {ID: bridge.TopicID{id}, Partitions: partitions, Exposed: true, Publish: true, Initial: true}}
}

// Context returns a context that ends with the test, and long before the test times out.
func Context(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), WaitTime)
	t.Cleanup(cancel)
	return ctx
}
