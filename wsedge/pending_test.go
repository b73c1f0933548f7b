package wsedge_test

import (
	"bytes"
	"fmt"
	"net/http"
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
	"github.com/tidewire/tidewire/wsedge/limits"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/protocol/sse"
	"github.com/tidewire/tidewire/wsedge/socket"
)

// Many clients resume from Kafka and read nothing. What the node keeps for all of them together has
// a limit. A client that does read still gets everything.
func TestPendingIsBounded(t *testing.T) {
	const most = 512 << 10
	e := edgetest.New(t, cache.Config{Budget: 64 << 10, SegmentBytes: 16 << 10}, func(c *wsedge.Config) {
		c.Limits.PendingBytes, c.SendBuffer, c.StallTimeout, c.Limits.Positions = most, 64<<10, time.Minute, -1
	})
	const records = 1500
	for range records {
		e.Node.Put("one", 0, []byte("k"), bytes.Repeat([]byte("x"), 1000))
	}
	const idle = 20 // without the limit, the node would keep 128 KiB for each
	for range idle {
		c := e.DialByHand(4 << 10)
		c.Op(`{"op":"sub","subject":"/one/*","resume":[[0,1,1]]}`)
	}
	edgetest.Until(t, "the limit to be reached", func() bool { return e.Server.Parts().Limits.Full() })
	reader := e.DialByHand(0)
	reader.Op(`{"op":"sub","subject":"/one/*","resume":[[0,1,1]]}`)
	held := int64(0)
	for n := 1; n < records; {
		held = max(held, e.Server.Parts().Limits.Held.Load())
		m, err := reader.Message()
		if err != nil {
			t.Fatal(err)
		}
		if m.Op == "msg" {
			if n++; m.Pos[2] != uint64(n) {
				t.Fatalf("%d, want %d", m.Pos[2], n)
			}
		}
	}
	// Each client may exceed the limit by one batch, and that by one record.
	if limit := int64(most + (idle+1)*32<<10); held > limit {
		t.Errorf("%d bytes were kept, want at most %d", held, limit)
	}
	if n := e.Metric("tidewire_pending_bytes", ""); n == 0 {
		t.Error("the metric is 0")
	}
	for _, s := range e.Server.AllSessions() {
		s.Conn.Close()
	}
	edgetest.Until(t, "no bytes to be counted any more", func() bool { return e.Server.Stats().Connections == 0 && e.Server.Parts().Limits.Held.Load() == 0 })
}

// If too much memory is in use, the large rest of a frame that a socket has taken in part is not
// kept: the client is cut off, and gets the record when it resumes. A small rest is kept.
func TestRestsAreBounded(t *testing.T) {
	for _, secure := range []bool{false, true} {
		edgetest.OverTLS = secure
		e := edgetest.New(t, cache.Config{}, func(c *wsedge.Config) { c.Limits.PendingBytes, c.SendBuffer = 1<<20, 4<<10 })
		edgetest.OverTLS = false
		e.Server.Parts().Limits.Held.Add(2 << 20) // by others
		stuck := e.DialByHand(4 << 10)
		stuck.Op(`{"op":"sub","subject":"/one/*"}`)
		reads := e.Dial()
		reads.Send(`{"op":"sub","subject":"/one/*"}`)
		edgetest.Until(t, "the subscriptions", func() bool { return e.Server.Stats().Subscriptions == 2 })
		e.Node.Put("one", 0, []byte("k"), []byte(`"`+strings.Repeat("x", 100)+`"`))
		edgetest.Until(t, "the small one to be sent", func() bool { return e.Server.Stats().Delivered == 2 })
		// The other client continues. But the next frame does not fit into its socket at once, and
		// is too large to be kept as well.
		e.Node.Put("one", 0, []byte("k"), []byte(`"`+strings.Repeat("x", 900<<10)+`"`))
		edgetest.Until(t, "a client to be cut off", func() bool { return e.Metric("tidewire_limited_total", limits.PendingBytes) > 0 })
		e.Server.Parts().Limits.Held.Add(-2 << 20)
		reads.WS.CloseNow()
		stuck.Conn.Close()
		edgetest.Until(t, "no bytes to be counted any more", func() bool { return e.Server.Stats().Connections == 0 && e.Server.Parts().Limits.Held.Load() == 0 })
	}
}

