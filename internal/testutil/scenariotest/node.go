package scenariotest

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/coder/websocket"

	"github.com/tidewire/tidewire/internal/testutil/simnet"
)

// NodeConfig has what differs between the runners of scenarios.
type NodeConfig struct {
	// Name is the node's host inside a simnet.Bubble. Outside of one, the node listens on the loopback interface.
	Name string
	// Intercept sees each request first, and reports whether it has answered it. Other requests are WebSocket handshakes.
	// The request's context ends with the test.
	Intercept func(http.ResponseWriter, *http.Request) bool
	// AnswersPings makes the node answer each op ping, instead of passing it to Conn.Ops.
	AnswersPings bool
}

// A Node accepts WebSockets and reads their ops. What it sends is up to the lines of a scenario.
type Node struct {
	URL      string
	Accepted chan *Conn

	cfg      NodeConfig
	mu       sync.Mutex
	stopped  bool // guarded by mu; no handler starts once it is set
	handlers sync.WaitGroup
}

// A Conn is a client's connection to a Node.
type Conn struct {
	WS         *websocket.Conn
	AcceptedAt time.Time
	Ops        chan Received
	Closed     chan time.Time // gets the time at which the connection has ended
	// SpokeAt is the time from which a line with "after MS" counts. Only the scenario's runner sets and reads it.
	SpokeAt time.Time
}

// Received is an op of a client.
type Received struct {
	Op any // as encoding/json decodes it; a string if it is not JSON, which fits no line of a scenario
	At time.Time
}

// StartNode starts a node that stops when the test ends.
func StartNode(t testing.TB, cfg NodeConfig) *Node {
	t.Helper()
	listen, addr := net.Listen, "127.0.0.1:0"
	if network := simnet.Of(t); network != nil {
		listen, addr = network.Process(cfg.Name).Listen, ":8080"
	}
	listener, err := listen("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	n := &Node{URL: "ws://" + listener.Addr().String() + "/ws", Accepted: make(chan *Conn, 100), cfg: cfg}
	ctx := t.Context()
	server := &http.Server{
		Handler:     http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { n.serve(ctx, w, r) }),
		BaseContext: func(net.Listener) context.Context { return ctx },
	}
	n.handlers.Go(func() { _ = server.Serve(listener) })
	t.Cleanup(func() {
		n.mu.Lock()
		n.stopped = true
		n.mu.Unlock()
		_ = server.Close()
		n.handlers.Wait()
	})
	return n
}

// addHandler counts a handler, unless the node has stopped. http.Server does not wait for those of WebSockets.
func (n *Node) addHandler() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if !n.stopped {
		n.handlers.Add(1)
	}
	return !n.stopped
}

func (n *Node) serve(ctx context.Context, w http.ResponseWriter, r *http.Request) {
	if !n.addHandler() {
		return
	}
	defer n.handlers.Done()
	if n.cfg.Intercept(w, r) {
		return
	}
	ws, err := websocket.Accept(w, r, &websocket.AcceptOptions{Subprotocols: []string{"tidewire.v1.json"}})
	if err != nil {
		return
	}
	defer ws.CloseNow()
	ws.SetReadLimit(1 << 20)
	c := &Conn{WS: ws, AcceptedAt: time.Now(), Ops: make(chan Received, 100), Closed: make(chan time.Time, 1)}
	select {
	case n.Accepted <- c:
		n.read(ctx, c)
		c.Closed <- time.Now()
	case <-ctx.Done():
	}
}

// read passes on the ops of a connection until it ends.
func (n *Node) read(ctx context.Context, c *Conn) {
	for {
		_, frame, err := c.WS.Read(ctx)
		if err != nil {
			return
		}
		for line := range strings.SplitSeq(string(frame), "\n") {
			var op any
			if json.Unmarshal([]byte(line), &op) != nil {
				op = line
			}
			if fields, _ := op.(map[string]any); n.cfg.AnswersPings && fields["op"] == "ping" {
				_ = c.Send(ctx, fmt.Sprintf(`{"op":"pong","id":%v}`, fields["id"])) // The next read notices a failure.
				continue
			}
			select {
			case c.Ops <- Received{op, time.Now()}:
			case <-ctx.Done():
				return
			}
		}
	}
}

// Send sends a text frame.
func (c *Conn) Send(ctx context.Context, frame string) error {
	return c.WS.Write(ctx, websocket.MessageText, []byte(frame))
}
