package bench

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"

	"github.com/tidewire/tidewire/lab/rig"
)

// errNodeSays means that a node has sent an error or has closed the WebSocket.
var errNodeSays = errors.New("the node says")

// A listClient opens lists, and only counts their rows, because it shares the cores with the node. Each subscription
// gets a new WebSocket, as an app's does. GET requests share a connection, as a backend's do.
type listClient struct {
	addr   string
	path   string // This is the path of its WebSockets.
	offer  string // It offers these WebSocket extensions, if any. It does not decompress frames.
	conn   net.Conn
	in     *bufio.Reader
	buffer []byte
	// onError gets the node's errors. If it is nil, they end follow.
	onError func(frame []byte) error
}

func newListClient(addr string) *listClient {
	return &listClient{addr: addr, path: "/ws", in: bufio.NewReader(nil), buffer: make([]byte, 64<<10)}
}

func (c *listClient) close() {
	if c.conn != nil {
		_ = c.conn.Close()
		c.conn = nil
	}
}

// open reads a list, and returns an error unless it has the wanted number of rows.
func (c *listClient) open(ctx context.Context, subject string, isGet bool, want int) error {
	if c.conn == nil {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", c.addr)
		if err != nil {
			return err
		}
		c.conn = conn
		c.in.Reset(conn)
	}
	_ = c.conn.SetDeadline(time.Now().Add(crowdWait))
	read := c.subscribe
	if isGet {
		read = c.get
	}
	rows, err := read(subject)
	if err != nil {
		return fmt.Errorf("the list %s: %w", subject, err)
	}
	if rows != want {
		return fmt.Errorf("the list %s has %d rows, not %d", subject, rows, want)
	}
	return ctx.Err()
}

// request sends a GET request, and returns the response's body if its status is the wanted one.
func (c *listClient) request(path, headers string, status int) (io.Reader, error) {
	if _, err := fmt.Fprintf(c.conn, "GET %s HTTP/1.1\r\nHost: %s\r\n%s\r\n", path, c.addr, headers); err != nil {
		return nil, err
	}
	resp, err := http.ReadResponse(c.in, nil)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode != status {
		n, _ := resp.Body.Read(c.buffer)
		return nil, fmt.Errorf("%s: %.200s", resp.Status, c.buffer[:n])
	}
	return resp.Body, nil
}

func (c *listClient) get(subject string) (rows int, _ error) {
	body, err := c.request("/state?subject="+subject, "", http.StatusOK)
	for err == nil {
		var n int
		n, err = body.Read(c.buffer)
		rows += bytes.Count(c.buffer[:n], []byte("\n")) // Each row is a line.
	}
	if err == io.EOF {
		err = nil
	}
	return rows, err
}

func (c *listClient) subscribe(subject string) (rows int, _ error) {
	err := c.follow(fmt.Appendf(nil, `{"op":"sub","id":1,"subject":%q,"state":true}`, subject), func(frame []byte) (bool, error) {
		if bytes.HasPrefix(frame, []byte(`{"op":"msg"`)) {
			rows++
		}
		return bytes.HasPrefix(frame, []byte(`{"op":"live"`)), nil
	})
	return rows, err
}

// follow makes the connection a WebSocket, sends an op, and passes each frame to take until that is done.
func (c *listClient) follow(op []byte, take func(frame []byte) (isDone bool, err error)) error {
	defer c.close()
	const upgrade = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: " + handshakeKey + "\r\n"
	var frames rig.Frames
	headers := upgrade
	if c.offer != "" {
		headers, frames.Extensions = upgrade+"Sec-WebSocket-Extensions: "+c.offer+"\r\n", rig.Compressed
	}
	_, err := c.request(c.path, headers, http.StatusSwitchingProtocols)
	if err == nil {
		err = c.send(rig.OpText, op)
	}
	isDone := false
	handle := func(op byte, payload []byte) (err error) {
		isError := bytes.HasPrefix(payload, []byte(`{"op":"error"`))
		switch {
		case isDone:
		case op == rig.OpPing: // The node paces lists by its pings.
			return c.send(rig.OpPong, payload)
		case isError && c.onError != nil:
			return c.onError(payload)
		case isError, op == rig.OpClose:
			return fmt.Errorf("%w %.200q", errNodeSays, payload)
		default:
			isDone, err = take(payload)
		}
		return err
	}
	for err == nil && !isDone {
		var n int
		if n, err = c.in.Read(c.buffer); err == nil {
			err = frames.Feed(c.buffer[:n], handle)
		}
	}
	return err
}

func (c *listClient) send(op byte, payload []byte) error {
	_, err := c.conn.Write(rig.AppendClientFrame(nil, rig.Fin|op, payload))
	return err
}
