package wsedge_test

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
	"github.com/tidewire/tidewire/wsedge/rights"
)

// How a subscription to /one/a ends if the decider says no, and if it says nothing.
const (
	refusedA   = `{"op":"unsubbed","subject":"/one/a","reason":"forbidden"}`
	suspendedA = `{"op":"unsubbed","subject":"/one/a","reason":"forbidden","retry_ms":1000}`
)

func yesTo(life time.Duration, subjects ...string) func(auth.Question) (auth.Decision, error) {
	return func(q auth.Question) (auth.Decision, error) {
		for _, s := range subjects {
			if q.Subject == s {
				return auth.Decision{Allow: true, For: life}, nil
			}
		}
		return auth.Decision{For: life}, nil
	}
}

// The decider is asked only about what the token's rights allow. If the token says nothing about
// rights, the decider alone decides. If it does not answer, the client is refused, and may try
// again.
func TestDecider(t *testing.T) {
	e, a, d := edgetest.NewWithDecider(t, nil)
	a.Give(t, "some", "alice", 0, "/one/*", "pub:/one/*")
	a.Give(t, "silent", "bob", 0)
	a.Tokens["silent"].NoRightsClaim = true
	a.Tokens["silent"].Claims = []byte(`{"sub":"bob"}`)
	d.Says(yesTo(time.Hour, "/one/a", "/one/*", "/prices/a"))
	try := func(c *edgetest.Client, op, want string) {
		t.Helper()
		c.Send("%s", op)
		m := c.Next()
		for m.ID != 1 {
			m = c.Next()
		}
		if m.Op != want && m.Code != want {
			t.Errorf("%s was answered %s", op, m.Raw)
		}
	}
	c := e.DialAs("some")
	try(c, `{"op":"sub","id":1,"subject":"/one/a"}`, "subbed")
	try(c, `{"op":"sub","id":1,"subject":"/one/b"}`, "forbidden")
	try(c, `{"op":"pub","id":1,"subject":"/one/a","text":"x"}`, "acked")
	try(c, `{"op":"pub","id":1,"subject":"/one/b","text":"x"}`, "forbidden")
	before := len(d.Questions())
	try(c, `{"op":"sub","id":1,"subject":"/prices/a"}`, "forbidden") // the token does not allow it
	if len(d.Questions()) != before {
		t.Error("asked about what the token does not allow")
	}
	c = e.DialAs("silent")
	try(c, `{"op":"sub","id":1,"subject":"/prices/a"}`, "subbed")
	try(c, `{"op":"sub","id":1,"subject":"/prices/b"}`, "forbidden")
	if q := d.Questions()[before]; q.User != "bob" || q.Session == "" || q.Action != "sub" || q.Subject != "/prices/a" || string(q.Claims) != `{"sub":"bob"}` || q.Fresh {
		t.Errorf("asked %+v", q)
	}
	d.Says(edgetest.Unanswered)
	c.Send(`{"op":"sub","id":1,"subject":"/one/a"}`)
	if m := c.Next(); m.Code != "forbidden" || m.RetryMS <= 0 {
		for m.ID != 1 {
			m = c.Next()
		}
		if m.Code != "forbidden" || m.RetryMS <= 0 {
			t.Errorf("answered %s", m.Raw)
		}
	}
	for path, want := range map[string]int{"POST /publish/one/a": 503, "GET /history/one/a": 503, "GET /state?subject=/one/a": 503, "GET /sse?subject=/one/a": 503} {
		method, path, _ := strings.Cut(path, " ")
		if resp, body := e.RequestAs(method, path, "some", ""); resp.StatusCode != want {
			t.Errorf("%s: %d %s", path, resp.StatusCode, body)
		}
	}
	d.Says(yesTo(time.Hour, "/one/a"))
	for path, want := range map[string]int{"POST /publish/one/a": 200, "GET /history/one/a": 200, "GET /history/one/b": 403, "POST /publish/one/b": 403} {
		method, path, _ := strings.Cut(path, " ")
		if resp, body := e.RequestAs(method, path, "some", ""); resp.StatusCode != want {
			t.Errorf("%s: %d %s", path, resp.StatusCode, body)
		}
	}
}

