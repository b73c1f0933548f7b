package httpapi_test

import (
	"io"
	"net/http"
	"strconv"
	"sync"
	"testing"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
)

// shop is an edge with the users alice and bob, on which answers to /state stall until the test
// lets them end.
type shop struct {
	*edgetest.Edge
	reading chan struct{} // an answer has begun to stall
	end     func()
	asking  sync.WaitGroup
}

func newShop(t *testing.T, keys int, change func(*wsedge.Config)) *shop {
	e, tokens := edgetest.NewWithAuth(t, cache.Config{}, change)
	tokens.Give(t, "alice", "alice", 0, "/orders/*")
	tokens.Give(t, "bob", "bob", 0, "/orders/*")
	e.Node.SetTopic("orders", bridge.TopicView{Partitions: 1, Exposed: true, State: true})
	names := make([]string, keys)
	for i := range names {
		names[i] = strconv.Itoa(i)
	}
	e.Node.Old("orders", 0, names...)
	s, on := &shop{Edge: e, reading: make(chan struct{})}, make(chan struct{})
	e.Node.OnStateRead = func() {
		select {
		case s.reading <- struct{}{}:
			<-on
		case <-on:
		}
	}
	s.end = sync.OnceFunc(func() {
		e.Node.Lock()
		e.Node.Down = true // so that the answers end at once
		e.Node.Unlock()
		close(on)
		s.asking.Wait()
		e.Node.Lock()
		e.Node.Down = false
		e.Node.Unlock()
	})
	t.Cleanup(s.end)
	return s
}

// ask sends a request that accepts gzip, and reads its answer. The status is 0 after an error.
func (s *shop) ask(method, path, user string) (status int, compressed bool) {
	req, _ := http.NewRequest(method, s.URL("http", path), nil)
	req.Header.Set("Authorization", "Bearer "+user)
	req.Header.Set("Accept-Encoding", "gzip")
	resp, err := s.Transport().RoundTrip(req)
	if err != nil {
		s.T.Error(err)
		return 0, false
	}
	defer resp.Body.Close()
	_, _ = io.Copy(io.Discard, resp.Body)
	return resp.StatusCode, resp.Header.Get("Content-Encoding") == "gzip"
}

// stall asks for the state up to n times, and returns how many answers stall. It stops at a refusal.
func (s *shop) stall(user string, n int) int {
	for i := range n {
		answered := make(chan struct{})
		s.asking.Go(func() {
			defer close(answered)
			s.ask("GET", "/state?subject=/orders/*", user)
		})
		select {
		case <-s.reading:
		case <-answered:
			return i
		}
	}
	return n
}

func (s *shop) wantState(user string, want int) {
	s.T.Helper()
	if status, _ := s.ask("HEAD", "/state?subject=/orders/1", user); status != want {
		s.T.Errorf("%s is answered %d, want %d", user, status, want)
	}
}

func TestOneUserLeavesListsForOthers(t *testing.T) {
	s := newShop(t, 100_000, nil)
	if n := s.stall("alice", 10); n != 5 {
		t.Errorf("one user holds %d of the ten largest lists that a node sends at once", n)
	}
	s.wantState("alice", http.StatusServiceUnavailable)
	s.wantState("bob", http.StatusOK)
	s.end()
	s.wantState("alice", http.StatusOK)
}

// What an answer reads from Kafka counts for its user, who gets half of the turns.
func TestOneUserLeavesTurnsOfAnswersForOthers(t *testing.T) {
	for _, path := range []string{"/state?subject=/orders/*", "/state?subject=/orders/*&limit=2"} {
		s := newShop(t, 2, func(c *wsedge.Config) { c.Limits.Replays = 2 })
		ask := func(user string) { s.asking.Go(func() { s.ask("GET", path, user) }) }
		ask("alice")
		<-s.reading
		ask("alice")
		edgetest.Until(t, "the user's second answer to wait", func() bool { return s.Metric("tidewire_limited_total", "replays") == 1 })
		ask("bob")
		<-s.reading
		s.end()
	}
}

func TestOneUserLeavesCompressorsForOthers(t *testing.T) {
	s := newShop(t, 2, nil)
	if n := s.stall("alice", 16); n != 16 {
		t.Fatalf("%d answers stall", n)
	}
	want := func(user string, want bool) {
		t.Helper()
		if status, got := s.ask("GET", "/history?subject=/orders/*", user); status != http.StatusOK || got != want {
			t.Errorf("%s is answered %d, compressed: %v", user, status, got)
		}
	}
	want("alice", false)
	want("bob", true)
	s.end()
	want("alice", true)
}

func TestStateOverHTTPCountsInQuotas(t *testing.T) {
	s := newShop(t, 2, func(c *wsedge.Config) { c.Limits.UserSubscriptions = 2 })
	if status, _ := s.ask("GET", "/state?subject=/one/*", "alice"); status != http.StatusForbidden {
		t.Errorf("without a permission: %d", status)
	}
	if n := s.stall("alice", 3); n != 2 {
		t.Errorf("a user who may have two subscriptions reads %d states", n)
	}
	s.wantState("alice", http.StatusTooManyRequests)
	s.wantState("bob", http.StatusOK)
	s.end()
	for range 3 {
		s.wantState("alice", http.StatusOK)
	}
}
