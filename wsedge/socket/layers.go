package socket

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"syscall"
	"time"
)

// Prefixed is a connection of which some bytes were already read.
type Prefixed struct {
	net.Conn
	Prefix []byte
}

func (c *Prefixed) Read(p []byte) (int, error) {
	if len(c.Prefix) > 0 {
		n := copy(p, c.Prefix)
		if c.Prefix = c.Prefix[n:]; len(c.Prefix) == 0 {
			c.Prefix = nil
		}
		return n, nil
	}
	return c.Conn.Read(p)
}

// Lingering is a connection that gets an answer before its request was read. Closing a socket with
// unread bytes resets the connection, and the answer may be lost. So Close first reads what still
// arrives, for a moment.
type Lingering struct{ net.Conn }

const (
	lingerTime = time.Second
	maxLinger  = 64 << 10
)

func (c *Lingering) Close() error {
	if _, sealed := Layers(c.Conn); sealed != nil {
		_ = sealed.CloseWrite()
	}
	CloseWrite(c.Conn)
	_ = c.Conn.SetReadDeadline(time.Now().Add(lingerTime))
	_, _ = io.CopyN(io.Discard, Bottom(c.Conn), maxLinger)
	return c.Conn.Close()
}

// Layers returns two layers of a connection: the accepted socket, or nil if the connection was not
// accepted here, and the TLS around it, or nil.
func Layers(conn net.Conn) (sock *Conn, sealed *tls.Conn) {
	sock, sealed, _ = layers(conn)
	return sock, sealed
}

// Bottom returns the connection below all layers that were added in the handshake.
func Bottom(conn net.Conn) net.Conn {
	_, _, bottom := layers(conn)
	return bottom
}

func layers(conn net.Conn) (sock *Conn, sealed *tls.Conn, bottom net.Conn) {
	for {
		switch c := conn.(type) {
		case *Prefixed:
			conn = c.Conn
		case *tls.Conn:
			sealed, conn = c, c.NetConn()
		case *Conn:
			sock, conn = c, c.Conn
		default:
			return sock, sealed, conn
		}
	}
}

// Raw returns access to a socket's descriptor, or nil if there can be no write that does not block.
func Raw(conn net.Conn) syscall.RawConn {
	conn = Bottom(conn)
	sc, ok := conn.(syscall.Conn)
	if !ok || !CanTry {
		return nil
	}
	switch conn.(type) {
	case *net.TCPConn, *net.UnixConn, *Polled:
	default:
		return nil
	}
	raw, err := sc.SyscallConn()
	if err != nil {
		return nil
	}
	return raw
}

// These are the optional methods of the connection at the bottom.
type (
	halfCloser   interface{ CloseWrite() error }
	lingerSetter interface{ SetLinger(seconds int) error }
)

var (
	_ halfCloser   = (*net.TCPConn)(nil)
	_ lingerSetter = (*net.TCPConn)(nil)
)

// CloseWrite ends the sending direction, if the connection below conn supports that.
func CloseWrite(conn net.Conn) {
	if c, ok := Bottom(conn).(halfCloser); ok {
		_ = c.CloseWrite()
	}
}

// DiscardUnsent makes the system drop unsent bytes when conn is closed.
func DiscardUnsent(conn net.Conn) {
	if c, ok := Bottom(conn).(lingerSetter); ok {
		_ = c.SetLinger(0)
	}
}

// IsDisconnect reports whether a read error means that the client is gone, so that nothing can
// reach it.
func IsDisconnect(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.ECONNRESET)
}

// IsTimeout reports whether an error comes from a deadline that has passed.
func IsTimeout(err error) bool {
	var ne net.Error
	return errors.As(err, &ne) && ne.Timeout()
}

// Cut ends a connection that is in its handshake. The handshake's goroutine then gets an error and
// cleans up. Only the socket is closed: TLS would send a close message, and could block if the
// client does not read.
func Cut(conn net.Conn) { Bottom(conn).Close() }
