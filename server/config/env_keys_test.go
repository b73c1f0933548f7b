package config

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"path/filepath"
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/internal/testutil/certtest"
	"github.com/tidewire/tidewire/internal/testutil/printed"
	"github.com/tidewire/tidewire/internal/testutil/tokentest"
	"github.com/tidewire/tidewire/wsedge/jwtauth"
)

// The keys that verify tokens are replaced in their files, without a restart. Meanwhile no token is
// refused, whether the issuer signed it with the old key or the new one. Public keys used to be
// read only at the start, and a secret's file that was incomplete for a moment made the node refuse
// all tokens.
func TestKeysOfTokensAreReplaced(t *testing.T) {
	dir := t.TempDir()
	one, two, public := filepath.Join(dir, "one"), filepath.Join(dir, "two"), filepath.Join(dir, "public.pem")
	oldSecret, newSecret := strings.Repeat("o", 32), strings.Repeat("n", 64)
	oldKey, oldPEM := publicKey(t, elliptic.P256())
	newKey, newPEM := publicKey(t, elliptic.P384())
	certtest.WriteFile(t, one, []byte(oldSecret))
	certtest.WriteFile(t, two, []byte(oldSecret))
	certtest.WriteFile(t, public, oldPEM)
	setEnv(t, map[string]string{
		"TIDEWIRE_NODE_ID": "n1", "TIDEWIRE_AUTH": "jwt", "TIDEWIRE_AUTH_MAX_LIFETIME": "0",
		"TIDEWIRE_AUTH_JWT_SECRET_FILE": one, "TIDEWIRE_AUTH_JWT_SECRET_2_FILE": two, "TIDEWIRE_AUTH_JWT_KEY_FILE": public,
	})
	c, err := FromEnv()
	if err != nil {
		t.Fatal(err)
	}
	var logged printed.Text
	c.Auth.Log = zerolog.New(&logged)
	v, err := jwtauth.New(*c.Auth)
	if err != nil {
		t.Fatal(err)
	}
	takes := func(alg string, key any) bool {
		_, err := v.Authenticate(t.Context(), tokentest.Sign(alg, key, nil, tokentest.Claims{"sub": "alice"}))
		return err == nil
	}
	old := func() bool {
		return takes("HS256", []byte(oldSecret)) && takes("ES256", oldKey)
	}
	if !old() || takes("HS512", []byte(newSecret)) || takes("ES384", newKey) {
		t.Fatal("before the files change, only tokens with the old keys must be accepted")
	}
	certtest.WriteFile(t, two, []byte(newSecret))
	eventually(t, "tokens with the second secret to be accepted", func() bool { return takes("HS512", []byte(newSecret)) })
	certtest.WriteFile(t, public, oldPEM[:40])
	certtest.WriteFile(t, one, []byte(oldSecret[:8]))
	eventually(t, "the log to report the broken file", func() bool { return !old() || strings.Contains(logged.String(), "the old ones stay in use") })
	if !old() {
		t.Fatal("the old keys are not in use while the files are broken")
	}
	certtest.WriteFile(t, public, append(append([]byte{}, oldPEM...), newPEM...))
	eventually(t, "tokens with the new key to be accepted", func() bool { return takes("ES384", newKey) })
	if !old() {
		t.Error("with both keys in the file, tokens with the old one are refused")
	}
	certtest.WriteFile(t, public, newPEM)
	certtest.WriteFile(t, one, []byte(newSecret))
	eventually(t, "tokens with the old keys to be refused", func() bool {
		return !takes("HS256", []byte(oldSecret)) && !takes("ES256", oldKey)
	})
	if !takes("ES384", newKey) || !takes("HS512", []byte(newSecret)) {
		t.Error("without the old keys, tokens with the new ones are refused")
	}
}

func publicKey(t *testing.T, curve elliptic.Curve) (*ecdsa.PrivateKey, []byte) {
	t.Helper()
	k, err := ecdsa.GenerateKey(curve, rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.MarshalPKIXPublicKey(k.Public())
	if err != nil {
		t.Fatal(err)
	}
	return k, pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der})
}