// Where every write may block, the node keeps a copy of a frame until it is sent. The copy counts from the moment it
// is made, so it cannot take the node over its limit.
func TestCopiesAreBounded(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		const others = 600 << 10
		e := edgetest.New(t, cache.Config{}, func(c *wsedge.Config) { c.Limits.PendingBytes = 1 << 20 })
		held := &e.Server.Parts().Limits.Held
		held.Add(others)
		e.Dial().Send(`{"op":"sub","subject":"/one/*"}`)
		edgetest.Until(t, "the subscription", func() bool { return e.Server.Stats().Subscriptions == 1 })
		e.Node.Put("one", 0, []byte("k"), []byte(`"`+strings.Repeat("x", 900<<10)+`"`))
		edgetest.Until(t, "the client to be cut off", func() bool { return e.Metric("tidewire_limited_total", limits.PendingBytes) > 0 })
		edgetest.Until(t, "its bytes to be free", func() bool { return held.Load() == others })
		held.Add(-others)
	})
}

// A frame that is larger than the whole limit is sent, or no client could ever get past its record. The node keeps only
// one such frame at a time.
func TestFrameLargerThanTheLimit(t *testing.T) {
	test := func(t *testing.T) {
		e := edgetest.New(t, cache.Config{}, func(c *wsedge.Config) { c.Limits.PendingBytes, c.SendBuffer = 256<<10, 64<<10 })
		held := &e.Server.Parts().Limits.Held
		read := func(c *edgetest.RawClient, op string) (m edgetest.Message) {
			for m.Op != op {
				var err error
				if m, err = c.Message(); err != nil {
					t.Fatal(err)
				}
			}
			return m
		}
		first, second := e.DialByHand(64<<10), e.DialByHand(64<<10)
		first.Op(`{"op":"sub","subject":"/one/a"}`)
		second.Op(`{"op":"sub","subject":"/one/b"}`)
		read(first, "live")
		read(second, "live")
		value := []byte(`"` + strings.Repeat("x", 1<<20) + `"`)
		for range 2 { // A pipe takes the first frame whole, and is full then.
			e.Node.Put("one", 0, []byte("a"), value)
		}
		time.Sleep(10 * time.Millisecond) // In virtual time, this lets the pipe take that frame.
		edgetest.Until(t, "a frame to be kept", e.Server.Parts().Limits.Full)
		e.Node.Put("one", 0, []byte("b"), value)
		edgetest.Until(t, "the second client to be cut off", func() bool { return e.Server.Stats().Connections < 2 })
		for range 2 {
			if m := read(first, "msg"); !bytes.Equal(m.Data, value) {
				t.Errorf("the first client got %.100s", m.Raw)
			}
		}
		edgetest.Until(t, "no bytes to be counted any more", func() bool { return held.Load() == 0 })
	}
	t.Run("socket", test)
	t.Run("copy", func(t *testing.T) { simnet.Bubble(t, test) })
}

// A client sends ops and does not read the answers. The node stops reading the ops, and does so
// earlier if it already keeps too much for all clients.
func TestAnswersAreBounded(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, func(c *wsedge.Config) { c.Limits.PendingBytes, c.Limits.Frames, c.SendBuffer = 1<<20, -1, 4<<10 })
	e.Server.Parts().Limits.Held.Add(2 << 20)
	defer e.Server.Parts().Limits.Held.Add(-2 << 20)
	c := e.DialByHand(4 << 10)
	s := onlySession(e)
	ops := strings.Repeat(edgetest.Masked(1, `{"op":"ping","id":123456789}`), 1000)
	var writing sync.WaitGroup
	writing.Go(func() {
		for err := error(nil); err == nil; { // more and more, until the connection is closed
			_, err = c.Conn.Write([]byte(ops))
		}
	})
	const few = 4 << 10
	edgetest.Until(t, "the reader to wait", func() bool { return s.Unsent().Answers > few })
	for range 100 { // without the limit it would continue at once
		if n := s.Unsent().Answers; n > 2*few {
			t.Fatalf("%d bytes of answers are kept", n)
		}
		time.Sleep(time.Millisecond)
	}
	c.Conn.Close()
	writing.Wait()
}

// The node also stops reading from a client that sends WebSocket pings and does not read the pongs.
func TestPongsAreBounded(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, func(c *wsedge.Config) { c.Limits.Frames, c.SendBuffer = -1, 4<<10 })
	c := e.DialByHand(4 << 10)
	s := onlySession(e)
	pings := strings.Repeat(edgetest.Masked(9, strings.Repeat("x", 125)), 1000)
	var writing sync.WaitGroup
	writing.Go(func() {
		for err := error(nil); err == nil; {
			_, err = c.Conn.Write([]byte(pings))
		}
	})
	const most = 64 << 10
	edgetest.Until(t, "pongs to wait", func() bool { return s.Unsent().Answers > most })
	for range 100 {
		if n := s.Unsent().Answers; n > 2*most {
			t.Errorf("%d bytes of pongs are kept", n)
			break
		}
		time.Sleep(time.Millisecond)
	}
	c.Conn.Close()
	writing.Wait()
}

