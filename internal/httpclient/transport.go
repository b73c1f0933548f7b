// Package httpclient makes the HTTP clients with which a node calls other services. They replace connections that have
// died silently, as when a NAT has forgotten them, and use new certificate authorities without a restart. The package
// imports none of ours, so that every package can use it.
package httpclient

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"net/http"
	"net/http/httptrace"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// A request that times out leaves its HTTP/2 connection open, and the kernel would retransmit for a quarter of an
	// hour. So a connection gets a ping after pingAfter of silence, and is closed without an answer in pingTimeout.
	pingAfter   = 3 * time.Second
	pingTimeout = 4 * time.Second
	// connectTimeout is necessary because a dial outlives its request, and counts towards Config.MaxConnections.
	connectTimeout = 10 * time.Second
	// defaultIdle is how many idle connections to a host stay open, without Config.MaxConnections.
	defaultIdle = 4
)

// Config has what differs between services. The zero value is valid.
type Config struct {
	// Roots is asked for the authorities before each request. If it is nil, those of TLS or of the system apply.
	Roots func() *x509.CertPool
	// TLS is for a client certificate, and may be nil.
	TLS *tls.Config
	// Dial opens a connection, and must have a timeout. The default has ten seconds.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
	// HandshakeTimeout limits the TLS handshake, and defaults to ten seconds.
	HandshakeTimeout time.Duration
	// MaxConnections limits the connections to a host, and lets all of them stay open. Zero means no limit.
	MaxConnections int
	// DisableKeepAlives gives each request its own connection.
	DisableKeepAlives bool
}

// A Transport is an http.RoundTripper. Any goroutine may use it. Each request needs a deadline, from its context or its
// client, because HTTP/1.1 has no other sign of a dead connection.
type Transport struct {
	roots     func() *x509.CertPool
	evictions atomic.Uint64 // This counts how often a timeout has closed the idle connections.

	mu        sync.Mutex
	pool      *http.Transport
	poolRoots *x509.CertPool
}

// NewTransport returns a Transport that uses the proxy of the environment. It connects at the first request.
func NewTransport(cfg Config) *Transport {
	if cfg.Dial == nil {
		cfg.Dial = (&net.Dialer{Timeout: connectTimeout}).DialContext
	}
	return &Transport{roots: cfg.Roots, pool: &http.Transport{
		Proxy:                  http.ProxyFromEnvironment,
		DialContext:            cfg.Dial,
		TLSClientConfig:        cmp.Or(cfg.TLS.Clone(), &tls.Config{MinVersion: tls.VersionTLS12}),
		TLSHandshakeTimeout:    cmp.Or(cfg.HandshakeTimeout, connectTimeout),
		ForceAttemptHTTP2:      true,
		HTTP2:                  &http.HTTP2Config{SendPingTimeout: pingAfter, PingTimeout: pingTimeout},
		DisableKeepAlives:      cfg.DisableKeepAlives,
		MaxConnsPerHost:        cfg.MaxConnections,
		MaxIdleConnsPerHost:    cmp.Or(cfg.MaxConnections, defaultIdle),
		IdleConnTimeout:        time.Minute,
		MaxResponseHeaderBytes: 64 << 10,
	}}
}

// current returns a new pool if the authorities have changed, because one in use must not be changed. The old pool's
// connections end when they are idle.
func (t *Transport) current() *http.Transport {
	var roots *x509.CertPool
	if t.roots != nil {
		roots = t.roots()
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if roots != t.poolRoots {
		before := t.pool
		t.pool, t.poolRoots = before.Clone(), roots
		t.pool.TLSClientConfig.RootCAs = roots
		before.CloseIdleConnections()
	}
	return t.pool
}

// RoundTrip implements http.RoundTripper.
func (t *Transport) RoundTrip(r *http.Request) (*http.Response, error) {
	var isReusedHTTP1 atomic.Bool
	ctx := httptrace.WithClientTrace(r.Context(), &httptrace.ClientTrace{GotConn: func(got httptrace.GotConnInfo) {
		isReusedHTTP1.Store(got.Reused && !isHTTP2(got.Conn))
	}})
	pool, evictions := t.current(), t.evictions.Load()
	resp, err := pool.RoundTrip(r.WithContext(ctx))
	// The other idle connections have probably died too, and each would fail one more request. Of overlapping requests
	// only one closes them, so that a service that is merely slow gets few new connections.
	if err != nil && isReusedHTTP1.Load() && isPastDeadline(ctx) && t.evictions.CompareAndSwap(evictions, evictions+1) {
		pool.CloseIdleConnections()
	}
	return resp, err
}

func isHTTP2(conn net.Conn) bool {
	secure, ok := conn.(*tls.Conn)
	return ok && secure.ConnectionState().NegotiatedProtocol == "h2"
}

// isPastDeadline does not ask ctx.Err, because http.Client has a second timer, which may end the request first.
func isPastDeadline(ctx context.Context) bool {
	deadline, ok := ctx.Deadline()
	return ok && time.Until(deadline) <= 0
}

// CloseIdleConnections is called by http.Client.
func (t *Transport) CloseIdleConnections() { t.current().CloseIdleConnections() }