// Without authentication the decider alone decides.
func TestDeciderAlone(t *testing.T) {
	e, _, d := edgetest.NewWithDecider(t, func(c *wsedge.Config) { c.Auth = nil })
	d.Says(yesTo(time.Hour, "/one/a"))
	c := e.DialRaw(nil)
	if m := c.Next(); m.Auth != "none" {
		t.Errorf("welcome says %s", m.Raw)
	}
	for _, try := range []struct{ op, want string }{
		{`{"op":"sub","id":1,"subject":"/one/a"}`, "subbed"}, {`{"op":"sub","id":1,"subject":"/one/b"}`, "forbidden"},
		{`{"op":"unsub","id":1,"subject":"/one/b"}`, "not_subscribed"}, {`{"op":"auth","id":1,"token":"x"}`, "authed"},
	} {
		c.Send("%s", try.op)
		m := c.Next()
		for m.ID != 1 {
			m = c.Next()
		}
		if m.Op != try.want && m.Code != try.want {
			t.Errorf("%s was answered %s", try.op, m.Raw)
		}
	}
}

// The decider is asked about subjects, even if an SDK's channel is only one partition of a subject.
func TestDeciderIsAskedAboutSubjects(t *testing.T) {
	e, a, d := edgetest.NewWithDecider(t, edgetest.ForSDKs)
	a.Give(t, "t", "alice", 0, "/prices/*")
	d.Says(yesTo(time.Hour, "/prices/*"))
	c := e.DialSDK(false, nil)
	for _, command := range []string{
		`"connect":{"token":"t"}`, `"history":{"channel":"3:/prices/*","limit":1}`, `"subscribe":{"channel":"3:/prices/*"}`, `"refresh":{"token":"t"}`,
	} {
		if r := c.Call(command); r.Error != nil {
			t.Errorf("%s: %v", command, r)
		}
	}
	questions := d.Questions()
	for _, q := range questions {
		if q.Subject != "/prices/*" {
			t.Errorf("asked about %s", q.Subject)
		}
	}
	if len(questions) != 3 {
		t.Errorf("%d questions, want one for each command but connect", len(questions))
	}
}

// A grant is limited in time. The decider is asked again before the grant ends, and unless it
// allows the subscription again, the subscription ends.
func TestDeciderIsAskedAgain(t *testing.T) {
	for how, then := range map[string]func(auth.Question) (auth.Decision, error){
		"no":       yesTo(time.Hour),
		"no reply": edgetest.Unanswered,
	} {
		t.Run(how, func(t *testing.T) { simnet.Bubble(t, func(t *testing.T) { testAskedAgain(t, how, then) }) })
	}
}

func testAskedAgain(t *testing.T, how string, then func(auth.Question) (auth.Decision, error)) {
	e, a, d := edgetest.NewWithDecider(t, nil)
	a.Give(t, "t", "alice", 0, "/one/*", "/prices/*")
	d.Says(yesTo(3*time.Second, "/one/a", "/prices/*"))
	c := e.DialAs("t")
	stream := e.SourceRaw("GET /sse?subject=/one/a HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer t\r\n\r\n", 0)
	var ops []string
	var streaming sync.WaitGroup
	streaming.Go(func() {
		for {
			ev, err := stream.Read()
			if err != nil {
				return
			}
			ops = append(ops, ev.Name+ev.Reason)
		}
	})
	c.Send(`{"op":"sub","subject":"/one/a"}` + "\n" + `{"op":"sub","subject":"/prices/*"}`)
	for range 4 { // subbed and live, of each
		c.Next()
	}
	again := func() (n int) {
		for _, q := range d.Questions() {
			if q.Fresh {
				n++
			}
		}
		return n
	}
	edgetest.Until(t, "all to be asked about again", func() bool { return again() >= 3 })
	e.Node.Put("one", 0, []byte("a"), edgetest.Value(1))
	if m := c.Next(); m.Op != "msg" {
		t.Fatalf("got %s", m.Raw)
	}
	prices := yesTo(time.Hour, "/prices/*")
	noes := 0 // guarded by the decider's mutex
	d.Says(func(q auth.Question) (auth.Decision, error) {
		if q.Subject == "/one/a" {
			noes++
			return then(q)
		}
		return prices(q)
	})
	end, events := refusedA, "subbed live msg unsubbedforbidden byeforbidden"
	if how == "no reply" {
		end, events = suspendedA, "subbed live msg byeunavailable"
	}
	c.Expect(end)
	streaming.Wait()
	if got := strings.Join(ops, " "); got != events {
		t.Errorf("the stream: %s", got)
	}
	e.Node.Put("one", 0, []byte("a"), edgetest.Value(2))
	e.Node.Put("prices", 0, []byte("a"), edgetest.Value(3))
	if m := c.Next(); m.Op != "msg" || m.Subject != "/prices/a" {
		t.Errorf("got %s", m.Raw)
	}
	d.Says(edgetest.Unanswered)   // nobody counts any more
	if how == "no" && noes != 2 { // to the WebSocket and to the stream
		t.Errorf("said no %d times", noes)
	}
}

