package wsedge_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/coder/websocket"

	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/delivery"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
)

func sessions(e *edgetest.Edge, q wsedge.SessionQuery) wsedge.SessionPage {
	e.T.Helper()
	page, err := e.Server.Sessions(context.Background(), q)
	if err != nil {
		e.T.Fatal(err)
	}
	return page
}

// One client does not read, one reads everything, one waits for a key without records. The first
// one has the largest lag: the number of records that it was not sent. The others have none,
// however many records the topic gets.
func TestSessionsFurthestBehindFirst(t *testing.T) {
	e := edgetest.New(t, cache.Config{Budget: 64 << 20}, func(c *wsedge.Config) { c.SendBuffer = 4 << 10 })
	begun := time.Now().UnixMilli()
	idle, quick, slow := e.Dial(), e.Dial(), e.DialByHand(4<<10)
	idle.Send(`{"op":"sub","subject":"/one/never"}`)
	quick.Send(`{"op":"sub","subject":"/one/*"}`)
	slow.Op(`{"op":"sub","subject":"/one/*"}` + "\n" + `{"op":"sub","subject":"/prices/never"}`)
	edgetest.Until(t, "the subscriptions", func() bool { return e.Server.Stats().Subscriptions == 4 })
	const records = 500
	big := []byte(`"` + strings.Repeat("x", 4000) + `"`)
	for range records {
		e.Node.Put("one", 0, []byte("k"), big)
	}
	for n := 0; n < records; {
		if quick.Next().Op == "msg" {
			n++
		}
	}
	var page wsedge.SessionPage
	edgetest.Until(t, "only the slow client to be blocked and behind", func() bool {
		page = sessions(e, wsedge.SessionQuery{Limit: 10, Subscriptions: 10})
		return page.Blocked == 1 && page.Behind == 1
	})
	if page.Connections != 3 || page.Subscriptions != 4 || len(page.Sessions) != 3 {
		t.Fatalf("%+v", page)
	}
	s := page.Sessions[0]
	if s.Remote != slow.Conn.LocalAddr().String() || !s.Blocked || s.Subscriptions != 2 || s.Since < begun || s.Since > time.Now().UnixMilli() {
		t.Errorf("first is %+v", s)
	}
	if s.Lag < records/2 || s.Lag > records {
		t.Errorf("lag %d of %d records", s.Lag, records)
	}
	if want := []delivery.SubscriptionLag{{Subject: "/one/*", Partitions: 1, Lag: s.Lag}, {Subject: "/prices/never", Partitions: 1}}; !slices.Equal(s.Furthest, want) {
		t.Errorf("subscriptions %+v, want %+v", s.Furthest, want)
	}
	for _, o := range page.Sessions[1:] {
		if o.Lag != 0 || o.Blocked || o.Subscriptions != 1 {
			t.Errorf("%+v, want no lag", o)
		}
	}
	// When the slow client reads, its lag ends.
	for n := 0; n < 20; {
		m, err := slow.Message()
		if err != nil {
			t.Fatal(err)
		}
		if m.Op == "msg" {
			n++
		}
	}
	edgetest.Until(t, "the lag to fall", func() bool { return sessions(e, wsedge.SessionQuery{Limit: 1}).Sessions[0].Lag < s.Lag })

	if one := sessions(e, wsedge.SessionQuery{ID: s.ID, Limit: 1, Subscriptions: 1}); len(one.Sessions) != 1 || one.Sessions[0].ID != s.ID || len(one.Sessions[0].Furthest) != 1 || one.Sessions[0].Furthest[0].Subject != "/one/*" {
		t.Errorf("by its id: %+v", one)
	}
	if none := sessions(e, wsedge.SessionQuery{ID: "none", Limit: 1}); len(none.Sessions) != 0 {
		t.Errorf("by an unknown id: %+v", none)
	}
}

