package door

import (
	"cmp"
	"container/list"
	"context"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/tidewire/tidewire/internal/limiter"
	"github.com/tidewire/tidewire/wsedge/limits"
)

// gate counts connections, in all and by address. It lists the handshakes, and the connections that wait for
// theirs, in the order in which they began.
type gate struct {
	limits *limits.Limits
	all    limiter.Slots // connections

	mu         sync.Mutex
	addresses  map[netip.Addr]int
	handshakes map[net.Conn]*list.Element
	order      list.List // of the handshakes that are not in answered, the oldest first
	answered   list.List // of those for which the node has computed an answer, likewise
	waiting    list.List // of the functions that end the waits of new connections, the oldest first
}

type handshake struct {
	conn  net.Conn
	began time.Time
}

func (g *gate) init(limits *limits.Limits) {
	g.limits = limits
	g.addresses = make(map[netip.Addr]int)
	g.handshakes = make(map[net.Conn]*list.Element)
}

// enter counts a connection, or returns the limit that refuses it. An invalid address is not
// counted.
func (g *gate) enter(addr netip.Addr) (limit string) {
	if !g.all.Acquire(1, int64(g.limits.Connections)) {
		return limits.Connections
	}
	if !g.enterAddress(addr) {
		g.all.Release(1)
		return limits.ConnectionsPerAddress
	}
	return ""
}

// enterAddress counts one more connection, but only for its address.
func (g *gate) enterAddress(addr netip.Addr) bool {
	if g.limits.ConnectionsPerAddress < 1 || !addr.IsValid() {
		return true
	}
	key := limits.AddressKey(addr)
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.addresses[key] >= g.limits.ConnectionsPerAddress {
		return false
	}
	g.addresses[key]++
	return true
}

// Leave stops counting a connection that enter has counted.
func (g *gate) Leave(addr netip.Addr) {
	g.LeaveAddress(addr)
	g.all.Release(1)
}

// LeaveAddress stops counting a request that EnterRequest has counted.
func (g *gate) LeaveAddress(addr netip.Addr) {
	if g.limits.ConnectionsPerAddress < 1 || !addr.IsValid() {
		return
	}
	key := limits.AddressKey(addr)
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.addresses[key]--; g.addresses[key] <= 0 {
		delete(g.addresses, key)
	}
}

// Connections returns the number of connections.
func (g *gate) Connections() int64 { return g.all.InUse() }

// Handshakes returns how many of them are in the handshake.
func (g *gate) Handshakes() int64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	return int64(len(g.handshakes))
}

// minHandshakeAge is the age from which a handshake may be cut to make room for a new one.
const minHandshakeAge = time.Second

// begin records a handshake. If there are too many, the oldest is cut: an honest client needs only
// a moment, and clients that keep handshakes open must not keep others out. If even the oldest is
// younger than minHandshakeAge, all of them may be honest, and the new one is refused.
//
// Those that the node has answered are cut last. Otherwise the retries of a slow crowd would cut
// each handshake between its signature and its end, and nobody would get in. mu is held.
func (g *gate) begin(conn net.Conn) (goes net.Conn, ok bool) {
	now := time.Now()
	if g.limits.Handshakes > 0 && len(g.handshakes) >= g.limits.Handshakes {
		goes = cmp.Or(oldestToCut(&g.order, now), oldestToCut(&g.answered, now))
		if goes == nil {
			return nil, false
		}
		g.remove(goes)
	}
	g.handshakes[conn] = g.order.PushBack(handshake{conn, now})
	return goes, true
}

// oldestToCut returns the connection of a list's first handshake if that is old enough, and otherwise nil.
func oldestToCut(handshakes *list.List, now time.Time) net.Conn {
	if e := handshakes.Front(); e != nil && now.Sub(e.Value.(handshake).began) >= minHandshakeAge {
		return e.Value.(handshake).conn
	}
	return nil
}

// answer records that the node computes its answer to a client's hello, unless the handshake was cut before.
func (g *gate) answer(conn net.Conn) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.handshakes[conn] != nil {
		g.remove(conn)
		g.handshakes[conn] = g.answered.PushBack(handshake{conn, time.Now()})
	}
}

// end removes a handshake that is over, unless it was cut before.
func (g *gate) end(conn net.Conn) {
	g.mu.Lock()
	g.remove(conn)
	g.mu.Unlock()
}

func (g *gate) remove(conn net.Conn) {
	if e := g.handshakes[conn]; e != nil {
		// A list ignores an element of the other.
		g.order.Remove(e)
		g.answered.Remove(e)
		delete(g.handshakes, conn)
	}
}

// waitersPerHandshake is how many connections may wait for each handshake that the limit allows. One that waits takes
// about a quarter of the memory.
const waitersPerHandshake = 4

// beginWait moves a connection from the handshakes to those that wait. endWait must follow. If too many wait, it ends
// the wait of the oldest, whose turn would come last, and reports that.
func (g *gate) beginWait(conn net.Conn, end context.CancelFunc) (place *list.Element, displaced bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.remove(conn)
	displaced = g.hasTooManyWaiters()
	if displaced {
		g.waiting.Remove(g.waiting.Front()).(context.CancelFunc)()
	}
	return g.waiting.PushBack(end), displaced
}

// hasTooManyWaiters also reports true if the node is about to reach its limit of connections. At that limit it would
// refuse the newest connections, such as a backend's, and keep those whose turn may never come. mu is held.
func (g *gate) hasTooManyWaiters() bool {
	waiters, most := g.waiting.Len(), g.limits.Connections
	if g.limits.Handshakes > 0 && waiters >= waitersPerHandshake*g.limits.Handshakes {
		return true
	}
	return most > 0 && waiters > spareConnections && g.all.InUse() > int64(most-spareConnections)
}

// spareConnections is how many connections the waiters leave free. That is enough for those that were accepted and have
// not begun to wait.
const spareConnections = 4 * acceptBatch

// endWait removes a connection from those that wait, unless it was displaced before.
func (g *gate) endWait(place *list.Element) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.waiting.Remove(place)
}
