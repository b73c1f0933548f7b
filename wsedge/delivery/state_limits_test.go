package delivery_test

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
)

// GET /state counts towards the request rate limit of the client's address.
func TestStateRequestsHaveARate(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := edgetest.NewWithState(t, cache.Config{}, func(c *wsedge.Config) { c.Limits.Frames = 5 })
		var got []int
		for range 20 {
			resp, _ := e.Request("GET", "/state?subject=/orders/*", nil)
			got = append(got, resp.StatusCode)
		}
		if !slices.Equal(slices.Compact(slices.Clone(got)), []int{http.StatusOK, http.StatusTooManyRequests}) {
			t.Errorf("answers: %v", got)
		}
	})
}

// Subscriptions with state and GET /state share the limit of reads from Kafka.
func TestStateCountsInReplays(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := edgetest.NewWithState(t, cache.Config{}, func(c *wsedge.Config) { c.Limits.Replays = 1 })
		e.Node.Old("orders", 0, "a")
		const fetch = time.Second
		e.Node.OnStateRead = func() { time.Sleep(fetch) }
		c, h, start := e.Dial(), &edgetest.Holder{}, time.Now()
		c.Send(`{"op":"sub","subject":"/orders/*","state":true}`)
		time.Sleep(fetch / 2)
		_, body := e.Request("GET", "/state?subject=/orders/*", nil)
		if took := time.Since(start); edgetest.SubjectsOf(t, body) != "/orders/a" || took < 2*fetch {
			t.Errorf("%s after %v: it must wait for the subscription's read", body, took)
		}
		if h.UntilLive(c); len(h.Held) != 1 {
			t.Error(h.Held)
		}
	})
}

// A node drains in the middle of a list. Its client gets the rest from another node, and the
// changes of the keys that it has.
func TestDrainInTheMiddleOfAState(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		const keys = 30
		first, second := edgetest.NewWithState(t, cache.Config{}, nil), edgetest.NewWithState(t, cache.Config{}, nil)
		for _, e := range []*edgetest.Edge{first, second} {
			for i := range keys {
				e.Node.Put("orders", 0, fmt.Append(nil, i), edgetest.Value(i))
			}
			e.Node.Evict("orders", 0)
		}
		first.Node.OnStateRead = func() { time.Sleep(time.Second) }
		c, h := first.Dial(), &edgetest.Holder{}
		c.Send(`{"op":"sub","subject":"/orders/*","state":true}`)
		time.Sleep(2500 * time.Millisecond)
		drained := make(chan error, 1)
		go func() {
			ctx, cancel := context.WithTimeout(context.Background(), edgetest.WaitTime)
			defer cancel()
			drained <- first.Server.Drain(ctx)
		}()
		for m := c.Next(); m.Reason != "draining"; m = c.Next() {
			if h.Take(&m); m.Op == "live" {
				t.Fatalf("live with %d keys", len(h.Held))
			}
		}
		c.WS.CloseNow()
		if err := <-drained; err != nil || len(h.Held) < 2 || len(h.Held) == keys {
			t.Fatalf("%d keys after the drain: %v", len(h.Held), err)
		}
		second.Node.Put("orders", 0, []byte("0"), nil)
		second.Node.Put("orders", 0, []byte("1"), edgetest.Value(100))
		c = second.Dial()
		c.Send(`{"op":"sub","subject":"/orders/*","state":true,"resume":%s}`, resume(h))
		answer := h.UntilLive(c)
		if !strings.HasSuffix(answer, `"recovered":true}`) || len(h.Held) != keys-1 || h.Held["/orders/0"] != "" || h.Held["/orders/1"] != string(edgetest.Value(100)) {
			t.Errorf("%s, then %v", answer, h.Held)
		}
	})
}

// The audit log has each request for a state, and why it was refused.
func TestStateInTheAuditLog(t *testing.T) {
	log, noted := edgetest.WithAudit(t)
	e, tokens := edgetest.NewWithAuth(t, cache.Config{}, func(c *wsedge.Config) { c.Audit = log })
	e.Node.SetTopic("orders", bridge.TopicView{Partitions: 1, Exposed: true, State: true})
	tokens.Give(t, "a", "alice", time.Hour, "/orders/7/*", "/one/*")
	c := e.DialAs("a")
	var want []string
	// The requests are sequential, because concurrent ones could be logged in either order.
	step := func(line string) {
		t.Helper()
		want = append(want, line)
		if got := noted(len(want)); !slices.Equal(got, want) {
			t.Fatalf("got %q, want %q", got, want)
		}
	}
	for _, tt := range []struct{ subject, result string }{{"/orders/8/*", "forbidden"}, {"/one/*", "no_state"}, {"/orders/7/*", "ok"}} {
		c.Send(`{"op":"sub","subject":%q,"state":true}`, tt.subject)
		step("subscribe " + tt.result + " user=alice subject=" + tt.subject)
		e.RequestAs("GET", "/state?subject="+tt.subject, "a", "")
		step("history " + tt.result + " user=alice subject=" + tt.subject)
	}
}
