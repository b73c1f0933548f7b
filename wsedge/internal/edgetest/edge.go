// Package edgetest is the harness of the edge's tests: a real server with a fake node behind it,
// and strict clients for each of its protocols. It imports wsedge, so only external test packages
// (wsedge_test, delivery_test, …) can use it.
package edgetest

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"testing"

	"github.com/coder/websocket"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/testutil/certtest"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/wsedge"
)

// Edge is a server on a loopback port with a fake node.
type Edge struct {
	T      testing.TB
	Node   *Node
	Server *wsedge.Server
	Addr   string
	TLS    *tls.Config // of its clients; nil: none
	reg    *prometheus.Registry

	MoreHeaders string // headers that DialByHand adds, each with its line break

	Mux *http.Transport // not nil: the connection over HTTP/2 that all streams share, see OverHTTP2
}

// New starts an edge with the topics "prices", of four partitions, and "one". change may be nil.
// The edge is closed when the test ends.
func New(t testing.TB, cc cache.Config, change func(*wsedge.Config)) *Edge {
	t.Helper()
	node := NewNode(cc)
	node.SetTopic("prices", bridge.TopicView{Partitions: 4, Exposed: true, Publish: true})
	node.SetTopic("one", bridge.TopicView{Partitions: 1, Exposed: true, Publish: true})
	reg := prometheus.NewRegistry()
	cfg := wsedge.Config{Backend: node, Cache: node.Store, Encoder: node.Encoder, Node: "n1", Registerer: reg}
	var clients *tls.Config
	if OverTLS {
		ca := certtest.NewCA(t)
		cfg.TLS, clients = &tls.Config{Certificates: []tls.Certificate{ca.Pair(t, 1)}}, Trusting(ca)
	}
	if change != nil {
		change(&cfg)
	}
	srv, err := wsedge.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	listen := net.Listen
	if n := simnet.Of(t); n != nil {
		listen = n.Process("edge").Listen
	}
	ln, err := listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	served := make(chan error, 1)
	go func() { served <- srv.Serve(ln) }()
	t.Cleanup(func() {
		srv.Close()
		if err := <-served; !errors.Is(err, wsedge.ErrServerClosed) {
			t.Errorf("Serve returned %v", err)
		}
	})
	return &Edge{T: t, Node: node, Server: srv, Addr: ln.Addr().String(), TLS: clients, reg: reg}
}

// Plain opens a TCP connection to the edge, and sends nothing.
func (e *Edge) Plain() net.Conn {
	e.T.Helper()
	conn, err := simnet.DialContext(e.T.Context(), "tcp", e.Addr)
	if err != nil {
		e.T.Fatal(err)
	}
	return conn
}

// Metric returns the value of a counter or gauge. If label is not empty, it is the value of one of
// the metric's labels.
func (e *Edge) Metric(name, label string) float64 {
	e.T.Helper()
	families, err := e.reg.Gather()
	if err != nil {
		e.T.Fatal(err)
	}
	for _, f := range families {
		if f.GetName() != name {
			continue
		}
		for _, m := range f.GetMetric() {
			found := label == ""
			for _, l := range m.GetLabel() {
				found = found || l.GetValue() == label
			}
			if found {
				return m.GetCounter().GetValue() + m.GetGauge().GetValue()
			}
		}
	}
	return 0
}

// Client is a WebSocket client that only reads text frames with one JSON object.
type Client struct {
	T  testing.TB
	WS *websocket.Conn
}