// If the decider does not answer any more, a subscription ends with its grant, not at the next
// question after that.
func TestGrantEndsInTime(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		const life = time.Second
		e, a, d := edgetest.NewWithDecider(t, nil)
		a.Give(t, "t", "alice", 0, "/one/*")
		d.Says(yesTo(life, "/one/a"))
		c := e.DialAs("t")
		began := time.Now()
		c.Send(`{"op":"sub","subject":"/one/a"}`)
		c.Next() // subbed
		c.Next() // live
		d.Says(edgetest.Unanswered)
		c.Expect(suspendedA)
		if lasted := time.Since(began); lasted > life+100*time.Millisecond {
			t.Errorf("a grant for %v lasted %v", life, lasted)
		}
	})
}

// When a client shows another token, the decider is asked again about all its subscriptions.
func TestDeciderAndAnotherToken(t *testing.T) {
	e, a, d := edgetest.NewWithDecider(t, nil)
	a.Give(t, "t1", "alice", 0, "/one/*")
	a.Give(t, "t2", "bob", 0, "/one/*")
	d.Says(func(q auth.Question) (auth.Decision, error) {
		return auth.Decision{Allow: q.User == "alice" || q.Subject == "/one/b", For: time.Hour}, nil
	})
	c := e.DialAs("t1")
	c.Send(`{"op":"sub","subject":"/one/a"}` + "\n" + `{"op":"sub","subject":"/one/b"}`)
	for range 4 {
		c.Next()
	}
	c.Send(`{"op":"auth","id":1,"token":"t2"}`)
	c.Expect(`{"op":"authed","id":1,"expires":null,"user":"bob"}`)
	c.Expect(`{"op":"unsubbed","subject":"/one/a","reason":"forbidden"}`)
	e.Node.Put("one", 0, []byte("a"), edgetest.Value(1))
	e.Node.Put("one", 0, []byte("b"), edgetest.Value(2))
	if m := c.Next(); m.Op != "msg" || m.Subject != "/one/b" {
		t.Errorf("got %s", m.Raw)
	}
	d.Says(edgetest.Unanswered)
	c.Send(`{"op":"auth","id":2,"token":"t1"}`)
	c.Expect(`{"op":"authed","id":2,"expires":null,"user":"alice"}`)
	c.Expect(`{"op":"unsubbed","subject":"/one/b","reason":"forbidden","retry_ms":1000}`)
}

