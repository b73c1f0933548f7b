package login

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/pbkdf2"
	"crypto/sha1"
	"crypto/sha256"
	"crypto/sha512"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"errors"
	"hash"
	"slices"
)

// This file reads the PKCS12 stores (RFC 7292) that Java loads and the library refuses: those without a
// MAC, with several keys, with a key that has its own password, or with an entry that Go cannot parse. It
// knows only PBES2 with AES (RFC 8018), which current versions of keytool and OpenSSL write.

const (
	oidPlainSafe    = "1.2.840.113549.1.7.1"
	oidPlainKey     = "1.2.840.113549.1.12.10.1.1"
	oidEncryptedKey = "1.2.840.113549.1.12.10.1.2"
	oidCertificate  = "1.2.840.113549.1.12.10.1.3"
	oidPBES2        = "1.2.840.113549.1.5.13"
	oidLocalKeyID   = "1.2.840.113549.1.9.21"
	oidJavaTrusted  = "2.16.840.1.113894.746875.1.1"

	// maxIterations is Java's limit too.
	maxIterations = 5_000_000
)

var (
	aesKeyBytes  = map[string]int{"2.16.840.1.101.3.4.1.2": 16, "2.16.840.1.101.3.4.1.22": 24, "2.16.840.1.101.3.4.1.42": 32}
	pbkdf2Hashes = map[string]func() hash.Hash{
		"": sha1.New, "1.2.840.113549.2.7": sha1.New, "1.2.840.113549.2.8": sha256.New224,
		"1.2.840.113549.2.9": sha256.New, "1.2.840.113549.2.10": sha512.New384, "1.2.840.113549.2.11": sha512.New,
	}
	errStoreCipher = errors.New("the store is not encrypted with PBES2 and AES")
)

// A bag is an entry of a store. The containers around it and within it have the same form.
type bag struct {
	Type       asn1.ObjectIdentifier
	Value      asn1.RawValue  `asn1:"explicit,tag:0"`
	Attributes []bagAttribute `asn1:"optional,set"`
}

type bagAttribute struct{ Type asn1.ObjectIdentifier }

func fromDER(der []byte, to any) error {
	_, err := asn1.Unmarshal(der, to)
	return err
}

func (b bag) octets() (content []byte) {
	_ = fromDER(b.Value.Bytes, &content) // The caller fails to parse an empty result.
	return content
}

// readBags returns the entries of a store. Its keys are still encrypted.
func readBags(content []byte, password string) (all []bag, err error) {
	var store struct {
		Version int
		Content bag
		MAC     asn1.RawValue `asn1:"optional"`
	}
	var safes []bag
	err = fromDER(content, &store)
	if err == nil && password != "" && len(store.MAC.FullBytes) > 0 {
		err = verifyMAC(store.MAC.FullBytes, store.Content.octets(), password)
	}
	if err == nil {
		err = fromDER(store.Content.octets(), &safes)
	}
	if err != nil {
		return nil, err
	}
	for _, safe := range safes {
		var bags []bag
		plain, err := openSafe(safe, password)
		if err == nil {
			err = fromDER(plain, &bags)
		}
		if err != nil {
			return nil, err
		}
		all = append(all, bags...)
	}
	return all, nil
}

func openSafe(safe bag, password string) ([]byte, error) {
	if safe.Type.String() == oidPlainSafe {
		return safe.octets(), nil
	}
	var encrypted struct {
		Version int
		Content struct {
			Type   asn1.ObjectIdentifier
			Scheme pkix.AlgorithmIdentifier
			Data   []byte `asn1:"tag:0"`
		}
	}
	err := fromDER(safe.Value.Bytes, &encrypted)
	if err != nil {
		return nil, err
	}
	return decryptPBES2(encrypted.Content.Scheme, encrypted.Content.Data, password)
}

// certificatesIn skips the certificates that Go refuses.
func certificatesIn(bags []bag) (certs []*x509.Certificate) {
	for _, b := range bags {
		var inner bag
		if b.Type.String() != oidCertificate || fromDER(b.Value.Bytes, &inner) != nil {
			continue
		}
		cert, err := x509.ParseCertificate(inner.octets())
		if err == nil {
			certs = append(certs, cert)
		}
	}
	return certs
}

// isUntrusted reports whether an entry is neither marked as trusted nor the certificate of a key.
func isUntrusted(b bag) bool {
	return !slices.ContainsFunc(b.Attributes, func(a bagAttribute) bool {
		return a.Type.String() == oidJavaTrusted || a.Type.String() == oidLocalKeyID
	})
}

// keysIn returns the private keys in PKCS8.
func keysIn(bags []bag, password string) (keys [][]byte, err error) {
	for _, b := range bags {
		switch b.Type.String() {
		case oidPlainKey:
			keys = append(keys, b.Value.Bytes)
		case oidEncryptedKey:
			var key struct {
				Scheme pkix.AlgorithmIdentifier
				Data   []byte
			}
			err = fromDER(b.Value.Bytes, &key)
			if err == nil {
				key.Data, err = decryptPBES2(key.Scheme, key.Data, password)
			}
			if errors.Is(err, errStorePassword) {
				return nil, errKeyPassword
			}
			if err != nil {
				return nil, err
			}
			keys = append(keys, key.Data)
		}
	}
	return keys, nil
}

// decryptPBES2 decrypts one value in DER.
func decryptPBES2(scheme pkix.AlgorithmIdentifier, data []byte, password string) ([]byte, error) {
	var parts struct{ Derivation, Cipher pkix.AlgorithmIdentifier }
	var derivation struct {
		Salt       []byte
		Iterations int
		KeyBytes   int                      `asn1:"optional"`
		Hash       pkix.AlgorithmIdentifier `asn1:"optional"`
	}
	if scheme.Algorithm.String() != oidPBES2 || fromDER(scheme.Parameters.FullBytes, &parts) != nil ||
		fromDER(parts.Derivation.Parameters.FullBytes, &derivation) != nil || derivation.Iterations > maxIterations {
		return nil, errStoreCipher
	}
	newHash, keyBytes := pbkdf2Hashes[derivation.Hash.Algorithm.String()], aesKeyBytes[parts.Cipher.Algorithm.String()]
	iv := parts.Cipher.Parameters.Bytes
	if newHash == nil || keyBytes == 0 || len(iv) != aes.BlockSize || len(data)%aes.BlockSize != 0 {
		return nil, errStoreCipher
	}
	key, err := pbkdf2.Key(newHash, password, derivation.Salt, derivation.Iterations, keyBytes)
	if err != nil {
		return nil, err
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	plain := make([]byte, len(data))
	cipher.NewCBCDecrypter(block, iv).CryptBlocks(plain, data)
	var value asn1.RawValue
	padding, err := asn1.Unmarshal(plain, &value)
	if err != nil || len(padding) == 0 || bytes.Count(padding, []byte{byte(len(padding))}) != len(padding) {
		return nil, errStorePassword
	}
	return value.FullBytes, nil
}
