package simnet

import (
	"context"
	"io"
	"net"
	"sync"
	"time"

	"github.com/tidewire/tidewire/internal/mono"
)

// A SlowLink is a client's downlink behind a proxy that buffers all that the node sends. It carries one connection at
// a time.
type SlowLink struct {
	mu           sync.Mutex
	rate         int // bytes a second
	stalledUntil time.Time
	sentAt       time.Time // when the node sent the bytes that the client reads now, or has read last
	hasBacklog   bool
}

const packetBytes = 1400

func (l *SlowLink) Set(rate int, stall time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.rate, l.stalledUntil = rate, time.Now().Add(stall)
}

func (l *SlowLink) Progress() (sentAt time.Time, hasBacklog bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.sentAt, l.hasBacklog
}

type sentPacket struct {
	bytes []byte
	at    time.Time
}

type slowConn struct {
	net.Conn
	ctx     context.Context
	link    *SlowLink
	packets chan sentPacket
	arrived []byte
}

// Dial returns a connection that ends with ctx.
func (l *SlowLink) Dial(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	c := &slowConn{Conn: conn, ctx: ctx, link: l, packets: make(chan sentPacket, 4096)}
	go c.buffer()
	return c, nil
}

func (c *slowConn) buffer() {
	defer close(c.packets)
	for {
		b := make([]byte, packetBytes)
		n, err := c.Conn.Read(b)
		if err != nil {
			return
		}
		select {
		case c.packets <- sentPacket{b[:n], time.Now()}:
		case <-c.ctx.Done():
			return
		}
	}
}

func (c *slowConn) Read(b []byte) (int, error) {
	if len(c.arrived) == 0 {
		l := c.link
		l.mu.Lock()
		l.hasBacklog = len(c.packets) > 0
		l.mu.Unlock()
		p, ok := <-c.packets
		if !ok {
			return 0, io.EOF
		}
		l.mu.Lock()
		l.sentAt, l.hasBacklog = p.at, true
		takes := max(0, time.Until(l.stalledUntil)) + time.Duration(len(p.bytes))*time.Second/time.Duration(l.rate)
		l.mu.Unlock()
		if mono.Sleep(c.ctx, takes) != nil {
			return 0, net.ErrClosed
		}
		c.arrived = p.bytes
	}
	n := copy(b, c.arrived)
	c.arrived = c.arrived[n:]
	return n, nil
}
