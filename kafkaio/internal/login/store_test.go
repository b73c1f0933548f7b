package login

import (
	"bytes"
	"crypto/x509"
	"encoding/asn1"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/pavlo-v-chernykh/keystore-go/v4"
	"software.sslmate.com/src/go-pkcs12"

	"github.com/tidewire/tidewire/internal/secret"
	"github.com/tidewire/tidewire/internal/testutil/certtest"
	"github.com/tidewire/tidewire/internal/wait"
)

// The stores here are written by the libraries. TestCompanyKafka in package node has those of keytool.

func jksOf(t testing.TB, password, keyPassword string, trusted *issued, keys ...*issued) []byte {
	t.Helper()
	store := keystore.New()
	if trusted != nil {
		must(t, store.SetTrustedCertificateEntry("ca", keystore.TrustedCertificateEntry{Certificate: keystore.Certificate{Type: "X.509", Content: trusted.Leaf.Raw}}))
	}
	for _, key := range keys {
		der, err := x509.MarshalPKCS8PrivateKey(key.PrivateKey)
		must(t, err)
		entry := keystore.PrivateKeyEntry{PrivateKey: der}
		for _, cert := range key.Certificate.Certificate {
			entry.CertificateChain = append(entry.CertificateChain, keystore.Certificate{Type: "X.509", Content: cert})
		}
		must(t, store.SetPrivateKeyEntry(key.Leaf.Subject.CommonName, entry, []byte(keyPassword)))
	}
	var b bytes.Buffer
	must(t, store.Store(&b, []byte(password)))
	return b.Bytes()
}

func pkcs12Of(t testing.TB, password string, key *issued, certs ...*issued) (store []byte) {
	t.Helper()
	var leaves []*x509.Certificate
	for _, c := range certs {
		leaves = append(leaves, c.Leaf)
	}
	var err error
	if key == nil {
		store, err = pkcs12.Modern.WithIterations(1).EncodeTrustStore(leaves, password)
	} else {
		store, err = pkcs12.Modern.WithIterations(1).Encode(key.PrivateKey, leaves[0], leaves[1:], password)
	}
	must(t, err)
	return store
}

func withoutMAC(t testing.TB, store []byte) []byte {
	t.Helper()
	var parts []asn1.RawValue
	must(t, fromDER(store, &parts))
	store, err := asn1.Marshal(parts[:2])
	must(t, err)
	return store
}

// withMACHash replaces the last number in the OID of SHA-256, which also makes the MAC wrong.
func withMACHash(store []byte, number byte) []byte {
	oid := []byte{0x60, 0x86, 0x48, 1, 0x65, 3, 4, 2, 1}
	store[bytes.LastIndex(store, oid)+len(oid)-1] = number
	return store
}

