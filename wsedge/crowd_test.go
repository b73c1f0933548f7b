package wsedge_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/sched"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/internal/testutil/tokentest"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
	"github.com/tidewire/tidewire/wsedge/jwtauth"
)

// crowdedEdge returns an edge that verifies real tokens and has one permit, which does not expire. It also
// returns a valid token, and a handle on that permit.
func crowdedEdge(t *testing.T, changes ...func(*wsedge.Config)) (*edgetest.Edge, string, *sched.Permit) {
	const secret = "a secret of thirty-two characters"
	cpu := sched.New()
	verifier, err := jwtauth.New(jwtauth.Config{Secret: func() []byte { return []byte(secret) }, Claim: "tidewire", CPU: cpu})
	if err != nil {
		t.Fatal(err)
	}
	e := edgetest.New(t, cache.Config{}, func(c *wsedge.Config) {
		c.Auth, c.CPU, c.Anonymous = verifier, cpu, edgetest.RightsOf(t, "/one/*")
		for _, change := range changes {
			change(c)
		}
	})
	e.Server.CPU().SetStrict()
	token := tokentest.HS256(secret, tokentest.Claims{"sub": "alice", "exp": time.Now().Add(time.Hour).Unix()})
	return e, token, e.Server.CPU().Permit(sched.LongRead, sched.User{})
}

// awaitArrival lets all that was sent arrive.
func awaitArrival() {
	time.Sleep(100 * time.Millisecond)
	synctest.Wait()
}

// While the node's share of the cores is taken, each kind of work for a crowd waits. Records still reach their clients.
func TestCrowdWaitsForTheCPU(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e, token, permit := crowdedEdge(t)
		earlier, renews, subscribes := e.Dial(), e.Dial(), e.Dial()
		earlier.Send(`{"op":"sub","subject":"/one/*"}`)
		for earlier.Next().Op != "live" {
		}
		synctest.Wait()
		if !permit.TryAcquire() {
			t.Fatal("a subscription has kept its permit")
		}
		renews.Send(`{"op":"auth","token":%q}`, token)
		subscribes.Send(`{"op":"sub","subject":"/one/k"}`)
		var others sync.WaitGroup
		others.Go(func() { e.Dial() })
		for _, header := range []string{"", "Authorization: Bearer " + token + "\r\n"} {
			conn := e.Plain()
			defer conn.Close()
			fmt.Fprintf(conn, "GET /history/one/k HTTP/1.1\r\nHost: x\r\n%s\r\n", header)
			others.Go(func() {
				if status, _ := bufio.NewReader(conn).ReadString('\n'); status != "HTTP/1.1 200 OK\r\n" {
					t.Errorf("the history's status is %q", status)
				}
			})
		}
		awaitArrival()
		expectWaiting(t, e, map[string]int64{"handshake": 1, "request": 2, "token": 1, "subscription": 1})
		e.Node.Put("one", 0, []byte("other"), []byte("1"))
		if m := earlier.Next(); m.Op != "msg" {
			t.Errorf("the earlier client got %s", m.Op)
		}
		permit.Release()
		others.Wait()
		if authed, subbed := renews.Next(), subscribes.Next(); authed.Op != "authed" || subbed.Op != "subbed" {
			t.Errorf("the answers are %s and %s", authed.Op, subbed.Op)
		}
		expectWaiting(t, e, nil)
	})
}

// Requests that net/http serves are not in the queue of ops, where thousands would delay the connected clients. The
// node does nothing for those whose client has given up.
func TestRequestsWaitOutsideTheQueueOfOps(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e, token, permit := crowdedEdge(t)
		permit.Await(t.Context())
		request := func(line string) net.Conn {
			conn := e.Plain()
			t.Cleanup(func() { conn.Close() })
			fmt.Fprintf(conn, "%s HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer %s\r\n\r\n", line, token)
			return conn
		}
		var crowd []net.Conn
		for range 50 {
			crowd = append(crowd, request("GET /history/one/k"))
		}
		request("POST /publish/one/k")
		awaitArrival()
		expectWaiting(t, e, map[string]int64{"request": 50, "token": 1})
		// To net/http, a client that has only stopped sending after its request looks like this one.
		crowd[1].Close()
		time.Sleep(sched.MinClientTimeout)
		for _, conn := range crowd[2:] {
			conn.Close()
		}
		awaitArrival()
		expectWaiting(t, e, map[string]int64{"request": 2, "token": 1})
		permit.Release()
		if status, _ := bufio.NewReader(crowd[0]).ReadString('\n'); status != "HTTP/1.1 200 OK\r\n" {
			t.Errorf("the status is %q", status)
		}
		awaitArrival()
		if n := e.Metric("tidewire_http_requests_total", "/history"); n < 1 || n > 2 {
			t.Errorf("%v requests were served", n)
		}
	})
}

