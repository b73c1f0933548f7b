package login

import (
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/fips140"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
)

// AnyName, among the names of ForBroker, accepts every certificate of the configured authorities.
const AnyName = "*"

// ForBroker returns the configuration for a connection to the broker at host. The broker's
// certificate must lead to one of base's authorities, and be for host or one of names.
//
// crypto/tls ignores the common name, and cannot check another name than the one that it sends for
// routing (SNI). So its verification is replaced as a whole, unless base has rules of its own.
func ForBroker(base *tls.Config, host string, names []string) *tls.Config {
	tc := base.Clone()
	if tc.ServerName == "" {
		tc.ServerName = host
	}
	if tc.InsecureSkipVerify || tc.VerifyPeerCertificate != nil || tc.VerifyConnection != nil {
		return tc
	}
	tc.InsecureSkipVerify = true
	tc.VerifyConnection = func(state tls.ConnectionState) error {
		if err := verifyBroker(state.PeerCertificates, tc, names); err != nil {
			return &tls.CertificateVerificationError{UnverifiedCertificates: state.PeerCertificates, Err: err}
		}
		return nil
	}
	return tc
}

func verifyBroker(certs []*x509.Certificate, tc *tls.Config, names []string) error {
	if len(certs) == 0 {
		return errors.New("the broker sent no certificate")
	}
	leaf := certs[0]
	options := x509.VerifyOptions{Roots: tc.RootCAs, Intermediates: x509.NewCertPool()}
	if tc.Time != nil {
		options.CurrentTime = tc.Time()
	}
	for _, cert := range certs[1:] {
		options.Intermediates.AddCert(cert)
	}
	chains, err := leaf.Verify(options)
	if err != nil {
		return err
	}
	if fips140.Enabled() {
		chains = slices.DeleteFunc(chains, func(chain []*x509.Certificate) bool { return slices.ContainsFunc(chain, hasUnapprovedKey) })
		if len(chains) == 0 {
			return errors.New("the chain has a key that FIPS 140-3 does not approve")
		}
	}
	// Anybody gets a certificate from the system's authorities, so there the name always matters.
	if slices.Contains(names, AnyName) && tc.RootCAs != nil {
		return nil
	}
	// crypto/x509 applies name constraints only to subject alternative names. With the common name, a
	// constrained authority could certify any host.
	commonName := leaf.Subject.CommonName
	if !slices.ContainsFunc(chains, func(chain []*x509.Certificate) bool { return !slices.ContainsFunc(chain, constrainsNames) }) {
		commonName = ""
	}
	if isForHost(leaf, commonName, tc.ServerName) {
		return nil
	}
	for _, name := range names {
		if isForHost(leaf, commonName, name) || commonName != "" && strings.EqualFold(commonName, name) {
			return nil
		}
	}
	return nameError{x509.HostnameError{Certificate: leaf, Host: tc.ServerName}}
}

// isForHost has the rule of Java's HostnameChecker (RFC 2818, section 3.1): the common name counts
// if the certificate has no DNS name, and never for an IP address.
func isForHost(leaf *x509.Certificate, commonName, host string) bool {
	if len(leaf.DNSNames) == 0 && commonName != "" && net.ParseIP(host) == nil {
		leaf = &x509.Certificate{DNSNames: []string{commonName}}
	}
	return leaf.VerifyHostname(host) == nil
}

func constrainsNames(ca *x509.Certificate) bool {
	return len(ca.PermittedDNSDomains)+len(ca.ExcludedDNSDomains) > 0
}

// hasUnapprovedKey has the rule that crypto/tls applies to a chain in FIPS 140-3 mode.
func hasUnapprovedKey(cert *x509.Certificate) bool {
	switch key := cert.PublicKey.(type) {
	case *rsa.PublicKey:
		return key.N.BitLen() < 2048
	case *ecdsa.PublicKey:
		return key.Params().BitSize < 256
	case ed25519.PublicKey:
		return false
	}
	return true
}

// nameError shows the certificate's names. The text of crypto/x509 lacks the common name, or says
// that it is not supported.
type nameError struct{ x509.HostnameError }

func (e nameError) Error() string {
	cert := e.Certificate
	return fmt.Sprintf("the certificate is not for %s: it has the common name %q, the DNS names %q and the addresses %v",
		e.Host, cert.Subject.CommonName, cert.DNSNames, cert.IPAddresses)
}

func (e nameError) Unwrap() error { return e.HostnameError }
