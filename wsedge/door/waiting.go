package door

import (
	"context"
	"io"
	"net"
	"os"
	"time"

	"github.com/tidewire/tidewire/internal/sched"
	"github.com/tidewire/tidewire/wsedge/limits"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/rights"
	"github.com/tidewire/tidewire/wsedge/socket"
)

// This file makes new connections wait while the node has no CPU for them.
//
// They wait in the process, each as a parked goroutine with the first bytes that its client has sent. The kernel's
// accept queue would be cheaper, but it serves in order of arrival. So it would deliver clients that are about to give
// up, make a backend's new connection wait behind the whole crowd, and make proxies and health checks fail to connect.

// maxWait returns how long a new connection may wait. Clients give up after about HandshakeTimeout too, and the last
// fifth of it is for the round trips that follow.
func (d *Door) maxWait() time.Duration { return d.cfg.Limits.HandshakeTimeout / 5 * 4 }

// wait calls acquire, which waits for the connection's turn. That is not the client's fault, so meanwhile the
// connection does not count as a handshake, and its deadline is postponed. After an error it must be closed.
func (d *Door) wait(raw net.Conn, deadline *time.Time, acquire func(context.Context) error) error {
	began := time.Now()
	ctx, cancel := context.WithTimeout(d.open, d.maxWait())
	defer cancel()
	place, displaced := d.gate.beginWait(raw, cancel)
	if displaced {
		d.cfg.Limits.Reached(limits.Handshakes)
	}
	d.cpu.NewConnections.Add(1)
	err := acquire(ctx)
	d.cpu.NewConnections.Add(-1)
	d.gate.endWait(place)
	if err != nil {
		return waitError(err)
	}
	// It is the youngest handshake now, so the limit on those does not cut it just after the node has worked for it.
	if !d.recordHandshake(raw) {
		return net.ErrClosed
	}
	*deadline = deadline.Add(time.Since(began))
	return raw.SetDeadline(*deadline)
}

// admit makes a request for a session wait while the node is busy with what earlier ones have asked for. It
// returns io.EOF if the client has gone meanwhile, and another error if its turn has not come.
func (d *Door) admit(v *clientConn, deadline *time.Time) error {
	cpu := d.cpu.Permit(sched.Session, v.user())
	defer cpu.Release()
	if cpu.TryAcquire() {
		return nil
	}
	raw, began := v.Conn.Conn, time.Now()
	err := d.wait(raw, deadline, cpu.Acquire)
	if socket.IsTimeout(err) {
		d.cfg.Limits.Reached(limits.HandshakeTime)
	}
	if time.Since(began) >= sched.MinClientTimeout && hasHungUp(raw) {
		return io.EOF
	}
	return err
}

// busyError is the answer to a request whose turn has not come.
func busyError() *protocol.Error {
	return &protocol.Error{Code: protocol.CodeUnavailable, Message: "this node cannot take more clients now: try again, or connect to another node", Retry: limits.ReconnectSpread}
}

// waitError returns what a read would have returned in place of a wait that has ended with a context's error.
func waitError(err error) error {
	if err == context.DeadlineExceeded {
		return os.ErrDeadlineExceeded
	}
	return net.ErrClosed
}

// user returns whose turn a connection takes. One address cannot keep the others waiting.
func (v *clientConn) user() sched.User { return sched.User(rights.UserOf(nil, v.counted)) }
