package login

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"

	"github.com/tidewire/tidewire/internal/reload"
	"github.com/tidewire/tidewire/internal/usertext"
)

// tlsConfig returns a function that returns the configuration for a new connection; nil without
// TLS.
func (s Security) tlsConfig() (func() *tls.Config, error) {
	if !s.TLS {
		return nil, nil
	}
	var files []string
	for _, name := range []string{s.CA, s.Cert, s.Key} {
		if name != "" {
			files = append(files, name)
		}
	}
	now, err := reload.New(s.readTLS, s.parseTLS, func(_ *tls.Config, err error) {
		if err != nil {
			s.Log.Error().Err(err).Msg("the new certificates for Kafka cannot be used: the old ones stay in use")
			return
		}
		s.Log.Info().Strs("files", files).Msg("loaded new certificates for Kafka")
	})
	if err != nil {
		return nil, fmt.Errorf("read the certificates for Kafka: %w", err)
	}
	return now.Get, nil
}

// These are the indices in the result of readTLS.
const (
	caFile = iota
	certFile
	keyFile
	caPassword
	certPassword
	keyPassword
)

// readTLS returns the files, nil for those that are not configured, and the passwords. The passwords
// are part of the content because a store and its password may be replaced in either order.
func (s Security) readTLS() (content [][]byte, err error) {
	content = [][]byte{
		caPassword:   []byte(s.CAPassword.Value()),
		certPassword: []byte(s.CertPassword.Value()),
		keyPassword:  []byte(cmp.Or(s.KeyPassword.Value(), s.CertPassword.Value())),
	}
	for i, name := range []string{caFile: s.CA, certFile: s.Cert, keyFile: s.Key} {
		if name == "" {
			continue
		}
		content[i], err = usertext.ReadFile(name, usertext.PEM)
		if err != nil {
			return nil, err
		}
	}
	return content, nil
}

func (s Security) parseTLS(content [][]byte) (tc *tls.Config, err error) {
	tc = &tls.Config{MinVersion: tls.VersionTLS12} // ServerName is set for each broker
	if s.CA != "" {
		tc.RootCAs, err = parseCAs(content)
		if err != nil {
			return nil, fmt.Errorf("the CA file %s: %w", s.CA, err)
		}
	}
	if s.Cert != "" {
		tc.Certificates, err = s.parseCertificates(content)
		if err != nil {
			return nil, fmt.Errorf("the client certificate %s: %w", s.Cert, err)
		}
	}
	return tc, nil
}

func parseCAs(content [][]byte) (*x509.CertPool, error) {
	if isStore(content[caFile]) {
		return parseTrustStore(content[caFile], string(content[caPassword]))
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(content[caFile]) {
		return nil, usertext.NotPEM(errors.New("it contains no PEM certificate, and is no PKCS12 or JKS store"), content[caFile])
	}
	return pool, nil
}

func (s Security) parseCertificates(content [][]byte) ([]tls.Certificate, error) {
	switch inStore := isStore(content[certFile]); {
	case inStore && s.Key != "":
		return nil, errors.New("a key store has its key: leave out TIDEWIRE_KAFKA_TLS_KEY")
	case inStore:
		return parseKeyStore(content[certFile], string(content[certPassword]), string(content[keyPassword]))
	case s.Key == "":
		return nil, errors.New("a certificate is given without its key, and is no PKCS12 or JKS store")
	}
	pair, err := usertext.X509KeyPair(content[certFile], content[keyFile])
	if err != nil {
		return nil, fmt.Errorf("with the key %s: %w", s.Key, err)
	}
	return []tls.Certificate{pair}, nil
}
