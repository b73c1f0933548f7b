package bench

import (
	"bytes"
	"crypto/tls"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tidewire/tidewire/lab/rig"
)

// conn is a client's connection. Only its thread uses it.
type conn struct {
	client
	to     netip.AddrPort
	fd     int
	slot   int32
	state  connState
	next   uint64 // expected count of the next record; 0: any
	in     rig.Frames
	answer []byte    // the answer to the handshake, as far as it was received
	vector []byte    // JSON, for resuming
	opened bool      // it has been subscribed at least once
	before []byte    // text of the previous compressed message
	wire   *wire     // nil: no TLS
	sealed *tls.Conn // nil: no TLS

	attempts int // to connect, if it backs off
}

type connState uint8

const (
	stateConnecting connState = iota
	stateSecuring             // TLS handshake
	stateHandshake            // WebSocket handshake
	stateOpening              // waiting for the subscription
	stateLive
)

var (
	errServerClosed = errors.New("the server closed the connection")
	errCut          = errors.New("cut from here")
)

// All connections use the same key, because it only proves that the server speaks WebSocket. The
// key and its answer are the examples in RFC 6455, section 1.3.
const (
	handshakeKey    = "dGhlIHNhbXBsZSBub25jZQ=="
	handshakeAnswer = "s3pPLMBiTxaQ9kYGzzhZRbK+xOo="
	// maxHandshake limits the answer, in bytes.
	maxHandshake = 8 << 10
	// connsPerSource is how many connections use the same loopback address. Linux has 28,232 ports
	// for them by default, but first uses only every other one. When half of them are taken,
	// connecting becomes slow.
	connsPerSource = 10000
)

// connect starts to connect. Nagle's algorithm stays on, as in OkHttp, so that a delayed acknowledgement shows as latency.
func (t *thread) connect(c *conn) error {
	family := unix.AF_INET
	if !c.to.Addr().Is4() {
		family = unix.AF_INET6
	}
	fd, err := unix.Socket(family, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("socket: %w", err)
	}
	if c.small {
		_ = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF, 4096)
	}
	var to unix.Sockaddr
	if family == unix.AF_INET {
		to = &unix.SockaddrInet4{Port: int(c.to.Port()), Addr: c.to.Addr().As4()}
		if c.to.Addr().IsLoopback() {
			// The port is chosen when connecting. Then connections to different servers can share
			// it.
			_ = unix.SetsockoptInt(fd, unix.IPPROTO_IP, unix.IP_BIND_ADDRESS_NO_PORT, 1)
			source := int(c.slot) / connsPerSource
			if c.backsOff { // A node treats many waiting connections of one address as a flood.
				source = int(c.slot)
			}
			if err := unix.Bind(fd, &unix.SockaddrInet4{Addr: [4]byte{127, byte(1 + t.id), byte(source >> 8), byte(1 + source)}}); err != nil {
				_ = unix.Close(fd)
				return fmt.Errorf("bind: %w", err)
			}
		}
	} else {
		to = &unix.SockaddrInet6{Port: int(c.to.Port()), Addr: c.to.Addr().As16()}
	}
	if err := unix.Connect(fd, to); err != nil && !errors.Is(err, unix.EINPROGRESS) {
		_ = unix.Close(fd)
		return fmt.Errorf("connect to %v: %w", c.to, err)
	}
	if err := unix.EpollCtl(t.epoll, unix.EPOLL_CTL_ADD, fd, &unix.EpollEvent{Events: unix.EPOLLOUT, Fd: c.slot}); err != nil {
		_ = unix.Close(fd)
		return fmt.Errorf("epoll_ctl: %w", err)
	}
	c.fd, c.state = fd, stateConnecting
	c.in, c.answer, c.before = rig.Frames{}, nil, nil
	if c.offer != "" {
		c.in.Extensions = rig.Compressed
	}
	t.connecting++
	t.count.open++
	return nil
}

// connected handles the result of connecting. It starts the handshake, with TLS first if that is
// used.
func (t *thread) connected(c *conn) {
	code, err := unix.GetsockoptInt(c.fd, unix.SOL_SOCKET, unix.SO_ERROR)
	if err == nil && code != 0 {
		err = unix.Errno(code)
	}
	if err == nil {
		err = unix.EpollCtl(t.epoll, unix.EPOLL_CTL_MOD, c.fd, &unix.EpollEvent{Events: unix.EPOLLIN, Fd: c.slot})
	}
	if err != nil {
		t.lost(c, fmt.Errorf("connect to %v: %w", c.to, err))
		return
	}
	if c.tls != nil {
		t.secure(c)
		return
	}
	t.request(c)
}