// A client renews its token while the decider does not answer. It keeps its subscription, and the
// question is repeated, until there is an answer or the old token or grant would have ended. A
// token of another user ends the subscription at once.
func TestAnotherTokenWithoutAnAnswer(t *testing.T) {
	for _, test := range []struct {
		name, user string
		then       func(auth.Question) (auth.Decision, error)
		lasts      time.Duration
		end        string
	}{
		{"answered with no", "alice", yesTo(time.Hour), rights.RetryPause, refusedA},
		{"never answered", "alice", edgetest.Unanswered, 10 * time.Second, suspendedA},
		{"of somebody else", "bob", edgetest.Unanswered, 0, suspendedA},
	} {
		t.Run(test.name, func(t *testing.T) {
			simnet.Bubble(t, func(t *testing.T) {
				e, a, d := edgetest.NewWithDecider(t, nil)
				a.Give(t, "t1", "alice", 10*time.Second, "/one/*")
				a.Give(t, "t2", test.user, time.Hour, "/one/*")
				d.Says(yesTo(time.Hour, "/one/a"))
				c := e.DialAs("t1")
				c.Send(`{"op":"sub","subject":"/one/a"}`)
				c.Next() // subbed
				c.Next() // live
				d.Says(edgetest.Unanswered)
				began := time.Now()
				c.Send(`{"op":"auth","id":1,"token":"t2"}`)
				if m := c.Next(); m.Op != "authed" {
					t.Fatalf("got %s", m.Raw)
				}
				if test.lasts > 0 {
					e.Node.Put("one", 0, []byte("a"), edgetest.Value(1))
					if m := c.Next(); m.Op != "msg" {
						t.Fatalf("got %s", m.Raw)
					}
				}
				d.Says(test.then)
				c.Expect(test.end)
				if lasted := time.Since(began); lasted < test.lasts-100*time.Millisecond || lasted > test.lasts+100*time.Millisecond {
					t.Errorf("the subscription lasted %v, want %v", lasted, test.lasts)
				}
			})
		})
	}
}

// A user who logs in while the webhook does not answer keeps the subscriptions that need no token.
func TestLoginWithoutAnAnswer(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e, a, d := edgetest.NewWithDecider(t, func(c *wsedge.Config) { c.Anonymous = edgetest.RightsOf(t, "/one/*") })
		a.Give(t, "t1", "alice", 0, "/one/*")
		d.Says(yesTo(time.Hour, "/one/a"))
		c := e.Dial()
		c.Send(`{"op":"sub","subject":"/one/a"}`)
		c.Next() // subbed
		c.Next() // live
		d.Says(edgetest.Unanswered)
		c.Send(`{"op":"auth","id":1,"token":"t1"}`)
		if m := c.Next(); m.Op != "authed" {
			t.Fatalf("got %s", m.Raw)
		}
		e.Node.Put("one", 0, []byte("a"), edgetest.Value(1))
		if m := c.Next(); m.Op != "msg" {
			t.Fatalf("got %s", m.Raw)
		}
	})
}

// The decider is not asked about what a limit refuses anyway, so clients that exceed their limits
// cause no questions.
func TestDeciderIsAskedWithinLimits(t *testing.T) {
	e, a, d := edgetest.NewWithDecider(t, func(c *wsedge.Config) {
		c.Limits.SessionPublishes, c.Limits.UserPublishes, c.Limits.Subscriptions = 1, 2, 1
	})
	a.Give(t, "t", "alice", 0, "/one/*", "pub:/one/*")
	d.Says(func(auth.Question) (auth.Decision, error) { return auth.Decision{Allow: true, For: time.Hour}, nil })
	asked := func(subject string) bool {
		for _, q := range d.Questions() {
			if q.Subject == subject {
				return true
			}
		}
		return false
	}
	c := e.DialAs("t")
	c.Send(`{"op":"sub","id":1,"subject":"/one/first"}` + "\n" + `{"op":"sub","id":2,"subject":"/one/second"}`)
	for m := c.Next(); m.ID != 2; m = c.Next() {
	}
	if !asked("/one/first") || asked("/one/second") {
		t.Error("asked about a subscription over the limit")
	}
	publish := func(subject string) (refused bool) {
		c.Send(`{"op":"pub","id":3,"subject":%q,"text":"x"}`, subject)
		m := c.Next()
		return m.Code == "rate_limited"
	}
	for i := 0; ; i++ {
		if subject := fmt.Sprint("/one/", i); publish(subject) {
			if asked(subject) {
				t.Error("asked about a publish over the limit")
			}
			break
		}
	}
	for i := 0; ; i++ {
		subject := fmt.Sprint("/one/http-", i)
		if resp, _ := e.RequestAs("POST", "/publish"+subject, "t", "x"); resp.StatusCode == 429 {
			if asked(subject) {
				t.Error("asked about a publish over HTTP over the limit")
			}
			break
		}
	}
}

