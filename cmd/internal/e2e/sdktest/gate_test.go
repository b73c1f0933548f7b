package sdktest

import (
	"io"
	"net"
	"sync"
	"testing"
	"time"
)

// gate stands between an SDK and the nodes, as a load balancer does. It leads each connection to
// another node than the last one, and can cut all connections.
type gate struct {
	ln    net.Listener
	nodes []string

	mu    sync.Mutex
	next  int        // index of the node for the next connection
	last  int        // the node that the newest connection leads to
	moved int        // changes of node
	conns []net.Conn // both sides of those that are open
}

func openGate(t *testing.T, nodes []string, first int) *gate {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	g := &gate{ln: ln, nodes: nodes, next: first, last: -1}
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			conn, err := ln.Accept()
			if err != nil {
				return // closed
			}
			wg.Go(func() { g.lead(conn) })
		}
	})
	t.Cleanup(func() {
		_ = ln.Close()
		g.cut()
		wg.Wait()
	})
	return g
}

func (g *gate) url() string { return "ws://" + g.ln.Addr().String() + "/connection/websocket" }

// lead connects a client to the next node that accepts the connection, and copies until either side
// ends.
func (g *gate) lead(client net.Conn) {
	defer func() { _ = client.Close() }()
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
		g.conns = append(g.conns, client, node)
		g.mu.Unlock()
		var wg sync.WaitGroup
		copied := func(to, from net.Conn) func() {
			return func() {
				_, _ = io.Copy(to, from) // a cut is an error, and is expected here
				_ = to.Close()
				_ = from.Close()
			}
		}
		wg.Go(copied(client, node))
		wg.Go(copied(node, client))
		wg.Wait()
		return
	}
}

// cut resets all connections, and loses the data that they carry.
func (g *gate) cut() {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, conn := range g.conns {
		_ = conn.(*net.TCPConn).SetLinger(0) // it may have ended
		_ = conn.Close()
	}
	g.conns = nil
}

func (g *gate) moves() int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.moved
}
