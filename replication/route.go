package replication

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/bridge"
)

// route is the way to one other node: its possible addresses, the one that works, and the versions
// that it speaks.
//
// A node may have two addresses: the one in this node's TIDEWIRE_CLUSTER_PEERS and the one in the
// Raft configuration, which all nodes share. Usually they are the same. If not, the list is tried
// first, because the way from this node may differ (a proxy, a translated address). If another node
// answers there, or the connection is refused, the list is outdated and the configuration is used.
// A timeout alone proves little, so it only counts after routeTimeout.
type route struct {
	mu               sync.Mutex
	addrs            []string // best first, at least one
	use              int      // index in addrs
	unreachableSince time.Time
	greeted          greeting // zero: this node has not connected to it yet
	greetedAt        time.Time
	incompatible     error // why the node was refused when it was last reached
}

// routeTimeout is how long an address may time out before another one is tried.
const routeTimeout = 10 * time.Second

func newRoute(addrs ...string) *route {
	r := &route{}
	r.set(addrs...)
	return r
}

// set replaces the addresses. The one in use stays in use if it is among them. Empty and repeated
// ones are left out.
func (r *route) set(addrs ...string) {
	var list []string
	for _, a := range addrs {
		if a != "" && !slices.Contains(list, a) {
			list = append(list, a)
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if slices.Equal(list, r.addrs) {
		return
	}
	use := 0
	if r.use < len(r.addrs) {
		use = max(slices.Index(list, r.addrs[r.use]), 0)
	}
	r.addrs, r.use, r.unreachableSince = list, use, time.Time{}
}

// addr returns the address to dial now, or nothing if none is known.
func (r *route) addr() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.addrs) == 0 {
		return ""
	}
	return r.addrs[r.use]
}

// failed notes that the node was not found at the current address.
func (r *route) failed(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var ne net.Error
	if errors.As(err, &ne) && ne.Timeout() || errors.Is(err, context.DeadlineExceeded) {
		if r.unreachableSince.IsZero() {
			r.unreachableSince = time.Now()
		}
		if time.Since(r.unreachableSince) < routeTimeout {
			return
		}
	}
	r.unreachableSince = time.Time{}
	if len(r.addrs) > 0 {
		r.use = (r.use + 1) % len(r.addrs)
	}
}

// setGreeting stores what the node said about itself, and why it is incompatible with this one, if
// it is.
func (r *route) setGreeting(g greeting, why error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.greeted, r.incompatible, r.unreachableSince = g, why, time.Time{}
	r.greetedAt = time.Now()
}

// hasJustGreeted tells whether a refused node still runs, because such a node is dialled again and again.
func (r *route) hasJustGreeted() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return time.Since(r.greetedAt) < prefaceTimeout
}

func (r *route) greeting() greeting {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.greeted
}

// incompatibility returns why the node was refused when it was last reached, or nil.
func (r *route) incompatibility() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.incompatible
}

var errNotGreeted = errors.New("the node has not said yet which versions it speaks")

// preface returns the preface for a connection to the node, or why this node must not connect to
// it.
func (r *route) preface(k kind, group uint16, to bridge.NodeID) (preface, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.incompatible != nil {
		return preface{}, r.incompatible
	}
	// An incompatible build would accept entries, skip what it does not know, and store a wrong snapshot.
	if (k == kindRaft || k == kindAppends) && r.greeted.Wire == 0 {
		return preface{}, errNotGreeted
	}
	return preface{kind: k, group: group, to: to}, nil
}

// namedAddress returns "id@host:port". The library identifies nodes and keeps connections by
// address. With the id in it, a connection belongs to one node and not to a place. stream.Dial
// splits it again.
func namedAddress(id bridge.NodeID, addr string) raft.ServerAddress {
	return raft.ServerAddress(string(id) + "@" + addr)
}

func splitAddress(a raft.ServerAddress) (id bridge.NodeID, addr string) {
	if i := strings.LastIndexByte(string(a), '@'); i >= 0 {
		return bridge.NodeID(a[:i]), string(a[i+1:])
	}
	return "", string(a)
}

// addresses tells the library the addresses of the nodes in one group. The group's configuration
// may name nodes that membership does not know yet.
type addresses struct{ g *group }

func (a addresses) ServerAddr(id raft.ServerID) (raft.ServerAddress, error) {
	node := bridge.NodeID(id)
	if p := a.g.node.members.peer(node); p != nil {
		return namedAddress(node, p.route.addr()), nil
	}
	select {
	case <-a.g.ready:
		for _, s := range a.g.raft.GetConfiguration().Configuration().Servers {
			if s.ID == id {
				return namedAddress(node, string(s.Address)), nil
			}
		}
	default:
	}
	return "", fmt.Errorf("node %q is not in the configuration", id)
}
