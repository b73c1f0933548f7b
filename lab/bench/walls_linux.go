package bench

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/golang-jwt/jwt/v5"
)

// walls has the protection of the nodes, such as TLS and tokens, and what clients need for it. It
// also has other settings that differ between variants of Tidewire. The zero value has no
// protection.
type walls struct {
	env    []string    // variables for the nodes
	tls    *tls.Config // for the clients; nil: no TLS
	secret []byte      // for the tokens; nil: no tokens
	sdk    bool        // clients use the protocol of Centrifugo's SDKs
	form   *written    // how values are encoded; nil: JSON
	quotes bool        // values look like quotes of prices
	old    bool        // the nodes are those of Options.Old
	offer  string      // WebSocket extensions that clients offer

	previous    bool   // the nodes are those of Options.Previous
	alsoExposed string // more topics of the nodes, with commas; may be empty
}

// wallsFor is how long the certificate and the tokens are valid. It is longer than any bench, and
// less than the 30 days that nodes allow for a token.
const wallsFor = 7 * 24 * time.Hour

// browserOffer is the compression that Chromium offers.
const browserOffer = "permessage-deflate; client_max_window_bits"

// wallsOf returns the walls of a variant of Tidewire.
func (b *bench) wallsOf(server string) (w walls, err error) {
	w.sdk, w.old, w.form = server == ServerSDK, server == ServerOld, writtenBy[server]
	w.previous = server == ServerPrevious
	switch server {
	case ServerDeflate:
		w.offer = "permessage-deflate; server_no_context_takeover"
	case ServerChained:
		w.offer = browserOffer
	}
	if w.offer != "" {
		w.env = append(w.env, "TIDEWIRE_COMPRESSION=on")
	}
	if server == ServerJWT || server == ServerTLSJWT {
		w.requireTokens()
	}
	if server == ServerTLS || server == ServerTLSJWT {
		err = w.requireTLS(b.o.Dir, keyP256)
	}
	return w, err
}

func (w *walls) requireTokens() {
	w.secret = []byte(rand.Text() + rand.Text()) // 52 characters; HS256 needs 32
	w.env = append(w.env, "TIDEWIRE_AUTH=jwt", "TIDEWIRE_AUTH_JWT_SECRET="+string(w.secret))
}

const certificateFile, privateKeyFile = "cert.pem", "key.pem"

// requireTLS gives the nodes a new certificate, whose files are in dir.
func (w *walls) requireTLS(dir string, kind keyKind) (err error) {
	cert, key := filepath.Join(dir, certificateFile), filepath.Join(dir, privateKeyFile)
	w.tls, err = writeCertificate(cert, key, kind)
	if err != nil {
		return fmt.Errorf("a certificate for the nodes: %w", err)
	}
	w.env = append(w.env, "TIDEWIRE_TLS_CERT="+cert, "TIDEWIRE_TLS_KEY="+key)
	return nil
}

func newKey(kind keyKind) (crypto.Signer, error) {
	switch kind {
	case keyRSA2048:
		return rsa.GenerateKey(rand.Reader, 2048)
	case keyRSA4096:
		return rsa.GenerateKey(rand.Reader, 4096)
	}
	return ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
}

// writeCertificate writes a new key and a self-signed certificate for 127.0.0.1. It returns
// the configuration for clients, which trusts only this certificate.
func writeCertificate(certFile, keyFile string, kind keyKind) (*tls.Config, error) {
	key, err := newKey(kind)
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "tidectl bench"}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(wallsFor), IsCA: true, BasicConstraintsValid: true,
		KeyUsage: x509.KeyUsageDigitalSignature | x509.KeyUsageCertSign, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return nil, err
	}
	private, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, err
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, err
	}
	trusted := x509.NewCertPool()
	trusted.AddCert(cert)
	return &tls.Config{RootCAs: trusted, MinVersion: tls.VersionTLS12}, errors.Join(
		os.WriteFile(certFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o600),
		os.WriteFile(keyFile, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private}), 0o600))
}

// tokens returns a function that makes a token for another user at each call. The user may read the
// topic, and some subjects of his own. It returns nil if there are no tokens.
func (w walls) tokens(topic string) func() string {
	if w.secret == nil {
		return nil
	}
	users := 0
	return func() string {
		users++
		return w.token(fmt.Sprintf("user%06d", users), map[string][]string{"sub": {"/" + topic + "/*", "/orders/${sub}/*"}})
	}
}

func (w walls) token(user string, permissions map[string][]string) string {
	now := time.Now()
	text, err := jwt.NewWithClaims(jwt.SigningMethodHS256, jwt.MapClaims{
		"sub": user, "iat": now.Unix(), "exp": now.Add(wallsFor).Unix(), "tidewire": permissions,
	}).SignedString(w.secret)
	if err != nil {
		// Cannot fail, because the claims and the key are ours.
		panic(fmt.Sprintf("an HMAC of %d bytes of key: %v", len(w.secret), err))
	}
	return text
}

// namedFor returns a copy of c for one node, whose certificate must have the node's name. If c is
// nil, it returns nil.
func namedFor(c *tls.Config, host string) (*tls.Config, error) {
	if c == nil {
		return nil, nil
	}
	name, _, err := net.SplitHostPort(host)
	if err != nil {
		return nil, fmt.Errorf("node %q: want host:port: %w", host, err)
	}
	c = c.Clone()
	c.ServerName = name
	return c, nil
}
