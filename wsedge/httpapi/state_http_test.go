package httpapi_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
)

// GET /state, then the changes from its vector. If the client already has the answer, nothing is
// read from Kafka.
func TestStateOverHTTP(t *testing.T) {
	e := edgetest.NewWithState(t, cache.Config{}, nil)
	e.Node.Old("orders", 0, "1", "2", "3")
	e.Node.Put("orders", 0, []byte("2"), nil)
	e.Node.Put("orders", 0, []byte("1"), edgetest.Value(1))
	resp, body := e.Request("GET", "/state?subject=/orders/*", nil)
	tag, vector := resp.Header.Get("ETag"), resp.Header.Get("Tidewire-Vector")
	if got := edgetest.SubjectsOf(t, body); resp.StatusCode != 200 || got != "/orders/3 /orders/1" || vector != "[[0,1,2]]" || tag == "" {
		t.Fatalf("%d %v %s", resp.StatusCode, resp.Header, body)
	}
	if resp.Header.Get("Cache-Control") != "private, no-cache" {
		t.Error(resp.Header)
	}
	reads := e.Node.StateReads
	for _, has := range []string{tag, `"other", ` + tag, "*", strings.TrimPrefix(tag, "W/")} {
		resp, body := e.Request("GET", "/state/orders/*", nil, "If-None-Match", has)
		if resp.StatusCode != 304 || len(body) > 0 || resp.Header.Get("ETag") != tag || resp.Header.Get("Tidewire-Vector") != vector {
			t.Errorf("%s: %d %v %s", has, resp.StatusCode, resp.Header, body)
		}
	}
	if resp, _ := e.Request("HEAD", "/state/orders/*", nil); resp.StatusCode != 200 || resp.Header.Get("ETag") != tag || e.Node.StateReads != reads {
		t.Errorf("%d, %d reads after %d", resp.StatusCode, e.Node.StateReads, reads)
	}
	if resp, _ := e.Request("GET", "/state/orders/3", nil, "If-None-Match", tag); resp.StatusCode != 200 {
		t.Errorf("another subject: %d", resp.StatusCode)
	}
	e.Node.Put("orders", 0, []byte("3"), edgetest.Value(2))
	if resp, _ := e.Request("GET", "/state/orders/*", nil, "If-None-Match", tag); resp.StatusCode != 200 || resp.Header.Get("ETag") == tag {
		t.Errorf("after a change: %d", resp.StatusCode)
	}
	c := e.Dial()
	c.Send(`{"op":"sub","subject":"/orders/*","state":true,"resume":%s}`, vector)
	c.Expect(`{"op":"subbed","subject":"/orders/*","at":[[0,1,2]],"state":true,"recovered":true}`)
	if m := c.Next(); m.Subject != "/orders/3" {
		t.Error(m.Raw)
	}
	if resp, body := e.Request("GET", "/state/orders/none", nil); resp.StatusCode != 200 || edgetest.SubjectsOf(t, body) != "" {
		t.Errorf("%d %s", resp.StatusCode, body)
	}
	for path, want := range map[string]int{"/state": 400, "/state/orders": 400, "/state/one/k": 404, "/state/none/k": 404} {
		if resp, body := e.Request("GET", path, nil); resp.StatusCode != want {
			t.Errorf("%s: %d %s", path, resp.StatusCode, body)
		}
	}
}

// Kafka compacts records away while they are read. The answer is an error, because a newer record would
// be after its vector, and the next one is right. So it is if Kafka fails before the first record.
func TestStateChangesWhileItIsRead(t *testing.T) {
	e := edgetest.NewWithState(t, cache.Config{}, nil)
	for i := range 12 {
		e.Node.Put("orders", 0, fmt.Appendf(nil, "%02d", i), edgetest.Value(i))
	}
	runs := 0
	e.Node.OnStateRead = func() {
		if runs++; runs == 2 {
			for _, key := range []string{"00", "10", "99"} { // the first was sent already
				e.Node.Put("orders", 0, []byte(key), edgetest.Value(100))
			}
			e.Node.Put("orders", 0, []byte("11"), nil)
		}
	}
	if resp, body := e.Request("GET", "/state?subject=/orders/*", nil); resp.StatusCode != 503 || resp.Header.Get("Retry-After") == "" {
		t.Errorf("%d %v %s", resp.StatusCode, resp.Header, body)
	}
	_, body := e.Request("GET", "/state?subject=/orders/*", nil)
	if got := edgetest.SubjectsOf(t, body); got != "/orders/01 /orders/02 /orders/03 /orders/04 /orders/05 /orders/06 /orders/07 /orders/08 /orders/09 /orders/00 /orders/10 /orders/99" {
		t.Error(got)
	}
	e.Node.OnStateRead = func() {
		e.Node.Lock()
		e.Node.Down = true
		e.Node.Unlock()
	}
	if resp, body := e.Request("GET", "/state?subject=/orders/*", nil); resp.StatusCode != 503 || resp.Header.Get("ETag") != "" || !strings.Contains(string(body), `"unavailable"`) {
		t.Errorf("%d %v %s", resp.StatusCode, resp.Header, body)
	}
}