// Messages that arrive in pieces are kept up to a limit. Above it some of their senders are sent to
// other nodes, and the others continue. Clients with small messages do not notice.
func TestUnfinishedMessagesAreBounded(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, func(c *wsedge.Config) { c.Limits.PendingBytes, c.CloseTimeout = 1<<20, time.Second })
	frame := edgetest.Masked(1, `{"op":"ping","id":5,"x":"`+strings.Repeat("x", 400<<10)+`"}`)
	const senders = 10
	ended := make(chan string, senders)
	for range senders {
		c := e.DialByHand(0)
		go func() { _, _ = c.Conn.Write([]byte(frame[:len(frame)-1])) }()
		go func() {
			last := ""
			for {
				m, err := c.Message()
				if err != nil {
					ended <- last + " " + err.Error()
					return
				}
				last = m.Reason
			}
		}()
	}
	edgetest.Until(t, "the limit to be reached", func() bool { return e.Metric("tidewire_limited_total", limits.PendingBytes) > 0 })
	if n := e.Server.Parts().Limits.Held.Load(); n > 1<<20+senders*(256<<10) {
		t.Errorf("%d bytes are kept", n)
	}
	small := e.Dial()
	small.Send(`{"op":"ping"}`)
	small.Expect(`{"op":"pong"}`)
	if why := <-ended; why != "overloaded close 1001" {
		t.Error(why)
	}
	edgetest.Until(t, "the kept bytes to be within the limit", func() bool { return e.Server.Parts().Limits.Held.Load() <= 1<<20 })
	e.Server.Parts().Limits.Held.Add(2 << 20)                                                      // by others
	resp, b := e.Request("POST", "/publish/one/k", strings.NewReader(frame[:wsedge.KeepBuffer+1])) // more than a buffer that is used again may hold
	e.Refusal("no room", resp, b, 503, "unavailable")
	e.Server.Parts().Limits.Held.Add(-2 << 20)
	for _, s := range e.Server.AllSessions() {
		s.Conn.Close()
	}
	edgetest.Until(t, "no bytes to be counted any more", func() bool { return e.Server.Parts().Limits.Held.Load() == 0 })
}

// The node may have read records from Kafka for a stream before it refuses it. Then it frees their
// memory.
func TestRefusedStreamKeepsNothing(t *testing.T) {
	d := &edgetest.Decider{Answer: func(q auth.Question) (auth.Decision, error) {
		if q.Subject == "/one/*" {
			return auth.Decision{Allow: true, For: time.Hour}, nil
		}
		return auth.Decision{Allow: true, For: time.Millisecond}, nil // ends before the topic is ready
	}}
	e := edgetest.New(t, cache.Config{Budget: 64 << 10, SegmentBytes: 16 << 10}, func(c *wsedge.Config) { c.Decider = d })
	for range 500 {
		e.Node.Put("one", 0, []byte("k"), bytes.Repeat([]byte("x"), 1000))
	}
	ready := make(chan struct{})
	e.Node.Filling["prices"] = ready
	conn := e.Connect()
	defer conn.Close()
	word := edgetest.TokenOf([]uint64{sse.Hash("/one/*")}, []protocol.Vector{{edgetest.Position(0, 1, 1)}})
	fmt.Fprintf(conn, "GET /sse?subject=/one/*&subject=/prices/k HTTP/1.1\r\nHost: x\r\nLast-Event-ID: %s\r\n\r\n", word)
	edgetest.Until(t, "the first subject to be read from Kafka", func() bool { return e.Server.Parts().Limits.Held.Load() > 128<<10 })
	d.Says(func(auth.Question) (auth.Decision, error) { return auth.Decision{For: time.Hour}, nil })
	time.Sleep(2 * time.Millisecond) // the permission has ended: with it, the stream would begin
	close(ready)
	if resp, body := edgetest.ReadAnswer(t, conn); resp.StatusCode != http.StatusForbidden {
		t.Errorf("%d %s", resp.StatusCode, body)
	}
	if n := e.Server.Parts().Limits.Held.Load(); n != 0 {
		t.Errorf("%d bytes are still counted", n)
	}
}

