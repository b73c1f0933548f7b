package delivery_test

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/fetchqueue"
	"github.com/tidewire/tidewire/internal/testutil/printed"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
	"github.com/tidewire/tidewire/wsedge/limits"
)

// All replays from Kafka together keep to one rate. A replay that waits for it ends at once when
// its client disconnects.
func TestReplaysKeepToTheirPace(t *testing.T) {
	queues := fetchqueue.New()
	e := edgetest.New(t, cache.Config{Budget: 64 << 10, SegmentBytes: 16 << 10}, func(c *wsedge.Config) { c.Limits.ReplayBytes, c.Fetches = 1<<10, queues })
	const run = 7                    // records at a time
	topics := []string{"one", "two"} // replays of one partition would share their fetches
	e.Node.SetTopic("two", bridge.TopicView{Partitions: 1, Exposed: true})
	for _, topic := range topics {
		for range 3 * run {
			e.Node.Put(topic, 0, []byte("k"), []byte(`"`+strings.Repeat("x", 10_000)+`"`))
		}
	}
	var clients []*edgetest.Client
	for i, topic := range topics {
		c := e.Dial()
		clients = append(clients, c)
		c.Send(`{"op":"sub","subject":"/%s/k","resume":[[0,1,1]]}`, topic)
		c.Next()
		if i == 0 { // the first replay reads a minute's worth at once
			for n := range run {
				if m := c.Next(); m.Op != "msg" {
					t.Errorf("record %d: %s", n, m.Raw)
				}
			}
		}
		edgetest.Until(t, "the replay to wait", func() bool {
			brokers := queues.Brokers()
			return len(brokers) > 0 && brokers[0].Waiting == i+1
		})
	}
	// Now the first client gets no more and the second nothing, but live records do not wait for
	// that.
	for _, c := range clients {
		c.Send(`{"op":"sub","subject":"/prices/k"}`)
		if m := c.Next(); m.Op != "subbed" || !strings.Contains(m.Raw, "/prices/k") {
			t.Error(m.Raw)
		}
		c.Expect(`{"op":"live","subject":"/prices/k"}`)
	}
	e.Node.Put("prices", bridge.PartitionFor([]byte("k"), 4), []byte("k"), edgetest.Value(1))
	for _, c := range clients {
		if m := c.Next(); m.Op != "msg" || m.Subject != "/prices/k" {
			t.Error(m.Raw)
		}
		_ = c.WS.CloseNow()
	}
	edgetest.Until(t, "the replays to end", func() bool { return e.Fed() == 0 })
}

// A replay that waits so long that its client may notice it is counted.
func TestLongWaitsOfReplaysAreCounted(t *testing.T) {
	e := edgetest.New(t, cache.Config{Budget: 64 << 10, SegmentBytes: 16 << 10}, func(c *wsedge.Config) { c.Limits.ReplayBytes = 256 << 10 })
	for range 20 {
		e.Node.Put("one", 0, []byte("k"), []byte(`"`+strings.Repeat("x", 10_000)+`"`))
	}
	// The replay must wait twice for a quarter of a second, unless the machine stands still for
	// that long anyway.
	edgetest.Until(t, "a long wait to be counted", func() bool {
		c := e.Dial()
		defer c.WS.CloseNow()
		c.Send(`{"op":"sub","subject":"/one/k","resume":[[0,1,1]]}`)
		for c.Next().Op != "live" {
		}
		return e.Metric("tidewire_limited_total", limits.ReplayBytes) > 0
	})
}

// A replay from Kafka takes long, and has no records for its client. If the client disconnects and
// resumes, the replay continues where the node was, instead of starting over.
func TestPositionInALongReplay(t *testing.T) { simnet.Bubble(t, positionInALongReplay) }

func positionInALongReplay(t *testing.T) {
	begin := func() *edgetest.Edge {
		e := edgetest.New(t, cache.Config{Budget: 64 << 10, SegmentBytes: 16 << 10}, func(c *wsedge.Config) {
			c.Limits.ReplayBytes, c.Heartbeat = 1<<10, 20*time.Millisecond // the first run of records uses up a minute's worth
		})
		e.Node.Put("one", 0, []byte("busy"), nil)
		return e
	}
	fill := func(e *edgetest.Edge) {
		for range 100 {
			e.Node.Put("one", 0, []byte("busy"), []byte(`"`+strings.Repeat("x", 10_000)+`"`))
		}
	}
	for _, sub := range []string{`"/one/quiet"`, `"/one/a/*"`, `"/one/*","filter":"no"`} {
		e := begin()
		fill(e)
		c := e.Dial()
		c.Send(`{"op":"sub","subject":%s,"resume":[[0,1,1]]}`, json.RawMessage(sub))
		m := c.Next()
		for m.Op != "at" {
			if m = c.Next(); m.Op != "hb" && m.Op != "at" {
				t.Fatal(m.Raw)
			}
		}
		if m.At[0][2] <= 1 || m.At[0][2] >= 90 {
			t.Fatal(m.Raw)
		}
		_ = c.WS.CloseNow()
		c = e.Dial()
		c.Send(`{"op":"sub","subject":%s,"resume":[[%d,%d,%d]]}`, json.RawMessage(sub), m.At[0][0], m.At[0][1], m.At[0][2])
		if again := c.Next(); again.Recovered == nil || !*again.Recovered || again.At[0] != m.At[0] {
			t.Error(again.Raw)
		}
	}
	e := begin()
	s := e.Source("", "subject", "/one/*", "filter", "no")
	s.Want("subbed")
	s.Conn.Close()
	fill(e)
	s = e.Source(s.LastID, "subject", "/one/*", "filter", "no")
	s.Want("subbed")
	for edgetest.VectorIn(t, s.LastID, "/one/*")[0].Seqno < 7 {
		if ev, err := s.Read(); err != nil || ev.Name != "hb" {
			t.Fatalf("%v, %s", err, ev.Raw)
		}
	}
}

// If a client's replay keeps failing, the log says why, once a minute.
func TestFailingReplayIsLogged(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		log := &printed.Text{}
		e := edgetest.New(t, cache.Config{Budget: 64 << 10, SegmentBytes: 16 << 10}, func(c *wsedge.Config) { c.Logger = zerolog.New(log) })
		for range 20 {
			e.Node.Put("one", 0, []byte("k"), []byte(`"`+strings.Repeat("x", 10_000)+`"`))
		}
		e.Node.OnReplay = func() { e.Node.Down = true }
		c := e.Dial()
		c.Send(`{"op":"sub","subject":"/one/k","resume":[[0,1,1]]}`)
		c.Next()
		for _, step := range []struct {
			after time.Duration
			lines int
		}{{time.Second / 2, 0}, {20 * time.Second, 1}} {
			time.Sleep(step.after)
			if n := log.Count(`"warn"`, `"topic":"one"`, "older records", "down"); n != step.lines {
				t.Errorf("%d lines after %v: %v", n, step.after, log)
			}
		}
	})
}
