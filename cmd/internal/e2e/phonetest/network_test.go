package phonetest

import (
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
)

// A network is what lies between one phone and the nodes. It passes TLS through.
type network struct {
	addrs    []string               // one for each node
	received atomic.Int64           // bytes to the phone
	dialed   atomic.Int64           // connections
	off      atomic.Bool            // flight mode
	deaf     atomic.Bool            // what nodes say is lost
	mute     atomic.Bool            // what the phone says is lost
	only     atomic.Pointer[string] // if set, no other node can be reached
	lost     atomic.Int64           // bytes

	mu   sync.Mutex
	open map[net.Conn]bool
}

func newNetwork(t *testing.T, nodes []string) *network {
	n := &network{open: map[net.Conn]bool{}}
	var running sync.WaitGroup
	t.Cleanup(func() {
		n.flightMode(true)
		running.Wait()
	})
	for _, node := range nodes {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { l.Close() })
		n.addrs = append(n.addrs, l.Addr().String())
		running.Go(func() {
			for {
				phone, err := l.Accept()
				if err != nil {
					return
				}
				running.Go(func() { n.carry(phone, node) })
			}
		})
	}
	return n
}

func (n *network) carry(phone net.Conn, addr string) {
	defer phone.Close()
	n.mu.Lock()
	n.open[phone] = true
	n.mu.Unlock()
	defer func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		delete(n.open, phone)
	}()
	if only := n.only.Load(); n.off.Load() || only != nil && *only != addr {
		return
	}
	node, err := net.Dial("tcp", addr)
	if err != nil {
		return
	}
	n.dialed.Add(1)
	var up sync.WaitGroup
	up.Go(func() {
		n.copy(node, phone, &n.mute, new(atomic.Int64))
		node.Close()
	})
	n.copy(phone, node, &n.deaf, &n.received)
	phone.Close()
	up.Wait()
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
	n.mu.Lock()
	defer n.mu.Unlock()
	for phone := range n.open {
		phone.Close()
	}
}

func (n *network) flightMode(on bool) {
	n.off.Store(on)
	if on {
		n.cut()
	}
}

// connections returns how many are open.
func (n *network) connections() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return len(n.open)
}
