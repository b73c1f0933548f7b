package delivery_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
	"github.com/tidewire/tidewire/wsedge/wsframe"
)

// This file has a client behind a slow link and a proxy that buffers everything, in virtual time. Unlike
// simnet.SlowLink, the link carries whole frames, has a round trip, and treats pings as various libraries do.

// Rates are in bytes a second.
const (
	kbit100 = 12_500
	mbit50  = 6_250_000
)

type link struct {
	down, up  int
	roundTrip time.Duration
	// pongEvery makes the client answer only the last ping of each such interval. Negative: it answers none.
	pongEvery time.Duration
	// readEvery makes the client read only during the first 150 ms of each such interval.
	readEvery time.Duration
	// uplinkQueue delays what the client sends, as another connection's upload does.
	uplinkQueue time.Duration
	// keepsPong makes the client send a pong only when it reads the next data frame, as libcurl does.
	keepsPong bool
	// dropsPings makes the client ignore a ping that comes within this time of one that it has answered, as
	// libwebsockets does while its pong is unsent.
	dropsPings time.Duration
}

var (
	slowLink = link{down: kbit100, up: kbit100, roundTrip: 200 * time.Millisecond}
	fastLink = link{down: mbit50, up: mbit50, roundTrip: 200 * time.Millisecond}
)

type received struct {
	edgetest.Message
	Behind  int64 `json:"behind_ms"`
	Elapsed int64 `json:"elapsed_ms"`
	Timeout int64 `json:"timeout_ms"`
	at      time.Time
	written time.Time // of a record of feed
}

// age returns how long ago a record of feed was written when it arrived.
func (a *received) age() time.Duration { return a.at.Sub(a.written) }

type phone struct {
	t      *testing.T
	ctx    context.Context
	uplink chan []byte

	mu       sync.Mutex
	link     link
	got      []received
	pings    int
	lastPing []byte
	pongAt   time.Time
	closed   bool
}

// pause sleeps, and reports whether the test is still running.
func pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}

func newListEdge(t *testing.T, cc cache.Config, change func(*wsedge.Config)) *edgetest.Edge {
	e := edgetest.NewWithState(t, cc, change)
	e.Node.SetTopic("prices", bridge.TopicView{Partitions: 4, Exposed: true, State: true})
	return e
}

func dialPhone(t *testing.T, e *edgetest.Edge, l link) *phone {
	raw, began := e.DialByHand(0), time.Now()
	p := &phone{t: t, ctx: t.Context(), link: l}
	p.uplink = p.carry(func(l link) (int, time.Duration) { return l.up, l.uplinkQueue }, func(b []byte) { _, _ = raw.Conn.Write(b) })
	downlink := p.carry(func(l link) (int, time.Duration) { return l.down, 0 }, func(frame []byte) {
		if l.readEvery > 0 {
			if into := time.Since(began) % l.readEvery; into > 150*time.Millisecond {
				pause(p.ctx, l.readEvery-into)
			}
		}
		p.receive(frame)
	})
	go func() {
		for {
			head, err := raw.R.Peek(2)
			if err == nil && head[1] >= 126 {
				head, err = raw.R.Peek(10)
			}
			if err != nil {
				p.change(func(*link) { p.closed = true })
				return
			}
			frame := make([]byte, wsframe.Len(head))
			if _, err := io.ReadFull(raw.R, frame); err == nil {
				downlink <- frame
			}
		}
	}()
	go func() {
		for l.pongEvery > 0 && pause(p.ctx, l.pongEvery) {
			p.change(func(*link) { p.pong() })
		}
	}()
	return p
}

// carry returns the queue of one direction of the link, which has a rate and an additional delay.
func (p *phone) carry(direction func(link) (int, time.Duration), deliver func([]byte)) chan []byte {
	type packet struct {
		bytes []byte
		due   time.Time
	}
	queue, underWay := make(chan []byte, 1<<16), make(chan packet, 1<<14)
	go func() {
		defer close(underWay)
		for {
			select {
			case <-p.ctx.Done():
				return
			case b := <-queue:
				var now link
				p.change(func(l *link) { now = *l })
				rate, delay := direction(now)
				pause(p.ctx, time.Duration(len(b))*time.Second/time.Duration(rate))
				underWay <- packet{b, time.Now().Add(now.roundTrip/2 + delay)}
			}
		}
	}()
	go func() {
		for packet := range underWay {
			if pause(p.ctx, time.Until(packet.due)) {
				deliver(packet.bytes)
			}
		}
	}()
	return queue
}

func (p *phone) change(f func(*link)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f(&p.link)
}

