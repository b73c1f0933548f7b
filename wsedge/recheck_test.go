package wsedge_test

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
)

// A teamEdge is an edge on which anna may use /orders/TEAM/* of her teams, at first 1 and 2.
type teamEdge struct {
	*edgetest.Edge

	mu      sync.Mutex
	members map[string]bool
	down    bool
	// looked is called once, after the next look at the table.
	looked func()
}

func newTeamEdge(t *testing.T, change func(*wsedge.Config)) *teamEdge {
	rule, err := auth.ParseRule("/orders/{team}/* if /members/${sub}/{team}")
	if err != nil {
		t.Fatal(err)
	}
	rules := auth.NewRules([]*auth.Rule{rule}, []*auth.Rule{rule})
	e := &teamEdge{members: map[string]bool{"anna/1": true, "anna/2": true}}
	tokens := &edgetest.Auth{Tokens: map[string]*auth.Identity{}}
	for _, user := range []string{"anna", "ben"} {
		tokens.Tokens[user] = &auth.Identity{Subject: user, Member: rules.Member(map[string]any{"sub": user})}
	}
	e.Edge = edgetest.NewWithState(t, cache.Config{}, func(c *wsedge.Config) {
		c.Auth, c.Tables, c.Centrifuge = tokens, e, true
		if change != nil {
			change(c)
		}
	})
	e.Node.Put("orders", 0, []byte("1/a"), edgetest.Value(1))
	return e
}

func (e *teamEdge) Keys(_ string, key []byte, _ bool, _ int, visit func([]byte, bool) bool) (int, error) {
	e.mu.Lock()
	isMember, down, looked := e.members[string(key)], e.down, e.looked
	e.looked = nil
	e.mu.Unlock()
	if looked != nil {
		defer looked()
	}
	if down {
		return 0, errors.New("a secret reason")
	}
	if isMember {
		visit(key, true)
	}
	return 1, nil
}

func (e *teamEdge) remove() {
	e.mu.Lock()
	defer e.mu.Unlock()
	delete(e.members, "anna/1")
	e.Server.KeyLost("members", []byte("anna/1"))
}

func (e *teamEdge) removeWithoutPass() {
	e.mu.Lock()
	defer e.mu.Unlock()
	delete(e.members, "anna/1")
	e.Server.KeyLostWithoutPass("members", []byte("anna/1"))
}

func (e *teamEdge) setDown(down bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.down = down
	e.Server.KeyLost("members", nil)
}

// removeAtLook makes anna a member, and removes her right after the table has answered for the nth time from
// now on. The caller of the table continues only after a pause, in which the pass over all sessions runs. The pause
// must be 0 if the caller holds the lock of a session, because virtual time would stand still.
func (e *teamEdge) removeAtLook(n int, pause time.Duration) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.members["anna/1"] = true
	e.looked = func() {
		if n > 1 {
			e.removeAtLook(n-1, pause)
			return
		}
		e.remove()
		time.Sleep(pause)
	}
}

func (e *teamEdge) follow(c *edgetest.Client, subject string) {
	c.Send(`{"op":"sub","subject":%q,"state":true}`, subject)
	for m := c.Next(); m.Op != "live"; m = c.Next() {
		if m.Op == "error" {
			e.T.Fatal(string(m.Raw))
		}
	}
}

func (e *teamEdge) request(method, path string) (int, string) {
	var value io.Reader
	if method == http.MethodPost {
		value = strings.NewReader("1")
	}
	resp, body := e.Request(method, path, value, "Authorization", "Bearer anna")
	return resp.StatusCode, string(body)
}

var teamRequests = [][2]string{
	{"GET", "/state?subject=/orders/1/*"}, {"GET", "/state?subject=/orders/1/*&limit=1"},
	{"GET", "/history?subject=/orders/1/*"}, {"POST", "/publish?subject=/orders/1/b"},
}

const teamStream = "GET /sse?subject=/orders/1/* HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer anna\r\n\r\n"

