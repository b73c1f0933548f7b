package wsedge_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
)

// A oneWorkerDecider takes 100 ms for each question in turn, also for one whose caller has given up after 2 s.
type oneWorkerDecider struct {
	mu         sync.Mutex
	busyUntil  time.Time
	open, most int
}

func (d *oneWorkerDecider) Decide(context.Context, auth.Question) (auth.Decision, error) {
	const timeout = 2 * time.Second
	d.mu.Lock()
	takes := max(0, time.Until(d.busyUntil)) + 100*time.Millisecond
	d.busyUntil = time.Now().Add(takes)
	d.open++
	d.most = max(d.most, d.open)
	d.mu.Unlock()
	time.Sleep(min(takes, timeout))
	d.mu.Lock()
	defer d.mu.Unlock()
	d.open--
	if takes > timeout {
		return auth.Decision{}, fmt.Errorf("ask: %w", context.DeadlineExceeded)
	}
	return auth.Decision{Allow: true, For: time.Hour, Timely: true}, nil
}

// takeMost returns how many questions were open at once since the last call.
func (d *oneWorkerDecider) takeMost() (most int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	most, d.most = d.most, 0
	return most
}

// subscribeWithRetries returns when n subscriptions have started, or after a minute.
func subscribeWithRetries(c *edgetest.Client, n int) {
	sub := func(id uint64) { c.Send(`{"op":"sub","id":%d,"subject":"/one/row%[1]d"}`, id) }
	for id := range n {
		sub(uint64(id + 1))
	}
	var retries sync.WaitGroup
	defer retries.Wait()
	for began := time.Now(); n > 0 && time.Since(began) < time.Minute; {
		switch m := c.Next(); m.Op {
		case "subbed":
			n--
		case "error":
			retries.Go(func() {
				time.Sleep(time.Duration(m.RetryMS) * time.Millisecond)
				sub(m.ID)
			})
		}
	}
}

// Early questions time out in the webhook's queue. The clients' retries used to fill that queue again, for good.
func TestWebhookWithOneWorkerRecoversFromEarlyQuestions(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		d := new(oneWorkerDecider)
		e, a := edgetest.NewWithAuth(t, cache.Config{}, func(c *wsedge.Config) { c.Decider = d })
		a.Give(t, "anna", "anna", 0, "/one/*")
		var clients sync.WaitGroup
		began := time.Now()
		for range 3 {
			c := e.DialAs("anna")
			clients.Go(func() { subscribeWithRetries(c, 30) })
		}
		clients.Wait()
		if took := time.Since(began); took > 15*time.Second {
			t.Fatalf("90 subscriptions took %v", took)
		}
		time.Sleep(time.Second)
		d.takeMost()
		subscribeWithRetries(e.DialAs("anna"), 10)
		if most := d.takeMost(); most != 10 {
			t.Errorf("after no op has waited, %d of 10 questions were open at once", most)
		}
	})
}

// A lone queue has no question open between two of its ops, which must not count as the end of the wait.
func TestTimeoutOfAnHTTPRequestStopsEarlyQuestions(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		d := &oneWorkerDecider{busyUntil: time.Now().Add(2500 * time.Millisecond)}
		e := edgetest.New(t, cache.Config{}, func(c *wsedge.Config) { c.Decider = d })
		var request sync.WaitGroup
		request.Go(func() { e.Get("/history/one/k") })
		c := e.Dial()
		time.Sleep(time.Second)
		c.Send(`{"op":"sub","subject":"/one/first"}`)
		request.Wait()
		d.takeMost()
		subscribeWithRetries(c, 10)
		if most := d.takeMost(); most != 1 {
			t.Errorf("%d questions were open at once", most)
		}
	})
}

// A busyNode has a sub that waits for the Decider until the test ends, so that some op always waits. One other
// question has timed out. All further ones get the answer after 600 ms.
type busyNode struct {
	*edgetest.Edge
	answer auth.Decision
	err    error
	ended  chan struct{}

	mu         sync.Mutex
	open, most int
}

func startBusyNode(t *testing.T, answer auth.Decision, err error) *busyNode {
	n := &busyNode{answer: answer, err: err, ended: make(chan struct{})}
	n.Edge = edgetest.New(t, cache.Config{}, func(c *wsedge.Config) { c.Decider = n })
	n.Dial().Send(`{"op":"sub","subject":"/one/waits"}`)
	t.Cleanup(func() { close(n.ended) })
	time.Sleep(time.Second)
	n.Get("/history/one/hangs")
	return n
}

