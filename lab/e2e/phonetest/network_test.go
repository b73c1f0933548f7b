package phonetest

import (
	"bufio"
	"errors"
	"io"
	"net"
	"sync/atomic"
	"testing"

	"github.com/tidewire/tidewire/internal/testutil/tcpproxy"
)

// A network is what lies between one phone and the nodes. It passes TLS through.
type network struct {
	addrs    []string               // one for each node
	received atomic.Int64           // bytes to the phone
	dialed   atomic.Int64           // connections
	sockets  atomic.Int64           // open WebSockets without TLS; a client may keep other connections in a pool
	off      atomic.Bool            // flight mode
	deaf     atomic.Bool            // what nodes say is lost
	mute     atomic.Bool            // what the phone says is lost
	only     atomic.Pointer[string] // if set, no other node can be reached
	lost     atomic.Int64           // bytes

	proxies []*tcpproxy.Proxy // one for each node
}

func newNetwork(t *testing.T, nodes []string) *network {
	n := new(network)
	for _, node := range nodes {
		proxy := tcpproxy.Start(t, tcpproxy.Config{
			Dial:     func() (net.Conn, error) { return n.dial(node) },
			ToServer: n.toNode,
			ToClient: func(phone io.Writer, node io.Reader) { n.copy(phone, node, &n.deaf, &n.received) },
		})
		n.proxies = append(n.proxies, proxy)
		n.addrs = append(n.addrs, proxy.Addr())
	}
	return n
}

func (n *network) dial(addr string) (net.Conn, error) {
	if only := n.only.Load(); n.off.Load() || only != nil && *only != addr {
		return nil, errors.New("the phone cannot reach this node")
	}
	node, err := net.Dial("tcp", addr)
	if err == nil {
		n.dialed.Add(1)
	}
	return node, err
}

func (n *network) toNode(node io.Writer, phone io.Reader) {
	const handshake = "GET /ws"
	buffered := bufio.NewReader(phone)
	if start, _ := buffered.Peek(len(handshake)); string(start) == handshake {
		n.sockets.Add(1)
		defer n.sockets.Add(-1)
	}
	n.copy(node, buffered, &n.mute, new(atomic.Int64))
}

func (n *network) copy(to io.Writer, from io.Reader, lose *atomic.Bool, count *atomic.Int64) {
	for b := make([]byte, 32<<10); ; {
		size, err := from.Read(b)
		if err != nil {
			return
		}
		if lose.Load() {
			n.lost.Add(int64(size))
			continue
		}
		count.Add(int64(size))
		if _, err := to.Write(b[:size]); err != nil {
			return
		}
	}
}

// cut breaks all connections.
func (n *network) cut() {
	for _, proxy := range n.proxies {
		proxy.Disconnect()
	}
}

func (n *network) flightMode(on bool) {
	n.off.Store(on)
	if on {
		n.cut()
	}
}

// connections returns how many are open.
func (n *network) connections() (open int) {
	for _, proxy := range n.proxies {
		open += proxy.Connections()
	}
	return open
}