// A publish has waited for its turn, and the decider is asked about it again. If the token is
// revoked meanwhile, the publish is not written, whatever the decider answers.
func TestRevokedWhileTheDeciderIsAsked(t *testing.T) {
	var revoked atomic.Bool
	e, a, d := edgetest.NewWithDecider(t, func(c *wsedge.Config) { c.Revoked = func(*auth.Identity) bool { return revoked.Load() } })
	a.Give(t, "t", "alice", 0, "pub:/one/*")
	questions, yes := make(chan struct{}), make(chan struct{})
	d.Says(func(auth.Question) (auth.Decision, error) {
		questions <- struct{}{}
		<-yes
		return auth.Decision{Allow: true, For: time.Hour}, nil
	})
	written := false
	e.Node.OnPublish = func(bridge.PublishRequest) (bridge.PublishResult, error) {
		written = true
		return bridge.PublishResult{}, nil
	}
	c := e.DialAs("t")
	c.Send(`{"op":"pub","id":1,"subject":"/one/a","text":"x"}`)
	<-questions // when the publish came
	yes <- struct{}{}
	<-questions // when its turn came
	revoked.Store(true)
	e.Server.EndSessions(func(*auth.Identity) bool { return true })
	yes <- struct{}{}
	if code, bye := c.Closes(); code != 4001 || bye.Reason != "revoked" {
		t.Errorf("closed with %d after %s", code, bye.Raw)
	}
	edgetest.Until(t, "the session and its publish to end", func() bool { return e.Server.Stats().Connections == 0 && e.Server.Parts().Publisher.InFlight() == 0 })
	if written {
		t.Error("the publish was written")
	}
}

// A grant ends while its sub waits for the topic to be ready. The decider is asked again before
// anything is sent.
func TestDecisionThatIsOverBeforeTheSubscription(t *testing.T) {
	e, a, d := edgetest.NewWithDecider(t, nil)
	a.Give(t, "t", "alice", 0, "/one/*")
	filled := make(chan struct{})
	e.Node.Filling["one"] = filled
	const life = 30 * time.Millisecond
	d.Says(yesTo(life, "/one/*"))
	c := e.DialAs("t")
	c.Send(`{"op":"sub","id":1,"subject":"/one/*"}`)
	edgetest.Until(t, "the sub to wait for the topic", func() bool { e.Node.Lock(); defer e.Node.Unlock(); return e.Node.Waiting == 1 })
	over := mono.Milliseconds() + life.Milliseconds()
	edgetest.Until(t, "the grant to end", func() bool { return mono.Milliseconds() > over })
	d.Says(yesTo(time.Hour))
	close(filled)
	if m := c.Next(); m.Code != "forbidden" || m.ID != 1 {
		t.Errorf("got %s", m.Raw)
	}
}

// The same for a publish over HTTP whose grant ends before its body has come.
func TestDecisionThatIsOverBeforeTheBody(t *testing.T) {
	e, a, d := edgetest.NewWithDecider(t, nil)
	a.Give(t, "t", "alice", 0, "pub:/one/*")
	const life = 30 * time.Millisecond
	d.Says(yesTo(life, "/one/a"))
	conn := e.Connect()
	defer conn.Close()
	fmt.Fprint(conn, "POST /publish/one/a HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer t\r\nContent-Length: 1\r\n\r\n")
	edgetest.Until(t, "the question about the publish", func() bool { return len(d.Questions()) == 1 })
	over := mono.Milliseconds() + life.Milliseconds()
	edgetest.Until(t, "the grant to end", func() bool { return mono.Milliseconds() > over })
	d.Says(yesTo(time.Hour))
	fmt.Fprint(conn, "x")
	if resp, body := edgetest.ReadAnswer(t, conn); resp.StatusCode != 403 {
		t.Errorf("%d %s", resp.StatusCode, body)
	}
	if n := e.Node.Store.Log("one", 0).Bounds().Head.Seqno; n != 0 {
		t.Errorf("%d records were written", n)
	}
}

// A gatedDecider allows a subject once its channel is closed.
type gatedDecider map[string]chan struct{}

func (d gatedDecider) Decide(ctx context.Context, q auth.Question) (auth.Decision, error) {
	select {
	case <-d[q.Subject]:
		return auth.Decision{Allow: true, For: time.Hour}, nil
	case <-ctx.Done():
		return auth.Decision{}, ctx.Err()
	}
}

