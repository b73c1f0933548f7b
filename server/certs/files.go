// Package certs provides the certificates of a node's ports: from files, which it loads again when
// they change, or from an ACME authority.
package certs

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/crypto/acme"

	"github.com/tidewire/tidewire/internal/reload"
	"github.com/tidewire/tidewire/internal/usertext"
)

// Files is a certificate and its key in two PEM files. Any goroutine may call its methods.
type Files struct {
	pair              *reload.Value[*tls.Certificate]
	reloads, failures atomic.Int64
}

// Load reads a certificate with its chain, and its key. The error names the file at fault.
func Load(certFile, keyFile string, log zerolog.Logger) (*Files, error) {
	f := &Files{}
	var err error
	f.pair, err = reload.New(reload.PEM(certFile, keyFile), func(content [][]byte) (*tls.Certificate, error) {
		pair, err := usertext.X509KeyPair(content[0], content[1]) // its errors contain nothing of the key
		if err != nil {
			return nil, fmt.Errorf("%s with the key in %s: %w", certFile, keyFile, err)
		}
		return &pair, nil
	}, func(pair *tls.Certificate, err error) {
		if err != nil {
			f.failures.Add(1)
			log.Error().Err(err).Time("not_after", pair.Leaf.NotAfter).Msg("cannot use the new certificate: the old one stays in use")
			return
		}
		f.reloads.Add(1)
		log.Info().Str("file", certFile).Time("not_after", pair.Leaf.NotAfter).Msg("loaded a new certificate")
	})
	if err != nil {
		return nil, err
	}
	if end := f.NotAfter(); time.Now().After(end) {
		log.Warn().Str("file", certFile).Time("not_after", end).Msg("the certificate has expired, and clients refuse it: replace the file")
	}
	return f, nil
}

// GetCertificate implements tls.Config.GetCertificate.
func (f *Files) GetCertificate(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	return f.pair.Get(), nil
}

// NotAfter returns when the current certificate expires.
func (f *Files) NotAfter() time.Time { return f.pair.Get().Leaf.NotAfter }

// Reloads returns how often changed files were loaded, and how often they could not be used.
func (f *Files) Reloads() (taken, failed int64) { return f.reloads.Load(), f.failures.Load() }

// CAs are the trusted authorities in a PEM file.
type CAs = reload.Value[*x509.CertPool]

// LoadCAs reads a file of authorities. The error names the file.
func LoadCAs(file string, log zerolog.Logger) (*CAs, error) {
	return loadCAs(x509.NewCertPool(), file, log)
}

// LoadMoreCAs is like LoadCAs, but also trusts the system's authorities.
func LoadMoreCAs(file string, log zerolog.Logger) (*CAs, error) {
	base, err := x509.SystemCertPool()
	if err != nil { // the system has no authorities, as in a minimal container image
		base = x509.NewCertPool()
	}
	return loadCAs(base, file, log)
}

func loadCAs(base *x509.CertPool, file string, log zerolog.Logger) (*CAs, error) {
	return reload.New(reload.PEM(file), func(content [][]byte) (*x509.CertPool, error) {
		pool := base.Clone()
		if !pool.AppendCertsFromPEM(content[0]) {
			return nil, usertext.NotPEM(fmt.Errorf("%s: %w", file, errNoCertificate), content[0])
		}
		return pool, nil
	}, func(_ *x509.CertPool, err error) {
		if err != nil {
			log.Error().Err(err).Msg("cannot use the new trusted certificates: the old ones stay in use")
			return
		}
		log.Info().Str("file", file).Msg("loaded new trusted certificates")
	})
}

var errNoCertificate = errors.New("the file contains no PEM certificate")

// AskClients makes a server ask its clients for certificates that one of the cas has signed. Each
// handshake uses the current cas, even if it resumes a session: crypto/tls then checks the
// client's certificate again. An ACME authority that checks a domain has no certificate, so it is
// not asked. It cannot send requests: its protocol ends with the handshake.
func AskClients(cfg *tls.Config, cas *CAs, how tls.ClientAuthType) {
	base := cfg.Clone()
	cfg.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if len(hello.SupportedProtos) == 1 && hello.SupportedProtos[0] == acme.ALPNProto {
			return nil, nil
		}
		now := base.Clone()
		now.ClientAuth, now.ClientCAs = how, cas.Get()
		return now, nil
	}
}