// The list shows which subscriptions read from Kafka, and their lag.
func TestSessionFedFromKafka(t *testing.T) {
	e := edgetest.New(t, cache.Config{Budget: 64 << 10, SegmentBytes: 16 << 10}, func(c *wsedge.Config) { c.SendBuffer = 4 << 10 })
	const records = 1000
	for range records {
		e.Node.Put("one", 0, []byte("k"), []byte(`"`+strings.Repeat("x", 1000)+`"`))
	}
	c := e.DialByHand(4 << 10)
	c.Op(`{"op":"sub","subject":"/one/*","resume":[[0,1,10]]}`)
	edgetest.Until(t, "the subscription to read from Kafka", func() bool {
		p := sessions(e, wsedge.SessionQuery{Limit: 1, Subscriptions: 1})
		return len(p.Sessions) == 1 && len(p.Sessions[0].Furthest) == 1 && p.Sessions[0].Furthest[0] ==
			delivery.SubscriptionLag{Subject: "/one/*", Partitions: 1, Lag: records - 10, FromKafka: true}
	})
}

// The list of sessions has pages of the requested length, and no session is on two of them.
// Sessions that begin or end meanwhile do no harm. Run with -race.
func TestSessionsArePagedWhileTheyComeAndGo(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, nil)
	add := func() *wsedge.Session {
		a, b := net.Pipe()
		t.Cleanup(func() { a.Close(); b.Close() })
		s := e.Server.NewSession(a)
		if !e.Server.Register(s) {
			t.Fatal("not registered")
		}
		return s
	}
	const n = 5*wsedge.SessionStep + 7
	want := map[string]bool{}
	var all []*wsedge.Session
	for range n {
		s := add()
		all = append(all, s)
		want[s.Name()] = true
	}
	stop := make(chan struct{})
	var guests sync.WaitGroup
	guests.Go(func() {
		for {
			select {
			case <-stop:
				return
			default:
				e.Server.Unregister(add())
			}
		}
	})
	seen := map[string]int{}
	if err := e.Server.EachSession(t.Context(), func(s *wsedge.Session) { seen[s.Name()]++ }); err != nil {
		t.Fatal(err)
	}
	close(stop)
	guests.Wait()
	for name := range want {
		if seen[name] != 1 {
			t.Fatalf("a session that was there all the time was seen %d times", seen[name])
		}
	}
	listed := map[string]bool{}
	for offset := 0; offset < wsedge.MaxSessionsListed; offset += 300 {
		page := sessions(e, wsedge.SessionQuery{Offset: offset, Limit: 300})
		if len(page.Sessions) != min(300, wsedge.MaxSessionsListed-offset) {
			t.Fatalf("%d sessions from %d on", len(page.Sessions), offset)
		}
		for _, s := range page.Sessions {
			if listed[s.ID] {
				t.Fatal("a session is on two pages")
			}
			listed[s.ID] = true
		}
	}
	if page := sessions(e, wsedge.SessionQuery{Offset: wsedge.MaxSessionsListed, Limit: 10}); len(page.Sessions) != 0 || page.Connections != n {
		t.Errorf("past the end: %d of %d", len(page.Sessions), page.Connections)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := e.Server.Sessions(ctx, wsedge.SessionQuery{Limit: 1}); !errors.Is(err, context.Canceled) {
		t.Errorf("with an ended context: %v", err)
	}
	for _, s := range all {
		e.Server.Unregister(s)
	}
}