// The node may read a client's pongs only after it has carried out the ops before them. While these
// take long, the client must not count as dead.
func TestBusyWithASessionsOps(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		yes := gatedDecider{"/one/a": make(chan struct{}), "/one/b": make(chan struct{})}
		e := edgetest.New(t, cache.Config{}, func(c *wsedge.Config) { c.Decider, c.Heartbeat = yes, time.Second })
		c := e.DialByHand(0) // answers no pings: the node would not read the pongs
		wait := func(op string) edgetest.Message {
			for {
				if m, err := c.Message(); err != nil {
					t.Fatal(err)
				} else if m.Op == op {
					return m
				}
			}
		}
		c.Op(`{"op":"sub","id":1,"subject":"/one/a"}` + "\n" + `{"op":"sub","id":2,"subject":"/one/b"}`)
		for i, subject := range []string{"/one/a", "/one/b"} {
			for range 2 * wsedge.BeatsUntilDead {
				wait("hb")
			}
			close(yes[subject])
			if m := wait("subbed"); m.ID != uint64(i+1) {
				t.Fatalf("got %s", m.Raw)
			}
		}
		c.Op(`{"op":"ping","id":3}`)
		wait("pong")
	})
}

// countingDecider allows everything, and counts the questions that wait for an answer.
type countingDecider struct {
	now, most, all atomic.Int32
	on             chan struct{}
}

func (d *countingDecider) Decide(_ context.Context, q auth.Question) (auth.Decision, error) {
	if n := d.now.Add(1); n > d.most.Load() {
		d.most.Store(n)
	}
	defer d.now.Add(-1)
	d.all.Add(1)
	if q.User == "bob" {
		<-d.on
	}
	return auth.Decision{Allow: true, For: time.Hour}, nil
}

// A session asks the decider about several subscriptions at the same time. If all sessions together
// ask too many questions, it asks only one at a time.
func TestAskersAreBounded(t *testing.T) {
	for _, busy := range []bool{false, true} {
		t.Run(fmt.Sprintf("busy=%v", busy), func(t *testing.T) { testAskers(t, busy) })
	}
}

func testAskers(t *testing.T, busy bool) {
	d := &countingDecider{on: make(chan struct{})}
	e, a := edgetest.NewWithAuth(t, cache.Config{}, func(c *wsedge.Config) { c.Decider = d })
	defer close(d.on)
	a.Give(t, "a", "alice", 0, "/one/*")
	a.Give(t, "b", "bob", 0, "/one/*")
	c := e.DialAs("a")
	const subs = 2 * wsedge.Askers
	for i := range subs {
		c.Send(`{"op":"sub","subject":"/one/%d"}`, i)
	}
	edgetest.Until(t, "the subscriptions", func() bool { return e.Server.Stats().Subscriptions == subs })
	want := int32(wsedge.Askers)
	if busy { // other sessions ask
		e.Server.Parts().Askers.Acquire(wsedge.MaxAskers, wsedge.MaxAskers)
		want = 1
	}
	d.all.Store(0)
	d.most.Store(0)
	c.Send(`{"op":"auth","id":1,"token":"b"}`)
	edgetest.Until(t, "the questions", func() bool { return d.now.Load() == want })
	for range subs {
		d.on <- struct{}{}
	}
	for m := c.Next(); m.ID != 1; m = c.Next() {
	}
	if n := d.most.Load(); n != want || d.all.Load() != subs {
		t.Errorf("%d questions at the same time, want %d; %d in all", n, want, d.all.Load())
	}
	if n := e.Server.Stats().Subscriptions; n != subs {
		t.Errorf("%d subscriptions", n)
	}
}

// deadlineDecider allows everything, and remembers whether a question had a deadline. A Decider has
// its own time limit for each question.
type deadlineDecider struct{ hurried atomic.Bool }

func (d *deadlineDecider) Decide(ctx context.Context, _ auth.Question) (auth.Decision, error) {
	if _, ok := ctx.Deadline(); ok {
		d.hurried.Store(true)
	}
	return auth.Decision{Allow: true, For: time.Hour}, nil
}