// An EventSource never reconnects after an error status, which is what a proxy makes of a closed connection.
func TestStreamWhoseTurnDoesNotComeIsToldToRetry(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e, _, permit := crowdedEdge(t)
		permit.Await(t.Context())
		defer permit.Release()
		conn := e.Plain()
		defer conn.Close()
		fmt.Fprint(conn, "GET /sse?subject=/one/k HTTP/1.1\r\nHost: x\r\nAccept: text/event-stream\r\n\r\n")
		answer, _ := io.ReadAll(conn)
		for _, want := range []string{"HTTP/1.1 200 OK", "retry:", `"reason":"unavailable"`} {
			if !strings.Contains(string(answer), want) {
				t.Errorf("%s is missing in %q", want, answer)
			}
		}
	})
}

// With a limit above the number of cached records, all filtering happens while the answer is written.
func TestFilteringAHistoryNeedsAPermit(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e, _, permit := crowdedEdge(t)
		e.Node.Put("one", 0, []byte("k"), []byte(`{"a":1}`))
		permit.Await(t.Context())
		conn := e.Plain()
		defer conn.Close()
		fmt.Fprint(conn, "GET /history/one/k?limit=10&filter=a=1 HTTP/1.0\r\n\r\n")
		for range 2 { // The request is admitted, and then searches.
			awaitArrival()
			next := e.Server.CPU().Permit(sched.LongRead, sched.User{})
			go func() { _ = next.Acquire(t.Context()) }()
			synctest.Wait()
			permit.Release()
			permit = next
		}
		awaitArrival()
		expectWaiting(t, e, map[string]int64{"subscription": 1})
		permit.Release()
		if answer, _ := io.ReadAll(conn); !strings.Contains(string(answer), `{"a":1}`) {
			t.Errorf("the answer is %q", answer)
		}
	})
}

// noKeys has permission tables that are empty.
type noKeys struct{}

func (noKeys) Keys(string, []byte, bool, int, func([]byte, bool) bool) (int, error) { return 0, nil }

// A sub that no rule allows never starts, but its rules may have gone through a thousand keys.
func TestRulesNeedAPermit(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e, _, permit := crowdedEdge(t, func(c *wsedge.Config) { c.Tables = noKeys{} })
		c := e.Dial()
		permit.Await(t.Context())
		c.Send(`{"op":"sub","subject":"/other/k"}`)
		awaitArrival()
		expectWaiting(t, e, map[string]int64{"subscription": 1})
		permit.Release()
		if m := c.Next(); m.Op != "error" {
			t.Errorf("the answer is %s", m.Op)
		}
	})
}

// lateDecider allows everything after five seconds.
type lateDecider struct{}

func (lateDecider) Decide(context.Context, auth.Question) (auth.Decision, error) {
	time.Sleep(5 * time.Second)
	return auth.Decision{Allow: true, For: time.Hour}, nil
}

func TestSubHoldsNoPermitWhileTheWebhookDecides(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e, _, permit := crowdedEdge(t, func(c *wsedge.Config) { c.Decider = lateDecider{} })
		c := e.Dial()
		c.Send(`{"op":"sub","subject":"/one/k"}`)
		awaitArrival()
		expectWaiting(t, e, map[string]int64{"webhook": 1})
		if !permit.TryAcquire() {
			t.Error("the sub holds the permit")
		}
		permit.Release()
		if m := c.Next(); m.Op != "subbed" {
			t.Errorf("the answer is %s", m.Op)
		}
		expectWaiting(t, e, nil)
	})
}

// expectWaiting checks what operators see, in the status and in the metrics.
func expectWaiting(t *testing.T, e *edgetest.Edge, want map[string]int64) {
	t.Helper()
	for _, what := range []string{"handshake", "request", "token", "subscription", "webhook"} {
		got, isKnown := e.Server.Waiting()[what]
		if metric := e.Metric("tidewire_clients_waiting", what); !isKnown || got != want[what] || metric != float64(got) {
			t.Errorf("%s: %d wait, and the metric is %v; want %d", what, got, metric, want[what])
		}
	}
}
