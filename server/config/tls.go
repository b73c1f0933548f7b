package config

import (
	"crypto/tls"
	"net/url"
	"strings"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/internal/usertext"
	"github.com/tidewire/tidewire/server/certs"
)

// TLSConfig says where the certificates of the client port come from: from two files or an ACME
// authority. With neither, the port has no TLS.
type TLSConfig struct {
	Cert, Key string // PEM files

	ACMEDomains   []string
	ACMEEmail     string
	ACMEDirectory string // empty: Let's Encrypt

	MinVersion uint16 // 0: Go's default, at least 1.2
	// ClientCA is a PEM file of authorities. Every client needs a certificate from one of them.
	// Empty: clients need none.
	ClientCA string
}

// on reports whether the port has TLS.
func (c *TLSConfig) on() bool { return c.Cert != "" || len(c.ACMEDomains) > 0 }

// parseTLS reads where the certificates come from. It also reads the files, so that a wrong path
// prevents the start, with the variable's name in the error.
func (e *env) parseTLS(c *Config, p *problems) {
	c.TLS = TLSConfig{Cert: e.TLSCert.value, Key: e.TLSKey.value, ACMEDomains: e.ACMEDomains.list(), ACMEEmail: e.ACMEEmail.value, ACMEDirectory: e.ACMEDirectory.value, ClientCA: e.TLSClientCA.value}
	switch e.TLSMinVersion.value {
	case "1.2":
		c.TLS.MinVersion = tls.VersionTLS12
	case "1.3":
		c.TLS.MinVersion = tls.VersionTLS13
	default:
		p.refuse(e.TLSMinVersion, "want 1.2 or 1.3")
	}
	p.caFile(e.TLSClientCA)
	if without := "the port has no TLS: set TIDEWIRE_TLS_CERT and TIDEWIRE_TLS_KEY too, or leave this out"; !c.TLS.on() && !e.TLSCert.isSet() && !e.TLSKey.isSet() {
		if e.TLSClientCA.isSet() {
			p.refuse(e.TLSClientCA, "%s", without)
		}
		if e.TLSMinVersion.value == "1.3" {
			p.refuse(e.TLSMinVersion, "%s", without)
		}
	}
	p.pair(e.TLSCert, e.TLSKey)
	switch {
	case len(c.TLS.ACMEDomains) == 0:
		for _, s := range []setting{e.ACMEEmail, e.ACMEDirectory} {
			if s.isSet() {
				p.refuse(s, "given without TIDEWIRE_ACME_DOMAINS: name the domains too, or leave this out")
			}
		}
	case e.TLSCert.isSet():
		p.refuse(e.ACMEDomains, "TIDEWIRE_TLS_CERT gives a certificate already: want one of the two")
	default:
		if _, err := certs.NewACME(certs.ACMEConfig{Domains: c.TLS.ACMEDomains, Dir: e.DataDir.value}); err != nil {
			p.refuse(e.ACMEDomains, "%v", err)
		}
		if u, err := url.Parse(e.ACMEDirectory.value); e.ACMEDirectory.isSet() && (err != nil || u.Scheme != "https" || u.Host == "") {
			p.refuse(e.ACMEDirectory, "want the https:// address of a CA's directory")
		}
		if e.ACMEEmail.isSet() && !strings.Contains(e.ACMEEmail.value, "@") {
			p.refuse(e.ACMEEmail, "want an address such as ops@example.com")
		}
	}
}

// pair checks the files of a certificate and its key. Both may be missing.
func (p *problems) pair(cert, key setting) {
	switch {
	case !cert.isSet() && !key.isSet():
	case !cert.isSet():
		p.refuse(cert, "required with %s", key.name)
	case !key.isSet():
		p.refuse(key, "required with %s", cert.name)
	default:
		if _, err := usertext.KeyPair(cert.value, key.value); err != nil {
			p.refuse(cert, "want a PEM certificate whose key is in %s=%s: %v", key.name, key.value, err)
		}
	}
}

// caFile checks a file of authorities. It may be missing.
func (p *problems) caFile(file setting) {
	if !file.isSet() {
		return
	}
	if _, err := certs.LoadCAs(file.value, zerolog.Nop()); err != nil {
		p.refuse(file, "want a file of PEM certificates: %v", err)
	}
}
