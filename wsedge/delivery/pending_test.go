package delivery_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
)

// selectingAll is a node whose settings select every name.
type selectingAll struct{ wsedge.Backend }

func (n selectingAll) Ready(ctx context.Context, topic string) error {
	_, exists := n.Topic(topic)
	if !exists {
		return &bridge.UnavailableError{Err: new(port.MissingTopicError)}
	}
	return n.Backend.Ready(ctx, topic)
}

func selectAll(c *wsedge.Config) { c.Backend = selectingAll{c.Backend} }

func TestPendingSubscriptionsNeedTheirPermission(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e, tokens := edgetest.NewWithAuth(t, cache.Config{}, selectAll)
		tokens.Give(t, "wide", "anna", 0, "/later/*")
		tokens.Give(t, "narrow", "anna", 0, "/later/kept")
		c := e.DialAs("wide")
		for subject, want := range map[string]string{"/secret/*": "error forbidden", "/later/lost": "subbed ", "/later/kept": "subbed "} {
			c.Send(`{"op":"sub","subject":%q}`, subject)
			m := c.Next()
			if m.Op+" "+m.Code != want {
				t.Fatalf("%s: %s", subject, m.Raw)
			}
		}
		c.Send(`{"op":"auth","token":"narrow"}`)
		time.Sleep(time.Second)
		e.Node.SetTopic("later", bridge.TopicView{Partitions: 1, Exposed: true})
		e.Node.Put("later", 0, []byte("lost"), edgetest.Value(1))
		e.Node.Put("later", 0, []byte("kept"), edgetest.Value(2))
		time.Sleep(time.Second)
		e.Node.Put("later", 0, []byte("kept"), edgetest.Value(3))
		time.Sleep(time.Second)
		c.Send(`{"op":"ping"}`)
		got := map[string]int{}
		for m := c.Next(); m.Op != "pong"; m = c.Next() {
			got[m.Op+" "+m.Subject]++
		}
		if got["unsubbed /later/lost"] != 1 || got["msg /later/lost"] != 0 || got["msg /later/kept"] != 2 || got["live /later/kept"] != 1 {
			t.Errorf("got %v", got)
		}
	})
}

func TestPendingTopicsAreLimited(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e, tokens := edgetest.NewWithAuth(t, cache.Config{}, selectAll)
		var subjects []string
		for i := range 600 {
			subjects = append(subjects, fmt.Sprintf("/t%d/*", i))
		}
		tokens.Give(t, "anna", "anna", 0, subjects...)
		tokens.Give(t, "ben", "ben", 0, subjects[599])
		anna := e.DialAs("anna")
		ask := func(c *edgetest.Client, op string, i int) string {
			c.Send(`{"op":%q,"subject":%q}`, op, subjects[i])
			return c.Next().Code
		}
		waiting := 0
		for waiting < 599 && ask(anna, "sub", waiting) == "" {
			waiting++
		}
		if waiting != 512 || ask(anna, "sub", waiting) != "unavailable" || ask(e.DialAs("ben"), "sub", 599) != "" {
			t.Fatalf("one user waits for %d topics: want half of the limit, and room for another user", waiting)
		}
		ask(anna, "unsub", 0)
		ask(anna, "unsub", 1)
		time.Sleep(time.Second)
		if ask(anna, "sub", waiting) != "" {
			t.Error("topics that nobody waits for still count")
		}
	})
}

// evictingAll is a node whose Kafka has deleted the records after each position.
type evictingAll struct{ selectingAll }

func (evictingAll) Resolve(context.Context, bridge.TopicPartition, bridge.Position) (bridge.Resolution, error) {
	return bridge.Resolution{Verdict: bridge.Lost, Reason: bridge.ReasonEvicted}, nil
}

func TestPendingSubscriptionContinuesAfterAGap(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := edgetest.New(t, cache.Config{}, func(c *wsedge.Config) { c.Backend = evictingAll{selectingAll{c.Backend}} })
		c := e.Dial()
		c.Send(`{"op":"sub","subject":"/later/*"}`)
		c.Next()
		e.Node.SetTopic("later", bridge.TopicView{Partitions: 1, Exposed: true})
		m := c.Next()
		if m.Op != "gap" || m.Reason != bridge.ReasonEvicted || c.Next().Op != "live" {
			t.Errorf("got %s, want a gap and then live", m.Raw)
		}
	})
}