// slowDecider takes a second, and allows all subjects but one.
type slowDecider struct{ not string }

func (d slowDecider) Decide(ctx context.Context, q auth.Question) (auth.Decision, error) {
	err := mono.Sleep(ctx, time.Second)
	return auth.Decision{Allow: q.Subject != d.not, For: time.Hour}, err
}

// The decider may take long for all subjects of a stream together. The stream still opens, or is
// refused with an error.
func TestStreamOfManySubjectsAndASlowDecider(t *testing.T) {
	for not, want := range map[string]int{"": http.StatusOK, "/one/k49": http.StatusForbidden} {
		simnet.Bubble(t, func(t *testing.T) {
			e := edgetest.New(t, cache.Config{}, func(c *wsedge.Config) {
				c.Decider, c.Limits.HandshakeTimeout, c.ReadyTimeout = slowDecider{not}, time.Second, time.Second
			})
			var query []string
			for i := range 50 {
				query = append(query, "subject", fmt.Sprint("/one/k", i))
			}
			s := e.Source("", query...)
			if s.Status != want {
				t.Fatalf("with %q not allowed: answered %d", not, s.Status)
			}
			for subbed := 0; want == http.StatusOK && subbed < 50; {
				ev, err := s.Read()
				if err != nil {
					t.Fatalf("%d subscriptions, then %v", subbed, err)
				}
				if ev.Name == "subbed" {
					subbed++
				}
			}
		})
	}
}

// A client with many subscriptions shows another token. It keeps them all, even if the decider
// takes long for all questions together: each question has its own time limit, so none fails
// because the ones before it took long.
func TestManySubscriptionsAndAnotherToken(t *testing.T) {
	d := &deadlineDecider{}
	e, a := edgetest.NewWithAuth(t, cache.Config{}, func(c *wsedge.Config) { c.Decider = d })
	a.Give(t, "t", "alice", 0, "/one/*")
	c := e.DialAs("t")
	c.Send(`{"op":"sub","subject":"/one/a"}`)
	edgetest.Until(t, "the subscription", func() bool { return e.Server.Stats().Subscriptions == 1 })
	c.Send(`{"op":"auth","id":1,"token":"t"}`)
	for m := c.Next(); m.ID != 1; m = c.Next() {
	}
	if d.hurried.Load() {
		t.Error("all questions together have a deadline")
	}
}

// An SDK requests a long history and reads it slowly. The decider is asked again whether it may
// have these records, and if not, no more of them are sent. Before, the first grant held until all
// was sent.
func TestSDKHistoryEndsWithItsGrant(t *testing.T) {
	for _, still := range []bool{true, false} {
		t.Run(fmt.Sprintf("allowed=%v", still), func(t *testing.T) {
			e, a, d := edgetest.NewWithDecider(t, func(c *wsedge.Config) { c.Centrifuge, c.SendBuffer, c.CloseTimeout = true, 4<<10, 3*time.Second })
			a.Give(t, "good", "alice", time.Hour, "/one/*")
			d.Says(yesTo(time.Second, "/one/k"))
			for range 15 {
				e.Node.Put("one", 0, []byte("k"), []byte(`"`+strings.Repeat("x", 9000)+`"`))
			}
			c := e.DialByHandTo("/connection/websocket", 4<<10)
			c.Op(`{"id":1,"connect":{"token":"good"}}`)
			c.Op(`{"id":2,"history":{"channel":"/one/k","limit":100}}`)
			edgetest.Until(t, "the socket to be full", func() bool { return e.Server.Stats().Blocked > 0 })
			settled(t, e)
			s := onlySession(e)
			if !still {
				d.Says(yesTo(time.Hour)) // allows nothing
				edgetest.Until(t, "the connection to be cut", func() bool {
					s.Lock()
					defer s.Unlock()
					return s.Ending()
				})
				return
			}
			asked := len(d.Questions())
			edgetest.Until(t, "two more questions about the history", func() bool { return len(d.Questions()) > asked+1 })
			for payload := []byte(nil); !bytes.Contains(payload, []byte(`"history"`)); {
				var err error
				if _, payload, err = c.Frame(); err != nil {
					t.Fatal(err)
				}
			}
		})
	}
}
