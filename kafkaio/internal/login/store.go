package login

import (
	"bytes"
	"crypto"
	"crypto/sha1"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf16"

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
	// Without a password Java skips the MAC, and reads what is not encrypted.
	if password == "" || !errors.Is(err, pkcs12.ErrIncorrectPassword) {
		bags, err := readBags(content, password)
		certs = certificatesIn(slices.DeleteFunc(bags, isUntrusted))
		if len(certs) > 0 || errors.Is(err, errStorePassword) {
			return certs, err
		}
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
		if err != nil { // The entry is a key. Java trusts its certificate, but not the issuers.
			chain, _ := store.GetPrivateKeyEntryCertificateChain(alias)
			if len(chain) == 0 {
				continue
			}
			entry.Certificate = chain[0]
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
	// A JCEKS differs only in its first bytes, in the encryption of keys, and in entries for secret keys.
	jks := slices.Concat(jksMagic, content[len(jksMagic):])
	err := store.Load(bytes.NewReader(jks), jksPassword(password))
	switch {
	case err == nil:
		return store, nil
	case err.Error() == "got invalid digest": // the library has no sentinel for this
		// The library returns no entry without the right digest, but Java reads a trust store without its password.
		body := jks[:len(jks)-sha1.Size]
		err = store.Load(bytes.NewReader(slices.Concat(body, jksDigest(body, ""))), nil)
		if err != nil || !bytes.HasSuffix(content, jksDigest(content[:len(body)], password)) {
			return store, errStorePassword
		}
		return store, nil
	case bytes.HasPrefix(content, jceksMagic):
		return store, errJCEKS
	}
	return store, fmt.Errorf("the store is damaged, so copy it again: %w", err)
}

var errJCEKS = errors.New("the store is a JCEKS with keys: " + convertStore)

// jksDigest returns the last bytes of a store. The library cannot check them for a JCEKS, or beyond Latin-1.
func jksDigest(body []byte, password string) []byte {
	const salt = "Mighty Aphrodite" // It is part of the format.
	encoded, _ := binary.Append(nil, binary.BigEndian, utf16.Encode([]rune(password)))
	digest := sha1.Sum(slices.Concat(encoded, []byte(salt), body))
	return digest[:]
}

// jksPassword encodes a password for the library, which takes each byte for a character.
func jksPassword(password string) (latin1 []byte) {
	for _, r := range password {
		latin1 = append(latin1, byte(min(r, unicode.MaxLatin1)))
	}
	return latin1
}

// parseKeyStore returns the keys in a store with their certificates. crypto/tls uses the first that a broker
// accepts, so the one that expires last is first.
func parseKeyStore(content []byte, password, keyPassword string) (pairs []tls.Certificate, err error) {
	defer recoverAsError(&err)
	read := keysInJKS
	if isPKCS12(content) {
		read = keysInPKCS12
	}
	entries, err := read(content, password, keyPassword)
	if errors.Is(err, errStorePassword) {
		return nil, fmt.Errorf("%w: set TIDEWIRE_KAFKA_TLS_CERT_PASSWORD to ssl.keystore.password", err)
	}
	if err != nil {
		return nil, err
	}
	unusable := errNoKey
	for _, e := range entries {
		key, _ := x509.ParsePKCS8PrivateKey(e.key) // chainOf refuses nil.
		pair, err := chainOf(key, slices.Clone(e.certs))
		if err != nil {
			unusable = err
			continue
		}
		pairs = append(pairs, pair)
	}
	if len(pairs) == 0 {
		return nil, unusable
	}
	slices.SortStableFunc(pairs, func(a, b tls.Certificate) int { return b.Leaf.NotAfter.Compare(a.Leaf.NotAfter) })
	return pairs, nil
}

// A keyEntry is a private key in PKCS8, and certificates among which its chain is.
type keyEntry struct {
	key   []byte
	certs []*x509.Certificate
}

func keysInPKCS12(content []byte, password, keyPassword string) (entries []keyEntry, err error) {
	key, first, rest, refusal := pkcs12.DecodeChain(content, password)
	if refusal == nil {
		der, err := x509.MarshalPKCS8PrivateKey(key)
		return []keyEntry{{der, append([]*x509.Certificate{first}, rest...)}}, err
	}
	if errors.Is(refusal, pkcs12.ErrIncorrectPassword) {
		return nil, errStorePassword
	}
	_, err = pkcs12.DecodeTrustStore(content, password)
	if err == nil {
		return nil, errNoKey
	}
	var keys [][]byte
	bags, err := readBags(content, password)
	if err == nil {
		keys, err = keysIn(bags, keyPassword)
	}
	if len(keys) == 0 && !errors.Is(err, errStorePassword) && !errors.Is(err, errKeyPassword) {
		return nil, explainPKCS12(refusal)
	}
	certs := certificatesIn(bags)
	for _, key := range keys {
		entries = append(entries, keyEntry{key, certs})
	}
	return entries, err
}

func keysInJKS(content []byte, password, keyPassword string) (entries []keyEntry, err error) {
	store, err := loadJKS(content, password)
	if err != nil {
		return nil, err
	}
	for _, alias := range store.Aliases() {
		if !store.IsPrivateKeyEntry(alias) {
			continue
		}
		if bytes.HasPrefix(content, jceksMagic) {
			return nil, errJCEKS
		}
		stored, err := store.GetPrivateKeyEntry(alias, jksPassword(keyPassword))
		if err != nil {
			return nil, errKeyPassword
		}
		entry := keyEntry{key: stored.PrivateKey}
		for _, c := range stored.CertificateChain {
			cert, err := x509.ParseCertificate(c.Content)
			if err != nil {
				return nil, err
			}
			entry.certs = append(entry.certs, cert)
		}
		entries = append(entries, entry)
	}
	return entries, nil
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
