package edgetest

import (
	"crypto/tls"
	"net"
	"net/http"

	"github.com/tidewire/tidewire/internal/testutil/certtest"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
)

// OverTLS makes new edges use TLS, and their clients too. Tests set it while they run: no two
// top-level tests of this package run in parallel.
var OverTLS bool

// Trusting returns a client's configuration that trusts only this authority.
func Trusting(ca *certtest.CA) *tls.Config {
	return &tls.Config{RootCAs: ca.Pool(), ServerName: "127.0.0.1"}
}

// Connect opens a connection to the edge, with TLS if the edge uses it.
func (e *Edge) Connect() net.Conn {
	e.T.Helper()
	return e.ConnectWith(0)
}

// ConnectWith is connect with a receive buffer of so many bytes; 0: the system's default.
func (e *Edge) ConnectWith(readBuffer int) net.Conn {
	e.T.Helper()
	conn := e.Plain()
	if tcp, ok := conn.(*net.TCPConn); ok && readBuffer > 0 {
		_ = tcp.SetReadBuffer(readBuffer)
	}
	return e.Sealed(conn)
}

// Sealed begins TLS on a connection if the edge uses it.
func (e *Edge) Sealed(conn net.Conn) net.Conn {
	e.T.Helper()
	if e.TLS == nil {
		return conn
	}
	sealed := tls.Client(conn, e.TLS)
	if err := sealed.Handshake(); err != nil {
		e.T.Fatal(err)
	}
	return sealed
}

// URL returns the URL of a path.
func (e *Edge) URL(scheme, path string) string {
	if e.TLS != nil {
		scheme += "s"
	}
	return scheme + "://" + e.Addr + path
}

func (e *Edge) Transport() *http.Transport {
	return &http.Transport{TLSClientConfig: e.TLS, DisableKeepAlives: true, DialContext: simnet.DialContext}
}
