package peertls

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/internal/reload"
	"github.com/tidewire/tidewire/internal/usertext"
)

// Files are the PEM files with a node's certificate, and the names that it accepts.
type Files struct {
	// CA has the certificates of the authorities that sign the nodes' certificates: usually one,
	// and two while one replaces the other.
	CA string
	// Cert has this node's certificate, followed by any intermediate ones. Key has its private key.
	Cert, Key string
	// Names are accepted in the certificate of a node that connects, which must have at least one
	// of them. A name that starts with "*." matches any single label there. Empty: every client
	// certificate that the CA signed is accepted, so the CA must belong to this cluster alone.
	Names []string
	// Self are the names by which the other nodes identify this one: its id, and the host that they
	// dial. Its certificate must have one of them.
	Self []string
}

// certificates authenticates nodes by certificates of one CA. It follows changes of the files for
// new connections. Existing connections stay.
type certificates struct {
	files Files
	now   *reload.Value[*identity]
}

// identity is the content of the files at one time.
type identity struct {
	roots *x509.CertPool
	cert  tls.Certificate
}

// FromFiles authenticates nodes by certificates from files. The error names the file and says what
// is wrong with it. Later changes of the files are followed. If changed files are invalid, that is
// logged and the old certificates stay in use.
func FromFiles(files Files, log zerolog.Logger) (Security, error) {
	now, err := reload.New(reload.PEM(files.CA, files.Cert, files.Key), func(content [][]byte) (*identity, error) {
		return files.parse(content, time.Now())
	}, func(id *identity, err error) {
		if err != nil {
			log.Error().Err(err).Time("not_after", id.cert.Leaf.NotAfter).Msg("the new certificate of the cluster port cannot be used: the old one stays in use")
			return
		}
		log.Info().Str("cert", files.Cert).Time("not_after", id.cert.Leaf.NotAfter).Msg("loaded a new certificate for the cluster port")
	})
	if err != nil {
		return nil, err
	}
	log.Info().Str("ca", files.CA).Str("cert", files.Cert).Time("not_after", now.Get().cert.Leaf.NotAfter).Msg("loaded the certificate of the cluster port")
	return &certificates{files: files, now: now}, nil
}

func (c *certificates) String() string { return "TLS, certificates of " + c.files.CA }

func (c *certificates) Dial(nc net.Conn, peer Peer) (net.Conn, error) {
	id := c.now.Get()
	cfg := base()
	cfg.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &id.cert, nil }
	// The library checks a single name. Here there are two, and either is enough. It would also
	// send the name to the other side.
	cfg.InsecureSkipVerify = true
	cfg.VerifyConnection = func(s tls.ConnectionState) error {
		leaf, err := id.verify(s, x509.ExtKeyUsageServerAuth)
		if err != nil {
			return err
		}
		return named(leaf, []string{peer.ID, peer.Host})
	}
	l := &limited{Conn: nc, left: maxHandshake}
	return handshake(l, tls.Client(l, cfg), func(tc *tls.Conn) error {
		// In TLS 1.3 the client's handshake succeeds before the server has checked the client's
		// certificate.
		_, err := io.ReadFull(tc, make([]byte, 1))
		return err
	})
}

func (c *certificates) Accept(nc net.Conn) (net.Conn, error) {
	id := c.now.Get()
	cfg := base()
	cfg.Certificates = []tls.Certificate{id.cert}
	// VerifyConnection checks the client's certificate. If the library did, it would send the name
	// of the CA to everybody.
	cfg.ClientAuth = tls.RequireAnyClientCert
	cfg.VerifyConnection = func(s tls.ConnectionState) error {
		leaf, err := id.verify(s, x509.ExtKeyUsageClientAuth)
		if err != nil || len(c.files.Names) == 0 {
			return err
		}
		return named(leaf, c.files.Names)
	}
	l := &limited{Conn: nc, left: maxHandshake}
	return handshake(l, tls.Server(l, cfg), func(tc *tls.Conn) error {
		_, err := tc.Write([]byte{1})
		return err
	})
}

// parse parses the files, and checks that the other nodes would accept the certificate.
func (f Files) parse(content [][]byte, now time.Time) (*identity, error) {
	id := &identity{roots: x509.NewCertPool()}
	if !id.roots.AppendCertsFromPEM(content[0]) {
		return nil, usertext.NotPEM(fmt.Errorf("%s contains no PEM certificate", f.CA), content[0])
	}
	var err error
	if id.cert, err = usertext.X509KeyPair(content[1], content[2]); err != nil {
		return nil, fmt.Errorf("%s and %s: %w", f.Cert, f.Key, err)
	}
	for _, usage := range []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth} {
		if _, err := id.chain(id.cert.Certificate, usage, now); err != nil {
			return nil, fmt.Errorf("%s cannot be the certificate of %s: %w: want one that %s signed, for servers and clients", f.Cert, usageName(usage), err, f.CA)
		}
	}
	if err := named(id.cert.Leaf, f.Self); err != nil {
		return nil, fmt.Errorf("%s: the other nodes would not connect to this one: %w", f.Cert, err)
	}
	if len(f.Names) > 0 {
		if err := named(id.cert.Leaf, f.Names); err != nil {
			return nil, fmt.Errorf("%s: the other nodes would refuse this one's connections: %w", f.Cert, err)
		}
	}
	return id, nil
}

func usageName(u x509.ExtKeyUsage) string {
	if u == x509.ExtKeyUsageClientAuth {
		return "a client"
	}
	return "a server"
}

// verify checks the certificate of the other side.
func (id *identity) verify(s tls.ConnectionState, usage x509.ExtKeyUsage) (*x509.Certificate, error) {
	if err := checkProtocol(s); err != nil {
		return nil, err
	}
	return verify(s.PeerCertificates, id.roots, usage, time.Now())
}

func (id *identity) chain(der [][]byte, usage x509.ExtKeyUsage, now time.Time) (*x509.Certificate, error) {
	var certs []*x509.Certificate
	for _, d := range der {
		c, err := x509.ParseCertificate(d)
		if err != nil {
			return nil, err
		}
		certs = append(certs, c)
	}
	return verify(certs, id.roots, usage, now)
}

func verify(certs []*x509.Certificate, roots *x509.CertPool, usage x509.ExtKeyUsage, now time.Time) (*x509.Certificate, error) {
	if len(certs) == 0 {
		return nil, errors.New("no certificate")
	}
	between := x509.NewCertPool()
	for _, c := range certs[1:] {
		between.AddCert(c)
	}
	_, err := certs[0].Verify(x509.VerifyOptions{Roots: roots, Intermediates: between, KeyUsages: []x509.ExtKeyUsage{usage}, CurrentTime: now})
	return certs[0], err
}

// named returns an error unless the certificate has one of the names.
func named(leaf *x509.Certificate, names []string) error {
	for _, name := range names {
		if suffix, wild := strings.CutPrefix(name, "*"); wild {
			if slices.ContainsFunc(leaf.DNSNames, func(n string) bool {
				first, rest, ok := strings.Cut(n, ".")
				return ok && first != "" && strings.EqualFold("."+rest, suffix)
			}) {
				return nil
			}
		} else if name != "" && leaf.VerifyHostname(name) == nil {
			return nil
		}
	}
	var has []string
	has = append(has, leaf.DNSNames...)
	for _, ip := range leaf.IPAddresses {
		has = append(has, ip.String())
	}
	return fmt.Errorf("the certificate has the names %q, want one of %q", has, slices.DeleteFunc(slices.Clone(names), func(n string) bool { return n == "" }))
}
