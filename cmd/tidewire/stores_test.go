package main

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"os"
	"path/filepath"
	"testing"

	"github.com/pavlo-v-chernykh/keystore-go/v4"
)

// writeTrustStore returns the name of a JKS with the certificate of a PEM file.
func writeTrustStore(t *testing.T, caFile, password string) string {
	content, err := os.ReadFile(caFile)
	if err != nil {
		t.Fatal(err)
	}
	block, _ := pem.Decode(content)
	store := keystore.New()
	entry := keystore.TrustedCertificateEntry{Certificate: keystore.Certificate{Type: "X.509", Content: block.Bytes}}
	if err := store.SetTrustedCertificateEntry("ca", entry); err != nil {
		t.Fatal(err)
	}
	return writeStore(t, store, password)
}

// writeKeyStore returns the name of a JKS with the certificate and the key of two PEM files.
func writeKeyStore(t *testing.T, certFile, keyFile, password, keyPassword string) string {
	pair, err := tls.LoadX509KeyPair(certFile, keyFile)
	if err != nil {
		t.Fatal(err)
	}
	key, err := x509.MarshalPKCS8PrivateKey(pair.PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	store := keystore.New()
	entry := keystore.PrivateKeyEntry{PrivateKey: key, CertificateChain: []keystore.Certificate{{Type: "X.509", Content: pair.Certificate[0]}}}
	if err := store.SetPrivateKeyEntry("client", entry, []byte(keyPassword)); err != nil {
		t.Fatal(err)
	}
	return writeStore(t, store, password)
}

func writeStore(t *testing.T, store keystore.KeyStore, password string) string {
	var content bytes.Buffer
	if err := store.Store(&content, []byte(password)); err != nil {
		t.Fatal(err)
	}
	name := filepath.Join(t.TempDir(), "store.jks")
	if err := os.WriteFile(name, content.Bytes(), 0o600); err != nil {
		t.Fatal(err)
	}
	return name
}
