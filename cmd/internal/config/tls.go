package config

import (
	"crypto/tls"
	"net/url"
	"strings"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/cmd/internal/certs"
	"github.com/tidewire/tidewire/internal/usertext"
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
	c.TLS = TLSConfig{Cert: e.TLSCert, Key: e.TLSKey, ACMEDomains: usertext.List(e.ACMEDomains), ACMEEmail: e.ACMEEmail, ACMEDirectory: e.ACMEDirectory, ClientCA: e.TLSClientCA}
	switch e.TLSMinVersion {
	case "1.2":
		c.TLS.MinVersion = tls.VersionTLS12
	case "1.3":
		c.TLS.MinVersion = tls.VersionTLS13
	default:
		p.add("TIDEWIRE_TLS_MIN_VERSION", e.TLSMinVersion, "want 1.2 or 1.3")
	}
	p.caFile("TIDEWIRE_TLS_CLIENT_CA", e.TLSClientCA)
	if without := "the port has no TLS: set TIDEWIRE_TLS_CERT and TIDEWIRE_TLS_KEY too, or leave this out"; !c.TLS.on() && e.TLSCert+e.TLSKey == "" {
		if e.TLSClientCA != "" {
			p.add("TIDEWIRE_TLS_CLIENT_CA", e.TLSClientCA, "%s", without)
		}
		if e.TLSMinVersion == "1.3" {
			p.add("TIDEWIRE_TLS_MIN_VERSION", e.TLSMinVersion, "%s", without)
		}
	}
	p.pair("TIDEWIRE_TLS_CERT", e.TLSCert, "TIDEWIRE_TLS_KEY", e.TLSKey)
	switch {
	case len(c.TLS.ACMEDomains) == 0:
		for _, v := range [][2]string{{"TIDEWIRE_ACME_EMAIL", e.ACMEEmail}, {"TIDEWIRE_ACME_DIRECTORY", e.ACMEDirectory}} {
			if v[1] != "" {
				p.add(v[0], v[1], "given without TIDEWIRE_ACME_DOMAINS: name the domains too, or leave this out")
			}
		}
	case e.TLSCert != "":
		p.add("TIDEWIRE_ACME_DOMAINS", e.ACMEDomains, "TIDEWIRE_TLS_CERT gives a certificate already: want one of the two")
	default:
		if _, err := certs.NewACME(certs.ACMEConfig{Domains: c.TLS.ACMEDomains, Dir: e.DataDir}); err != nil {
			p.add("TIDEWIRE_ACME_DOMAINS", e.ACMEDomains, "%v", err)
		}
		if u, err := url.Parse(e.ACMEDirectory); e.ACMEDirectory != "" && (err != nil || u.Scheme != "https" || u.Host == "") {
			p.add("TIDEWIRE_ACME_DIRECTORY", e.ACMEDirectory, "want the https:// address of a CA's directory")
		}
		if e.ACMEEmail != "" && !strings.Contains(e.ACMEEmail, "@") {
			p.add("TIDEWIRE_ACME_EMAIL", e.ACMEEmail, "want an address such as ops@example.com")
		}
	}
}

// pair checks the files of a certificate and its key. Both may be missing.
func (p *problems) pair(certName, cert, keyName, key string) {
	switch {
	case cert == "" && key == "":
	case cert == "":
		p.add(certName, "", "required with %s", keyName)
	case key == "":
		p.add(keyName, "", "required with %s", certName)
	default:
		if _, err := usertext.KeyPair(cert, key); err != nil {
			p.add(certName, cert, "want a PEM certificate whose key is in %s=%s: %v", keyName, key, err)
		}
	}
}

// caFile checks a file of authorities. It may be missing.
func (p *problems) caFile(name, file string) {
	if file == "" {
		return
	}
	if _, err := certs.LoadCAs(file, zerolog.Nop()); err != nil {
		p.add(name, file, "want a file of PEM certificates: %v", err)
	}
}
