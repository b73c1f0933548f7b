package usertext

import (
	"bytes"
	"crypto/tls"
	"encoding/pem"
	"fmt"
	"strings"
)

// KeyPair is tls.LoadX509KeyPair for files as editors save them.
func KeyPair(certFile, keyFile string) (tls.Certificate, error) {
	cert, err := ReadFile(certFile, PEM)
	if err != nil {
		return tls.Certificate{}, err
	}
	key, err := ReadFile(keyFile, PEM)
	if err != nil {
		return tls.Certificate{}, err
	}
	return X509KeyPair(cert, key)
}

// X509KeyPair is like that of crypto/tls, but its errors also say how to convert files that are
// meant for other programs.
func X509KeyPair(cert, key []byte) (tls.Certificate, error) {
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil {
		err = NotPEM(err, cert, key)
	}
	return pair, err
}

// NotPEM adds advice to an error about certificates or keys, if the contents of the files show the
// reason.
func NotPEM(err error, contents ...[]byte) error {
	for _, content := range contents {
		if do := remedy(content); do != "" {
			return fmt.Errorf("%w: %s", err, do)
		}
	}
	return err
}

func remedy(content []byte) string {
	for rest := content; ; {
		var block *pem.Block
		if block, rest = pem.Decode(rest); block == nil {
			break
		}
		switch {
		case block.Type == "ENCRYPTED PRIVATE KEY", strings.Contains(block.Headers["Proc-Type"], "ENCRYPTED"):
			return "the key has a password, and nobody can type it when a node starts. Remove it: openssl pkey -in key.pem -out plain.pem"
		case block.Type == "OPENSSH PRIVATE KEY":
			return "this is an SSH key: want the certificate's key"
		}
	}
	switch {
	case bytes.HasPrefix(content, []byte{0xfe, 0xed, 0xfe, 0xed}):
		return "this is a Java keystore. Convert it to PEM: keytool -importkeystore -srckeystore FILE -destkeystore store.p12 -deststoretype PKCS12, " +
			"then openssl pkcs12 -in store.p12 -nodes -out store.pem"
	case bytes.HasPrefix(content, []byte{0x30, 0x82}):
		return "this is a binary file, not PEM. Convert it to PEM: openssl pkcs12 -in FILE -nodes -out store.pem for PKCS#12 (.p12, .pfx), " +
			"openssl x509 -inform DER -in FILE -out cert.pem for a certificate"
	}
	return ""
}