func TestStores(t *testing.T) {
	root, stranger := issue(t, nil, authority("root")), issue(t, nil, authority("stranger"))
	middle := issue(t, root, authority("middle"))
	client, second := issue(t, middle, named("client")), issue(t, root, named("second"))
	before := named("before")
	before.NotAfter = time.Now().Add(time.Minute)
	older := issue(t, root, before)
	const pw, keyPW, wrong = "hidden1", "hidden2", "hidden3"
	jks := jksOf(t, pw, keyPW, root, client)
	unmarked, err := os.ReadFile("testdata/openssl-nokeys.p12") // It is from openssl pkcs12 -export -nokeys.
	must(t, err)
	for name, c := range map[string]struct {
		store                 []byte
		password, keyPassword string
		asCA, asCert          string // the errors
	}{
		"PKCS12 in any order":   {pkcs12Of(t, pw, client, root, stranger, client, root, middle), pw, "", "", ""},
		"PKCS12, wrong":         {pkcs12Of(t, pw, client, client), wrong, "", "TLS_CA_PASSWORD", "TLS_CERT_PASSWORD"},
		"PKCS12 trust store":    {pkcs12Of(t, pw, nil, root), pw, "", "", "no private key"},
		"PKCS12, other cert":    {pkcs12Of(t, pw, client, root), pw, "", "", "no certificate for its key"},
		"PKCS12 of OpenSSL":     {unmarked, pw, "", "openssl pkcs12", "keytool"},
		"JKS":                   {jks, pw, keyPW, "", ""},
		"JKS, one password":     {jksOf(t, pw, pw, nil, client), pw, "", "unknown authority", ""},
		"JKS, empty":            {jksOf(t, pw, pw, nil), pw, "", "no trusted certificate", "no private key"},
		"PKCS12, no MAC, wrong": {withoutMAC(t, pkcs12Of(t, pw, client, client)), wrong, "", "TLS_CA_PASSWORD", "TLS_CERT_PASSWORD"},
		"PKCS12, wrong SHA-384": {withMACHash(pkcs12Of(t, pw, client, client), 2), pw, "", "TLS_CA_PASSWORD", "TLS_CERT_PASSWORD"},
		"PKCS12, unknown MAC":   {withMACHash(pkcs12Of(t, pw, client, client), 99), pw, "", "keytool", "keytool"},
		"PKCS12, no password":   {pkcs12Of(t, pw, nil, root), "", "", "TLS_CA_PASSWORD", "TLS_CERT_PASSWORD"},
		"JKS, in Latin-1":       {jksOf(t, "hidden\xe4", "hidden\xe4", root, client), "hiddenä", "", "", ""},
		"JKS, no password":      {jks, "", "", "", "TLS_CERT_PASSWORD"},
		"JKS, wrong":            {jks, wrong, keyPW, "TLS_CA_PASSWORD", "TLS_CERT_PASSWORD"},
		"JKS, key's password":   {jks, pw, "", "", "TLS_KEY_PASSWORD"},
		"JKS, two keys":         {jksOf(t, pw, pw, root, client, older), pw, "", "", ""},
		"JKS trust store":       {jksOf(t, pw, pw, root), pw, "", "", "no private key"},
		"JKS, truncated":        {jks[:len(jks)-1], "", "", "damaged", "damaged"},
		"JCEKS":                 {jceksMagic, pw, "", "keytool -importkeystore", "keytool -importkeystore"},
		"DER":                   {root.Leaf.Raw, "", "", "-inform DER", "without its key"},
	} {
		t.Run(name, func(t *testing.T) {
			file := filepath.Join(t.TempDir(), "store")
			certtest.WriteFile(t, file, c.store)
			works := func(err error, want string) bool {
				if (err == nil) != (want == "") || err != nil && (!strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hidden")) {
					t.Errorf("error %v, want %q", err, want)
				}
				return err == nil
			}
			tc, _, err := Security{TLS: true, CA: file, CAPassword: secret.Of(c.password)}.Build()
			if err == nil {
				_, err = second.Leaf.Verify(x509.VerifyOptions{Roots: tc().RootCAs})
			}
			works(err, c.asCA)
			tc, _, err = Security{TLS: true, Cert: file, CertPassword: secret.Of(c.password), KeyPassword: secret.Of(c.keyPassword)}.Build()
			if works(err, c.asCert) && !reflect.DeepEqual(tc().Certificates[0].Certificate, client.Certificate.Certificate) {
				t.Error("the chain is not client, middle, root")
			}
		})
	}
}

// A store is replaced together with the file of its password, here by one of the other format.
func TestStoresAreFollowed(t *testing.T) {
	before, after := issue(t, nil, authority("before")), issue(t, nil, authority("after"))
	store, file := filepath.Join(t.TempDir(), "store"), filepath.Join(t.TempDir(), "password")
	certtest.WriteFile(t, store, jksOf(t, "first", "first", before, before))
	certtest.WriteFile(t, file, []byte("first\n"))
	password, err := secret.FromFile(file, nil)
	must(t, err)
	tc, _, err := Security{TLS: true, CA: store, Cert: store, CAPassword: password, CertPassword: password}.Build()
	must(t, err)
	certtest.WriteFile(t, store, pkcs12Of(t, "second", after, after))
	certtest.WriteFile(t, file, []byte("second\n"))
	roots := x509.NewCertPool()
	roots.AddCert(after.Leaf)
	wait.Within(time.Minute)(t, "the new store to be in force", func() bool {
		now := tc()
		return now.RootCAs.Equal(roots) && now.Certificates[0].Leaf.Equal(after.Leaf)
	})
}

// No content makes the parsers panic, and a store that is accepted has what a connection needs.
func FuzzStore(f *testing.F) {
	ca := issue(f, nil, authority("ca"))
	f.Add(jksOf(f, "", "", ca, ca))
	f.Add(pkcs12Of(f, "", ca, ca))
	f.Add(pkcs12Of(f, "", nil, ca))
	f.Add(withoutMAC(f, pkcs12Of(f, "", ca, ca)))
	f.Fuzz(func(t *testing.T, content []byte) {
		if !isStore(content) {
			return
		}
		if pool, err := parseTrustStore(content, ""); err == nil && pool.Equal(x509.NewCertPool()) {
			t.Error("no authority")
		}
		pairs, err := parseKeyStore(content, "", "")
		if err == nil && !bytes.Equal(pairs[0].Certificate[0], pairs[0].Leaf.Raw) {
			t.Error("the chain does not start with the key's certificate")
		}
	})
}