// request sends the WebSocket handshake.
func (t *thread) request(c *conn) {
	c.state = stateHandshake
	t.out = fmt.Appendf(t.out[:0], "GET %s HTTP/1.1\r\nHost: %s\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: %s\r\n",
		c.path, c.host, handshakeKey)
	if c.dialect == speakTidewire {
		t.out = append(t.out, "Sec-WebSocket-Protocol: tidewire.v1.json\r\n"...)
	}
	if c.token != "" && c.dialect != speakCentrifuge { // Those SDKs put the token into their first command.
		t.out = fmt.Appendf(t.out, "Authorization: Bearer %s\r\n", c.token)
	}
	if c.offer != "" {
		t.out = fmt.Appendf(t.out, "Sec-WebSocket-Extensions: %s\r\n", c.offer)
	}
	t.send(c, append(t.out, '\r', '\n'))
}

// handshake reads the answer to the handshake, and returns the frames after it.
func (t *thread) handshake(c *conn, b []byte) ([]byte, error) {
	c.answer = append(c.answer, b...)
	end := bytes.Index(c.answer, []byte("\r\n\r\n"))
	if end < 0 {
		if len(c.answer) > maxHandshake {
			return nil, errors.New("the answer to the handshake has no end")
		}
		return nil, nil
	}
	head, rest := c.answer[:end], c.answer[end+4:]
	c.answer = nil
	if !bytes.HasPrefix(head, []byte("HTTP/1.1 101")) || !bytes.Contains(head, []byte(handshakeAnswer)) {
		line, _, _ := bytes.Cut(head, []byte("\r\n"))
		return nil, fmt.Errorf("the handshake was answered with %q %q", line, rest[:min(len(rest), 200)])
	}
	c.state = stateOpening
	switch c.dialect {
	case speakFloor:
		t.opened(c)
	case speakCentrifuge:
		t.sendText(c, []byte(`{"id":1,"connect":{"token":"`+c.token+`"}}`+"\n"+`{"id":2,"subscribe":{"channel":"`+c.subject+`"}}`))
	case speakTidewire:
		if c.app != nil {
			for i := range c.app.ops {
				t.sendAppOp(c, i)
			}
			break
		}
		if c.holds {
			t.sendText(c, []byte(`{"op":"hold","id":1,"subject":"`+c.subject+`","data":{"viewing":7}}`))
			break
		}
		op := struct {
			Op      string          `json:"op"`
			ID      int             `json:"id"`
			Subject string          `json:"subject"`
			Filter  string          `json:"filter,omitempty"`
			Resume  json.RawMessage `json:"resume,omitempty"`
			State   bool            `json:"state,omitempty"`
			Since   string          `json:"since,omitempty"`
		}{"sub", 1, c.subject, c.filter, nil, c.list != nil || c.slowList, c.since}
		if c.opened && c.resumes {
			op.Resume = c.vector
		}
		text, err := json.Marshal(op)
		if err != nil {
			return nil, err
		}
		t.sendText(c, text)
	}
	return rest, nil
}

// opened records that a connection has its subscription.
func (t *thread) opened(c *conn) {
	c.state, c.opened = stateLive, true
	t.connecting--
	t.count.ready++
	t.count.opened++
	t.count.lastReady = time.Now().UnixNano()
}

func (t *thread) sendText(c *conn, text []byte) {
	t.out = rig.AppendClientFrame(t.out[:0], rig.Fin|rig.OpText, text)
	t.send(c, t.out)
}

// send writes an op to the server. Ops are small and the socket's buffer is empty, so a write that
// is incomplete means that the connection is broken.
func (t *thread) send(c *conn, b []byte) {
	if c.sealed != nil {
		if _, err := c.sealed.Write(b); err != nil {
			t.lost(c, fmt.Errorf("write: %w", err))
		}
		return
	}
	if n, err := unix.Write(c.fd, b); err != nil || n < len(b) {
		t.lost(c, fmt.Errorf("write: %d of %d bytes: %w", n, len(b), errors.Join(err, errServerClosed)))
	}
}

// lost closes a connection after an error, also if it is still being opened.
func (t *thread) lost(c *conn, why error) {
	if c.fd < 0 {
		return // an earlier frame has already closed it
	}
	if c.wire != nil {
		c.wire.close()
		c.wire, c.sealed = nil, nil
	}
	_ = unix.Close(c.fd) // this also removes it from epoll
	c.fd = -1
	c.in, c.answer = rig.Frames{}, nil
	t.count.open--
	if c.state == stateLive {
		t.count.ready--
		t.count.closed++
	} else {
		t.connecting--
	}
	if c.app != nil && c.state == stateOpening { // It may have had a part of what it asked for.
		t.count.closed++
	}
	t.gone(c, c.state == stateLive, why)
}

// gone decides what a client does without its connection. If clients roam, it connects to the next
// server. Otherwise, failing before the first subscription is an error.
func (t *thread) gone(c *conn, live bool, why error) {
	switch {
	case c.backsOff:
		t.backOff(c)
	case t.roaming:
		if c.other.IsValid() {
			c.to = c.other
		}
		t.retry(c)
	case !live:
		t.fail(why)
	}
}

