package rows

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/bufpool"
)

const (
	// callTime limits a call, with its wait for a connection.
	callTime = 5 * time.Second
	// maxCalls is how many connections an edge node has at most. It opens maxDials at a time: a crowd
	// must not push the handshakes of others out of the voter's queue.
	maxCalls, maxDials = 32, 4
	// dialPause is how long no connection is opened after one has failed. Else each list of a crowd would wait
	// for a refusal of its own.
	dialPause = time.Second
	// TLS has a buffer of its own, so these only serve to read numbers.
	readBuffer = 512
)

// Serve answers the calls of a connection until it fails or ends, and closes it. TCP's keep-alive ends it if
// the edge node has vanished. copies may be nil.
func Serve(ctx context.Context, c net.Conn, copies bridge.StateService) {
	defer func() { _ = c.Close() }()
	r := newReader(bufio.NewReaderSize(c, readBuffer))
	for {
		q, err := r.request()
		if err != nil {
			return
		}
		b := newAnswer(q.carryOut(ctx, copies))
		_ = c.SetWriteDeadline(time.Now().Add(callTime))
		if _, err := c.Write(b); err != nil {
			return
		}
		bufpool.Put(b)
	}
}

func (q request) carryOut(ctx context.Context, copies bridge.StateService) ([]bridge.RowsFound, error) {
	if copies == nil {
		return nil, bridge.ErrNoCopy
	}
	ctx, cancel := context.WithTimeout(ctx, callTime)
	defer cancel()
	return copies.Rows(ctx, q.topic, q.wants, q.bytes)
}

// A Voter is where a Client calls.
type Voter struct {
	// Followed ends when the voter is given up. That ends its calls, and closes its connections.
	Followed context.Context
	Dial     func(context.Context) (net.Conn, error)
}

// A Client makes the calls of an edge node. Any goroutine may use it.
type Client struct {
	calls, dials chan struct{} // a slot for each
	refused      atomic.Pointer[failedDial]

	mu   sync.Mutex
	idle []*conn // the last was used last
}

type failedDial struct {
	followed context.Context
	at       time.Time
	err      error
}

type conn struct {
	net.Conn
	r        reader
	followed context.Context
	forget   func() bool // so that followed does not close it
}

func (c *conn) close() {
	c.forget()
	_ = c.Close()
}

// NewClient returns a Client without connections.
func NewClient() *Client {
	return &Client{calls: make(chan struct{}, maxCalls), dials: make(chan struct{}, maxDials)}
}

// Rows is bridge.StateCopies.Rows. ctx ends only the waits before the request is sent: to end a call costs
// its connection, and users could cause a handshake with each list that they leave.
func (cl *Client) Rows(ctx context.Context, v Voter, topic string, wants []bridge.RowsWanted, bytes int) ([]bridge.RowsFound, error) {
	deadline := time.Now().Add(callTime)
	if err := enter(ctx, cl.calls, deadline); err != nil {
		return nil, err
	}
	defer func() { <-cl.calls }()
	q := appendRequest(bufpool.Get(0), request{topic, bytes, wants})
	defer bufpool.Put(q)
	for {
		c, old, err := cl.connect(ctx, v, deadline)
		if err != nil {
			return nil, err
		}
		_ = c.SetDeadline(deadline)
		var found []bridge.RowsFound
		if _, err = c.Write(q); err == nil {
			if found, err = c.r.answer(wants); c.r.Err == nil {
				cl.keep(c)
				return found, err
			}
		}
		// A proxy may have closed an idle connection.
		if c.close(); !old || errors.Is(err, os.ErrDeadlineExceeded) {
			return nil, fmt.Errorf("get rows from the voter: %w", err)
		}
	}
}

var errBusy = errors.New("too many calls for rows wait for the voter")

// enter takes a slot.
func enter(ctx context.Context, slots chan<- struct{}, deadline time.Time) error {
	select {
	case slots <- struct{}{}:
		return nil
	default:
	}
	ctx, cancel := context.WithDeadlineCause(ctx, deadline, errBusy)
	defer cancel()
	select {
	case slots <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// connect returns an idle connection, or else a new one.
func (cl *Client) connect(ctx context.Context, v Voter, deadline time.Time) (_ *conn, old bool, _ error) {
	if c := cl.take(v.Followed); c != nil {
		return c, true, nil
	}
	if err := enter(ctx, cl.dials, deadline); err != nil {
		return nil, false, err
	}
	defer func() { <-cl.dials }()
	if c := cl.take(v.Followed); c != nil {
		return c, true, nil
	}
	if last := cl.refused.Load(); last != nil && last.followed == v.Followed && time.Since(last.at) < dialPause {
		return nil, false, last.err
	}
	dialing, cancel := context.WithDeadline(v.Followed, deadline)
	defer cancel()
	if err := dialing.Err(); err != nil {
		return nil, false, err
	}
	raw, err := v.Dial(dialing)
	if err != nil {
		cl.refused.Store(&failedDial{v.Followed, time.Now(), err})
		return nil, false, err
	}
	c := &conn{Conn: raw, r: newReader(bufio.NewReaderSize(raw, readBuffer)), followed: v.Followed}
	c.forget = context.AfterFunc(v.Followed, func() { _ = raw.Close() })
	return c, false, nil
}

// take returns an idle connection to the voter that is followed, or nil.
func (cl *Client) take(followed context.Context) *conn {
	cl.mu.Lock()
	defer cl.mu.Unlock()
	for len(cl.idle) > 0 && followed.Err() == nil {
		last := len(cl.idle) - 1
		c := cl.idle[last]
		if cl.idle[last], cl.idle = nil, cl.idle[:last]; c.followed == followed {
			return c
		}
	}
	return nil
}

func (cl *Client) keep(c *conn) {
	cl.mu.Lock()
	defer cl.mu.Unlock()
	cl.idle = append(cl.idle, c)
}
