package replication

import (
	"errors"
	"net"
)

// errMessageTooLarge: a peer sent more than a Raft message may have.
var errMessageTooLarge = errors.New("oversized Raft message")

// limitConn limits the bytes that may be read between two writes. On the answering side of a Raft
// connection that is one message. The library's decoder grows its buffers with the bytes that
// arrive, not with the length that a message claims, so this also limits its memory.
type limitConn struct {
	net.Conn
	limit, left int64 // only the connection's one goroutine uses left
}

// newLimitConn returns c, of which at most limit bytes can be read between two writes.
func newLimitConn(c net.Conn, limit int64) net.Conn {
	return &limitConn{Conn: c, limit: limit, left: limit}
}

func (c *limitConn) Read(p []byte) (int, error) {
	if c.left <= 0 {
		return 0, errMessageTooLarge
	}
	if int64(len(p)) > c.left {
		p = p[:c.left]
	}
	n, err := c.Conn.Read(p)
	c.left -= int64(n)
	return n, err
}

func (c *limitConn) Write(p []byte) (int, error) {
	c.left = c.limit
	return c.Conn.Write(p)
}
