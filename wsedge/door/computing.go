package door

import (
	"io"
	"net"
	"time"

	"github.com/tidewire/tidewire/internal/sched"
	"github.com/tidewire/tidewire/internal/waitctx"
)

// answersPerThread is how many handshakes may be open at first. That keeps the permits busy at a round trip of a few
// hundred milliseconds.
const answersPerThread = 256

// A computingConn lies below TLS during a handshake. It releases the handshake's permit before each read and write,
// either of which the client can delay, and acquires it again when a read has brought something to compute.
type computingConn struct {
	net.Conn
	door     *Door
	cpu      *sched.Permit
	end      func(isFinished bool) // It is nil until the hello may be answered.
	deadline *time.Time
	unread   []byte // what was read before the handshake had a permit
}

// begin waits for the client's first bytes, and then for the permit.
func (c *computingConn) begin(isRefused bool) error {
	first := make([]byte, firstRead)
	n, err := c.Conn.Read(first)
	if n == 0 && err != nil {
		return err
	}
	c.unread = first[:n]
	ctx, endWait := c.door.prepareWait(c.Conn, c.deadline)
	c.end, err = c.door.hellos.Begin(ctx, c.cpu, isRefused)
	if err := endWait(err); err != nil {
		return err
	}
	// Only a client that has sent a hello needs to send more. Another may still read why it is refused.
	if n > 0 && first[0] == recordTypeHandshake && hasHungUp(c.Conn) {
		return io.EOF
	}
	c.door.gate.answer(c.Conn)
	return nil
}

// recordTypeHandshake is the first byte of a client's hello (RFC 8446, section 5.1).
const recordTypeHandshake = 22

// resume acquires the permit again.
func (c *computingConn) resume() error {
	ctx, cancel := waitctx.WithTimeout(c.door.cfg.Crew.Context, time.Until(*c.deadline))
	defer cancel()
	return c.cpu.Acquire(ctx)
}

func (c *computingConn) Read(p []byte) (int, error) {
	if len(c.unread) > 0 {
		n := copy(p, c.unread)
		c.unread = c.unread[n:]
		return n, nil
	}
	c.cpu.Release()
	n, err := c.Conn.Read(p)
	if err != nil {
		return n, err
	}
	if err := c.resume(); err != nil {
		return 0, err
	}
	return n, nil
}

func (c *computingConn) Write(p []byte) (int, error) {
	c.cpu.Release()
	return c.Conn.Write(p)
}