func (p *phone) receive(frame []byte) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch payload := wsframe.Payload(frame); frame[0] {
	case wsframe.Ping:
		p.pings++
		if !utf8.Valid(payload) {
			p.t.Errorf("a ping has the payload %q, which is no text", payload)
		}
		if time.Since(p.pongAt) < p.link.dropsPings {
			return
		}
		p.lastPing = payload
		if p.link.pongEvery == 0 && !p.link.keepsPong {
			p.pong()
		}
	case wsframe.Close:
		p.closed = true
	default:
		a := received{at: time.Now()}
		_ = json.Unmarshal(payload, &a)
		var written int64
		_, _ = fmt.Sscanf(string(a.Data[:min(len(a.Data), 24)]), `{"at":%d`, &written)
		a.written, a.Data = time.UnixMilli(written), nil
		p.got = append(p.got, a)
		if p.link.keepsPong {
			p.pong()
		}
	}
}

// pong answers the last ping. The caller holds mu.
func (p *phone) pong() {
	if p.lastPing != nil {
		p.uplink <- []byte(edgetest.Masked(10, string(p.lastPing)))
		p.lastPing, p.pongAt = nil, time.Now()
	}
}

func (p *phone) send(format string, args ...any) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for frame := []byte(edgetest.Masked(1, fmt.Sprintf(format, args...))); len(frame) > 0; {
		n := min(len(frame), 1400)
		p.uplink <- frame[:n]
		frame = frame[n:]
	}
}

// all returns the messages with an op so far. It fails the test if the node has ended the connection.
func (p *phone) all(op string) (some []received) {
	p.t.Helper()
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		p.t.Fatal("the node has ended the connection")
	}
	for _, a := range p.got {
		if a.Op == op {
			some = append(some, a)
		}
	}
	return some
}

// await returns how long it takes until the next message with an op arrives.
func (p *phone) await(op string) time.Duration {
	p.t.Helper()
	began, before := time.Now(), len(p.all(op))
	for len(p.all(op)) == before {
		time.Sleep(100 * time.Millisecond)
		if time.Since(began) > 2*time.Minute {
			p.t.Fatalf("no %s has arrived", op)
		}
	}
	return p.all(op)[before].at.Sub(began)
}

// subscribe waits for `live`. fields begins with the subject.
func (p *phone) subscribe(fields string) {
	p.t.Helper()
	p.send(`{"op":"sub","subject":%s}`, fields)
	p.await("live")
}

// publish waits for the answer, and returns how long that took.
func (p *phone) publish() time.Duration {
	p.t.Helper()
	p.send(`{"op":"pub","id":1,"subject":"/one/a","data":1}`)
	return p.await("acked")
}

// oldestRow lets some time pass, and returns the greatest age that a row had meanwhile.
func (p *phone) oldestRow(during time.Duration) (oldest time.Duration) {
	p.t.Helper()
	began := time.Now()
	time.Sleep(during)
	written := map[string]time.Time{}
	for _, a := range p.all("msg") {
		if a.Null {
			continue
		}
		if before, ok := written[a.Subject]; ok && a.at.After(began) {
			oldest = max(oldest, a.at.Sub(before))
		}
		written[a.Subject] = a.written
	}
	if len(written) == 0 {
		p.t.Fatal("no record has arrived")
	}
	for _, at := range written {
		oldest = max(oldest, time.Since(at))
	}
	return oldest
}

func putRow(e *edgetest.Edge, topic, key string, padding int) {
	view, _ := e.Node.Topic(topic)
	value := fmt.Appendf(nil, `{"at":%d,"more":"%s"}`, time.Now().UnixMilli(), strings.Repeat("x", padding))
	e.Node.Put(topic, bridge.PartitionFor([]byte(key), view.Partitions), []byte(key), value)
}

// feed changes keys in turn, 100 times a second and with 45 KB in all. stop returns the number of records.
func feed(t *testing.T, e *edgetest.Edge, topic string, keys int) (stop func() int) {
	ctx, cancel := context.WithCancel(t.Context())
	written := make(chan int, 1)
	go func() {
		n := 0
		for ; pause(ctx, 10*time.Millisecond); n++ {
			putRow(e, topic, fmt.Sprint("k", n%keys), 330)
		}
		written <- n
	}()
	return func() int {
		cancel()
		return <-written
	}
}

func atMost(t *testing.T, what string, got, limit time.Duration) {
	t.Helper()
	t.Logf("%s: %v", what, got)
	if got > limit {
		t.Errorf("%s: %v, want at most %v", what, got, limit)
	}
}
