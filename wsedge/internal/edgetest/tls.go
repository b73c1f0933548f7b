package edgetest

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"math/big"
	"net"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/testutil/simnet"
)

// OverTLS makes new edges use TLS, and their clients too. Tests set it while they run: no two
// top-level tests of this package run in parallel.
var OverTLS bool

// NewCertificate makes a self-signed certificate for 127.0.0.1.
func NewCertificate(t testing.TB, serial int64) tls.Certificate {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(serial), NotBefore: time.Unix(0, 0) /* virtual time begins in 2000 */, NotAfter: time.Now().AddDate(50, 0, 0),
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, IsCA: true, BasicConstraintsValid: true,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	if err != nil {
		t.Fatal(err)
	}
	leaf, err := x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: leaf}
}

var testCertificate = sync.OnceValue(func() tls.Certificate { return NewCertificate(nopT{}, 1) })

type nopT struct{ testing.TB }

func (nopT) Helper() {}

func (nopT) Fatal(args ...any) { panic(args) }

// Trusting returns a client's configuration that trusts a certificate.
func Trusting(c tls.Certificate) *tls.Config {
	pool := x509.NewCertPool()
	pool.AddCert(c.Leaf)
	return &tls.Config{RootCAs: pool, ServerName: "127.0.0.1"}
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
