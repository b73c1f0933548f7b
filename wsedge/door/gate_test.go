package door

import (
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/internal/fetchqueue"
	"github.com/tidewire/tidewire/internal/sched"
	"github.com/tidewire/tidewire/internal/testutil/certtest"
	"github.com/tidewire/tidewire/wsedge/limits"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/socket"
)

// greeter is a Handler that writes "in" or the reason of a refusal, and closes the connection. It
// returns late, as on a busy machine.
type greeter struct{}

func (greeter) Serve(conn net.Conn, _, _ []byte) {
	fmt.Fprint(conn, "in")
	conn.Close()
	time.Sleep(time.Millisecond)
}

func (greeter) Refuse(conn net.Conn, _ []byte, why *protocol.Error) {
	fmt.Fprint(conn, why)
	conn.Close()
}

func newDoor(given limits.Limits) *Door {
	given.SetDefaults(1 << 20)
	return New(Config{Paths: []string{"/ws"}, Handler: greeter{}, Limits: limits.New(&given, sched.New(), fetchqueue.New(), zerolog.Nop()), Crew: limits.NewCrew()})
}

// Half-open handshakes do not keep new clients out: at the limit, the oldest is closed.
func TestHandshakesAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDoor(limits.Limits{Handshakes: 20})
		port := NewQueue()
		go func() { _ = d.Serve(port) }()
		const request = "GET /ws HTTP/1.1\r\n\r\n"
		begin := func(text string) net.Conn {
			ours, theirs := net.Pipe()
			port.Put(theirs)
			_, _ = io.WriteString(ours, text)
			return ours
		}
		answer := func(conn net.Conn) string {
			b, _ := io.ReadAll(conn)
			return string(b)
		}
		var open []net.Conn
		for i := range 20 {
			open = append(open, begin(request[:i]))
		}
		synctest.Wait()
		// All of them are young and may be honest. They may finish, and the new connection is
		// closed.
		if got := answer(begin("")); got != "" || d.Handshakes() != 20 {
			t.Errorf("%q, %d handshakes", got, d.Handshakes())
		}
		time.Sleep(2 * minHandshakeAge)
		for range 5 {
			if got := answer(begin(request)); got != "in" {
				t.Errorf("the new connection: %q", got)
			}
		}
		if got := answer(open[0]); got != "" {
			t.Errorf("the oldest: %q", got)
		}
		if n := d.cfg.Limits.Limited[limits.Handshakes].Count.Load(); n != 2 {
			t.Errorf("%d were counted", n)
		}
		// A handshake that was not closed can continue.
		_, _ = io.WriteString(open[19], request[19:])
		if got := answer(open[19]); got != "in" {
			t.Errorf("a handshake that was not closed: %q", got)
		}
		d.cfg.Crew.Close()
		d.Close()
		d.cfg.Crew.Wait()
	})
}

// countedConn counts what is written to it.
type countedConn struct {
	net.Conn
	writes atomic.Int32
}

func (c *countedConn) Write(p []byte) (int, error) {
	c.writes.Add(1)
	return c.Conn.Write(p)
}

// A handshake that is closed to make room for another is cut off, and nothing is written to it. The
// goroutine that accepts connections does that, and would wait if the socket were full.
func TestClosedHandshakeIsNotWrittenTo(t *testing.T) {
	d := newDoor(limits.Limits{Handshakes: 1})
	ours, theirs := net.Pipe()
	defer ours.Close()
	below := &countedConn{Conn: theirs}
	ca := certtest.NewCA(t)
	sealed := tls.Server(below, &tls.Config{Certificates: []tls.Certificate{ca.Pair(t, 1)}})
	shaken := make(chan error, 1)
	go func() {
		shaken <- tls.Client(ours, &tls.Config{RootCAs: ca.Pool(), ServerName: "127.0.0.1"}).Handshake()
	}()
	if err := sealed.Handshake(); err != nil {
		t.Fatal(err)
	}
	if err := <-shaken; err != nil {
		t.Fatal(err)
	}
	before := below.writes.Load()
	// As if it came as a later request on a connection of plain HTTP.
	if !d.BeginHandshake(&socket.Prefixed{Conn: sealed}) {
		t.Fatal("no room for one")
	}
	oldest := d.gate.order.Front()
	s := oldest.Value.(handshake)
	s.began = s.began.Add(-2 * minHandshakeAge)
	oldest.Value = s
	if !d.BeginHandshake(nil) {
		t.Error("no room for another")
	}
	if _, err := ours.Read(make([]byte, 1)); err == nil {
		t.Error("the handshake was not closed")
	}
	if n := below.writes.Load() - before; n > 0 {
		t.Errorf("%d writes to a handshake that was closed", n)
	}
}