type Message struct {
	Op        string          `json:"op"`
	ID        uint64          `json:"id"`
	Subject   string          `json:"subject"`
	At        [][3]uint64     `json:"at"`
	Recovered *bool           `json:"recovered"`
	Gap       string          `json:"gap"`
	Lost      json.RawMessage `json:"lost"`
	Pos       [3]uint64       `json:"pos"`
	Prev      *[2]uint64      `json:"prev"`
	TS        int64           `json:"ts"`
	Data      json.RawMessage `json:"data"`
	Text      *string         `json:"text"`
	B64       *string         `json:"b64"`
	Null      bool            `json:"null"`
	Headers   json.RawMessage `json:"headers"`
	Reason    string          `json:"reason"`
	Code      string          `json:"code"`
	Message   string          `json:"message"`
	RetryMS   int64           `json:"retry_ms"`
	Nodes     []string        `json:"nodes"`
	Version   int             `json:"version"`
	Node      string          `json:"node"`
	Auth      string          `json:"auth"`
	Expires   *int64          `json:"expires"`
	Session   string          `json:"session"`
	Heartbeat int64           `json:"heartbeat_ms"`
	MaxFrame  int64           `json:"max_frame_bytes"`
	Partition *int32          `json:"partition"`
	Offset    int64           `json:"offset"`
	Duplicate bool            `json:"duplicate"`
	Warnings  []string        `json:"warnings"`
	Raw       string
}

func (e *Edge) Dial() *Client {
	e.T.Helper()
	c := e.DialRaw(nil)
	if m := c.Next(); m.Op != "welcome" {
		e.T.Fatalf("first came %s", m.Raw)
	}
	return c
}

func (e *Edge) DialRaw(opts *websocket.DialOptions) *Client {
	e.T.Helper()
	return e.DialTo("/ws", opts)
}

// DialTo opens a WebSocket with a path and its query, and reads nothing.
func (e *Edge) DialTo(path string, opts *websocket.DialOptions) *Client {
	e.T.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), WaitTime)
	defer cancel()
	with := websocket.DialOptions{HTTPClient: &http.Client{Transport: e.Transport()}}
	if opts != nil {
		with.Subprotocols, with.HTTPHeader, with.CompressionMode = opts.Subprotocols, opts.HTTPHeader, opts.CompressionMode
	}
	ws, resp, err := websocket.Dial(ctx, e.URL("ws", path), &with)
	if err != nil {
		e.T.Fatalf("dial: %v (%v)", err, resp)
	}
	ws.SetReadLimit(64 << 20)
	e.T.Cleanup(func() { ws.CloseNow() })
	return &Client{T: e.T, WS: ws}
}

func (c *Client) Send(format string, args ...any) {
	c.T.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), WaitTime)
	defer cancel()
	if err := c.WS.Write(ctx, websocket.MessageText, fmt.Appendf(nil, format, args...)); err != nil {
		c.T.Fatalf("send: %v", err)
	}
}

func (c *Client) Read() (Message, error) {
	ctx, cancel := context.WithTimeout(context.Background(), WaitTime)
	defer cancel()
	typ, b, err := c.WS.Read(ctx)
	if err != nil {
		return Message{}, err
	}
	var m Message
	if typ != websocket.MessageText || json.Unmarshal(b, &m) != nil {
		return m, fmt.Errorf("a frame that is no JSON text: %q", b)
	}
	m.Raw = string(b)
	return m, nil
}

func (c *Client) Next() Message {
	c.T.Helper()
	m, err := c.Read()
	if err != nil {
		c.T.Fatalf("read: %v", err)
	}
	return m
}

// Expect reads one frame and compares it as text.
func (c *Client) Expect(want string) {
	c.T.Helper()
	if m := c.Next(); m.Raw != want {
		c.T.Fatalf("got  %s\nwant %s", m.Raw, want)
	}
}

// Closes reads until the connection ends and returns the close code and the op before it.
func (c *Client) Closes() (websocket.StatusCode, Message) {
	c.T.Helper()
	var last Message
	for {
		m, err := c.Read()
		if err != nil {
			return websocket.CloseStatus(err), last
		}
		last = m
	}
}

func (e *Edge) Get(path string) (*http.Response, string) {
	e.T.Helper()
	resp, err := (&http.Client{Transport: e.Transport()}).Get(e.URL("http", path))
	if err != nil {
		e.T.Fatal(err)
	}
	defer resp.Body.Close()
	body, _ := io.ReadAll(resp.Body) // An aborted answer counts as far as it came.
	return resp, string(body)
}
