package wsedge_test

import (
	"context"
	"io"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
	"github.com/tidewire/tidewire/wsedge/internal/flow"
	"github.com/tidewire/tidewire/wsedge/presence"
	"github.com/tidewire/tidewire/wsedge/wsframe"
)

// Package node tests holds with tokens, tables and Kafka. This file has what needs a Decider or a full socket.

// anyWrite is a node that takes every write to the topic of presence.
type anyWrite struct{ presence.Backend }

func (anyWrite) Topic(string) (bridge.TopicView, bool) {
	return bridge.TopicView{Partitions: 1, State: true}, true
}

func (anyWrite) PartitionOfKey([]byte, int32) int32 { return 0 }

func (anyWrite) PublishPresence(context.Context, bridge.PublishRequest) (bridge.PublishResult, error) {
	return bridge.PublishResult{}, nil
}

func newPresence(t *testing.T) *presence.Service {
	service := presence.New("presence", anyWrite{}, zerolog.Nop())
	t.Cleanup(func() { service.Close(context.Background()) })
	return service
}

func hold(c *edgetest.Client, subject string) edgetest.Message {
	c.Send(`{"op":"hold","subject":%q,"data":1}`, subject)
	return c.Next()
}

func TestDeciderJudgesHolds(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		service := newPresence(t)
		e, tokens, d := edgetest.NewWithDecider(t, func(c *wsedge.Config) { c.Presence = service })
		tokens.Give(t, "first", "anna", 0, "pub:/presence/*")
		tokens.Give(t, "second", "anna", 0, "pub:/presence/*")
		c := e.DialAs("first")
		if m := hold(c, "/presence/a"); m.Code != "forbidden" || m.RetryMS == 0 {
			t.Fatalf("without a decision: %s", m.Raw)
		}

		d.Says(yesTo(time.Second, "/presence/a", "/presence/b"))
		for subject, want := range map[string]string{"/presence/a": "held", "/presence/b": "held", "/presence/c": "error"} {
			if m := hold(c, subject); m.Op != want {
				t.Fatalf("%s: %s", subject, m.Raw)
			}
		}
		time.Sleep(5 * time.Second) // virtual time, in which the permissions are renewed
		d.Says(yesTo(time.Second, "/presence/a"))
		c.Expect(`{"op":"unheld","subject":"/presence/b","reason":"forbidden"}`)
		d.Says(edgetest.Unanswered)
		c.Expect(`{"op":"unheld","subject":"/presence/a","reason":"unavailable","retry_ms":1000}`)

		// A permission for the old token says nothing about the claims of the new one.
		d.Says(yesTo(time.Hour, "/presence/a"))
		hold(c, "/presence/a")
		d.Says(yesTo(time.Hour))
		c.Send(`{"op":"auth","token":"second"}`)
		c.Next()
		c.Expect(`{"op":"unheld","subject":"/presence/a","reason":"forbidden"}`)
		if held := service.Stats().Held; held != 0 {
			t.Errorf("%d keys are still held", held)
		}
	})
}

// countsDeletions is a node that counts the tombstones in the topic of presence.
type countsDeletions struct {
	anyWrite
	count atomic.Int64
}

func (c *countsDeletions) PublishPresence(_ context.Context, req bridge.PublishRequest) (bridge.PublishResult, error) {
	if req.Value == nil {
		c.count.Add(1)
	}
	return bridge.PublishResult{}, nil
}

// A client on a bad network is told to connect again, so its user has not left. The service is not started, so no
// grace period ends here.
func TestSlowClientKeepsItsKeyForAGracePeriod(t *testing.T) {
	deletions := &countsDeletions{}
	service := presence.New("presence", deletions, zerolog.Nop())
	t.Cleanup(func() { service.Close(context.Background()) })
	e := edgetest.New(t, cache.Config{Budget: 1 << 20, SegmentBytes: 32 << 10}, func(c *wsedge.Config) {
		c.Presence, c.SendBuffer = service, 4<<10
	})
	slow := e.DialByHand(4 << 10)
	slow.Op(`{"op":"hold","subject":"/presence/anna","data":1}` + "\n" + `{"op":"sub","subject":"/one/*"}`)
	edgetest.Until(t, "the key and the subscription", func() bool {
		return service.Stats() == presence.Stats{Held: 1} && e.Server.Stats().Subscriptions == 1
	})
	big := []byte(`"` + strings.Repeat("x", 4000) + `"`)
	records := 0
	edgetest.Until(t, "the client to be too slow", func() bool {
		for end := min(records+16, 5000); records < end; records++ {
			e.Node.Put("one", 0, []byte("k"), big)
		}
		return e.Server.Stats().SlowCloses > 0
	})
	edgetest.Until(t, "the end of the hold", func() bool { return service.Stats() == presence.Stats{} })
	if deletions.count.Load() > 0 {
		t.Error("the key was deleted before its client could connect again")
	}
}

// A proxy goes on taking the records of a dead client, which look like a backlog in front of the heartbeat's pings.
func TestDeadClientWithAHoldAndManyRecordsIsNoticedInTime(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		service := newPresence(t)
		e := edgetest.New(t, cache.Config{}, func(c *wsedge.Config) { c.Presence, c.Heartbeat = service, time.Second })
		c := e.DialByHand(0)
		c.Write(edgetest.Masked(1, `{"op":"hold","subject":"/presence/anna","data":1}`+"\n"+`{"op":"sub","subject":"/one/*"}`))
		go func() { _, _ = io.Copy(io.Discard, c.R) }()
		for range 45 {
			e.Node.Put("one", 0, []byte("k"), []byte(strings.Repeat("1", 4000)))
			time.Sleep(100 * time.Millisecond)
		}
		if held := service.Stats().Held; held != 0 {
			t.Errorf("%d keys are held after four heartbeats", held)
		}
	})
}

// Without its pings, a client that is merely slow would be disconnected as early.
func TestHoldTurnsFlowControlOn(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := edgetest.New(t, cache.Config{}, func(c *wsedge.Config) { c.Presence = newPresence(t) })
		c := e.DialByHand(0)
		c.Write(edgetest.Masked(1, `{"op":"hold","subject":"/presence/anna","data":1}`+"\n"+`{"op":"sub","subject":"/one/*"}`))
		_, _ = c.R.ReadString(wsframe.Ping)
		if size, err := c.R.ReadByte(); size != flow.PayloadSize {
			t.Errorf("the first ping has %d bytes: %v", size, err)
		}
	})
}

func TestIdleHoldsHaveNoGoroutine(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		service := newPresence(t)
		e := edgetest.New(t, cache.Config{}, func(c *wsedge.Config) { c.Presence = service })
		const holders = 50
		var clients []*edgetest.Client
		for range holders {
			clients = append(clients, e.Dial())
		}
		synctest.Wait()
		before := runtime.NumGoroutine()
		for _, c := range clients {
			hold(c, "/presence/a")
		}
		synctest.Wait()
		if held, more := service.Stats().Held, runtime.NumGoroutine()-before; held != holders || more >= holders/2 {
			t.Errorf("%d holds have %d goroutines", held, more)
		}
	})
}
