package door

import (
	"context"
	"net"
	"time"

	"github.com/tidewire/tidewire/internal/sched"
	"github.com/tidewire/tidewire/wsedge/internal/stack"
	"github.com/tidewire/tidewire/wsedge/limits"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/rights"
	"github.com/tidewire/tidewire/wsedge/socket"
)

// This file makes new connections wait while the node has no CPU for them.
//
// They wait in the process, each with the first bytes that its client has sent. The kernel's
// accept queue would be cheaper, but it serves in order of arrival. So it would deliver clients that are about to give
// up, make a backend's new connection wait behind the whole crowd, and make proxies and health checks fail to connect.

// maxWait returns how long a new connection may wait. Clients give up after about HandshakeTimeout too, and the last
// fifth of it is for the round trips that follow.
func (d *Door) maxWait() time.Duration { return d.cfg.Limits.HandshakeTimeout / 5 * 4 }

// prepareWait must be called before a connection waits for its turn, with ctx. That is not the client's fault, so meanwhile
// the connection does not count as a handshake, and its deadline is postponed. end must get the result of the wait. If
// it returns an error, the connection must be closed.
func (d *Door) prepareWait(raw net.Conn, deadline *time.Time) (ctx context.Context, end func(error) error) {
	began := time.Now()
	ctx, cancel := context.WithTimeout(d.open, d.maxWait())
	place, displaced := d.gate.beginWait(raw, cancel)
	if displaced {
		d.cfg.Limits.Reached(limits.Handshakes)
	}
	d.cpu.NewConnections.Add(1)
	return ctx, func(err error) error {
		cancel()
		d.cpu.NewConnections.Add(-1)
		d.gate.endWait(place)
		if err != nil {
			return err
		}
		// It is the youngest handshake now, so the limit on those does not cut it just after the node has worked for it.
		if !d.recordHandshake(raw) {
			return net.ErrClosed
		}
		*deadline = deadline.Add(time.Since(began))
		return raw.SetDeadline(*deadline)
	}
}

// maxRequestDelay is how long after a TLS handshake its turn also counts for the request. A distant or busy client needs up
// to about two seconds to send that.
const maxRequestDelay = 3 * time.Second

// A sessionRequest is a connection whose first request is for the Handler.
type sessionRequest struct {
	conn        net.Conn
	head, ahead []byte
	deadline    time.Time
	// hasHadTurn says that it has come right after its TLS handshake, which has waited for a turn. A second wait could time
	// out and waste the signature. A connection that a browser or proxy has opened in advance must wait again.
	hasHadTurn bool
}

// admit serves a request for a session when its turn has come, and then calls done. It may return before that.
func (d *Door) admit(v *clientConn, r *sessionRequest, done func()) {
	serve := func() {
		stack.Grow()
		d.cfg.Handler.Serve(r.conn, r.head, r.ahead)
	}
	if cpu := d.cpu.Permit(sched.Session, v.user()); r.hasHadTurn || cpu.TryAcquire() {
		defer done()
		cpu.Release()
		serve()
		return
	}
	raw, began := v.Conn.Conn, time.Now()
	ctx, end := d.prepareWait(raw, &r.deadline)
	d.cpu.PassThen(ctx, sched.Session, v.user(), func(err error) {
		defer done()
		err = end(err)
		if socket.IsTimeout(err) {
			d.cfg.Limits.Reached(limits.HandshakeTime)
		}
		switch {
		case time.Since(began) >= sched.MinClientTimeout && hasHungUp(raw), d.cfg.Crew.Context.Err() != nil:
			r.conn.Close()
		case err == nil:
			serve()
		default:
			// Without an answer a proxy would send 502, after which an EventSource never reconnects.
			_ = r.conn.SetDeadline(time.Now().Add(sched.MinClientTimeout))
			d.cfg.Handler.Refuse(r.conn, r.head, busyError())
		}
	})
}

// busyError is the answer to a request whose turn has not come.
func busyError() *protocol.Error {
	return &protocol.Error{Code: protocol.CodeUnavailable, Message: "this node cannot take more clients now: try again, or connect to another node", Retry: limits.ReconnectSpread}
}

// user returns whose turn a connection takes. One address cannot keep the others waiting.
func (v *clientConn) user() sched.User { return sched.User(rights.UserOf(nil, v.counted)) }
