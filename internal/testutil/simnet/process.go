package simnet

import (
	"context"
	"net"
	"net/netip"
	"os"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/tidewire/tidewire/internal/mono"
)

// A Process listens and dials on a host until it is killed. Another process can then take its
// place.
type Process struct {
	net  *Network
	addr netip.Addr

	// Guarded by the network's lock.
	killed bool
	conns  map[*conn]bool
}

// Process starts a process on a host.
func (n *Network) Process(host string) *Process {
	n.mu.Lock()
	defer n.mu.Unlock()
	return &Process{net: n, addr: n.addr(host), conns: map[*conn]bool{}}
}

// Kill closes everything that the process has open, as the kernel does after SIGKILL, and prevents
// it from opening more. Its goroutines continue without a network: the test must end them.
func (p *Process) Kill() {
	p.net.mu.Lock()
	p.killed = true
	conns := p.conns
	p.conns = map[*conn]bool{}
	p.net.mu.Unlock()
	for c := range conns {
		_ = c.Close()
	}
}

// Listen is like net.Listen, but always listens on the process's own host. A port is free again
// when its listener is closed or its process is killed.
func (p *Process) Listen(network, addr string) (net.Listener, error) {
	_, service, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, err
	}
	port, err := strconv.ParseUint(service, 10, 16)
	if err != nil {
		return nil, err
	}
	p.net.mu.Lock()
	defer p.net.mu.Unlock()
	if port == 0 {
		port = uint64(p.net.choosePort())
	}
	at := netip.AddrPortFrom(p.addr, uint16(port))
	if p.killed || p.net.ports[at].open() {
		err := os.NewSyscallError("bind", syscall.EADDRINUSE)
		return nil, &net.OpError{Op: "listen", Net: network, Addr: net.TCPAddrFromAddrPort(at), Err: err}
	}
	l := &listener{
		process: p, addr: net.TCPAddrFromAddrPort(at),
		conns: make(chan net.Conn, backlog), closed: make(chan struct{}),
	}
	p.net.ports[at] = l
	return l, nil
}

// Dial is like DialContext of a net.Dialer, but accepts only IP addresses, no names.
func (p *Process) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: network, Err: err}
	}
	fails := func(err error) error {
		return &net.OpError{Op: "dial", Net: network, Addr: net.TCPAddrFromAddrPort(to), Err: err}
	}
	n, there, back := p.net, way{p.addr, to.Addr()}, way{to.Addr(), p.addr}
	both := time.Until(n.arrival(there)) + time.Until(n.arrival(back))
	if err := mono.Sleep(ctx, both); err != nil {
		return nil, fails(err)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	l := n.ports[to]
	switch {
	case p.killed:
		return nil, fails(os.NewSyscallError("connect", syscall.ENETDOWN))
	case !l.open() || len(l.conns) == backlog:
		return nil, fails(os.NewSyscallError("connect", syscall.ECONNREFUSED))
	}
	from := net.TCPAddrFromAddrPort(netip.AddrPortFrom(p.addr, n.choosePort()))
	out, in := newFlow(n, there), newFlow(n, back)
	ours := &conn{process: p, in: in, out: out, local: from, remote: l.addr}
	theirs := &conn{process: l.process, in: out, out: in, local: l.addr, remote: from}
	p.conns[ours], l.process.conns[theirs] = true, true
	l.conns <- theirs
	return ours, nil
}

// backlog is how many connections may wait for their listener to accept them.
const backlog = 1024

type listener struct {
	process *Process
	addr    *net.TCPAddr
	conns   chan net.Conn
	once    sync.Once
	closed  chan struct{}
}

// open reports whether the listener accepts connections. The network's lock is held.
func (l *listener) open() bool {
	if l == nil || l.process.killed {
		return false
	}
	select {
	case <-l.closed:
		return false
	default:
		return true
	}
}

func (l *listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, &net.OpError{Op: "accept", Net: "tcp", Addr: l.addr, Err: net.ErrClosed}
	}
}

// Close also closes connections that wait to be accepted.
func (l *listener) Close() error {
	l.process.net.mu.Lock() // so that no process dials in the meantime
	l.once.Do(func() { close(l.closed) })
	l.process.net.mu.Unlock()
	for {
		select {
		case c := <-l.conns:
			_ = c.Close()
		default:
			return nil
		}
	}
}

func (l *listener) Addr() net.Addr { return l.addr }
