package delivery_test

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/protocol/native"
)

// As docs/protocol.md says, a client gets the newest record of each key, however old, then each
// change.
func TestStateThenChanges(t *testing.T) {
	e := edgetest.NewWithState(t, cache.Config{}, nil)
	e.Node.Old("orders", 0, "7/1", "7/2", "7/1", "8/1", "7/3")
	e.Node.Put("orders", 0, []byte("7/2"), []byte("2"))
	e.Node.Put("orders", 0, []byte("7/3"), nil)
	c := e.Dial()
	c.Send(`{"op":"sub","id":1,"subject":"/orders/7/*","state":true}`)
	c.Expect(`{"op":"subbed","id":1,"subject":"/orders/7/*","at":[[0,0,0]],"state":true}`)
	c.Expect(`{"op":"msg","subject":"/orders/7/1","pos":[0,0,3],"ts":0,"data":"old 7/1"}`)
	if m := c.Next(); m.Subject != "/orders/7/2" || m.Pos != [3]uint64{0, 1, 1} || string(m.Data) != "2" {
		t.Fatal(m.Raw)
	}
	c.Expect(`{"op":"live","subject":"/orders/7/*","at":[[0,1,2]]}`)
	for i := range 3 {
		e.Node.Put("orders", 0, []byte("7/2"), edgetest.Value(i))
	}
	for i := range 3 {
		if m := c.Next(); string(m.Data) != string(edgetest.Value(i)) {
			t.Fatal(m.Raw)
		}
	}
}

// resume returns the vector as the client sends it.
func resume(h *edgetest.Holder) string { return textOf(h.Vector) }

func textOf(vector map[int32]bridge.Position) string {
	var v protocol.Vector
	for p, pos := range vector {
		v = append(v, protocol.PartitionPosition{Partition: p, Position: pos})
	}
	return string(native.AppendVector(nil, v))
}

// A key that changes while a client loads its snapshot is present by `live`, although its old record is never
// sent.
func TestLiveHasKeysThatHaveJustChanged(t *testing.T) {
	const keys = 9
	change := func(n *edgetest.Node) {
		// This is more than one flush sends, so `live` could wrongly come in between.
		for range 40 {
			n.Put("orders", 0, []byte("1"), []byte(strings.Repeat("x", 16<<10)))
		}
		n.Put("orders", 0, []byte("0"), edgetest.Value(100))
	}
	for name, arrange := range map[string]func(n *edgetest.Node){
		"before the records are listed": func(n *edgetest.Node) {
			n.OnStateRead = sync.OnceFunc(func() { // the replay's first try fails
				change(n)
				n.Lock()
				defer n.Unlock()
				n.Down = true
			})
			n.OnState = func(bridge.StateQuery) { n.Down = false }
		},
		"compacted after they were listed": func(n *edgetest.Node) {
			n.OnStateRead = sync.OnceFunc(func() { change(n) })
		},
	} {
		t.Run(name, func(t *testing.T) {
			simnet.Bubble(t, func(t *testing.T) {
				e := edgetest.NewWithState(t, cache.Config{}, nil)
				for i := range keys {
					e.Node.Put("orders", 0, []byte(strconv.Itoa(i)), edgetest.Value(i))
				}
				arrange(e.Node)
				c, h := e.Dial(), new(edgetest.Holder)
				c.Send(`{"op":"sub","subject":"/orders/*","state":true}`)
				if h.UntilLive(c); len(h.Held) != keys || h.Held["/orders/0"] != string(edgetest.Value(100)) {
					t.Errorf("live with %d keys, and %q for the one that has changed", len(h.Held), h.Held["/orders/0"])
				}
			})
		})
	}
}

