package login

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"math/big"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/testutil/certtest"
)

// An issued is a certificate with its key and its issuers.
type issued struct{ tls.Certificate }

// issue signs template with the key of parent, or with its own if parent is nil.
func issue(t testing.TB, parent *issued, template x509.Certificate) *issued {
	t.Helper()
	key, _ := certtest.NewKey(t)
	template.SerialNumber, template.BasicConstraintsValid = big.NewInt(1), true
	if template.NotAfter.IsZero() {
		template.NotAfter = time.Now().Add(time.Hour)
	}
	if parent == nil {
		parent = &issued{tls.Certificate{Leaf: &template, PrivateKey: key}}
	}
	der, err := x509.CreateCertificate(rand.Reader, &template, parent.Leaf, &key.PublicKey, parent.PrivateKey)
	must(t, err)
	leaf, err := x509.ParseCertificate(der)
	must(t, err)
	return &issued{tls.Certificate{Certificate: append([][]byte{der}, parent.Certificate.Certificate...), Leaf: leaf, PrivateKey: key}}
}

func named(commonName string, dnsNames ...string) x509.Certificate {
	return x509.Certificate{Subject: pkix.Name{CommonName: commonName}, DNSNames: dnsNames}
}

func authority(name string) x509.Certificate {
	return x509.Certificate{Subject: pkix.Name{CommonName: name}, IsCA: true}
}

// A broker's name is checked as by Java's client, and its chain is verified whatever the names are.
func TestBrokerCertificates(t *testing.T) {
	root, stranger := issue(t, nil, authority("root")), issue(t, nil, authority("root"))
	limited := authority("limited")
	limited.PermittedDNSDomains = []string{"team.test"}
	middle, constrained := issue(t, root, authority("middle")), issue(t, root, limited)
	expired, forClients, withAddress := named("k.test"), named("k.test"), named("k.test")
	expired.NotAfter = time.Now().Add(-time.Hour)
	forClients.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}
	withAddress.IPAddresses = []net.IP{net.IPv4(127, 0, 0, 1)}
	roots := x509.NewCertPool()
	roots.AddCert(root.Leaf)
	const otherName = "is not for"
	for name, c := range map[string]struct {
		issuer      *issued
		cert        x509.Certificate
		host, names string
		refusal     string
	}{
		"DNS name":                        {root, named("x", "k.test"), "k.test", "", ""},
		"common name":                     {middle, named("K.test"), "k.test", "", ""},
		"wildcard in the common name":     {root, named("*.k.test"), "a.k.test", "", ""},
		"wildcard for two labels":         {root, named("*.k.test"), "a.b.k.test", "", otherName},
		"common name beside an address":   {root, withAddress, "k.test", "", ""},
		"address":                         {root, withAddress, "127.0.0.1", "", ""},
		"common name beside a DNS name":   {root, named("k.test", "x.test"), "k.test", "", otherName},
		"address in the common name":      {root, named("127.0.0.1"), "127.0.0.1", "", otherName},
		"another common name":             {root, named("x.test"), "k.test", "y.test", `common name "x.test"`},
		"listed DNS name":                 {root, named("x", "x.test"), "k.test", "y.test,x.test", ""},
		"listed common name":              {root, named("Kafka Broker"), "127.0.0.1", "kafka broker", ""},
		"any name":                        {root, named("x"), "k.test", "*", ""},
		"constrained, DNS name":           {constrained, named("x", "k.team.test"), "k.team.test", "", ""},
		"constrained, common name":        {constrained, named("k.test"), "k.test", "k.test", otherName},
		"unknown authority":               {stranger, named("k.test", "k.test"), "k.test", "", "unknown authority"},
		"unknown authority with any name": {stranger, named("k.test"), "k.test", "*", "unknown authority"},
		"expired":                         {root, expired, "k.test", "*", "expired"},
		"only for clients":                {root, forClients, "k.test", "*", "key usage"},
	} {
		t.Run(name, func(t *testing.T) {
			ln, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{Certificates: []tls.Certificate{issue(t, c.issuer, c.cert).Certificate}})
			must(t, err)
			sni := make(chan string, 1)
			defer ln.Close()
			go func() {
				defer close(sni)
				if conn, err := ln.Accept(); err == nil {
					defer conn.Close()
					_ = conn.(*tls.Conn).Handshake()
					sni <- conn.(*tls.Conn).ConnectionState().ServerName
				}
			}()
			conn, err := tls.Dial("tcp", ln.Addr().String(), ForBroker(&tls.Config{RootCAs: roots}, c.host, strings.FieldsFunc(c.names, func(r rune) bool { return r == ',' })))
			if err == nil {
				defer conn.Close()
			}
			if (err == nil) != (c.refusal == "") || err != nil && !strings.Contains(err.Error(), c.refusal) {
				t.Errorf("error %v, want %q", err, c.refusal)
			}
			if got := <-sni; net.ParseIP(c.host) == nil && got != c.host {
				t.Errorf("the broker was asked for %q", got)
			}
		})
	}
}
