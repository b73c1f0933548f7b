package socket

import (
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// A Poller watches connections that it has taken from package net, all with one goroutine and one
// epoll set. A reader that finds nothing to read can return. The Poller calls its Waiter when there
// is more. So an idle connection needs no goroutine.
//
// The zero value is ready to use. It creates its epoll set for the first connection.
type Poller struct {
	mu     sync.Mutex
	closed bool
	set    int // epoll's descriptor
	// file is the same descriptor. Package os waits for it in the runtime's own poller, which wakes
	// faster than a thread that blocks in epoll.
	file  *os.File
	ended chan struct{}
	conns []*Polled // by descriptor; nil: not watched
}

// A Polled is a TCP connection that a Poller watches.
type Polled struct {
	poller *Poller
	fd     int

	mu      sync.Mutex
	in, out side
	users   int32 // how many calls use the descriptor: it is closed after the last one
	closed  bool

	try bool // Read does not block; owned by the reader. Here it fits into padding
}

var (
	_ halfCloser   = (*Polled)(nil)
	_ lingerSetter = (*Polled)(nil)
	_ syscall.Conn = (*Polled)(nil)
)

// A side is one direction of a connection: reading or writing.
type side struct {
	signaled bool        // epoll has reported something since the last attempt
	expired  bool        // its deadline has passed
	timer    *time.Timer // for a deadline in the future
	waiter   Waiter
}

// A Waiter is called once. It must not block.
type Waiter interface{ Wake() }

// ErrNothing is what Read returns after Try(true) if there is nothing to read. It is a temporary
// error, so TLS can continue after it.
var ErrNothing error = nothing{}

type nothing struct{}

func (nothing) Error() string   { return "nothing to read" }
func (nothing) Timeout() bool   { return true }
func (nothing) Temporary() bool { return true }

// Watch makes p watch the connection below c. Call it before other goroutines have c. It returns
// false, and leaves c unchanged, if that is not possible.
func (p *Poller) Watch(c *Conn) bool {
	tcp, ok := c.Conn.(*net.TCPConn)
	if !ok {
		return false
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return false
	}
	polled := &Polled{poller: p, fd: -1}
	_ = raw.Control(func(fd uintptr) { polled.fd, err = unix.FcntlInt(fd, unix.F_DUPFD_CLOEXEC, 0) })
	if err != nil || polled.fd < 0 {
		return false
	}
	if !p.add(polled) {
		unix.Close(polled.fd)
		return false
	}
	if peer, ok := tcp.RemoteAddr().(*net.TCPAddr); ok && !c.Remote.IsValid() {
		c.Remote = peer.AddrPort()
	}
	c.Conn = polled
	tcp.Close()
	return true
}

func (p *Poller) add(c *Polled) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed || p.file == nil && !p.open() {
		return false
	}
	if c.fd >= len(p.conns) {
		p.conns = append(p.conns, make([]*Polled, c.fd+1-len(p.conns))...)
	}
	p.conns[c.fd] = c
	// Edge-triggered: epoll reports each change once, so the registration never needs to be
	// changed.
	err := unix.EpollCtl(p.set, unix.EPOLL_CTL_ADD, c.fd, &unix.EpollEvent{Events: unix.EPOLLIN | unix.EPOLLOUT | unix.EPOLLRDHUP | unix.EPOLLET, Fd: int32(c.fd)})
	if err != nil {
		p.conns[c.fd] = nil
	}
	return err == nil
}

// open starts watching. mu is held.
func (p *Poller) open() bool {
	set, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return false
	}
	_ = unix.SetNonblock(set, true) // this tells package os that it can wait for the descriptor
	p.set, p.file, p.ended = set, os.NewFile(uintptr(set), "epoll"), make(chan struct{})
	raw, err := p.file.SyscallConn()
	if err != nil {
		p.file.Close()
		p.file = nil
		return false
	}
	go p.run(raw)
	return true
}

