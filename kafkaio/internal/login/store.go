package login

import (
	"bytes"
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/pavlo-v-chernykh/keystore-go/v4"
	"software.sslmate.com/src/go-pkcs12"
)

// Kafka's users get their certificates in Java's key stores and trust stores. The format is
// recognised by the content, because keytool has written PKCS12 since Java 9, even into a file that
// is named .jks.

var (
	jksMagic   = []byte{0xfe, 0xed, 0xfe, 0xed}
	jceksMagic = []byte{0xce, 0xce, 0xce, 0xce}
)

var (
	errStorePassword = errors.New("the store's password is wrong or missing")
	errKeyPassword   = errors.New("the key has another password than its store: set TIDEWIRE_KAFKA_TLS_KEY_PASSWORD to that")
	errNoKey         = errors.New("the store has no private key: name the key store here, and the trust store in TIDEWIRE_KAFKA_TLS_CA")
)

// convertStore is the advice for a store that cannot be read.
const convertStore = "copy what is needed into a new store: keytool -importkeystore -srckeystore FILE -srcalias ALIAS -destkeystore new.p12 -deststoretype PKCS12"

// isStore reports whether content starts like a store of Java.
func isStore(content []byte) bool {
	return bytes.HasPrefix(content, jksMagic) || bytes.HasPrefix(content, jceksMagic) || isPKCS12(content)
}

// isPKCS12 looks for an ASN.1 sequence that starts with the version 3 (RFC 7292, section 4). A
// certificate in DER is a sequence too, but starts with another one.
func isPKCS12(content []byte) bool {
	if len(content) < 2 || content[0] != 0x30 {
		return false
	}
	header := 2
	if content[1] > 0x80 {
		header += int(content[1] & 0x7f)
	}
	return len(content) > header && bytes.HasPrefix(content[header:], []byte{2, 1, 3})
}

// recoverAsError is deferred around libraries that parse what others wrote. They also panic at an
// algorithm that GODEBUG=fips140=only forbids.
func recoverAsError(err *error) {
	if p := recover(); p != nil {
		*err = fmt.Errorf("cannot be processed: %v", p)
	}
}

// parseTrustStore returns the authorities in a store.
func parseTrustStore(content []byte, password string) (pool *x509.CertPool, err error) {
	defer recoverAsError(&err)
	read := trustedInJKS
	if isPKCS12(content) {
		read = trustedInPKCS12
	}
	certs, err := read(content, password)
	if errors.Is(err, errStorePassword) {
		return nil, fmt.Errorf("%w: set TIDEWIRE_KAFKA_TLS_CA_PASSWORD to ssl.truststore.password", err)
	}
	if err != nil {
		return nil, err
	}
	if len(certs) == 0 {
		return nil, errors.New("the store has no trusted certificate: add the brokers' CA with keytool -importcert")
	}
	pool = x509.NewCertPool()
	for _, cert := range certs {
		pool.AddCert(cert)
	}
	return pool, nil
}

func trustedInPKCS12(content []byte, password string) ([]*x509.Certificate, error) {
	certs, err := pkcs12.DecodeTrustStore(content, password)
	if err == nil {
		return certs, nil
	}
	// One file may be key store and trust store. The library then does not say which certificates are
	// marked as trusted, so all of them count, as in a PEM file.
	if _, first, rest, err := pkcs12.DecodeChain(content, password); err == nil {
		return append(rest, first), nil
	}
	// OpenSSL writes such stores. Java and keytool take them for empty, so convertStore would not help.
	if strings.Contains(err.Error(), "not marked as trusted") { // the library has no sentinel for this
		return nil, errors.New("the store does not mark its certificates as trusted, so convert it to PEM: openssl pkcs12 -in FILE -nokeys -out ca.pem")
	}
	return nil, explainPKCS12(err)
}

func explainPKCS12(err error) error {
	if errors.Is(err, pkcs12.ErrIncorrectPassword) {
		return errStorePassword
	}
	return fmt.Errorf("%w: %s", err, convertStore)
}

func trustedInJKS(content []byte, password string) (certs []*x509.Certificate, err error) {
	store, err := loadJKS(content, password)
	// The password of a JKS only protects its checksum, and Java reads a trust store without it too.
	if err != nil && (password != "" || !errors.Is(err, errStorePassword)) {
		return nil, err
	}
	for _, alias := range store.Aliases() {
		entry, err := store.GetTrustedCertificateEntry(alias)
		if err != nil {
			continue // the entry is a key
		}
		// A copy of Java's cacerts may have certificates that Go refuses. They are skipped in PEM too.
		if cert, err := x509.ParseCertificate(entry.Certificate.Content); err == nil {
			certs = append(certs, cert)
		}
	}
	return certs, nil
}

