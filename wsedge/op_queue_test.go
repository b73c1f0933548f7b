package wsedge_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/coder/websocket"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
)

// A laggingDecider takes 100 ms for a question, and denies ben all. For subjects with "hangs" it fails after 2 s.
type laggingDecider struct {
	mu                sync.Mutex
	open, most, asked int
}

func (d *laggingDecider) Decide(_ context.Context, q auth.Question) (auth.Decision, error) {
	d.mu.Lock()
	d.open++
	d.most, d.asked = max(d.most, d.open), d.asked+1
	d.mu.Unlock()
	defer func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.open--
	}()
	if strings.Contains(q.Subject, "hangs") {
		time.Sleep(2 * time.Second)
		return auth.Decision{}, errors.New("timeout")
	}
	time.Sleep(100 * time.Millisecond)
	return auth.Decision{Allow: q.User != "ben", For: time.Hour}, nil
}

func (d *laggingDecider) counts() (most, asked int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.most, d.asked
}

func newWithLaggingDecider(t *testing.T) (*edgetest.Edge, *laggingDecider) {
	d := new(laggingDecider)
	e, a := edgetest.NewWithAuth(t, cache.Config{}, func(c *wsedge.Config) { c.Decider = d })
	a.Give(t, "anna", "anna", 0, "/one/*", "pub:/one/*")
	a.Give(t, "ben", "ben", 0, "/one/*")
	return e, d
}

func nextAnswer(c *edgetest.Client) (id int, result string) {
	for {
		m := c.Next()
		if m.ID != 0 {
			return int(m.ID), m.Op + m.Code
		}
	}
}

// The times are virtual. The subs arrive one by one, so most arrive while the session waits for an answer.
func TestQuestionsStartEarlyAndOpsStayInOrder(t *testing.T) {
	for _, c := range []struct {
		subject, answer string
		subs, most      int
		within          time.Duration
	}{
		{"/one/row%d", "subbed", 60, 16, time.Second},
		{"/one/hangs%d", "errorforbidden", 8, 9, 2500 * time.Millisecond},
		{"/one/hangs", "errorforbidden", 8, 3, 2500 * time.Millisecond},
	} {
		simnet.Bubble(t, func(t *testing.T) {
			e, d := newWithLaggingDecider(t)
			client, began := e.DialAs("anna"), time.Now()
			for id := 1; id <= c.subs; id++ {
				subject := strings.Replace(c.subject, "%d", fmt.Sprint(id), 1)
				client.Send(`{"op":"sub","id":%d,"subject":%q}`, id, subject)
				time.Sleep(time.Millisecond)
			}
			client.Send(`{"op":"pub","id":%d,"subject":"/one/chat","data":1}`, c.subs+1)
			for want := 1; want <= c.subs; want++ {
				if id, answer := nextAnswer(client); id != want || answer != c.answer {
					t.Fatalf("%s: answer %d is %s for op %d", c.subject, want, answer, id)
				}
			}
			_, answer := nextAnswer(client)
			if most, _ := d.counts(); answer != "acked" || time.Since(began) > c.within || most > c.most {
				t.Errorf("%s: %s after %v, with %d questions at once", c.subject, answer, time.Since(began), most)
			}
		})
	}
}

// The sub after the token is ben's, so an answer that was given for anna must not allow it.
func TestNoQuestionStartsPastAnAuth(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e, d := newWithLaggingDecider(t)
		c := e.DialAs("anna")
		c.Send(`{"op":"sub","id":1,"subject":"/one/hangs"}`)
		c.Send(`{"op":"auth","id":2,"token":"ben"}`)
		c.Send(`{"op":"sub","id":3,"subject":"/one/secret"}`)
		time.Sleep(time.Second)
		if _, asked := d.counts(); asked != 1 {
			t.Errorf("%d questions were asked before the token", asked)
		}
		for i, want := range []string{"errorforbidden", "authed", "errorforbidden"} {
			if id, answer := nextAnswer(c); id != i+1 || answer != want {
				t.Errorf("answer %d is %s for op %d", i+1, answer, id)
			}
		}
	})
}

