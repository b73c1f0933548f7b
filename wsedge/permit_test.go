package wsedge_test

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/sched"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
)

// The edge has one permit, which never expires. So whoever waited for a permit while holding one would wait for ever.
func TestNobodyWaitsForAPermitWhileHoldingOne(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e, token, _ := crowdedEdge(t, edgetest.ForSDKs, func(c *wsedge.Config) {
			c.Tables, c.Anonymous = noKeys{}, edgetest.RightsOf(t, "/orders/*")
		})
		e.Node.SetTopic("orders", bridge.TopicView{Partitions: 2, Exposed: true, State: true, Scattered: true})
		for p := range int32(2) {
			for i := range 1100 {
				e.Node.Put("orders", p, fmt.Appendf(nil, "%d/%d", i, p), edgetest.Value(i))
			}
			e.Node.Evict("orders", p)
			e.Node.Put("orders", p, []byte("new"), edgetest.Value(1))
		}
		for _, subject := range []string{"/orders/*", "/orders/1/*", "/orders/1/0"} {
			for _, fields := range []string{
				`"history":1`, `"history":1,"filter":"n=1"`, `"resume":[[0,1,0],[1,1,0]]`, `"state":true`, `"state":true,"filter":"n=1"`,
				`"state":true,"limit":5`, `"state":true,"limit":5,"order":"-changed"`, `"state":true,"resume":[[0,1,1],[1,1,1]]`,
			} {
				c := e.Dial()
				c.Send(`{"op":"sub","subject":%q,%s}`, subject, fields)
				c.Send(`{"op":"auth","token":%q}`, token)
				for m := c.Next(); m.Op != "live"; m = c.Next() {
					if m.Op == "error" {
						t.Fatal(m.Raw)
					}
				}
				_ = c.WS.CloseNow()
			}
			for _, path := range []string{"/state?", "/state?limit=5&", "/history?filter=n=1&", "/history?resume=[[0,1,0],[1,1,0]]&"} {
				if resp, body := e.Request("GET", path+"subject="+subject, nil, "Authorization", "Bearer "+token); resp.StatusCode != http.StatusOK {
					t.Errorf("%s: %s", path, body)
				}
			}
		}
		e.Source("", "subject", "/orders/new", "subject", "/orders/1/*", "history", "1").Want("subbed")
		sdk := e.Connected(false)
		sdk.Send(`"subscribe":{"channel":"/orders/new"}`, `"history":{"channel":"/orders/new","limit":1}`)
		for sdk.Next().Id != 3 {
		}
		awaitArrival()
		if n := e.Server.CPU().Held(); n > 0 {
			t.Errorf("%d permits are still held", n)
		}
	})
}

// A reader keeps its permit from one sub to the next, but not while it waits for a topic or for its rate limit.
func TestSessionThatWaitsHoldsNoPermit(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e, _, _ := crowdedEdge(t, func(c *wsedge.Config) {
			c.Limits.Frames, c.Anonymous = 2, edgetest.RightsOf(t, "/one/*", "/prices/*")
		})
		e.Node.Filling["prices"] = make(chan struct{})
		e.DialTo("/ws?subject=/one/k&subject=/prices/k", nil)
		hasty := e.Dial()
		for i := range 10 {
			hasty.Send(`{"op":"sub","subject":"/one/%d"}`, i)
		}
		for range 5 {
			awaitArrival()
			if e.Server.CPU().Held() > 0 {
				t.Fatal("a permit is held")
			}
			time.Sleep(time.Second / 3)
		}
	})
}

// Somebody who queues behind a client's first sub gets the permit only after its last one.
func TestSubsThatHaveArrivedShareOneTurn(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e, _, permit := crowdedEdge(t, edgetest.ForSDKs)
		c := e.Connected(false)
		permit.Await(t.Context())
		var subs []string
		for i := range 30 {
			subs = append(subs, fmt.Sprintf(`"subscribe":{"channel":"/one/%d"}`, i))
		}
		c.Send(subs...)
		awaitArrival()
		permit.Release()
		permit.Await(t.Context())
		defer permit.Release()
		awaitArrival()
		if n := e.Server.Stats().Subscriptions; n != 30 {
			t.Errorf("%d subscriptions after one turn", n)
		}
	})
}

// The crowd's subs have queued first, but the earlier client's has the next turn.
func TestEarlierClientOvertakesACrowd(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e, token, permit := crowdedEdge(t)
		earlier := e.DialAs(token)
		awaitArrival()
		var crowd []*edgetest.Client
		for range 10 {
			crowd = append(crowd, e.Dial())
		}
		permit.Await(t.Context())
		for _, c := range append(crowd, earlier) {
			c.Send(`{"op":"sub","subject":"/one/k"}`)
			awaitArrival()
		}
		next := e.Server.CPU().Permit(sched.ShortRead, sched.User{}) // It ends the first ops after one turn.
		go next.Await(t.Context())
		awaitArrival()
		permit.Release()
		defer next.Release()
		awaitArrival()
		expectWaiting(t, e, map[string]int64{"subscription": int64(len(crowd))})
		if m := earlier.Next(); m.Op != "subbed" {
			t.Errorf("the earlier client got %s", m.Raw)
		}
	})
}
