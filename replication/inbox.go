package replication

import (
	"net"
	"sync"
)

// inboxSize is how many connections may wait in an inbox.
const inboxSize = 64

// An inbox is a net.Listener that gets its connections from put. It lets several servers share the
// cluster port: each accepts from an inbox, and the mux puts every connection into the right one.
type inbox struct {
	addr net.Addr
	ch   chan net.Conn
	done chan struct{}
	once sync.Once
}

// newInbox returns an inbox that reports addr as its address.
func newInbox(addr net.Addr) *inbox {
	return &inbox{addr: addr, ch: make(chan net.Conn, inboxSize), done: make(chan struct{})}
}

// put hands over a connection. It closes the connection if the queue is full.
func (l *inbox) put(c net.Conn) {
	select {
	case <-l.done:
		_ = c.Close()
		return
	default:
	}
	select {
	case l.ch <- c:
	case <-l.done:
		_ = c.Close()
	default:
		_ = c.Close()
	}
}

func (l *inbox) Accept() (net.Conn, error) {
	select {
	case <-l.done:
		return nil, net.ErrClosed
	default:
	}
	select {
	case c := <-l.ch:
		return c, nil
	case <-l.done:
		return nil, net.ErrClosed
	}
}

func (l *inbox) Close() error {
	l.once.Do(func() { close(l.done) })
	return nil
}

func (l *inbox) Addr() net.Addr { return l.addr }
