package usertext

import (
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// OpenSSL and Java accept some files that Go does not. The error says how to convert them.
func TestKeyPairSaysWhatToDo(t *testing.T) {
	dir := t.TempDir()
	//lint:ignore SA1019 old files are encrypted in this way
	old, err := x509.EncryptPEMBlock(rand.Reader, "RSA PRIVATE KEY", []byte("a key"), []byte("secret"), x509.PEMCipherAES256)
	if err != nil {
		t.Fatal(err)
	}
	cert := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: []byte("any")})
	for name, c := range map[string]struct {
		cert, key []byte
		want      string
	}{
		"password":      {cert, pem.EncodeToMemory(&pem.Block{Type: "ENCRYPTED PRIVATE KEY", Bytes: []byte("x")}), "openssl pkey"},
		"old password":  {cert, pem.EncodeToMemory(old), "openssl pkey"},
		"SSH":           {cert, pem.EncodeToMemory(&pem.Block{Type: "OPENSSH PRIVATE KEY", Bytes: []byte("x")}), "SSH"},
		"Java keystore": {[]byte{0xfe, 0xed, 0xfe, 0xed, 0, 0, 0, 2}, nil, "keytool"},
		"PKCS#12":       {[]byte{0x30, 0x82, 0x0a, 0x10, 2, 1, 3}, nil, "openssl pkcs12"},
	} {
		certFile, keyFile := filepath.Join(dir, "cert"), filepath.Join(dir, "key")
		if err := os.WriteFile(certFile, c.cert, 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(keyFile, c.key, 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := KeyPair(certFile, keyFile); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v: want %s", name, err, c.want)
		}
	}
}
