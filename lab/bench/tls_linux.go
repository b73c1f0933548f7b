package bench

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// This file adds TLS to connections. The thread still reads the sockets when epoll reports data. It
// gives the data to crypto/tls through a wire, which replaces the socket.
//
// A TLS handshake of crypto/tls cannot be interrupted when there is nothing to read. So each
// handshake runs in its own goroutine, and Read of the wire waits. After the handshake, the thread
// uses the connection again. From then on, Read returns an error instead of waiting. crypto/tls
// treats this error as a timeout, after which reading can continue.

const (
	// maxShake limits how many unread bytes a server may send in a handshake. A normal one has a
	// few KiB.
	maxShake = 64 << 10
	// plainSize is the size of the buffer for decrypted data. No TLS record is larger.
	plainSize = 16 << 10
)

// wire replaces the socket of a connection with TLS.
type wire struct {
	// The other methods of net.Conn are not called: without a time limit, Handshake, Read and Write
	// of crypto/tls only use Read and Write.
	net.Conn

	mu     sync.Mutex
	more   sync.Cond // signals changes of in and ended
	fd     int       // the socket; -1: closed
	in     []byte    // data from the socket that crypto/tls has not read
	ended  error     // error for Read after the end of in; nil: more data may follow
	shaken bool      // the handshake is over, so Read does not wait
}

// errDry means that there is nothing to read now.
var errDry error = dryError{}

type dryError struct{}

func (dryError) Error() string   { return "nothing was received" }
func (dryError) Timeout() bool   { return true }
func (dryError) Temporary() bool { return true }

func newWire(fd int) *wire {
	w := &wire{fd: fd}
	w.more.L = &w.mu
	return w
}

func (w *wire) Read(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for len(w.in) == 0 {
		switch {
		case w.ended != nil:
			return 0, w.ended
		case w.shaken:
			return 0, errDry
		}
		w.more.Wait()
	}
	n := copy(p, w.in)
	w.in = w.in[n:]
	return n, nil
}

// Write does not wait, because clients write little (see thread.send).
func (w *wire) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.fd < 0 {
		return 0, net.ErrClosed // another connection may have the same file descriptor now
	}
	n, err := unix.Write(w.fd, p)
	if n < len(p) && err == nil {
		err = io.ErrShortWrite
	}
	return max(0, n), err
}

// push adds data from the socket during the handshake.
func (w *wire) push(b []byte) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.in)+len(b) > maxShake {
		return fmt.Errorf("the server sent more than %d bytes into a TLS handshake", maxShake)
	}
	w.in = append(w.in, b...)
	w.more.Signal()
	return nil
}

// end records that no more data will arrive.
func (w *wire) end(why error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.ended = why
	w.more.Signal()
}

// close ends a running handshake. The caller closes the socket.
func (w *wire) close() {
	w.end(net.ErrClosed)
	w.mu.Lock()
	w.fd = -1
	w.mu.Unlock()
}

// secure starts the TLS handshake of a connection.
func (t *thread) secure(c *conn) {
	w := newWire(c.fd)
	sealed := tls.Client(w, c.tls)
	c.state, c.wire, c.sealed = stateSecuring, w, sealed
	t.shaking.Go(func() {
		err := sealed.Handshake()
		t.post(func() { t.secured(c, w, err) })
	})
}

// secured handles the result of a TLS handshake, and starts the WebSocket handshake.
func (t *thread) secured(c *conn, w *wire, err error) {
	if c.wire != w {
		return // the connection was lost in the meantime
	}
	if err != nil {
		t.lost(c, fmt.Errorf("TLS with %s: %w", c.host, err))
		return
	}
	if t.agreed == "" {
		s := c.sealed.ConnectionState()
		t.agreed = fmt.Sprintf("%s, %s, %s", tls.VersionName(s.Version), tls.CipherSuiteName(s.CipherSuite), s.CurveID)
	}
	w.mu.Lock()
	w.shaken = true
	w.mu.Unlock()
	t.cur, t.now = c, time.Now().UnixNano()
	t.request(c)
	t.unseal(c) // data after the handshake, such as session tickets
}

// unseal decrypts and handles the data in a connection's wire.
func (t *thread) unseal(c *conn) {
	for w := c.wire; w != nil && c.wire == w; { // lost sets c.wire to nil
		n, err := c.sealed.Read(t.plain)
		switch {
		case errors.Is(err, errDry):
			return
		case err != nil:
			t.lost(c, fmt.Errorf("TLS: %w", err))
		default:
			t.receive(c, t.plain[:n])
		}
	}
}

// sealedBytes handles encrypted data from a socket.
func (t *thread) sealedBytes(c *conn, b []byte) {
	if c.state == stateSecuring {
		if err := c.wire.push(b); err != nil {
			t.lost(c, err)
		}
		return
	}
	// This may replace c.wire.in, because unseal has read all of it. It may also use b without
	// copying it, because crypto/tls copies what it does not use at once.
	c.wire.in = b
	t.unseal(c)
}

// over handles the end of a connection from the server's side.
func (t *thread) over(c *conn, why error) {
	if c.state != stateSecuring {
		t.lost(c, why)
		return
	}
	// During a TLS handshake, only the handshake knows the reason. For example, the server closes
	// the connection if the client has refused its certificate. Remove the socket from epoll, which
	// would report the end again and again until the handshake returns.
	_ = unix.EpollCtl(t.epoll, unix.EPOLL_CTL_DEL, c.fd, nil)
	c.wire.end(why)
}

// agreed returns the version and algorithms of a TLS handshake, or "" if there was none.
func (l *Load) agreed() (s string) {
	for _, t := range l.threads {
		t.do(func() {
			if s == "" {
				s = t.agreed
			}
		})
	}
	return s
}
