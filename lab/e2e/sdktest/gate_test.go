package sdktest

import (
	"errors"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/testutil/tcpproxy"
)

// gate stands between an SDK and the nodes, as a load balancer does. It leads each connection to
// another node than the last one, and can cut all connections.
type gate struct {
	proxy *tcpproxy.Proxy
	nodes []string

	mu    sync.Mutex
	next  int // index of the node for the next connection
	last  int // the node that the newest connection leads to
	moved int // changes of node
}

func openGate(t *testing.T, nodes []string, first int) *gate {
	t.Helper()
	g := &gate{nodes: nodes, next: first, last: -1}
	g.proxy = tcpproxy.Start(t, tcpproxy.Config{Dial: g.dialNext})
	return g
}

func (g *gate) url() string { return "ws://" + g.proxy.Addr() + "/connection/websocket" }

// dialNext connects to the next node that accepts the connection.
func (g *gate) dialNext() (net.Conn, error) {
	for range g.nodes {
		g.mu.Lock()
		i := g.next % len(g.nodes)
		g.next++
		g.mu.Unlock()
		node, err := net.DialTimeout("tcp", g.nodes[i], 5*time.Second)
		if err != nil {
			continue
		}
		g.mu.Lock()
		if g.last >= 0 && g.last != i {
			g.moved++
		}
		g.last = i
		g.mu.Unlock()
		return node, nil
	}
	return nil, errors.New("no node accepts the connection")
}

// cut resets all connections, and loses the data that they carry.
func (g *gate) cut() { g.proxy.Reset() }

func (g *gate) moves() int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.moved
}