// loadJKS reads a JKS. With errStorePassword, the store has its entries nevertheless.
func loadJKS(content []byte, password string) (keystore.KeyStore, error) {
	store := keystore.New(keystore.WithOrderedAliases(), keystore.WithCaseExactAliases())
	if bytes.HasPrefix(content, jceksMagic) {
		return store, errors.New("the store is a JCEKS: " + convertStore)
	}
	err := store.Load(bytes.NewReader(content), jksPassword(password))
	switch {
	case err == nil:
		return store, nil
	case err.Error() == "got invalid digest": // the library has no sentinel for this
		return store, errStorePassword
	}
	return store, fmt.Errorf("the store is damaged, so copy it again: %w", err)
}

// jksPassword encodes a password for the library, which takes each byte for a character.
func jksPassword(password string) (latin1 []byte) {
	for _, r := range password {
		latin1 = append(latin1, byte(min(r, unicode.MaxLatin1)))
	}
	return latin1
}

// parseKeyStore returns the only key in a store, with its certificates. keyPassword is for a JKS
// whose key has a password of its own; keytool cannot write such a PKCS12.
func parseKeyStore(content []byte, password, keyPassword string) (pair tls.Certificate, err error) {
	defer recoverAsError(&err)
	var key any
	var certs []*x509.Certificate
	if isPKCS12(content) {
		key, certs, err = keyInPKCS12(content, password)
	} else {
		key, certs, err = keyInJKS(content, password, keyPassword)
	}
	if errors.Is(err, errStorePassword) {
		return pair, fmt.Errorf("%w: set TIDEWIRE_KAFKA_TLS_CERT_PASSWORD to ssl.keystore.password", err)
	}
	if err != nil {
		return pair, err
	}
	return chainOf(key, certs)
}

func keyInPKCS12(content []byte, password string) (any, []*x509.Certificate, error) {
	key, first, rest, err := pkcs12.DecodeChain(content, password)
	if err == nil {
		return key, append([]*x509.Certificate{first}, rest...), nil
	}
	if _, err := pkcs12.DecodeTrustStore(content, password); err == nil {
		return nil, nil, errNoKey
	}
	return nil, nil, explainPKCS12(err)
}

func keyInJKS(content []byte, password, keyPassword string) (key any, certs []*x509.Certificate, err error) {
	store, err := loadJKS(content, password)
	if err != nil {
		return nil, nil, err
	}
	aliases := slices.DeleteFunc(store.Aliases(), func(alias string) bool { return !store.IsPrivateKeyEntry(alias) })
	switch {
	case len(aliases) == 0:
		return nil, nil, errNoKey
	case len(aliases) > 1:
		return nil, nil, fmt.Errorf("the store has the keys %q, and a node uses one: %s", aliases, convertStore)
	}
	entry, err := store.GetPrivateKeyEntry(aliases[0], jksPassword(keyPassword))
	if err != nil {
		return nil, nil, errKeyPassword
	}
	key, err = x509.ParsePKCS8PrivateKey(entry.PrivateKey)
	if err != nil {
		return nil, nil, fmt.Errorf("want an RSA, ECDSA or Ed25519 key: %w", err)
	}
	for _, c := range entry.CertificateChain {
		cert, err := x509.ParseCertificate(c.Content)
		if err != nil {
			return nil, nil, err
		}
		certs = append(certs, cert)
	}
	return key, certs, nil
}

// chainOf finds the certificate of key and its issuers. A PKCS12 has them in any order, and mixed
// with trusted certificates, which a broker would refuse as part of the chain.
func chainOf(key any, certs []*x509.Certificate) (tls.Certificate, error) {
	signer, ok := key.(crypto.Signer)
	if !ok {
		return tls.Certificate{}, errors.New("want an RSA, ECDSA or Ed25519 key")
	}
	at := slices.IndexFunc(certs, func(c *x509.Certificate) bool {
		public, ok := c.PublicKey.(interface{ Equal(crypto.PublicKey) bool })
		return ok && public.Equal(signer.Public())
	})
	if at < 0 {
		return tls.Certificate{}, errors.New("the store has no certificate for its key: import it with keytool -importcert and the key's alias")
	}
	pair := tls.Certificate{PrivateKey: key, Leaf: certs[at]}
	for at >= 0 {
		last := certs[at]
		pair.Certificate = append(pair.Certificate, last.Raw)
		certs = slices.DeleteFunc(certs, last.Equal)
		at = slices.IndexFunc(certs, func(c *x509.Certificate) bool { return last.CheckSignatureFrom(c) == nil })
	}
	return pair, nil
}