// Encrypted bytes that wait for the socket are counted until it takes them, even if nothing is sent
// after them.
func TestSealedIsCountedWhileItWaits(t *testing.T) {
	e := secureEdge(t, func(c *wsedge.Config) { c.SendBuffer, c.Heartbeat = 4<<10, time.Hour })
	c := e.DialByHand(4 << 10)
	c.Op(`{"op":"sub","subject":"/one/*"}`)
	read := func(want string) {
		for op := ""; op != want; {
			m, err := c.Message()
			if err != nil {
				t.Fatal(err)
			}
			op = m.Op
		}
	}
	read("live")
	s := onlySession(e)
	// A record is smaller than what TLS encrypts in one step. So the last one is encrypted whole,
	// and the socket takes a part of it.
	v := []byte(`"` + strings.Repeat("x", socket.SealStep/2) + `"`)
	sent := 0
	for s.Unsent().Sealed == 0 {
		e.Node.Put("one", 0, []byte("k"), v)
		sent++
		edgetest.Until(t, "the record to be delivered", func() bool { return e.Server.Stats().Delivered == int64(sent) })
	}
	if n, held := s.Unsent().Sealed, e.Server.Parts().Limits.Held.Load(); held < int64(n) {
		t.Errorf("%d bytes are encrypted, %d are counted", n, held)
	}
	for range sent {
		read("msg")
	}
	edgetest.Until(t, "the bytes not to be counted any more", func() bool { return e.Server.Parts().Limits.Held.Load() == 0 })
}

// Kafka may take long. So the publishes that are on their way to it have a limit on all their bytes
// together.
func TestPublishesOnTheirWayAreBounded(t *testing.T) {
	e, tokens := edgetest.NewWithAuth(t, cache.Config{}, func(c *wsedge.Config) { c.Limits.PendingBytes = 100 << 10 })
	for _, user := range []string{"a", "b", "c"} {
		tokens.Give(t, user, user, 0, "pub:/one/*")
	}
	begun, on := make(chan struct{}, 10), make(chan struct{})
	release := sync.OnceFunc(func() { close(on) })
	defer release()
	e.Node.OnPublish = func(bridge.PublishRequest) (bridge.PublishResult, error) {
		begun <- struct{}{}
		<-on
		return bridge.PublishResult{}, nil
	}
	a, b, c := e.DialAs("a"), e.DialAs("b"), e.DialAs("c")
	publish := func(c *edgetest.Client, id, size int) {
		c.Send(`{"op":"pub","id":%d,"subject":"/one/%d","text":"%s"}`, id, id, strings.Repeat("x", size))
	}
	publish(a, 1, 70<<10)
	<-begun
	publish(b, 2, 40<<10)
	if m := b.Next(); m.Code != "rate_limited" || m.RetryMS == 0 || m.ID != 2 {
		t.Error(m.Raw)
	}
	resp, body := e.RequestAs("POST", "/publish/one/k", "b", strings.Repeat("x", 40<<10))
	e.Refusal("over HTTP", resp, []byte(body), 429, "rate_limited")
	on <- struct{}{}
	if m := a.Next(); m.Op != "acked" {
		t.Error(m.Raw)
	}
	publish(a, 3, 60<<10)
	publish(b, 4, 30<<10)
	<-begun
	<-begun
	publish(c, 5, 30<<10)
	if m := c.Next(); m.Code != "rate_limited" || m.ID != 5 {
		t.Error(m.Raw)
	}
	release()
	if m := b.Next(); m.Op != "acked" || m.ID != 4 {
		t.Error(m.Raw)
	}
	if n := e.Metric("tidewire_limited_total", limits.Publishes); n != 3 {
		t.Errorf("%v were counted", n)
	}
}

// While Kafka is slow, one user's publishes leave room for those of others, by number and by bytes.
func TestOneUserLeavesPublishesForOthers(t *testing.T) {
	for name, change := range map[string]func(*wsedge.Config){
		"number": func(c *wsedge.Config) { c.Limits.Publishes = 8 },
		"bytes":  func(c *wsedge.Config) { c.Limits.PendingBytes = 85_000 },
	} {
		t.Run(name, func(t *testing.T) {
			e, tokens := edgetest.NewWithAuth(t, cache.Config{}, change)
			tokens.Give(t, "alice", "alice", 0, "pub:/one/*")
			tokens.Give(t, "bob", "bob", 0, "pub:/one/*")
			on := make(chan struct{})
			defer close(on)
			e.Node.OnPublish = func(req bridge.PublishRequest) (bridge.PublishResult, error) {
				if req.User == "alice" {
					<-on
				}
				return bridge.PublishResult{}, nil
			}
			alice, text := e.DialAs("alice"), strings.Repeat("x", 10_000)
			for id := 1; id <= 9; id++ {
				alice.Send(`{"op":"pub","id":%d,"subject":"/one/k","text":%q}`, id, text)
			}
			if m := alice.Next(); m.Code != "rate_limited" || m.ID != 5 {
				t.Errorf("the first refusal: %s", m.Raw)
			}
			for user, want := range map[string]int{"alice": 429, "bob": 200} {
				if want == 429 && t.Failed() {
					continue // it might wait for Kafka
				}
				if resp, body := e.RequestAs("POST", "/publish/one/k", user, text); resp.StatusCode != want {
					t.Errorf("%s is answered %s %s", user, resp.Status, body)
				}
			}
		})
	}
}
