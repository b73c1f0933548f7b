package door

import (
	"errors"
	"net"
	"net/http"
	"net/netip"

	"github.com/tidewire/tidewire/internal/limiter"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/wsedge/limits"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/proxyproto"
	"github.com/tidewire/tidewire/wsedge/socket"
)

// A clientConn is a connection that was accepted, and how limits count it.
type clientConn struct {
	socket.Conn

	// Set before other goroutines have it.

	// counted is the address for which limits count the connection. Not valid: it counts for no
	// address, for example because it comes from a trusted proxy.
	counted  netip.Addr
	admitted bool            // limits count it
	refusal  *protocol.Error // not nil: the client only gets this error

	// isPlainApp is set if a port with TLS gets an unencrypted request for a session. Scanners ask for other paths.
	isPlainApp bool
}

func (d *Door) newClientConn(conn net.Conn) *clientConn {
	c := &clientConn{Conn: socket.Conn{Conn: conn}}
	c.Closed = func() {
		// The goroutine of the handshake may end later. By then the client may be back, and its
		// old handshake would cost another client's place.
		d.gate.end(conn)
		if c.admitted {
			d.Leave(c.counted)
		}
	}
	if addr := limits.AddressOf(conn.RemoteAddr()); !d.cfg.Limits.Trusted(addr) {
		c.counted = addr
	}
	return c
}

// readProxyHeader reads the PROXY protocol's header, if a trusted proxy must send one, and counts
// the connection for the client that it names. It returns false if the connection must be closed.
func (d *Door) readProxyHeader(c *clientConn) bool {
	if !d.cfg.Limits.ProxyProtocol || !d.cfg.Limits.Trusted(limits.AddressOf(c.Conn.Conn.RemoteAddr())) {
		return true
	}
	from, err := proxyproto.Read(c.Conn.Conn)
	if err != nil {
		d.cfg.Limits.Reached(limits.ProxyHeader)
		if errors.Is(err, proxyproto.ErrHeader) {
			d.missingProxy(c.Conn.Conn.RemoteAddr())
		}
		d.cfg.Log.Debug().Err(err).Str("remote", c.Conn.Conn.RemoteAddr().String()).Msg("connection refused")
		return false
	}
	if !from.IsValid() {
		return true
	}
	c.Remote = from
	if d.cfg.Limits.Trusted(from.Addr()) || !c.admitted {
		return true
	}
	if !d.gate.enterAddress(from.Addr()) {
		d.cfg.Limits.Reached(limits.ConnectionsPerAddress)
		if !d.refusals.begin() {
			return false
		}
		// This goroutine answers, and the limits on connections also limit these goroutines.
		d.refusals.end()
		c.refusal = limitError(limits.ConnectionsPerAddress)
		return true
	}
	c.counted = from.Addr()
	return true
}

// unexpectedProxy reports a connection that begins with the PROXY protocol but should not.
func (d *Door) unexpectedProxy(remote net.Addr) {
	d.warnProxy(remote, "a connection began with an unexpected header of the PROXY protocol: set TIDEWIRE_PROXY_PROTOCOL=true and name the proxy in TIDEWIRE_TRUSTED_PROXIES")
}

// missingProxy reports a connection that should begin with the PROXY protocol but does not.
func (d *Door) missingProxy(remote net.Addr) {
	d.warnProxy(remote, "a trusted proxy sent no header of the PROXY protocol: turn it on there "+
		"(nginx: proxy_protocol on; HAProxy: send-proxy), or set TIDEWIRE_PROXY_PROTOCOL=false")
}

func (d *Door) warnProxy(remote net.Addr, remedy string) {
	d.ProxyMismatches.Warn(&d.cfg.Log).Str("remote", remote.String()).Msg(remedy)
}

// A connection that exceeds a limit gets an error that says so. That costs more than closing it. So
// there are limits on how many of these errors are sent at the same time, and how many in a second.
// Beyond them, connections are closed without an error.

const (
	maxRefusals       = limits.MinHandshakes
	refusalsPerSecond = 200
)

type refusalLimit struct {
	active limiter.Slots
	rate   limiter.Rates[struct{}]
}

func (t *refusalLimit) begin() bool {
	if !t.active.Acquire(1, maxRefusals) {
		return false
	}
	if t.rate.Allow(struct{}{}, mono.Now(), 1, refusalsPerSecond) > 0 {
		t.end()
		return false
	}
	return true
}

func (t *refusalLimit) end() { t.active.Release(1) }

// limitError is the error for a limit on connections.
func limitError(limit string) *protocol.Error {
	if limit == limits.ConnectionsPerAddress {
		return &protocol.Error{Code: protocol.CodeLimit, Message: "your address has reached the limit of connections to this node: close some", Retry: limits.RefusalRetry, Status: http.StatusTooManyRequests}
	}
	return &protocol.Error{Code: protocol.CodeLimit, Message: "this node has reached its limit of connections: connect to another one", Retry: limits.RefusalRetry, Status: http.StatusServiceUnavailable}
}
