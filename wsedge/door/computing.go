package door

import (
	"context"
	"io"
	"net"
	"time"

	"github.com/tidewire/tidewire/wsedge/internal/cpushare"
)

// A computingConn lies below TLS during a handshake. It releases the handshake's permit before each read and write,
// either of which the client can delay, and acquires it again when a read has brought something to compute.
type computingConn struct {
	net.Conn
	door     *Door
	permits  *cpushare.TLSHandshake
	deadline *time.Time
	unread   []byte // what was read before the handshake had a permit
}

// begin waits for the client's first bytes, and then for the permit.
func (c *computingConn) begin() error {
	first := make([]byte, firstRead)
	n, err := c.Conn.Read(first)
	if n == 0 && err != nil {
		return err
	}
	c.unread = first[:n]
	if !c.permits.TryBegin() {
		err := c.door.wait(c.Conn, c.deadline, c.permits.Begin)
		if err != nil {
			return err
		}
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

// resume acquires the permit again, before all handshakes that have not begun.
func (c *computingConn) resume() error {
	if c.permits.Compute.TryAcquire() {
		return nil
	}
	ctx, cancel := context.WithDeadline(c.door.cfg.Crew.Context, *c.deadline)
	defer cancel()
	if err := c.permits.Compute.Acquire(ctx, cpushare.OldestFirst); err != nil {
		return waitError(err)
	}
	return nil
}

func (c *computingConn) Read(p []byte) (int, error) {
	if len(c.unread) > 0 {
		n := copy(p, c.unread)
		c.unread = c.unread[n:]
		return n, nil
	}
	c.permits.Compute.Release()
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
	c.permits.Compute.Release()
	return c.Conn.Write(p)
}
