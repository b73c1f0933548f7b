package login

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha1"
	"crypto/sha256"
	"crypto/sha512"
	"crypto/x509/pkix"
	"encoding/binary"
	"errors"
	"hash"
	"unicode/utf16"
)

var (
	macHashes = map[string]func() hash.Hash{
		"1.3.14.3.2.26":          sha1.New,
		"2.16.840.1.101.3.4.2.1": sha256.New,
		"2.16.840.1.101.3.4.2.2": sha512.New384,
		"2.16.840.1.101.3.4.2.3": sha512.New,
		"2.16.840.1.101.3.4.2.4": sha256.New224,
		"2.16.840.1.101.3.4.2.5": sha512.New512_224,
		"2.16.840.1.101.3.4.2.6": sha512.New512_256,
	}
	errStoreMAC = errors.New("the store's MAC cannot be verified")
)

// verifyMAC checks the MAC of a PKCS12, for which the library knows fewer hashes than Java.
func verifyMAC(macData, content []byte, password string) error {
	var stored struct {
		Digest struct {
			Hash  pkix.AlgorithmIdentifier
			Value []byte
		}
		Salt       []byte
		Iterations int `asn1:"optional,default:1"`
	}
	err := fromDER(macData, &stored)
	newHash := macHashes[stored.Digest.Hash.Algorithm.String()]
	if err != nil || newHash == nil || stored.Iterations < 1 || stored.Iterations > maxIterations {
		return errStoreMAC
	}
	mac := hmac.New(newHash, macKey(newHash(), password, stored.Salt, stored.Iterations))
	mac.Write(content)
	if !hmac.Equal(mac.Sum(nil), stored.Digest.Value) {
		return errStorePassword
	}
	return nil
}

// macKey follows RFC 7292, appendix B.2. The key is as long as the hash, so the first round yields all of it.
func macKey(h hash.Hash, password string, salt []byte, iterations int) (key []byte) {
	const purposeMAC = 3
	encoded, _ := binary.Append(nil, binary.BigEndian, utf16.Encode([]rune(password+"\x00")))
	key = bytes.Repeat([]byte{purposeMAC}, h.BlockSize())
	for _, part := range [][]byte{salt, encoded} {
		for i := 0; i < len(part) || i%h.BlockSize() != 0; i++ { // Each part is repeated to fill whole blocks.
			key = append(key, part[i%len(part)])
		}
	}
	for range iterations {
		h.Reset()
		h.Write(key)
		key = h.Sum(key[:0])
	}
	return key
}
