package tidewire_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	tidewire "github.com/tidewire/tidewire/clients/go"
	"github.com/tidewire/tidewire/clients/go/tidewiretest"
)

// Publishes that wait for their acknowledgements at the same time stay in order, and each is
// written once, although connections break and nodes refuse some for a moment.
func TestPublishAsyncKeepsOrder(t *testing.T) {
	cl := &tidewiretest.Cluster{}
	var n atomic.Int64
	cl.OnOp = func(op *tidewiretest.Op) any {
		if op.Op == "pub" && n.Add(1)%25 == 7 {
			return map[string]any{"op": "error", "id": op.ID, "code": "unavailable", "message": "later", "retry_ms": 1}
		}
		return nil
	}
	c := start(t, cl, 3, nil)
	const each = 60
	var all []*tidewire.Pending
	for i := range each {
		for _, subject := range []string{"/chat/a", "/chat/b"} {
			p, err := c.PublishAsync(subject, tidewire.Message{Value: tidewire.JSON(i)})
			if err != nil {
				t.Fatal(err)
			}
			all = append(all, p)
		}
	}
	for i, p := range all {
		if i%20 == 10 {
			for n := range 3 {
				cl.Node(n).Cut()
			}
		}
		a, err := p.Wait(deadline(t))
		if err != nil || a.Mid != p.Mid() {
			t.Fatalf("%+v, %v", a, err)
		}
		if again, err := p.Wait(deadline(t)); err != nil || again.Offset != a.Offset {
			t.Fatalf("the second Wait: %+v, %v", again, err)
		}
	}
	got := map[string]int{}
	for _, r := range cl.Records() {
		if want := fmt.Sprintf(`"data":%d`, got[r.Subject]); string(r.Value) != want {
			t.Fatalf("%s: %s, want %s", r.Subject, r.Value, want)
		}
		got[r.Subject]++
	}
	if got["/chat/a"] != each || got["/chat/b"] != each {
		t.Fatalf("records per subject: %v", got)
	}
}

func TestPublishAsyncIsBounded(t *testing.T) {
	cl := &tidewiretest.Cluster{OnOp: func(op *tidewiretest.Op) any { return tidewiretest.Silent }}
	c := start(t, cl, 1, func(cfg *tidewire.Config) { cfg.MaxPublishes = 2 })
	msg := tidewire.Message{Value: tidewire.Text("x")}
	first, err := c.PublishAsync("/a", msg)
	if err != nil {
		t.Fatal(err)
	}
	second, err := c.PublishAsync("/a", msg)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.PublishAsync("/b", msg); !errors.Is(err, tidewire.ErrQueueFull) {
		t.Fatalf("a third: %v", err)
	}
	if _, err := c.PublishAsync("/b", tidewire.Message{}); err == nil || errors.Is(err, tidewire.ErrQueueFull) {
		t.Fatalf("a message without a value: %v", err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	if _, err := first.Wait(ctx); !errors.Is(err, context.Canceled) {
		t.Fatalf("wait: %v", err)
	}
	eventually(t, "the first is sent", func() bool { return len(cl.Ops()) == 1 })
	if err := c.Close(); !errors.Is(err, tidewire.ErrUnanswered) {
		t.Fatalf("Close with two publishes that have no answer: %v", err)
	}
	if _, err := first.Wait(deadline(t)); !errors.Is(err, tidewire.ErrUncertain) || !errors.Is(err, tidewire.ErrClosed) {
		t.Fatalf("the first, which was sent: %v", err)
	}
	if _, err := second.Wait(deadline(t)); errors.Is(err, tidewire.ErrUncertain) || !errors.Is(err, tidewire.ErrClosed) {
		t.Fatalf("the second, which was not: %v", err)
	}
	if _, err := c.PublishAsync("/a", msg); !errors.Is(err, tidewire.ErrClosed) {
		t.Fatalf("after Close: %v", err)
	}
}

// A call of Publish that gives up while it is queued is never sent, and the next one still waits for the earlier ones.
func TestPublishWaitsForPublishAsync(t *testing.T) {
	cl := &tidewiretest.Cluster{}
	var isOpen atomic.Bool
	cl.OnOp = func(op *tidewiretest.Op) any {
		if op.Op == "pub" && !isOpen.Load() {
			return map[string]any{"op": "error", "id": op.ID, "code": "unavailable", "message": "later", "retry_ms": 1}
		}
		return nil
	}
	c := start(t, cl, 1, nil)
	for i := range 9 {
		if _, err := c.PublishAsync("/jobs/7", tidewire.Message{Value: tidewire.JSON(i)}); err != nil {
			t.Fatal(err)
		}
	}
	short, cancel := context.WithTimeout(deadline(t), 100*time.Millisecond)
	defer cancel()
	_, err := c.Publish(short, "/jobs/7", tidewire.Message{Value: tidewire.Text("given up")})
	if !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, tidewire.ErrUncertain) {
		t.Fatalf("the publish that gave up in the queue: %v", err)
	}
	isOpen.Store(true)
	if _, err := c.Publish(deadline(t), "/jobs/7", tidewire.Message{Value: tidewire.JSON(9)}); err != nil {
		t.Fatal(err)
	}
	if err := c.Close(); err != nil {
		t.Fatal(err)
	}
	records := cl.Records()
	if len(records) != 10 {
		t.Fatalf("%d records, want 10", len(records))
	}
	for i, r := range records {
		if want := fmt.Sprintf(`"data":%d`, i); string(r.Value) != want {
			t.Fatalf("%s, want %s", r.Value, want)
		}
	}
}

// Close waits for the answers, also of publishes that are queued behind another, so it reports no written one as lost.
func TestCloseWaitsForAnswers(t *testing.T) {
	play(t, `client {"nodes":["n1"]}
app pub a /jobs/7 {"data":1,"mid":"a"}
app pub b /jobs/7 {"data":2,"mid":"b"}
n1 accept
n1 welcome
n1 > {"op":"pub","id":"$1","subject":"/jobs/7","data":1,"mid":"a","sent":"$_"}
app begins close z
wait 900
n1 < {"op":"acked","id":"$1","partition":0,"offset":1}
n1 > {"op":"pub","id":"$2","subject":"/jobs/7","data":2,"mid":"b","sent":"$_"}
n1 < {"op":"acked","id":"$2","partition":0,"offset":2}
a acked {}
b acked {}
z ended {"error":"<nil>"}`)
}
