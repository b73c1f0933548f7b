package simnet

import (
	"context"
	"io"
	"net"
	"sync"
	"time"

	"github.com/tidewire/tidewire/internal/mono"
)

// A SlowLink is a client's link to a proxy that buffers all that the node sends. So the node's writes do not wait for
// the link, but the client's do. It carries one connection at a time. The zero value has no limits.
type SlowLink struct {
	// UplinkRate is how many bytes a second the client can send. Zero means no limit. Set it before Dial.
	UplinkRate int

	mu           sync.Mutex
	rate         int // of the downlink, in bytes a second; zero means no limit
	stalledUntil time.Time
	sentAt       time.Time // when the node sent the bytes that the client reads now, or has read last
	hasBacklog   bool
}

const packetBytes = 1400

// Set changes the rate of the downlink, in bytes a second, and stops it for the duration of stall.
func (l *SlowLink) Set(rate int, stall time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.rate, l.stalledUntil = rate, time.Now().Add(stall)
}

// Progress returns when the node sent the bytes that the client has read last, and whether more are on their way.
func (l *SlowLink) Progress() (sentAt time.Time, hasBacklog bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.sentAt, l.hasBacklog
}

// transferTime returns how long some bytes take at a rate.
func transferTime(bytes, rate int) time.Duration {
	if rate == 0 {
		return 0
	}
	return time.Duration(bytes) * time.Second / time.Duration(rate)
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

	writing     context.Context // ends with ctx, or at Close
	stopWriting context.CancelFunc
}

// Dial returns a connection that ends with ctx.
func (l *SlowLink) Dial(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	c := &slowConn{Conn: conn, ctx: ctx, link: l, packets: make(chan sentPacket, 4096)}
	c.writing, c.stopWriting = context.WithCancel(ctx)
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
		takes := max(0, time.Until(l.stalledUntil)) + transferTime(len(p.bytes), l.rate)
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

func (c *slowConn) Write(b []byte) (int, error) {
	if rate := c.link.UplinkRate; rate > 0 && mono.Sleep(c.writing, transferTime(len(b), rate)) != nil {
		return 0, net.ErrClosed
	}
	return c.Conn.Write(b)
}

func (c *slowConn) Close() error {
	c.stopWriting()
	return c.Conn.Close()
}
