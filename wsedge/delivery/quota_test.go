package delivery_test

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/filter"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
	"github.com/tidewire/tidewire/wsedge/internal/fetchtest"
)

// answer sends a sub, and returns the code of its error, or "subbed".
func answer(c *edgetest.Client, subject, more string) string {
	c.T.Helper()
	c.Send(`{"op":"sub","subject":%q,%s}`, subject, more)
	for {
		switch m := c.Next(); m.Op {
		case "subbed":
			return m.Op
		case "error":
			return m.Code
		}
	}
}

// One user's filters must not use up the limit on conditions for the whole topic.
func TestOneUserLeavesConditionsForOthers(t *testing.T) {
	e, tokens := edgetest.NewWithAuth(t, cache.Config{}, nil)
	tokens.Give(t, "alice", "alice", 0, "/one/alice/*")
	tokens.Give(t, "bob", "bob", 0, "/one/bob/*")
	long := func(i int) string {
		all := make([]string, 50)
		for k := range all {
			all[k] = fmt.Sprintf("a!=%d", i*50+k)
		}
		return strings.Join(all, ",")
	}
	fill := func(c *edgetest.Client) {
		t.Helper()
		held := 0
		for i := range 300 {
			f, err := filter.Parse(long(i))
			if err != nil {
				t.Fatal(err)
			}
			got := answer(c, fmt.Sprint("/one/alice/", i), `"filter":"`+long(i)+`"`)
			if (got == "subbed") != (held+f.Size() <= 5000) {
				t.Fatalf("with %d of the 10,000 conditions, one user is answered %s", held, got)
			}
			if got != "subbed" {
				return
			}
			held += f.Size()
		}
	}
	alice := e.DialAs("alice")
	fill(alice)
	again := e.DialAs("alice")
	if got := answer(again, "/one/alice/x", `"filter":"`+long(1000)+`"`); got != "limit" {
		t.Errorf("on another connection: %s", got)
	}
	if got := answer(again, "/one/alice/y", `"filter":"`+long(7)+`"`); got != "subbed" {
		t.Errorf("a filter that exists already: %s", got)
	}
	bob := e.DialAs("bob")
	for _, state := range []string{"open", "paid"} {
		if got := answer(bob, "/one/bob/"+state, `"filter":"state=`+state+`"`); got != "subbed" {
			t.Errorf("another user: %s", got)
		}
	}
	for _, c := range []*edgetest.Client{alice, again, bob} {
		c.WS.CloseNow()
	}
	edgetest.Until(t, "the subscriptions to end", func() bool { return e.Server.Stats().Subscriptions == 0 })
	fill(e.DialAs("alice"))
}

// A user's replays count towards the quota whether a resume or a cache eviction started them. Neither kind may
// keep other users from resuming.
func TestOneUserLeavesReplaysForOthers(t *testing.T) {
	for _, resume := range []bool{true, false} {
		t.Run(fmt.Sprint("resume=", resume), func(t *testing.T) {
			const most, from = 8, `"resume":[[0,1,1]]`
			e, tokens := edgetest.NewWithAuth(t, cache.Config{Budget: 64 << 10, SegmentBytes: 16 << 10}, func(c *wsedge.Config) {
				c.Limits.WaitingReplays, c.Limits.ReplayBytes = most, 1 // no replay gets far
			})
			tokens.Give(t, "alice", "alice", 0, "/one/*")
			tokens.Give(t, "bob", "bob", 0, "/one/*")
			for range 200 {
				e.Node.Put("one", 0, []byte("k"), bytes.Repeat([]byte("x"), 10_000))
			}
			alice, n := e.DialAs("alice"), 0
			if resume {
				for n < most && answer(alice, fmt.Sprint("/one/", n), from) == "subbed" {
					n++
				}
				if n != most/2 {
					t.Errorf("one user has %d of %d replays", n, most)
				}
			} else {
				for n = range most {
					answer(alice, fmt.Sprint("/one/", n), `"history":0`)
				}
				e.Node.Miss("one", 0, 200, make([]byte, 10_000))
				edgetest.Until(t, "all subscriptions to read from Kafka", func() bool { return e.Fed() == most })
			}
			if got := answer(e.DialAs("alice"), "/one/x", from); got != "unavailable" {
				t.Errorf("on another connection: %s", got)
			}
			if got := answer(e.DialAs("bob"), "/one/x", from); got != "subbed" {
				t.Errorf("another user: %s", got)
			}
		})
	}
}

// A hangingBroker answers no fetch.
type hangingBroker struct{ *edgetest.Node }

func (hangingBroker) Replay(ctx context.Context, _ bridge.TopicPartition, _ bridge.Offset, opts bridge.FetchOptions, _ func(bridge.Replayed) error) error {
	if err := fetchtest.StartFetch(ctx, opts); err != nil {
		return err
	}
	<-ctx.Done()
	return ctx.Err()
}

// However many connections a user has, half of the permits to read from Kafka remain for other users.
func TestOneUserLeavesReplayPermitsForOthers(t *testing.T) {
	const most, from = 4, `"resume":[[0,1,1]]`
	e, tokens := edgetest.NewWithAuth(t, cache.Config{Budget: 64 << 10, SegmentBytes: 16 << 10}, func(c *wsedge.Config) {
		c.Limits.Replays, c.Backend = most, hangingBroker{c.Backend.(*edgetest.Node)}
	})
	// Each replay has a topic of its own, because those of one partition share a permit.
	replay := func(user string, i int) {
		topic := fmt.Sprint(user, i)
		e.Node.SetTopic(topic, bridge.TopicView{Partitions: 1, Exposed: true})
		e.Node.Miss(topic, 0, 200, bytes.Repeat([]byte("x"), 10_000))
		tokens.Give(t, topic, user, 0, "/"+topic+"/*")
		answer(e.DialAs(topic), "/"+topic+"/x", from)
	}
	for i := range 2 * most {
		replay("alice", i)
	}
	edgetest.Until(t, "the user's other replays to wait", func() bool { return e.Metric("tidewire_limited_total", "replays") >= 2*most-most/2 })
	replay("bob", 0)
	edgetest.Until(t, "another user's replay to read", func() bool { return e.Metric("tidewire_replays", "") == most/2+1 })
}