func (n *busyNode) Decide(_ context.Context, q auth.Question) (auth.Decision, error) {
	switch q.Subject {
	case "/one/waits":
		<-n.ended
		return auth.Decision{}, nil
	case "/one/hangs":
		return auth.Decision{}, fmt.Errorf("ask: %w", context.DeadlineExceeded)
	}
	n.mu.Lock()
	n.open++
	n.most = max(n.most, n.open)
	n.mu.Unlock()
	time.Sleep(600 * time.Millisecond)
	n.mu.Lock()
	defer n.mu.Unlock()
	n.open--
	return n.answer, n.err
}

// openScreen sends six subs, and returns how many of their questions were open at once.
func (n *busyNode) openScreen() (most int) {
	c := n.Dial()
	for row := range 6 {
		c.Send(`{"op":"sub","id":%d,"subject":"/one/row%[1]d"}`, row+1)
	}
	for answered := 0; answered < 6; {
		if op := c.Next().Op; op == "subbed" || op == "error" {
			answered++
		}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	most, n.most = n.most, 0
	return most
}

func TestOnlyTimelyAnswersBringEarlyQuestionsBackWhileOpsWait(t *testing.T) {
	for name, c := range map[string]struct {
		answer auth.Decision
		err    error
		counts int // This is 1 if the answers are timely ones of the webhook.
	}{
		"permissions":    {auth.Decision{Allow: true, For: time.Hour, Timely: true}, nil, 1},
		"denials":        {auth.Decision{For: time.Hour, Timely: true}, nil, 1},
		"late answers":   {auth.Decision{Allow: true, For: time.Hour, Late: true}, nil, 0},
		"cached answers": {auth.Decision{Allow: true, For: time.Hour}, nil, 0},
		"errors":         {auth.Decision{}, errors.New("status 500"), 0},
	} {
		t.Run(name, func(t *testing.T) {
			simnet.Bubble(t, func(t *testing.T) {
				n := startBusyNode(t, c.answer, c.err)
				for answers := 0; answers < 60; answers += 6 {
					low, high := 1+c.counts*answers/10, 1+c.counts*(answers+5)/10
					if most := n.openScreen(); most < low || most > high {
						t.Errorf("after %d answers, %d questions were open at once, want %d to %d", answers, most, low, high)
					}
				}
			})
		})
	}
}

// The limit rises until the webhook is overloaded again. That must cost only a small part of its work.
func TestWebhookWithOneWorkerKeepsUpWhileEarlyQuestionsReturn(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e, a := edgetest.NewWithAuth(t, cache.Config{}, func(c *wsedge.Config) { c.Decider = new(oneWorkerDecider) })
		var clients sync.WaitGroup
		began := time.Now()
		for _, user := range []string{"anna", "ben", "eva", "tom", "zoe"} {
			a.Give(t, user, user, 0, "/one/*")
			c := e.DialAs(user)
			clients.Go(func() { subscribeWithRetries(c, 90) })
		}
		clients.Wait()
		if took := time.Since(began); took > 54*time.Second { // The time is virtual, and the answers alone take 45 s.
			t.Errorf("450 subscriptions took %v", took)
		}
	})
}

// The second sub's early permission has 100 ms left at its turn, which is less than its renewal takes.
func TestEarlyPermissionThatIsDueIsAskedAgain(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := edgetest.New(t, cache.Config{}, func(c *wsedge.Config) {
			c.Decider = deciderFunc(func(q auth.Question) auth.Decision {
				if q.Subject == "/one/slow" {
					time.Sleep(5200 * time.Millisecond)
					return auth.Decision{Allow: true, For: time.Hour}
				}
				time.Sleep(300 * time.Millisecond)
				return auth.Decision{Allow: true, For: 5 * time.Second}
			})
		})
		c := e.Dial()
		c.Send(`{"op":"sub","subject":"/one/slow"}`)
		c.Send(`{"op":"sub","subject":"/one/k"}`)
		time.Sleep(8 * time.Second)
		c.Send(`{"op":"ping"}`)
		for m := c.Next(); m.Op != "pong"; m = c.Next() {
			if m.Op != "subbed" && m.Op != "live" {
				t.Errorf("the client got %s", m.Raw)
			}
		}
	})
}

type deciderFunc func(auth.Question) auth.Decision

func (f deciderFunc) Decide(_ context.Context, q auth.Question) (auth.Decision, error) {
	return f(q), nil
}
