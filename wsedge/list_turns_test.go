package wsedge_test

import (
	"cmp"
	"context"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/sched"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
)

// storedRows is a node that has the rows of its lists in the page cache, so it never waits for them.
type storedRows struct{ *edgetest.Node }

func (n storedRows) State(ctx context.Context, q bridge.StateQuery) (*bridge.State, error) {
	state, err := n.Node.State(ctx, q)
	return withoutFetches(q.TP, state), err
}

func (n storedRows) StateOfKeys(ctx context.Context, tp bridge.TopicPartition, keys [][]byte) (*bridge.State, error) {
	state, err := n.Node.StateOfKeys(ctx, tp, keys)
	return withoutFetches(tp, state), err
}

func withoutFetches(tp bridge.TopicPartition, s *bridge.State) *bridge.State {
	if s == nil {
		return nil
	}
	return bridge.NewState(tp, bridge.TopicID{}, s.Head, s.List.Positions(), func(ctx context.Context, _ func(context.Context) error, emit func(bridge.Replayed) error) error {
		return s.Read(ctx, nil, emit)
	})
}

// A list that queued for each partition would wait behind a long replay as many times.
func TestShortListTakesOneTurn(t *testing.T) {
	const rows = 50
	get := func(query string) func(*edgetest.Edge, string) int {
		return func(e *edgetest.Edge, _ string) int {
			_, body := e.Get("/state?subject=/orders/anna/*" + query)
			return strings.Count(body, `"op":"msg"`)
		}
	}
	subscribe := func(fields string) func(*edgetest.Edge, string) int {
		return func(e *edgetest.Edge, vector string) (got int) {
			c := e.Dial()
			c.Send(`{"op":"sub","subject":"/orders/anna/*","state":true%s}`, strings.ReplaceAll(fields, "VECTOR", vector))
			for m := c.Next(); m.Op != "live" && m.Op != "error"; m = c.Next() {
				if m.Op == "msg" {
					got++
				}
			}
			return got
		}
	}
	for name, way := range map[string]struct {
		open  func(e *edgetest.Edge, vector string) int
		turns int64
	}{
		"GET":          {get(""), 1},
		"subscription": {subscribe(""), 1},
		"resume":       {subscribe(`,"resume":VECTOR`), 1},
		"page":         {get("&limit=100"), 1},
		// This page is built before the subscription begins, and sent afterwards.
		"subscription to a page": {subscribe(`,"limit":100`), 2},
	} {
		for _, partitions := range []int32{1, 96} {
			simnet.Bubble(t, func(t *testing.T) {
				e, _, _ := crowdedEdge(t, func(c *wsedge.Config) {
					c.Anonymous, c.Backend = edgetest.RightsOf(t, "/orders/*"), storedRows{c.Backend.(*edgetest.Node)}
				})
				e.Node.SetTopic("orders", bridge.TopicView{Partitions: partitions, Exposed: true, State: true})
				var vector []string
				for p := range partitions {
					at := e.Node.Put("orders", p, fmt.Append(nil, "ben/", p), []byte("1"))
					vector = append(vector, fmt.Sprintf("[%d,%d,%d]", p, at.Epoch, at.Seqno))
				}
				for i := range int32(rows) {
					e.Node.Put("orders", i%partitions, fmt.Append(nil, "anna/", i), []byte("1"))
				}
				for p := range partitions {
					e.Node.Evict("orders", p)
				}
				got := way.open(e, "["+strings.Join(vector, ",")+"]")
				cpu := e.Server.CPU()
				if turns := cpu.Turns(sched.ShortRead) + cpu.Turns(sched.LongRead); got != rows || turns != way.turns {
					t.Errorf("%s from %d partitions: %d rows in %d turns, want %d in %d", name, partitions, got, turns, rows, way.turns)
				}
			})
		}
	}
}

// shrinkableRows is a node that counts how often its lists are shrunk.
type shrinkableRows struct {
	*edgetest.Node
	shrunk *atomic.Int64
}

type shrinkableList struct {
	port.StateList
	shrunk *atomic.Int64
}

func (l shrinkableList) Shrink() { l.shrunk.Add(1) }

func (n shrinkableRows) State(ctx context.Context, q bridge.StateQuery) (*bridge.State, error) {
	state, err := n.Node.State(ctx, q)
	if err == nil {
		state.List = shrinkableList{state.List, n.shrunk}
	}
	return state, err
}

// A long list may wait behind a crowd, so it must be small. A short one must not pay for another walk through its keys.
func TestOnlyLongListIsShrunkBeforeItQueues(t *testing.T) {
	for rows, want := range map[int32]int64{1024: 0, 1025: 1} {
		simnet.Bubble(t, func(t *testing.T) {
			var shrunk atomic.Int64
			e, _, _ := crowdedEdge(t, func(c *wsedge.Config) {
				c.Anonymous, c.Backend = edgetest.RightsOf(t, "/orders/*"), shrinkableRows{c.Backend.(*edgetest.Node), &shrunk}
			})
			e.Node.SetTopic("orders", bridge.TopicView{Partitions: 3, Exposed: true, State: true})
			for i := range rows {
				e.Node.Put("orders", i%3, fmt.Append(nil, i), []byte("1"))
			}
			e.Get("/state?subject=/orders/*")
			if got := shrunk.Swap(0); got != want {
				t.Errorf("a GET of %d rows was shrunk %d times, want %d", rows, got, want)
			}
			c := e.Dial()
			c.Send(`{"op":"sub","subject":"/orders/*","state":true}`)
			for m := c.Next(); m.Op != "live" && m.Op != "error"; {
				m = c.Next()
			}
			if got := shrunk.Load(); got != want {
				t.Errorf("a subscription of %d rows was shrunk %d times, want %d", rows, got, want)
			}
		})
	}
}

