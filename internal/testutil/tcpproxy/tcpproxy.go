// Package tcpproxy is a TCP proxy for tests. It can stall, close and refuse connections, and lets a test observe
// or change the bytes that pass. Inside a simnet.Bubble it uses the simulated network.
package tcpproxy

import (
	"context"
	"io"
	"net"
	"sync"
	"testing"

	"github.com/tidewire/tidewire/internal/testutil/simnet"
)

// Config says where a Proxy listens and forwards to. Either To or Dial is required.
type Config struct {
	// Addr is the address to listen on. The default is a free port of the loopback interface. A test that needs
	// the address before Listen, or calls Listen again after Refuse, must take it from package freeport.
	Addr string
	// To is the server's address.
	To string
	// Dial connects to a server for each client, instead of To. An error closes the client's connection.
	Dial func() (net.Conn, error)
	// ToServer and ToClient copy one direction of a connection, and default to io.Copy. They are called once for
	// each connection. When either returns, both sides of the connection are closed.
	ToServer, ToClient func(dst io.Writer, src io.Reader)
}

// A Proxy forwards TCP connections. It stops when its test ends. It is safe for concurrent use.
type Proxy struct {
	t          testing.TB
	goroutines sync.WaitGroup

	mu       sync.Mutex
	cfg      Config // only Addr changes
	listener net.Listener
	paused   bool
	changed  *sync.Cond // signalled when the proxy resumes, or closes connections
	open     map[*connection]bool
}

// A connection is a client's connection to the proxy, with the proxy's connection to the server.
type connection struct {
	client net.Conn
	server net.Conn // nil until it is dialled; guarded by Proxy.mu
}

// Start returns a Proxy that is listening.
func Start(t testing.TB, cfg Config) *Proxy {
	t.Helper()
	p := New(t, cfg)
	p.Listen()
	return p
}

// New returns a Proxy that refuses connections until Listen is called.
func New(t testing.TB, cfg Config) *Proxy {
	if cfg.Dial == nil {
		to := cfg.To
		cfg.Dial = func() (net.Conn, error) { return simnet.DialContext(context.Background(), "tcp", to) }
	}
	plainCopy := func(dst io.Writer, src io.Reader) { _, _ = io.Copy(dst, src) }
	if cfg.ToServer == nil {
		cfg.ToServer = plainCopy
	}
	if cfg.ToClient == nil {
		cfg.ToClient = plainCopy
	}
	p := &Proxy{t: t, cfg: cfg, open: map[*connection]bool{}}
	p.changed = sync.NewCond(&p.mu)
	t.Cleanup(func() {
		p.Refuse()
		p.goroutines.Wait()
	})
	return p
}

// Addr returns the address for clients.
func (p *Proxy) Addr() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.cfg.Addr
}

// Connections returns how many clients are connected.
func (p *Proxy) Connections() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.open)
}

// Listen makes the proxy accept connections, unless it already does. Only the test's goroutine may call it.
func (p *Proxy) Listen() {
	p.t.Helper()
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.listener != nil {
		return
	}
	listen, addr := net.Listen, "127.0.0.1:0"
	if network := simnet.Of(p.t); network != nil {
		listen, addr = network.Process("proxy").Listen, ":0"
	}
	if p.cfg.Addr != "" {
		addr = p.cfg.Addr
	}
	listener, err := listen("tcp", addr)
	if err != nil {
		p.t.Fatal(err)
	}
	p.listener, p.cfg.Addr = listener, listener.Addr().String()
	p.goroutines.Go(func() { p.accept(listener) })
}

// Refuse closes all connections and refuses new ones until Listen, as a server does that is down.
func (p *Proxy) Refuse() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.listener != nil {
		_ = p.listener.Close()
		p.listener = nil
	}
	p.closeAll()
}

// Pause holds back all traffic until Resume, as a network partition or a server that hangs does. New
// connections are accepted, and neither side learns that the other one has closed.
func (p *Proxy) Pause() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.paused = true
}

// Resume forwards what Pause has held back, and everything after it.
func (p *Proxy) Resume() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.paused = false
	p.changed.Broadcast()
}

// Disconnect closes all connections. What Pause has held back is lost.
func (p *Proxy) Disconnect() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closeAll()
}

// Reset is Disconnect with a TCP reset, which also discards the data that the kernel has not sent yet.
func (p *Proxy) Reset() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for c := range p.open {
		for _, side := range []net.Conn{c.client, c.server} {
			if tcp, ok := side.(*net.TCPConn); ok {
				_ = tcp.SetLinger(0)
			}
		}
	}
	p.closeAll()
}

// closeAll closes all connections. The caller holds mu.
func (p *Proxy) closeAll() {
	for c := range p.open {
		p.close(c)
	}
}

// close closes both sides of a connection. The caller holds mu.
func (p *Proxy) close(c *connection) {
	delete(p.open, c)
	_ = c.client.Close()
	if c.server != nil {
		_ = c.server.Close()
	}
	p.changed.Broadcast()
}

func (p *Proxy) accept(listener net.Listener) {
	for {
		client, err := listener.Accept()
		if err != nil {
			return
		}
		c := &connection{client: client}
		p.mu.Lock()
		if p.listener == listener {
			p.open[c] = true
			p.goroutines.Go(func() { p.serve(c) })
		} else {
			p.close(c) // Refuse was called after Accept had returned.
		}
		p.mu.Unlock()
	}
}

func (p *Proxy) serve(c *connection) {
	end := func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.close(c)
	}
	defer end()
	if !p.waitResumed(c) {
		return
	}
	server, err := p.cfg.Dial()
	if err != nil {
		return
	}
	p.mu.Lock()
	c.server = server
	isOpen := p.open[c]
	p.mu.Unlock()
	if !isOpen {
		return
	}
	p.goroutines.Go(func() {
		defer end()
		p.cfg.ToServer(server, pausableReader{p, c, c.client})
	})
	p.cfg.ToClient(c.client, pausableReader{p, c, server})
}

// waitResumed waits while the proxy is paused, and reports whether the connection is still open.
func (p *Proxy) waitResumed(c *connection) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for p.paused && p.open[c] {
		p.changed.Wait()
	}
	return p.open[c]
}

// A pausableReader reads one side of a connection, and holds back each result while the proxy is paused.
type pausableReader struct {
	proxy      *Proxy
	connection *connection
	side       net.Conn
}

func (r pausableReader) Read(b []byte) (int, error) {
	n, err := r.side.Read(b)
	if !r.proxy.waitResumed(r.connection) {
		return 0, net.ErrClosed
	}
	return n, err
}
