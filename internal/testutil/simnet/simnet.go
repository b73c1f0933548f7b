// Package simnet is a network in memory, for tests in the virtual time of testing/synctest: a whole
// cluster, its Kafka and its clients run in one bubble. Data arrives in order and after a delay. A
// test can slow down or stop one direction between two hosts, and kill processes.
package simnet

import (
	"context"
	"net"
	"net/netip"
	"os"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// hop is how long data takes to arrive. Without a delay, virtual time would stand still under load:
// a client that publishes in a loop would publish without end at the same moment.
const hop = 100 * time.Microsecond

// Clients is the host from which DialContext dials.
const Clients = "clients"

// A Network belongs to one bubble. Each host has a name and an address in 127.N.0.0/16, where N is
// unique among the networks that exist at the same time.
type Network struct {
	number  byte // N
	clients *Process

	mu    sync.Mutex
	hosts map[string]netip.Addr
	ports map[netip.AddrPort]*listener
	ways  map[way]*condition
	port  uint16 // the port that was chosen last
}

type way struct{ from, to netip.Addr }

type condition struct {
	until time.Time     // nothing arrives before this time
	slow  time.Duration // added to hop
}

var (
	networks sync.Map // *Network by number
	tests    sync.Map // *Network by *testing.T
)

// Bubble runs test in virtual time, with a network that Of returns. Call t.Parallel before Bubble,
// and t.Run outside of it: neither works inside. TIDEWIRE_TEST_EMBEDDED=off skips the test, for
// runs that only test real programs.
func Bubble(t *testing.T, test func(*testing.T)) {
	if os.Getenv("TIDEWIRE_TEST_EMBEDDED") == "off" {
		t.Skip("TIDEWIRE_TEST_EMBEDDED=off")
	}
	today := time.Now()
	synctest.Test(t, func(t *testing.T) {
		// A bubble starts in the year 2000. That is too early for certificates and epoch numbers.
		time.Sleep(time.Until(today))
		n := &Network{
			hosts: map[string]netip.Addr{}, ports: map[netip.AddrPort]*listener{}, ways: map[way]*condition{},
		}
		for n.number = 64; ; n.number++ {
			// There are more numbers than tests that run at the same time.
			if _, taken := networks.LoadOrStore(n.number, n); !taken {
				break
			}
		}
		n.clients = n.Process(Clients)
		tests.Store(t, n)
		t.Cleanup(func() { // runs after all other cleanups
			time.Sleep(time.Minute) // net/http continues to dial after a request was cancelled
			tests.Delete(t)
			networks.Delete(n.number)
		})
		test(t)
	})
}

// Of returns the network of the bubble in which t runs, or nil outside of bubbles, where ports are
// real.
func Of(t testing.TB) *Network {
	n, _ := tests.Load(t)
	out, _ := n.(*Network)
	return out
}

// DialContext dials like a net.Dialer, but also reaches listeners in bubbles.
func DialContext(ctx context.Context, network, addr string) (net.Conn, error) {
	if at, err := netip.ParseAddrPort(addr); err == nil && at.Addr().Is4() && at.Addr().IsLoopback() {
		if n, ok := networks.Load(at.Addr().As4()[1]); ok {
			return n.(*Network).clients.Dial(ctx, network, addr)
		}
	}
	return new(net.Dialer).DialContext(ctx, network, addr)
}

// Addr returns the IP address of a host. A host is created when its name is first used.
func (n *Network) Addr(host string) string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.addr(host).String()
}

func (n *Network) addr(host string) netip.Addr {
	addr, ok := n.hosts[host]
	if !ok {
		k := len(n.hosts) + 1
		addr = netip.AddrFrom4([4]byte{127, n.number, byte(k >> 8), byte(k)})
		n.hosts[host] = addr
	}
	return addr
}

// Hold delays everything that one host sends to another until d has passed. The other direction is
// not affected.
func (n *Network) Hold(from, to string, d time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.condition(from, to).until = time.Now().Add(d)
}

// Isolate delays everything to and from a host until d has passed.
func (n *Network) Isolate(host string, d time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for other := range n.hosts {
		n.condition(host, other).until = time.Now().Add(d)
		n.condition(other, host).until = time.Now().Add(d)
	}
}

// Slow sets the additional delay for everything that one host sends to another.
func (n *Network) Slow(from, to string, d time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.condition(from, to).slow = d
}

func (n *Network) condition(from, to string) *condition {
	w := way{n.addr(from), n.addr(to)}
	if n.ways[w] == nil {
		n.ways[w] = &condition{}
	}
	return n.ways[w]
}

// arrival returns when data that is sent now arrives.
func (n *Network) arrival(w way) time.Time {
	n.mu.Lock()
	defer n.mu.Unlock()
	at := time.Now().Add(hop)
	if c := n.ways[w]; c != nil {
		if at = at.Add(c.slow); c.until.After(at) {
			return c.until
		}
	}
	return at
}

// choosePort returns the next port for dialling, or for listening on port 0. The lock is held.
func (n *Network) choosePort() uint16 {
	n.port = max(n.port+1, 20000)
	return n.port
}