func TestRemovalEndsOnlyWhatDependsOnIt(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := newTeamEdge(t, nil)
		c := e.DialAs("anna")
		e.follow(c, "/orders/1/*")
		e.follow(c, "/orders/2/*")
		stream := e.SourceRaw(teamStream, 0)
		stream.Want("subbed")
		stream.Want("live")
		sdk := e.DialSDK(false, nil)
		sdk.Call(`"connect":{"token":"anna"}`)
		sdk.Subscribe("/orders/1/a", nil)
		for _, r := range teamRequests[:3] {
			if status, body := e.request(r[0], r[1]); status != http.StatusOK || !strings.Contains(body, "1/a") {
				t.Errorf("a member's %s: %d %s", r, status, body)
			}
		}

		e.remove()
		c.Expect(`{"op":"unsubbed","subject":"/orders/1/*","reason":"forbidden"}`)
		stream.Want("unsubbed")
		if bye := stream.Want("bye"); bye.Reason != "forbidden" {
			t.Errorf("the stream ends with %q", bye.Reason)
		}
		if r := sdk.Next(); r.GetPush().GetUnsubscribe() == nil {
			t.Errorf("the SDK gets %v", r)
		}
		e.Node.Put("orders", 0, []byte("1/b"), edgetest.Value(2))
		e.Node.Put("orders", 0, []byte("2/c"), edgetest.Value(3))
		if m := c.Next(); m.Subject != "/orders/2/c" {
			t.Errorf("got %s", m.Raw)
		}
		for _, op := range []string{`{"op":"sub","subject":"/orders/1/*"}`, `{"op":"pub","subject":"/orders/1/b","data":1}`} {
			c.Send("%s", op)
			if m := c.Next(); m.Code != "forbidden" || m.RetryMS != 0 || strings.Contains(string(m.Raw), "members") {
				t.Errorf("%s: %s", op, m.Raw)
			}
		}
		for _, r := range append(teamRequests, [2]string{"GET", "/sse?subject=/orders/1/*"}) {
			if status, body := e.request(r[0], r[1]); status != http.StatusForbidden {
				t.Errorf("%s: %d %s", r, status, body)
			}
		}
		for _, command := range []string{`"subscribe":{"channel":"/orders/1/a"}`, `"history":{"channel":"/orders/1/a","limit":1}`, `"publish":{"channel":"/orders/1/a","data":1}`} {
			if r := sdk.Call(command); r.GetError().GetCode() != 103 {
				t.Errorf("%s: %v", command, r)
			}
		}
	})
}

// A record follows the removal at once, before the pass over all sessions. It used to be delivered.
func TestNoRecordOvertakesARemoval(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := newTeamEdge(t, nil)
		c := e.DialAs("anna")
		e.follow(c, "/orders/1/*")
		e.follow(c, "/orders/2/*")
		stream := e.SourceRaw(strings.Replace(teamStream, "*", "*&subject=/orders/2/*", 1), 0)
		sdk := e.DialSDK(false, nil)
		sdk.Call(`"connect":{"token":"anna"}`)
		sdk.Subscribe("/orders/1/secret", nil)
		time.Sleep(time.Second)

		e.removeWithoutPass()
		e.Node.Put("orders", 0, []byte("1/secret"), edgetest.Value(2))
		e.Node.Put("orders", 0, []byte("2/first"), edgetest.Value(3))
		time.Sleep(time.Second)
		e.Node.Put("orders", 0, []byte("2/last"), edgetest.Value(4))

		// The other subscription shares the flush that is dropped, and must lose nothing.
		c.Expect(`{"op":"unsubbed","subject":"/orders/1/*","reason":"forbidden"}`)
		for _, want := range []string{"/orders/2/first", "/orders/2/last"} {
			if m := c.Next(); m.Subject != want {
				t.Errorf("got %s, want %s", m.Raw, want)
			}
		}
		var subjects []string
		for !slices.Contains(subjects, "/orders/2/last") {
			if subject := stream.Next().Subject; !strings.HasSuffix(subject, "*") {
				subjects = append(subjects, subject)
			}
		}
		if want := []string{"/orders/2/first", "/orders/2/last"}; !slices.Equal(subjects, want) {
			t.Errorf("the stream has got %v", subjects)
		}
		if r := sdk.Next(); r.GetPush().GetUnsubscribe() == nil {
			t.Errorf("the SDK gets %v", r)
		}
	})
}