// walkCounter is a node whose queries take time. It counts the lists that have been queried since they last shrank.
type walkCounter struct {
	*edgetest.Node
	mu    sync.Mutex
	walks map[port.StateList]bool
	most  int
}

type walkedList struct {
	port.StateList
	node *walkCounter
}

func (l *walkedList) Shrink() {
	l.node.mu.Lock()
	defer l.node.mu.Unlock()
	delete(l.node.walks, l)
}

func (n *walkCounter) State(ctx context.Context, q bridge.StateQuery) (*bridge.State, error) {
	state, err := n.Node.State(ctx, q)
	if err != nil {
		return nil, err
	}
	state.List = &walkedList{state.List, n}
	first := cmp.Or(q.With, state)
	if state.Len() > 0 {
		n.mu.Lock()
		n.walks[first.List] = true
		n.most = max(n.most, len(n.walks))
		n.mu.Unlock()
		time.Sleep(time.Millisecond)
	}
	return state, nil
}

// Each list kept its walk while it queued again for its next partition.
func TestFewLongListsHaveAWalkAtOnce(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2))
	const lists, partitions = 12, 3
	for name, open := range map[string]func(*edgetest.Edge){
		"GET":    func(e *edgetest.Edge) { e.Get("/state?subject=/orders/*&filter=n=1") },
		"stream": func(e *edgetest.Edge) { e.Source("", "subject", "/orders/*", "state", "true").Want("subbed") },
	} {
		simnet.Bubble(t, func(t *testing.T) {
			node := &walkCounter{walks: make(map[port.StateList]bool)}
			e := edgetest.New(t, cache.Config{}, func(c *wsedge.Config) {
				node.Node, c.Backend = c.Backend.(*edgetest.Node), node
			})
			e.Node.SetTopic("orders", bridge.TopicView{Partitions: partitions, Exposed: true, State: true})
			for i := range int32(partitions * 1025) {
				e.Node.Put("orders", i%partitions, fmt.Append(nil, i), []byte("1"))
			}
			var crowd sync.WaitGroup
			for range lists {
				crowd.Go(func() { open(e) })
			}
			crowd.Wait()
			node.mu.Lock()
			defer node.mu.Unlock()
			if node.most < 1 || node.most > 2 {
				t.Errorf("%s: %d of %d lists had a walk at once", name, node.most, lists)
			}
		})
	}
}

// The op of a list has a permit, and its queries take another once the list has turned out to be long. With two
// threads, one list would then stop all others.
func TestLongListHoldsOnePermitAtATime(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2))
	simnet.Bubble(t, func(t *testing.T) {
		e := edgetest.New(t, cache.Config{}, nil)
		e.Node.SetTopic("orders", bridge.TopicView{Partitions: 2, Exposed: true, State: true})
		for i := range 1025 {
			e.Node.Put("orders", 0, fmt.Append(nil, i), []byte("1"))
		}
		var held atomic.Int64
		e.Node.OnState = func(q bridge.StateQuery) {
			if q.TP.Partition == 1 {
				held.Store(int64(e.Server.CPU().Held()))
			}
		}
		c := e.Dial()
		c.Send(`{"op":"sub","subject":"/orders/*","state":true}`)
		if m := c.Next(); m.Op != "subbed" || held.Load() != 1 {
			t.Errorf("%s after a query with %d permits", m.Raw, held.Load())
		}
	})
}

// A crowd's requests may all wait at once for a permit, for the voter or for Kafka.
func TestWaitingGETHasNoBuffers(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		const requests, bufferBytes = 100, 64 << 10
		e := edgetest.NewWithState(t, cache.Config{}, nil)
		e.Node.Put("orders", 0, []byte("a"), []byte("1"))
		kafkaResponds := make(chan struct{})
		e.Node.OnStateRead = func() { <-kafkaResponds }
		heap := func() int {
			var stats runtime.MemStats
			runtime.GC()
			runtime.GC() // The second collection empties the pools.
			runtime.ReadMemStats(&stats)
			return int(stats.HeapAlloc)
		}
		before := heap()
		var crowd sync.WaitGroup
		for range requests {
			crowd.Go(func() {
				if resp, body := e.Get("/state?subject=/orders/*"); !strings.Contains(body, "/orders/a") {
					t.Errorf("%s: %s", resp.Status, body)
				}
			})
		}
		awaitArrival()
		if each := (heap() - before) / requests; each >= bufferBytes {
			t.Errorf("a waiting request and its client take %d bytes", each)
		}
		close(kafkaResponds)
		crowd.Wait()
	})
}
