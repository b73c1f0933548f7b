package simnet

import (
	"bytes"
	"io"
	"net"
	"os"
	"sync"
	"time"
)

// conn is one end of a connection.
type conn struct {
	process       *Process
	in, out       *flow
	local, remote net.Addr
}

func (c *conn) LocalAddr() net.Addr  { return c.local }
func (c *conn) RemoteAddr() net.Addr { return c.remote }

func (c *conn) Read(b []byte) (int, error)  { return c.in.read(b) }
func (c *conn) Write(b []byte) (int, error) { return c.out.write(b) }

func (c *conn) SetDeadline(t time.Time) error {
	_ = c.SetReadDeadline(t)
	return c.SetWriteDeadline(t)
}
func (c *conn) SetReadDeadline(t time.Time) error {
	c.in.change(func() { c.in.readBy = t })
	return nil
}
func (c *conn) SetWriteDeadline(t time.Time) error {
	c.out.change(func() { c.out.writeBy = t })
	return nil
}

// CloseWrite works as for a TCPConn: the other side reads EOF, and can still write.
func (c *conn) CloseWrite() error { c.out.end(); return nil }

func (c *conn) Close() error {
	c.process.net.mu.Lock()
	delete(c.process.conns, c)
	c.process.net.mu.Unlock()
	c.out.end()
	c.in.change(func() { c.in.closed, c.in.pieces, c.in.unread = true, nil, 0 })
	return nil
}

// buffer is how many bytes may be unread or in transit before a write waits.
const buffer = 1 << 20

// flow is one direction of a connection.
type flow struct {
	net *Network
	way way

	mu      sync.Mutex
	changed chan struct{} // closed at the next change; nil until somebody waits for one
	pieces  []piece
	unread  int  // bytes in pieces
	ended   bool // closed by the side that writes
	closed  bool // closed by the side that reads

	readBy, writeBy time.Time // deadlines; zero: none
}

// piece is the data of one write.
type piece struct {
	at   time.Time // when it arrives; a later piece never arrives before it
	data []byte    // nil: the end of the stream
}

func newFlow(n *Network, w way) *flow { return &flow{net: n, way: w} }

func (f *flow) change(how func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	how()
	f.notify()
}

func (f *flow) notify() {
	if f.changed != nil {
		close(f.changed)
		f.changed = nil
	}
}

// await calls try with the lock held until it is done: after each change, and at the time that try
// has returned. It returns os.ErrDeadlineExceeded after the deadline.
func (f *flow) await(deadline *time.Time, try func() (done bool, next time.Time)) error {
	for {
		f.mu.Lock()
		if !deadline.IsZero() && !time.Now().Before(*deadline) {
			f.mu.Unlock()
			return os.ErrDeadlineExceeded
		}
		done, next := try()
		if done {
			f.notify()
			f.mu.Unlock()
			return nil
		}
		if next.IsZero() || !deadline.IsZero() && deadline.Before(next) {
			next = *deadline
		}
		if f.changed == nil {
			f.changed = make(chan struct{})
		}
		changed := f.changed
		f.mu.Unlock()
		var due <-chan time.Time
		if !next.IsZero() {
			due = time.After(time.Until(next))
		}
		select {
		case <-changed:
		case <-due:
		}
	}
}

func (f *flow) read(b []byte) (n int, err error) {
	if len(b) == 0 {
		return 0, nil
	}
	late := f.await(&f.readBy, func() (bool, time.Time) {
		switch {
		case f.closed:
			err = net.ErrClosed
		case len(f.pieces) == 0:
			return false, time.Time{}
		case f.pieces[0].at.After(time.Now()):
			return false, f.pieces[0].at
		case f.pieces[0].data == nil:
			err = io.EOF
		default:
			first := &f.pieces[0]
			n = copy(b, first.data)
			f.unread -= n
			if first.data = first.data[n:]; len(first.data) == 0 {
				f.pieces = f.pieces[1:]
			}
		}
		return true, time.Time{}
	})
	if late != nil {
		return 0, late
	}
	return n, err
}

// write does not fail if the other side has closed the connection. This side learns that when it
// reads. Otherwise gRPC would dial again and again without a pause.
func (f *flow) write(b []byte) (n int, err error) {
	late := f.await(&f.writeBy, func() (bool, time.Time) {
		switch {
		case f.ended:
			err = net.ErrClosed
		case f.unread >= buffer:
			return false, time.Time{}
		case f.closed || len(b) == 0:
			n = len(b)
		default:
			n = len(b)
			f.unread += n
			f.pieces = append(f.pieces, piece{f.net.arrival(f.way), bytes.Clone(b)})
		}
		return true, time.Time{}
	})
	if late != nil {
		return 0, late
	}
	return n, err
}

// end lets the reader see the end of the stream after all written data.
func (f *flow) end() {
	f.change(func() {
		if !f.ended {
			f.ended = true
			f.pieces = append(f.pieces, piece{f.net.arrival(f.way), nil})
		}
	})
}