// The same holds for every kind of subscription, each of which reads records in another way.
func TestNoKindOfSubscriptionOvertakesARemoval(t *testing.T) {
	for _, options := range []string{
		`"history":1`, `"conflate_ms":100`, `"state":true,"limit":5`, `"state":true,"limit":5,"within":true`, `"filter":"n=2"`,
	} {
		simnet.Bubble(t, func(t *testing.T) {
			e := newTeamEdge(t, nil)
			c := e.DialAs("anna")
			c.Send(`{"op":"sub","subject":"/orders/1/*",%s}`, options)
			for m := c.Next(); m.Op != "live"; m = c.Next() {
				if m.Op == "error" {
					t.Fatal(m.Raw)
				}
			}
			e.removeWithoutPass()
			e.Node.Put("orders", 0, []byte("1/secret"), []byte(`{"n":2}`))
			if m := c.Next(); m.Op != "unsubbed" || m.Reason != "forbidden" {
				t.Errorf("%s: %s", options, m.Raw)
			}
		})
	}
}

// A subscription resumes at a position that this node has not reached yet. The flush that finds its place is
// dropped for another subscription's sake. The next one began before that place, and sent records again.
func TestDroppedFlushRepeatsNoRecord(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := newTeamEdge(t, nil)
		at := e.Node.Put("orders", 0, []byte("2/first"), edgetest.Value(0))
		c := e.DialAs("anna")
		e.follow(c, "/orders/1/*")
		setHead := func(seqno bridge.Seqno) {
			e.Node.Lock()
			defer e.Node.Unlock()
			e.Node.Part(bridge.TopicPartition{Topic: "orders"}).Head.Seqno = seqno
		}
		setHead(at.Seqno + 2) // The cluster has two records that this node's cache lacks.
		c.Send(`{"op":"sub","subject":"/orders/2/*","resume":[[0,%d,%d]]}`, at.Epoch, at.Seqno+2)
		time.Sleep(time.Second)
		setHead(at.Seqno)
		e.removeWithoutPass()
		e.Server.WithoutFlushes(func() {
			for _, key := range []string{"2/seen", "2/seen", "2/new", "1/secret"} {
				e.Node.Put("orders", 0, []byte(key), edgetest.Value(1))
			}
			time.Sleep(time.Second)
			// A flush that has to encode frames ends after one cursor, so they are encoded now.
			for log, next := e.Node.Store.Log("orders", 0), cache.Index(0); next < log.Bounds().End; {
				next = log.ReadAll(next, 1<<20).Next
			}
		})
		m := c.Next()
		for m.Op != "msg" {
			m = c.Next()
		}
		if m.Subject != "/orders/2/new" {
			t.Errorf("got %s", m.Raw)
		}
	})
}

func TestRemovalsOfOthersCostNoLook(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := newTeamEdge(t, nil)
		e.follow(e.DialAs("anna"), "/orders/1/*")
		e.mu.Lock()
		e.looked = func() { t.Error("the table was asked") }
		e.mu.Unlock()
		e.Server.KeyLost("members", []byte("ben/1"))
		e.Server.KeyLost("tickets", []byte("anna/1"))
		time.Sleep(time.Second)
	})
}

// At `forbidden` without retry_ms apps delete their stored lists, and `unavailable` would say of a publish that
// it may have been written.
func TestUnknownTableIsNoRefusal(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := newTeamEdge(t, nil)
		c := e.DialAs("anna")
		e.follow(c, "/orders/1/*")
		e.setDown(true)
		c.Expect(`{"op":"unsubbed","subject":"/orders/1/*","reason":"state"}`)
		for op, code := range map[string]string{
			`{"op":"sub","subject":"/orders/1/*","state":true}`: "unavailable", `{"op":"pub","subject":"/orders/1/b","data":1}`: "forbidden",
		} {
			c.Send("%s", op)
			if m := c.Next(); m.Code != code || m.RetryMS <= 0 || strings.Contains(string(m.Raw), "secret") {
				t.Errorf("%s: %s", op, m.Raw)
			}
		}
		for _, r := range append(teamRequests, [2]string{"GET", "/sse?subject=/orders/1/*"}) {
			if status, body := e.request(r[0], r[1]); status != http.StatusServiceUnavailable {
				t.Errorf("%s: %d %s", r, status, body)
			}
		}
		sdk := e.DialSDK(false, nil)
		sdk.Call(`"connect":{"token":"anna"}`)
		if r := sdk.Call(`"subscribe":{"channel":"/orders/1/a"}`); !r.GetError().GetTemporary() {
			t.Errorf("the SDK gets %v", r)
		}

		e.setDown(false)
		e.follow(c, "/orders/1/*")
		e.mu.Lock()
		e.down = true // unreported, so that the new token finds it
		e.mu.Unlock()
		c.Send(`{"op":"auth","token":"anna"}`)
		c.Next()
		c.Expect(`{"op":"unsubbed","subject":"/orders/1/*","reason":"state"}`)
	})
}