// Close stops watching. Remaining connections get no more events and must be closed.
func (p *Poller) Close() {
	p.mu.Lock()
	file := p.file
	p.closed = true
	p.mu.Unlock()
	if file != nil {
		file.Close()
		<-p.ended
	}
}

func (p *Poller) run(set syscall.RawConn) {
	defer close(p.ended)
	var events [128]unix.EpollEvent
	var conns [len(events)]*Polled
	n := 0
	look := func(fd uintptr) bool {
		// With timeout 0 it does not block, so no signal interrupts it.
		n, _ = unix.EpollWait(int(fd), events[:], 0)
		return n > 0
	}
	for set.Read(look) == nil {
		p.mu.Lock()
		for i := range n {
			conns[i] = p.conns[events[i].Fd]
		}
		p.mu.Unlock()
		for i := range n {
			// The event may have been for an earlier connection with the same descriptor. Then this
			// one finds nothing, and waits again.
			c, what := conns[i], events[i].Events
			if conns[i] = nil; c == nil {
				continue
			}
			const end = unix.EPOLLERR | unix.EPOLLHUP
			if what&(unix.EPOLLIN|unix.EPOLLRDHUP|end) != 0 {
				c.signal(&c.in)
			}
			if what&(unix.EPOLLOUT|end) != 0 {
				c.signal(&c.out)
			}
		}
	}
}

// signal records an event of a side, and wakes its Waiter.
func (c *Polled) signal(s *side) {
	c.mu.Lock()
	w := s.waiter
	s.signaled, s.waiter = true, nil
	c.mu.Unlock()
	if w != nil {
		w.Wake()
	}
}

// begin must be called before the descriptor is used, and end after it. Events of the side are
// recorded from then on.
func (c *Polled) begin(s *side) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return net.ErrClosed
	}
	if s != nil {
		if s.expired {
			return os.ErrDeadlineExceeded
		}
		s.signaled = false
	}
	c.users++
	return nil
}

func (c *Polled) end() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.users--
	c.closeUnused()
}

// closeUnused closes the descriptor if the connection is closed and nothing uses it. mu is held.
func (c *Polled) closeUnused() {
	if c.closed && c.users == 0 {
		unix.Close(c.fd)
	}
}

// wait makes the next event of a side call w. If there was one since the last begin, it returns
// false and does not call w.
func (c *Polled) wait(s *side, w Waiter) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if s.signaled || c.closed {
		return false
	}
	s.waiter = w
	return true
}

type wakeup chan struct{}

func (w wakeup) Wake() { close(w) }

// await returns after an event of a side since the last begin.
func (c *Polled) await(s *side) {
	if w := make(wakeup); c.wait(s, w) {
		<-w
	}
}

// Try sets whether Read returns ErrNothing instead of blocking.
func (c *Polled) Try(try bool) { c.try = try }

// WaitRead must be called after ErrNothing. w is called when there may be more to read. If that is
// already so, WaitRead returns false and does not call w. After it has returned true, only the
// goroutine that w starts may read.
func (c *Polled) WaitRead(w Waiter) bool { return c.wait(&c.in, w) }

func (c *Polled) Read(p []byte) (n int, err error) {
	var failed error
	err = c.repeat(&c.in, func(fd uintptr) bool {
		for {
			if n, failed = unix.Read(int(fd), p); failed != unix.EINTR {
				return failed != unix.EAGAIN || c.try
			}
		}
	})
	switch {
	case err != nil:
		return 0, err
	case n > 0:
		return n, nil
	case failed == nil && len(p) > 0:
		return 0, io.EOF
	case failed == unix.EAGAIN:
		return 0, ErrNothing
	}
	return 0, os.NewSyscallError("read", failed)
}