func TestQueuedPublishIsWrittenAfterItsClientHasClosed(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e, _ := newWithLaggingDecider(t)
		written := make(chan struct{}, 1)
		e.Node.OnPublish = func(bridge.PublishRequest) (bridge.PublishResult, error) {
			written <- struct{}{}
			return bridge.PublishResult{}, nil
		}
		c := e.DialAs("anna")
		c.Send(`{"op":"sub","id":1,"subject":"/one/hangs"}`)
		c.Send(`{"op":"pub","id":2,"subject":"/one/chat","data":1}`)
		_ = c.WS.Close(websocket.StatusNormalClosure, "")
		if time.Sleep(5 * time.Second); len(written) == 0 {
			t.Error("the publish was dropped")
		}
	})
}

func TestEarlyQuestionsOfACrowdAreBounded(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		const clients, subs, early = 10, 20, 32
		e, d := newWithLaggingDecider(t)
		for range clients {
			c := e.DialAs("anna")
			for id := range subs {
				c.Send(`{"op":"sub","subject":"/one/%d"}`, id)
			}
		}
		time.Sleep(2 * time.Second)
		if most, asked := d.counts(); most > clients+early || asked != clients*subs {
			t.Errorf("%d questions, %d of them at once", asked, most)
		}
	})
}

// The reader must stop at a full queue, so the question of the last op cannot start while the first one hangs.
func TestQueueOfOpsIsBounded(t *testing.T) {
	for ops, op := range map[int]string{
		64: `{"op":"ping"}`,
		2:  `{"op":"pub","subject":"/forbidden/k","data":"` + strings.Repeat("x", 40<<10) + `"}`,
	} {
		simnet.Bubble(t, func(t *testing.T) {
			e, d := newWithLaggingDecider(t)
			c := e.DialAs("anna")
			c.Send(`{"op":"sub","subject":"/one/hangs"}`)
			for range ops {
				c.Send("%s", op)
			}
			c.Send(`{"op":"sub","id":1,"subject":"/one/last"}`)
			time.Sleep(time.Second)
			_, asked := d.counts()
			if _, answer := nextAnswer(c); asked != 1 || answer != "subbed" {
				t.Errorf("behind %d ops: %s, with %d questions in the first second", ops, answer, asked)
			}
		})
	}
}

// The answer about the publish is there long before the turn of the sub.
func TestQueuedSubGetsThePublishBehindIt(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e, _ := newWithLaggingDecider(t)
		c := e.DialAs("anna")
		c.Send(`{"op":"sub","subject":"/one/hangs"}`)
		c.Send(`{"op":"sub","subject":"/one/chat"}`)
		c.Send(`{"op":"pub","subject":"/one/chat","data":1}`)
		m := c.Next()
		for m.Op != "msg" {
			m = c.Next()
		}
		if m.Subject != "/one/chat" {
			t.Errorf("the record is %s", m.Raw)
		}
	})
}

func TestQueuedOpNeedsItsRuleWhenItsTurnComes(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := newTeamEdge(t, func(c *wsedge.Config) { c.Decider = new(laggingDecider) })
		sdk := e.DialSDK(false, edgetest.Bearer("anna").HTTPHeader)
		sdk.Call(`"connect":{}`)
		sdk.Send(`"subscribe":{"channel":"/orders/2/hangs"}`, `"rpc":{"method":"partitions","data":{"subject":"/orders/1/*"}}`,
			`"history":{"channel":"/orders/1/a","limit":1}`, `"subscribe":{"channel":"/orders/1/a"}`)
		time.Sleep(time.Second)
		e.remove()
		sdk.Next()
		for range 3 {
			if reply := sdk.Next(); reply.Error == nil {
				t.Errorf("a removed member has got %v", reply)
			}
		}
	})
}

// A joiningDecider denies subs until hasJoined is set. It caches denials as the webhook's client does.
type joiningDecider struct {
	hasJoined atomic.Bool
	denied    sync.Map
}