// An event stream with state: with its token the client continues from the state that it has, or
// the stream says that the state starts again.
func TestStateStream(t *testing.T) {
	e := edgetest.NewWithState(t, cache.Config{}, nil)
	e.Node.Put("orders", 0, []byte("a"), edgetest.Value(1))
	e.Node.Put("orders", 0, []byte("b"), edgetest.Value(1))
	e.Node.Evict("orders", 0)
	visit := func(lastID, answer, subjects string) (s *edgetest.EventSource) {
		t.Helper()
		s = e.Source(lastID, "subject", "/orders/*", "state", "true")
		var got []string
		for {
			ev, err := s.Read()
			if err != nil {
				t.Fatal(err)
			}
			if ev.Name == "live" {
				break
			}
			if got = append(got, ev.Subject); ev.Name == "subbed" && !strings.HasSuffix(ev.Raw, answer) {
				t.Errorf("%s, want %s", ev.Raw, answer)
			}
		}
		if got := strings.Join(got[1:], " "); got != subjects {
			t.Errorf("%s, want %s", got, subjects)
		}
		return s
	}
	s := visit("", `"state":true}`, "/orders/a /orders/b")
	s.Conn.Close()
	e.Node.Put("orders", 0, []byte("a"), nil)
	e.Node.Evict("orders", 0)
	s = visit(s.LastID, `"state":true,"recovered":true}`, "/orders/a")
	e.Node.Truncate("orders", 0, 0)
	if ev, err := s.Read(); err != nil || ev.Name != "bye" || ev.Reason != "state" {
		t.Fatal(ev.Raw, err)
	}
	s.WantBreak()
	e.Node.Put("orders", 0, []byte("c"), edgetest.Value(1))
	visit(s.LastID, `"state":true,"recovered":false,"gap":"state"}`, "/orders/c")
	if s := e.Source("", "subject", "/orders/*", "state", "yes"); s.Status != 400 {
		t.Error(s.Status)
	}
}

// A stream breaks between the answers for two subjects. The second cannot continue, and the id of the first
// answer used to say that the client knew.
func TestStreamBreaksBeforeItsSecondAnswer(t *testing.T) {
	e := edgetest.NewWithState(t, cache.Config{}, nil)
	e.Node.Put("orders", 0, []byte("a/1"), edgetest.Value(1))
	e.Node.Put("orders", 0, []byte("b/1"), edgetest.Value(1))
	visit := func(lastID string, events int) (id, last string) {
		s := e.Source(lastID, "subject", "/orders/a/*", "subject", "/orders/b/*", "state", "true")
		defer s.Conn.Close()
		for range events {
			ev, err := s.Read()
			if err != nil {
				t.Fatal(err)
			}
			last = ev.Raw
		}
		return s.LastID, last
	}
	id, _ := visit("", 1)
	if _, second := visit(id, 2); !strings.Contains(second, `"/orders/b/*"`) || strings.Contains(second, "recovered") {
		t.Errorf("a state of which the client has heard nothing: %s", second)
	}
	id, _ = visit("", 6)
	e.Node.Truncate("orders", 0, 0)
	id, _ = visit(id, 2) // the first list is empty, so it is live at once
	if _, second := visit(id, 3); !strings.Contains(second, `"/orders/b/*"`) || !strings.Contains(second, `"recovered":false`) {
		t.Error(second)
	}
}

// While a client waits for an index, the node learns that keys are outside their partitions. The
// client must get its key from there.
func TestStrayIsFoundWhileAClientWaits(t *testing.T) {
	for name, get := range map[string]func(*edgetest.Edge) int{
		"GET /state": func(e *edgetest.Edge) int {
			_, body := e.Request("GET", "/state?subject=/orders/k", nil)
			return strings.Count(string(body), "old k")
		},
		"sub": func(e *edgetest.Edge) int {
			c, h := e.Dial(), &edgetest.Holder{}
			c.Send(`{"op":"sub","subject":"/orders/k","state":true}`)
			h.UntilLive(c)
			return len(h.Held)
		},
	} {
		e, view := edgetest.New(t, cache.Config{}, nil), bridge.TopicView{Partitions: 2, Exposed: true, State: true}
		e.Node.SetTopic("orders", view)
		e.Node.Old("orders", 1-bridge.PartitionFor([]byte("k"), 2), "k")
		view.Strays = true
		e.Node.OnState = func(bridge.StateQuery) { e.Node.Topics["orders"] = view }
		if got := get(e); got != 1 {
			t.Errorf("%s: %d records", name, got)
		}
	}
}