func (c *Polled) Write(p []byte) (n int, err error) {
	for n < len(p) && err == nil {
		var k int
		var failed error
		err = (*rawConn)(c).Write(func(fd uintptr) bool {
			k, failed = unix.Write(int(fd), p[n:])
			return failed != unix.EAGAIN
		})
		n += max(k, 0)
		if failed != nil && failed != unix.EINTR {
			err = errors.Join(err, os.NewSyscallError("write", failed))
		}
	}
	return n, err
}

func (c *Polled) Close() error {
	c.mu.Lock()
	if c.closed {
		c.mu.Unlock()
		return net.ErrClosed
	}
	c.closed = true
	c.in.stopTimer()
	c.out.stopTimer()
	c.poller.mu.Lock() // before closeUnused: a new connection may get the same descriptor at once
	c.poller.conns[c.fd] = nil
	c.poller.mu.Unlock()
	c.closeUnused()
	c.mu.Unlock()
	c.signal(&c.in)
	c.signal(&c.out)
	return nil
}

func (s *side) stopTimer() {
	if s.timer != nil {
		s.timer.Stop()
		s.timer = nil
	}
}

func (c *Polled) setDeadline(s *side, t time.Time) error {
	c.mu.Lock()
	if c.closed {
		c.mu.Unlock()
		return net.ErrClosed
	}
	s.stopTimer()
	left := time.Until(t)
	late := !t.IsZero() && left <= 0
	s.expired = late
	if !t.IsZero() && !late {
		var timer *time.Timer
		timer = time.AfterFunc(left, func() {
			c.mu.Lock()
			late := s.timer == timer // false: there is another deadline now
			s.expired = s.expired || late
			c.mu.Unlock()
			if late {
				c.signal(s)
			}
		})
		s.timer = timer
	}
	c.mu.Unlock()
	if late {
		c.signal(s)
	}
	return nil
}

func (c *Polled) SetReadDeadline(t time.Time) error  { return c.setDeadline(&c.in, t) }
func (c *Polled) SetWriteDeadline(t time.Time) error { return c.setDeadline(&c.out, t) }
func (c *Polled) SetDeadline(t time.Time) error {
	return errors.Join(c.SetReadDeadline(t), c.SetWriteDeadline(t))
}

// Conn knows the real addresses.
func (c *Polled) LocalAddr() net.Addr  { return &net.TCPAddr{} }
func (c *Polled) RemoteAddr() net.Addr { return &net.TCPAddr{} }

// CloseWrite and SetLinger do the same as those of net.TCPConn.
func (c *Polled) CloseWrite() error {
	var err error
	return errors.Join((*rawConn)(c).Control(func(fd uintptr) { err = unix.Shutdown(int(fd), unix.SHUT_WR) }), err)
}

func (c *Polled) SetLinger(seconds int) error {
	var err error
	return errors.Join((*rawConn)(c).Control(func(fd uintptr) {
		err = unix.SetsockoptLinger(int(fd), unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: 1, Linger: int32(seconds)})
	}), err)
}

// SyscallConn is needed by Raw.
func (c *Polled) SyscallConn() (syscall.RawConn, error) { return (*rawConn)(c), nil }

// rawConn is the syscall.RawConn of a Polled.
type rawConn Polled

func (r *rawConn) Control(f func(fd uintptr)) error {
	c := (*Polled)(r)
	if err := c.begin(nil); err != nil {
		return err
	}
	defer c.end()
	f(uintptr(c.fd))
	return nil
}

func (r *rawConn) Read(f func(fd uintptr) bool) error  { return (*Polled)(r).repeat(&r.in, f) }
func (r *rawConn) Write(f func(fd uintptr) bool) error { return (*Polled)(r).repeat(&r.out, f) }

// repeat calls f after each event of a side until f returns true.
func (c *Polled) repeat(s *side, f func(fd uintptr) bool) error {
	for {
		if err := c.begin(s); err != nil {
			return err
		}
		done := f(uintptr(c.fd))
		c.end()
		if done {
			return nil
		}
		c.await(s)
	}
}