// frame handles a frame of the current connection.
func (t *thread) frame(op byte, p []byte) error {
	c := t.cur
	if c.fd < 0 {
		return errCut // an earlier frame has closed it
	}
	if op&rig.Compressed != 0 {
		var err error
		if p, err = t.inflate(c, p); err != nil {
			return err
		}
		op &^= rig.Compressed
	}
	switch op {
	case rig.OpText:
		if c.app != nil {
			err := t.appFrame(c, p)
			if err != nil {
				t.fail(err) // Otherwise the client would connect again, and hide it.
			}
			return err
		}
		if bytes.HasPrefix(p, msgPrefix) && c.dialect != speakCentrifuge {
			t.message(c, p)
			return nil
		}
		return t.text(c, p)
	case rig.OpPing:
		t.out = rig.AppendClientFrame(t.out[:0], rig.Fin|rig.OpPong, p)
		t.send(c, t.out)
		return nil
	case rig.OpPong:
		return nil
	case rig.OpClose:
		code := uint16(1005)
		if len(p) >= 2 {
			code = binary.BigEndian.Uint16(p)
			p = p[2:]
		}
		return fmt.Errorf("%w: %d %s", errServerClosed, code, p)
	default:
		return fmt.Errorf("%w: opcode %d", rig.ErrFrame, op)
	}
}

var (
	msgPrefix     = []byte(`{"op":"msg"`)
	posMark       = []byte(`"pos":[`)
	centPing      = []byte(`{}`)
	centLaterPing = []byte("\n{}") // under load a ping shares its frame with records
	centPush      = []byte(`{"push":`)
	centRefused   = []byte(`"error":{`)
	centAnswered  = []byte(`"subscribe":`)
)

// message counts the record in a msg frame.
func (t *thread) message(c *conn, p []byte) {
	if c.list != nil {
		c.list.add(p)
		return
	}
	at, n, _, found, err := nextStamp(p)
	if !found || err != nil {
		t.count.foreign++
	} else {
		t.record(c, at, n)
	}
	if c.resumes {
		if i := bytes.Index(p, posMark); i >= 0 {
			if end := bytes.IndexByte(p[i:], ']'); end >= 0 {
				c.vector = append(append(append(c.vector[:0], '['), p[i+len(posMark)-1:i+end+1]...), ']')
			}
		}
	}
}

// record counts a record. at is the time when it was made, and n its count within its key.
func (t *thread) record(c *conn, at int64, n uint64) {
	t.count.messages++
	t.got[c.group]++
	t.latency[c.group].add(t.now - at)
	switch {
	case c.several:
		return
	case c.next == 0 || n == c.next:
	case n > c.next:
		t.count.missing += int64(n - c.next)
	default:
		t.count.repeated++
		return
	}
	c.next = n + 1
}

// text handles all text frames except msg frames.
func (t *thread) text(c *conn, p []byte) error {
	if c.dialect == speakCentrifuge {
		return t.centrifuge(c, p)
	}
	var m struct {
		Op        string          `json:"op"`
		ID        int             `json:"id"`
		At        json.RawMessage `json:"at"`
		Recovered *bool           `json:"recovered"`
		Code      string          `json:"code"`
		Message   string          `json:"message"`
	}
	if err := json.Unmarshal(p, &m); err != nil {
		return fmt.Errorf("the server sent invalid JSON: %w", err)
	}
	switch m.Op {
	case "subbed":
		c.vector = append(c.vector[:0], m.At...)
		if m.Recovered != nil && *m.Recovered {
			t.count.resumed++
		} else if m.Recovered != nil {
			t.count.notResumed++
		}
		if c.slowList || c.audience {
			t.leaveToReadSlowly(c)
		}
		if c.since == "" {
			t.opened(c)
		}
	case "held":
		t.opened(c)
	case "live":
		if c.since != "" && c.state == stateOpening {
			t.opened(c)
		}
		if c.list != nil && c.list.complete.IsZero() {
			c.list.live()
			t.listed++
		}
	case "gap":
		t.count.notResumed++
	case "error":
		return fmt.Errorf("sub %s was refused: %s: %s", c.subject, m.Code, m.Message)
	}
	return nil
}

// centrifuge handles a frame of the Centrifuge protocol. It has JSON objects separated by newlines.
func (t *thread) centrifuge(c *conn, p []byte) error {
	if c.state == stateLive && bytes.HasPrefix(p, centPush) && !bytes.Contains(p, centLaterPing) {
		for len(p) > 0 {
			at, n, rest, found, err := nextStamp(p)
			if err != nil {
				t.count.foreign++
			}
			if !found || err != nil {
				return nil
			}
			t.record(c, at, n)
			p = rest
		}
		return nil
	}
	for line := range bytes.SplitSeq(p, []byte("\n")) {
		switch {
		case bytes.Equal(line, centPing):
			t.sendText(c, centPing)
		case bytes.HasPrefix(line, centPush):
			if at, n, _, found, err := nextStamp(line); found && err == nil {
				t.record(c, at, n)
			}
		case bytes.Contains(line, centRefused):
			return fmt.Errorf("subscribe %s was refused: %s", c.subject, line)
		case c.state == stateOpening && bytes.Contains(line, centAnswered):
			t.opened(c)
		}
	}
	return nil
}
