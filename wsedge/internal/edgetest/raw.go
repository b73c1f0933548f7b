package edgetest

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/wsedge/wsframe"
)

// RawClient speaks WebSocket by hand, so that a test decides when its socket is read.
type RawClient struct {
	t    testing.TB
	Conn net.Conn
	R    *bufio.Reader
}

func (e *Edge) DialByHand(readBuffer int) *RawClient { return e.DialByHandTo("/ws", readBuffer) }

func (e *Edge) DialByHandTo(path string, readBuffer int) *RawClient {
	e.T.Helper()
	conn := e.ConnectWith(readBuffer)
	e.T.Cleanup(func() { conn.Close() })
	return e.Greeted(conn, path)
}

// Greeted sends a WebSocket handshake on a connection, and returns its client.
func (e *Edge) Greeted(conn net.Conn, path string) *RawClient {
	e.T.Helper()
	c := &RawClient{e.T, conn, bufio.NewReader(conn)}
	c.Write("GET " + path + " HTTP/1.1\r\nHost: x\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n" + e.MoreHeaders + "\r\n")
	for {
		line, err := c.R.ReadString('\n')
		if err != nil {
			e.T.Fatal(err)
		}
		if line == "\r\n" {
			return c
		}
	}
}

func (c *RawClient) Write(s string) {
	c.t.Helper()
	if _, err := io.WriteString(c.Conn, s); err != nil {
		c.t.Fatal(err)
	}
}

// Masked returns a client's frame, with the mask 0, which changes nothing.
func Masked(opcode byte, payload string) string {
	head := []byte{0x80 | opcode}
	switch n := len(payload); {
	case n < 126:
		head = append(head, 0x80|byte(n))
	case n <= 0xffff:
		head = append(head, 0x80|126, byte(n>>8), byte(n))
	default:
		head = append(head, 0x80|127, 0, 0, 0, 0, byte(n>>24), byte(n>>16), byte(n>>8), byte(n))
	}
	return string(head) + "\x00\x00\x00\x00" + payload
}

// Op sends a message. An empty pong follows a sub and turns flow control off, so that only its socket limits the client.
func (c *RawClient) Op(format string, args ...any) {
	frames := Masked(1, fmt.Sprintf(format, args...))
	if strings.Contains(frames, `"op":"sub"`) {
		frames += Masked(10, "")
	}
	c.Write(frames)
}

// Frame reads one frame of the server. It skips the pings of flow control.
func (c *RawClient) Frame() (opcode byte, payload []byte, err error) {
	_ = c.Conn.SetReadDeadline(time.Now().Add(WaitTime))
	head, err := c.R.Peek(2)
	if err != nil {
		return 0, nil, err
	}
	if head[0]&0xf0 != 0x80 || head[1]&0x80 != 0 {
		return 0, nil, fmt.Errorf("no frame of a server begins with %x", head)
	}
	n := 2
	switch head[1] {
	case 126:
		n = 4
	case 127:
		n = 10
	}
	if head, err = c.R.Peek(n); err != nil {
		return 0, nil, err
	}
	opcode = head[0] & 15
	total := wsframe.Len(head)
	if total > 64<<20 {
		return 0, nil, fmt.Errorf("a frame of %d bytes", total)
	}
	all := make([]byte, total)
	if _, err = io.ReadFull(c.R, all); err != nil {
		return 0, nil, err
	}
	if all[0] == wsframe.Ping && total > n {
		return c.Frame()
	}
	return opcode, all[n:], nil
}

func (c *RawClient) Message() (m Message, err error) {
	for {
		opcode, payload, err := c.Frame()
		if err != nil {
			return m, err
		}
		switch opcode {
		case 8:
			return m, fmt.Errorf("close %d", int(payload[0])<<8|int(payload[1]))
		case 1:
			m.Raw = string(payload)
			return m, json.Unmarshal(payload, &m)
		}
	}
}
