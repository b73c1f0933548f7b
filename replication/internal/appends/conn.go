package appends

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

const (
	// Requests are buffered so that the usual one takes one system call. Larger data is not copied
	// through the buffer.
	requestBuffer = 32 << 10
	answerBuffer  = 512
	// maxIdle is how many connections to a peer are kept: one for entries, one for commit notifications.
	maxIdle = 2
)

// Serve answers the requests of a connection until it fails or ends, and closes it. submit gives
// a request to Raft; the answer goes to its RespChan, once. Serve also ends when done is closed.
func Serve(c net.Conn, done <-chan struct{}, submit func(raft.RPC)) {
	defer func() { _ = c.Close() }()
	r, w := newReader(bufio.NewReaderSize(c, requestBuffer)), writer{bufio.NewWriterSize(c, answerBuffer)}
	answers := make(chan raft.RPCResponse, 1)
	for {
		request, err := r.request()
		if err != nil {
			return
		}
		submit(raft.RPC{Command: request, RespChan: answers})
		select {
		case a := <-answers:
			if m, ok := a.Response.(*raft.AppendEntriesResponse); ok && a.Error == nil {
				err = w.answer(m)
			} else {
				err = w.refusal(cmp.Or(a.Error, errNoAnswer))
			}
		case <-done:
			return
		}
		if err != nil {
			return
		}
	}
}

var errNoAnswer = errors.New("no answer")

// A Client sends the requests of one Raft group. Any goroutine may use it.
type Client struct {
	dial    func(raft.ServerAddress) (net.Conn, error)
	timeout time.Duration

	mu   sync.Mutex
	idle map[raft.ServerAddress][]*conn
}

type conn struct {
	net.Conn
	r reader
	w writer
}

// NewClient returns a Client whose calls take at most timeout each. It does not close idle
// connections: the owner of dial closes all that it has opened.
func NewClient(dial func(raft.ServerAddress) (net.Conn, error), timeout time.Duration) *Client {
	return &Client{dial: dial, timeout: timeout, idle: map[raft.ServerAddress][]*conn{}}
}

// Call sends a request and waits for its answer. An idle connection may date from before the peer's
// last restart, and then the request is repeated on another. Otherwise a new leader would lose the
// time until the library's next attempt. Raft allows a request to arrive twice.
func (cl *Client) Call(to raft.ServerAddress, request *raft.AppendEntriesRequest, answer *raft.AppendEntriesResponse) error {
	deadline := time.Now().Add(cl.timeout)
	for {
		c := cl.take(to)
		old := c != nil
		if !old {
			raw, err := cl.dial(to)
			if err != nil {
				return err
			}
			c = &conn{raw, newReader(bufio.NewReaderSize(raw, answerBuffer)), writer{bufio.NewWriterSize(raw, requestBuffer)}}
		}
		_ = c.SetDeadline(deadline)
		err := c.w.request(request)
		if err == nil {
			m, refusal := c.r.answer()
			if err = c.r.Err; err == nil {
				*answer = m
				cl.keep(to, c)
				return refusal
			}
		}
		_ = c.Close()
		if !old || errors.Is(err, os.ErrDeadlineExceeded) {
			return fmt.Errorf("send entries to %s: %w", to, err)
		}
	}
}

func (cl *Client) take(to raft.ServerAddress) (c *conn) {
	cl.mu.Lock()
	defer cl.mu.Unlock()
	if idle := cl.idle[to]; len(idle) > 0 {
		last := len(idle) - 1
		c, idle[last], cl.idle[to] = idle[last], nil, idle[:last]
	}
	return c
}

func (cl *Client) keep(to raft.ServerAddress, c *conn) {
	cl.mu.Lock()
	room := len(cl.idle[to]) < maxIdle
	if room {
		cl.idle[to] = append(cl.idle[to], c)
	}
	cl.mu.Unlock()
	if !room {
		_ = c.Close()
	}
}