// The removal comes between a check and the registration of what it has allowed, when no pass can find that.
func TestRemovalDuringARequest(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := newTeamEdge(t, nil)
		c := e.DialAs("anna")
		for _, op := range []string{`{"op":"sub","subject":"/orders/1/*","state":true}`, `{"op":"pub","subject":"/orders/1/b","data":1}`} {
			e.removeAtLook(1, time.Second)
			c.Send("%s", op)
			if m := c.Next(); m.Code != "forbidden" {
				t.Errorf("%s: %s", op, m.Raw)
			}
		}
		for _, r := range teamRequests {
			e.removeAtLook(1, time.Second)
			if status, body := e.request(r[0], r[1]); status != http.StatusForbidden {
				t.Errorf("%s: %d %s", r, status, body)
			}
		}
		sdk := e.DialSDK(false, nil)
		sdk.Call(`"connect":{"token":"anna"}`)
		e.removeAtLook(1, time.Second)
		if r := sdk.Call(`"history":{"channel":"/orders/1/a","limit":1}`); r.GetError() == nil {
			t.Errorf("history: %v", r)
		}

		e.removeAtLook(2, 0) // the last one before the subscription exists
		c.Send(`{"op":"sub","subject":"/orders/1/*"}`)
		time.Sleep(2 * time.Second)
		e.Node.Put("orders", 0, []byte("1/late"), edgetest.Value(2))
		for m := c.Next(); m.Op != "unsubbed"; m = c.Next() {
			if m.Op == "msg" {
				t.Fatalf("got %s", m.Raw)
			}
		}
	})
}

// A stream subscribes to its subjects one after the other, and only then is it among the sessions.
func TestRemovalWhileAStreamSubscribes(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := newTeamEdge(t, nil)
		e.removeAtLook(4, time.Second) // Both subjects were checked, and then each again as it subscribed.
		stream := e.SourceRaw(strings.Replace(teamStream, "*", "*&subject=/orders/2/*", 1), 0)
		time.Sleep(2 * time.Second)
		e.Node.Put("orders", 0, []byte("1/late"), edgetest.Value(2))
		time.Sleep(time.Second)
		e.Node.Put("orders", 0, []byte("2/end"), edgetest.Value(3))
		for ev := stream.Next(); ev.Subject != "/orders/2/end"; ev = stream.Next() {
			if ev.Subject == "/orders/1/late" {
				t.Fatal("the stream goes on after the removal")
			}
		}
	})
}

func TestRemovalBreaksOffALongAnswer(t *testing.T) {
	t.Parallel()
	e := newTeamEdge(t, func(c *wsedge.Config) { c.SendBuffer = 4 << 10 })
	const rows = 400
	for i := range rows {
		e.Node.Put("orders", 0, fmt.Appendf(nil, "1/%d", i), []byte(`"`+strings.Repeat("x", 8000)+`"`))
	}
	req, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+e.Addr+"/state?subject=/orders/1/*", nil)
	req.Header = http.Header{"Authorization": {"Bearer anna"}, "Accept-Encoding": {"identity"}}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	e.remove()
	if n, err := io.Copy(io.Discard, resp.Body); err == nil || n > rows*8000/2 {
		t.Errorf("%d bytes came, then %v", n, err)
	}
}

// With rules the webhook does not decide alone, and it can still refuse.
func TestWebhookIsAskedOnlyAboutWhatRulesAllow(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		d := &edgetest.Decider{Answer: yesTo(time.Hour, "/orders/1/*", "/orders/3/*")}
		e := newTeamEdge(t, func(c *wsedge.Config) { c.Decider = d })
		c := e.DialAs("anna")
		for _, subject := range []string{"/orders/2/*", "/orders/3/*"} {
			c.Send(`{"op":"sub","subject":%q}`, subject)
			if m := c.Next(); m.Code != "forbidden" {
				t.Errorf("%s: %s", subject, m.Raw)
			}
		}
		e.follow(c, "/orders/1/*")
		e.remove()
		c.Expect(`{"op":"unsubbed","subject":"/orders/1/*","reason":"forbidden"}`)
	})
}
