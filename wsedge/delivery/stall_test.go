package delivery_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
)

// The replays of a session share its permits, and a client that reads gets the records of all of them.
func TestReplaysOfOneSessionShareItsPermits(t *testing.T) {
	e := edgetest.New(t, cache.Config{Budget: 64 << 10, SegmentBytes: 16 << 10}, func(c *wsedge.Config) { c.SendBuffer = 64 << 10 })
	const patterns, records = 8, 400
	subscribe := e.Nested(patterns, records)
	c := e.DialByHand(64 << 10)
	subscribe(c)
	seen, live := map[string]int{}, 0
	for live < patterns || len(seen) < records-1 {
		m, err := c.Message()
		if err != nil {
			t.Fatal(err)
		}
		switch m.Op {
		case "live":
			live++
		case "msg":
			seen[fmt.Sprint(m.Pos)]++
		case "error", "bye", "gap":
			t.Fatalf("%+v", m)
		}
	}
	for pos, n := range seen {
		if n != patterns {
			t.Fatalf("%s came %d times to %d subscriptions", pos, n, patterns)
		}
	}
}

// A topic is removed while a sub for it is under way. Before, that left a subscription that never
// got a record and never ended, because it did not exist yet when the others were ended.
func TestTopicGoesDuringSub(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, nil)
	underWay, gone := make(chan struct{}), make(chan struct{})
	e.Node.OnResolve = func(bridge.TopicPartition) { close(underWay); <-gone }
	c := e.Dial()
	c.Send(`{"op":"sub","id":1,"subject":"/one/k","resume":[[0,1,0]]}`)
	c.Send(`{"op":"ping"}`)
	<-underWay
	e.Node.Lock()
	delete(e.Node.Topics, "one")
	e.Node.Unlock()
	e.Server.TopicsChanged()
	close(gone)
	for _, want := range []string{"subbed", "live", "unsubbed", "pong"} {
		if m := c.Next(); m.Op != want || (want == "unsubbed" && m.Reason != "topic_gone") {
			t.Fatalf("want %s, got %s", want, m.Raw)
		}
	}
	if n := e.Server.Stats().Subscriptions; n != 0 {
		t.Errorf("%d subscriptions are left", n)
	}
}

// The subjects of a session have a limit on their length together, and an unsub frees its part.
// Before, only their number was limited, and ten thousand keys of 64 KB took more than half a
// gigabyte.
func TestSubjectsOfOneSessionAreBounded(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, nil)
	c := e.Dial()
	subject := func(i int) string { return fmt.Sprintf("/one/%d/%s", i, strings.Repeat("k", 60<<10)) }
	answer := func(op string, i int) edgetest.Message {
		c.Send(`{"op":%q,"id":%d,"subject":%q}`, op, i+1, subject(i))
		for {
			if m := c.Next(); m.ID == uint64(i+1) {
				return m
			}
		}
	}
	n := 0
	m := answer("sub", n)
	for ; m.Op == "subbed" && n < 200; m = answer("sub", n) {
		n++
	}
	if m.Code != "limit" || n < 50 || n > 4<<20/(60<<10) {
		t.Fatalf("subscription %d: %.100s", n, m.Raw)
	}
	if m := answer("unsub", 0); m.Op != "unsubbed" {
		t.Fatalf("%.100s", m.Raw)
	}
	if m := answer("sub", n); m.Op != "subbed" {
		t.Errorf("after an unsub: %.200s", m.Raw)
	}
}