func (d *joiningDecider) Decide(_ context.Context, q auth.Question) (auth.Decision, error) {
	_, wasDenied := d.denied.Load(q.Subject)
	allow := q.Action == auth.ActionPub || d.hasJoined.Load() && !wasDenied
	if !allow && !q.Tentative {
		d.denied.Store(q.Subject, true)
	}
	time.Sleep(100 * time.Millisecond)
	return auth.Decision{Allow: allow, For: time.Hour}, nil
}

// The subs' questions start before the publish is written, so their first answers are denials.
func TestEarlierPublishCanChangeTheDecidersAnswer(t *testing.T) {
	for writeTakes, want := range map[time.Duration]string{50 * time.Millisecond: "subbed", 5 * time.Second: "errorforbidden"} {
		simnet.Bubble(t, func(t *testing.T) {
			d := new(joiningDecider)
			e, a := edgetest.NewWithAuth(t, cache.Config{}, func(c *wsedge.Config) { c.Decider = d })
			a.Give(t, "anna", "anna", 0, "/one/*", "pub:/one/*")
			e.Node.OnPublish = func(bridge.PublishRequest) (bridge.PublishResult, error) {
				time.Sleep(writeTakes)
				d.hasJoined.Store(true)
				return bridge.PublishResult{}, nil
			}
			c, began := e.DialAs("anna"), time.Now()
			c.Send(`{"op":"pub","subject":"/one/join","data":1}`)
			for id := 1; id <= 3; id++ {
				c.Send(`{"op":"sub","id":%d,"subject":"/one/room%[1]d"}`, id)
			}
			for range 3 {
				if id, answer := nextAnswer(c); answer != want || time.Since(began) > 2*time.Second {
					t.Errorf("behind a write of %v, sub %d got %s after %v", writeTakes, id, answer, time.Since(began))
				}
			}
		})
	}
}

// No client may publish to a rule's table, so a publish that an open transaction hides must delay no refusal.
func TestRefusalByARuleWaitsForNoPublish(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := newTeamEdge(t, func(c *wsedge.Config) { c.Decider = new(laggingDecider) })
		e.Node.OnUnapplied = func(string, []byte) func(context.Context) bool {
			return func(ctx context.Context) bool {
				<-ctx.Done()
				return false
			}
		}
		c, began := e.DialAs("anna"), time.Now()
		c.Send(`{"op":"pub","subject":"/orders/1/join","data":1}`)
		c.Send(`{"op":"sub","id":1,"subject":"/orders/3/*"}`)
		if _, answer := nextAnswer(c); answer != "errorforbidden" || time.Since(began) > 500*time.Millisecond {
			t.Errorf("the answer is %s after %v", answer, time.Since(began))
		}
	})
}

// The second sub is refused without its answer, so its question is still open when the queue is empty.
func TestOpenQuestionServesNoOtherToken(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e, _ := newWithLaggingDecider(t)
		c := e.DialAs("anna")
		c.Send(`{"op":"sub","id":1,"subject":"/one/secret"}`)
		nextAnswer(c)
		c.Send(`{"op":"sub","id":2,"subject":"/one/other"}`)
		time.Sleep(50 * time.Millisecond)
		c.Send(`{"op":"sub","id":3,"subject":"/one/secret"}`)
		c.Send(`{"op":"unsub","id":4,"subject":"/one/secret"}`)
		c.Send(`{"op":"unsub","id":5,"subject":"/one/other"}`)
		c.Send(`{"op":"auth","id":6,"token":"ben"}`)
		c.Send(`{"op":"sub","id":7,"subject":"/one/secret"}`)
		for i, want := range []string{"subbed", "erroralready_subscribed", "unsubbed", "unsubbed", "authed", "errorforbidden"} {
			if id, answer := nextAnswer(c); id != i+2 || answer != want {
				t.Errorf("op %d got %s, want %s for op %d", id, answer, want, i+2)
			}
		}
		time.Sleep(time.Second)
	})
}