// The outcome of a resume depends on the client's position and on what the node still knows.
func TestStateResumed(t *testing.T) {
	const whole = "/orders/0 /orders/1 /orders/3 /orders/old"
	for _, tt := range []struct {
		name, vector, answer string
		meanwhile            func(*edgetest.Node)
		held                 string // what the client has in the end
	}{
		{"from the cache", `[[0,1,18]]`, `[[0,1,18]],"state":true,"recovered":true}`, nil, "/orders/3"},
		{"from Kafka", `[[0,1,18]]`, `[[0,1,18]],"state":true,"recovered":true}`, func(n *edgetest.Node) { n.Evict("orders", 0) }, "/orders/3"},
		{"nothing has changed", `[[0,1,21]]`, `[[0,1,21]],"state":true,"recovered":true}`, func(n *edgetest.Node) { n.Evict("orders", 0) }, "/orders/2"},
		{"before the first record", `[[0,0,0]]`, `[[0,0,0]],"state":true,"recovered":true}`, nil, whole},
		{"a record older than the cluster", `[[0,0,1]]`, `[[0,0,0]],"state":true,"recovered":false,"gap":"state"}`, nil, whole},
		{"an unknown position", `[[0,1,99]]`, `[[0,0,0]],"state":true,"recovered":false,"gap":"state"}`, nil, whole},
		{"deletions are forgotten", `[[0,1,18]]`, `[[0,0,0]],"state":true,"recovered":false,"gap":"state"}`, func(n *edgetest.Node) { n.Evict("orders", 0); n.Forget("orders", 0) }, whole},
		{"retention took records", `[[0,1,2]]`, `[[0,0,0]],"state":true,"recovered":false,"gap":"state"}`, func(n *edgetest.Node) {
			n.Evict("orders", 0)
			n.Part(bridge.TopicPartition{Topic: "orders"}).LogStart = 10
		}, whole},
	} {
		t.Run(tt.name, func(t *testing.T) {
			e := edgetest.NewWithState(t, cache.Config{}, nil)
			e.Node.Old("orders", 0, "old")
			for i := range 20 {
				e.Node.Put("orders", 0, fmt.Appendf(nil, "%d", i%4), edgetest.Value(i))
			}
			e.Node.Put("orders", 0, []byte("2"), nil)
			if tt.meanwhile != nil {
				tt.meanwhile(e.Node)
			}
			c, h := e.Dial(), &edgetest.Holder{Held: map[string]string{"/orders/2": "gone"}}
			// A client with the zero vector has received nothing.
			if tt.vector == `[[0,0,0]]` {
				clear(h.Held)
			}
			c.Send(`{"op":"sub","subject":"/orders/*","state":true,"resume":%s}`, tt.vector)
			answer := h.UntilLive(c)
			if held := strings.Join(slices.Sorted(maps.Keys(h.Held)), " "); answer != tt.answer || held != tt.held {
				t.Errorf("%s, then %s; want %s, then %s", answer, held, tt.answer, tt.held)
			}
		})
	}
}

// A state that a client cannot get is refused with an error that says why, and whether trying again
// helps.
func TestStateRefused(t *testing.T) {
	e := edgetest.NewWithState(t, cache.Config{}, nil)
	e.Node.Put("orders", 0, []byte("k"), edgetest.Value(1))
	e.Node.Put("one", 0, []byte("k"), edgetest.Value(1))
	c := e.Dial()
	for _, tt := range []struct{ sub, code string }{
		{`"subject":"/one/k","state":true`, "no_state"},
		{`"subject":"/one/k","state":true,"resume":[[0,1,1]]`, "no_state"},
		{`"subject":"/orders","state":true`, "bad_subject"},
		{`"subject":"/orders/k","state":1`, "bad_request"},
	} {
		c.Send(`{"op":"sub","id":1,%s}`, tt.sub)
		if m := c.Next(); m.Code != tt.code || m.RetryMS != 0 {
			t.Errorf("%s: %s", tt.sub, m.Raw)
		}
	}
	many := make([]string, 100_001)
	for i := range many {
		many[i] = strconv.Itoa(i)
	}
	e.Node.Old("orders", 0, many...)
	c.Send(`{"op":"sub","subject":"/orders/*","state":true}`)
	if m := c.Next(); m.Code != "limit" || m.RetryMS != 0 {
		t.Error(m.Raw)
	}
	e.Node.Lock()
	e.Node.Down = true
	e.Node.Unlock()
	c.Send(`{"op":"sub","subject":"/orders/k","state":true}`)
	if m := c.Next(); m.Code != "unavailable" || m.RetryMS == 0 {
		t.Error(m.Raw)
	}
}

// A subscription that cannot continue from what its client has ends with the reason "state", and
// the client starts again.
func TestStateLost(t *testing.T) {
	e := edgetest.NewWithState(t, cache.Config{}, nil)
	e.Node.Put("orders", 0, []byte("a"), edgetest.Value(1))
	c, h := e.Dial(), &edgetest.Holder{}
	c.Send(`{"op":"sub","subject":"/orders/*","state":true}`)
	h.UntilLive(c)
	e.Node.Truncate("orders", 0, 0)
	e.Node.Put("orders", 0, []byte("b"), edgetest.Value(2))
	c.Expect(`{"op":"unsubbed","subject":"/orders/*","reason":"state"}`)
	c.Send(`{"op":"sub","subject":"/orders/*","state":true,"resume":%s}`, resume(h))
	if answer := h.UntilLive(c); !strings.HasSuffix(answer, `"recovered":false,"gap":"state"}`) || len(h.Held) != 1 || h.Held["/orders/b"] == "" {
		t.Errorf("%s, then %v", answer, h.Held)
	}
}

// A slow client reads a long list in several attempts. Tombstones from before its snapshot may be forgotten in
// the meantime, and that must not force a resync, or the client would start over for ever.
func TestStateOfASlowClient(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := edgetest.NewWithState(t, cache.Config{}, nil)
		for i := range 100 {
			e.Node.Put("orders", 0, fmt.Appendf(nil, "%d", i), []byte(`"`+strings.Repeat("x", 40<<10)+`"`))
		}
		e.Node.Evict("orders", 0)
		e.Node.Forget("orders", 0)
		c, h := e.Dial(), &edgetest.Holder{}
		c.Send(`{"op":"sub","subject":"/orders/*","state":true}`)
		time.Sleep(10 * time.Second)
		h.UntilLive(c)
		if len(h.Held) != 100 || e.Node.Lists < 2 {
			t.Errorf("%d of 100 keys after %d lists", len(h.Held), e.Node.Lists)
		}
	})
}
