// Package tokentest signs JSON Web Tokens for tests.
//
// Its functions panic if they cannot sign, which happens only if the test passes a wrong key or a claim that is
// not JSON. So they need no testing.T, and can initialize a package's variables.
package tokentest

import (
	"maps"

	"github.com/golang-jwt/jwt/v5"
)

// Claims are the claims of a token, or the fields of its header.
type Claims = map[string]any

// HS256 returns a token that is signed with a shared secret.
func HS256[Secret string | []byte](secret Secret, claims Claims) string {
	return Sign("HS256", []byte(secret), nil, claims)
}

// Sign returns a token that is signed with an algorithm such as "ES256". key is a []byte for HMAC, and a
// crypto.Signer for all others. header has additional header fields such as "kid", and may be nil.
func Sign(alg string, key any, header, claims Claims) string {
	token := jwt.NewWithClaims(jwt.GetSigningMethod(alg), jwt.MapClaims(claims))
	maps.Copy(token.Header, header)
	signed, err := token.SignedString(key)
	if err != nil {
		panic("tokentest: " + err.Error())
	}
	return signed
}