// If a session has very many subscriptions, only some are listed, and long subjects are cut.
func TestSubscriptionsListedAreBounded(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, nil)
	c := e.Dial()
	const n = 1500 // more than are looked at with the lock held
	// Read while sending: the node makes no answers for a client that does not read them, and the
	// sockets cannot hold all subs.
	var sending sync.WaitGroup
	defer sending.Wait()
	sending.Go(func() {
		for i := range n {
			c.Send(`{"op":"sub","subject":"/one/%04d%s"}`, i, strings.Repeat("ä", 200))
		}
	})
	for c.Next().Subject != fmt.Sprintf("/one/%04d%s", n-1, strings.Repeat("ä", 200)) {
	}
	edgetest.Until(t, "the subscriptions", func() bool { return e.Server.Stats().Subscriptions == n })
	s := sessions(e, wsedge.SessionQuery{Limit: 1, Subscriptions: 1 << 30}).Sessions[0]
	if s.Subscriptions != n || len(s.Furthest) != wsedge.MaxSubscriptionsListed {
		t.Fatalf("%d subscriptions, %d listed", s.Subscriptions, len(s.Furthest))
	}
	if want := (delivery.SubscriptionLag{Subject: "/one/0000" + strings.Repeat("ä", 123), Cut: true, Partitions: 1}); s.Furthest[0] != want {
		t.Errorf("%+v", s.Furthest[0])
	}
}

// A handshake on another server's port makes an ordinary session, which ends when the node drains.
func TestServeConsole(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, nil)
	other := httptest.NewServer(http.HandlerFunc(e.Server.ServeConsole))
	defer other.Close()
	ws, resp, err := websocket.Dial(t.Context(), other.URL, nil)
	if err != nil {
		t.Fatalf("%v (%v)", err, resp)
	}
	defer ws.CloseNow()
	c := &edgetest.Client{T: t, WS: ws}
	if m := c.Next(); m.Op != "welcome" {
		t.Fatal(m.Raw)
	}
	c.Send(`{"op":"sub","subject":"/one/*"}`)
	c.Next()
	c.Next()
	e.Node.Put("one", 0, []byte("k"), edgetest.Value(1))
	if m := c.Next(); m.Op != "msg" {
		t.Fatal(m.Raw)
	}
	if p := sessions(e, wsedge.SessionQuery{Limit: 5}); len(p.Sessions) != 1 || p.Connections != 1 || !p.Sessions[0].IsConsole {
		t.Errorf("%+v", p)
	}
	edgetest.Until(t, "the delivery to be counted", func() bool { return e.Server.Stats().Delivered == 1 })
	if st := e.Server.Stats(); st.Subscriptions != 1 || st.AppConnections != 0 || st.Apps != (delivery.Usage{}) {
		t.Errorf("the console must count as a client, but not as an app: %+v", st)
	}
	drained := make(chan error, 1)
	go func() { drained <- e.Server.Drain(t.Context()) }()
	if code, last := c.Closes(); code != websocket.StatusGoingAway || last.Op != "bye" {
		t.Errorf("closed with %v after %s", code, last.Raw)
	}
	if err := <-drained; err != nil {
		t.Error(err)
	}
}

// The list of sessions shows which of them are event streams.
func TestStreamsAreListed(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, nil)
	e.SourceRaw("GET /sse?subject=/one/* HTTP/1.1\r\nHost: x\r\n\r\n", 0)
	edgetest.Until(t, "the stream", func() bool { return e.Server.Stats().Subscriptions == 1 })
	if p := sessions(e, wsedge.SessionQuery{Limit: 1}); len(p.Sessions) != 1 || !p.Sessions[0].Stream || p.Behind != 0 {
		t.Errorf("%+v", p)
	}
}

// A node drains before the goroutine of a new session has run. The client gets a welcome before the
// bye. Before, it got only the bye.
func TestWelcomeComesBeforeBye(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, nil)
	ours, theirs := net.Pipe()
	defer ours.Close()
	defer theirs.Close()
	s := e.Server.NewSession(ours)
	s.SendWelcome() // as upgrade does, before anyone else sees the session
	defer s.HangUp(func() {})
	s.Close(1001, "draining", "draining")
	sent := make([]byte, 1<<10)
	n, err := theirs.Read(sent)
	if welcome, bye := bytes.Index(sent[:n], []byte(`"welcome"`)), bytes.Index(sent[:n], []byte(`"bye"`)); welcome < 0 || bye < welcome {
		t.Errorf("sent is %q, %v", sent[:n], err)
	}
}
