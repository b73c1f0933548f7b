package config

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

const longSecret = "planted-s3cret-planted-s3cret-planted-s3cret-planted-s3cret-0123"

// keyFile writes a file with one public key.
func keyFile(t *testing.T) string {
	t.Helper()
	k, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.MarshalPKIXPublicKey(k.Public())
	if err != nil {
		t.Fatal(err)
	}
	name := filepath.Join(t.TempDir(), "keys.pem")
	if err := os.WriteFile(name, pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der}), 0o600); err != nil {
		t.Fatal(err)
	}
	return name
}

func TestAuthOfTheEnvironment(t *testing.T) {
	setEnv(t, map[string]string{
		"TIDEWIRE_NODE_ID": "n1", "TIDEWIRE_AUTH": "jwt", "TIDEWIRE_AUTH_JWT_SECRET": longSecret, "TIDEWIRE_AUTH_JWT_KEY_FILE": keyFile(t),
		"TIDEWIRE_AUTH_JWKS_URL": "https://idp.example.com/jwks", "TIDEWIRE_AUTH_JWT_ALGORITHMS": "HS256, ES256", "TIDEWIRE_AUTH_JWT_ISSUER": "me",
		"TIDEWIRE_AUTH_WEBHOOK": "https://authz.example.com/ask", "TIDEWIRE_AUTH_WEBHOOK_TOKEN": "t0ken", "TIDEWIRE_AUTH_JWT_USER_CLAIM": "userId",
		"TIDEWIRE_AUTH_JWT_AUDIENCE": "a, b", "TIDEWIRE_ANONYMOUS_SUB": "/prices/*, /news", "TIDEWIRE_ANONYMOUS_PUB": "/chat/hello",
	})
	c, err := FromEnv()
	if err != nil {
		t.Fatal(err)
	}
	a := c.Auth
	if a == nil || string(a.Secret()) != longSecret || len(a.Keys()) != 1 || a.JWKS.Host != "idp.example.com" || fmt.Sprintf("%v %v %v", a.Algorithms, a.Issuer, a.Audience) != "[HS256 ES256] me [a b]" ||
		a.Leeway != 5*time.Second || a.MaxLifetime != 30*24*time.Hour || a.Claim != "tidewire" || a.UserClaim != "userId" || c.Anonymous.Empty() {
		t.Errorf("%+v", a)
	}
	if w := c.Webhook; w == nil || w.URL.Host != "authz.example.com" || w.Token() != "t0ken" || w.Timeout != 2*time.Second || !a.KeepClaims {
		t.Errorf("%+v", w)
	}
	setEnv(t, map[string]string{"TIDEWIRE_NODE_ID": "n1"})
	if c, err := FromEnv(); err != nil || c.Auth != nil || !c.Anonymous.Empty() {
		t.Errorf("by default: %+v, %v", c.Auth, err)
	}
}

// The error has one line for each wrong variable of authentication, names it, and contains no
// secret.
func TestWrongAuthIsNamed(t *testing.T) {
	empty := filepath.Join(t.TempDir(), "empty.pem")
	if err := os.WriteFile(empty, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	keys := keyFile(t)
	type set = map[string]string
	allRefused(t, "TIDEWIRE_", "planted", []refused{
		{set{"AUTH": "basic"}, []string{"TIDEWIRE_AUTH", "basic", "none or jwt"}},
		{set{"AUTH": "jwt"}, []string{"TIDEWIRE_AUTH", "TIDEWIRE_AUTH_JWT_SECRET", "TIDEWIRE_AUTH_JWKS_URL"}},
		{set{"AUTH_JWT_SECRET": longSecret}, []string{"TIDEWIRE_AUTH_JWT_SECRET", "TIDEWIRE_AUTH=jwt"}},
		{set{"AUTH_JWT_USER_CLAIM": "uid"}, []string{"TIDEWIRE_AUTH_JWT_USER_CLAIM", "TIDEWIRE_AUTH=jwt"}},
		{set{"AUTH": "jwt", "AUTH_JWT_SECRET": longSecret, "AUTH_JWT_USER_CLAIM": "${uid}"}, []string{"TIDEWIRE_AUTH_JWT_USER_CLAIM", "only the name"}},
		{set{"AUTH": "jwt", "AUTH_JWT_SECRET": longSecret, "AUTH_JWT_USER_CLAIM": "uid", "MEMBER_SUB": "/a/{uid} if /b/{uid}"}, []string{"TIDEWIRE_MEMBER_SUB", "write ${uid}"}},
		{set{"AUTH": "jwt", "AUTH_JWT_SECRET": longSecret, "AUTH_JWT_SECRET_ENCODING": "hex"}, []string{"TIDEWIRE_AUTH_JWT_SECRET_ENCODING", "text or base64"}},
		{set{"AUTH": "jwt", "AUTH_JWT_SECRET": longSecret + "!", "AUTH_JWT_SECRET_ENCODING": "base64"}, []string{"TIDEWIRE_AUTH_JWT_SECRET", "not Base64", "_ENCODING"}},
		{set{"AUTH": "jwt", "AUTH_JWT_SECRET": longSecret[:40], "AUTH_JWT_SECRET_ENCODING": "base64"}, []string{"TIDEWIRE_AUTH_JWT_SECRET", "30 bytes", "_ENCODING"}},
		{set{"AUTH_JWT_KEY_FILE": keys}, []string{"TIDEWIRE_AUTH_JWT_KEY_FILE", "TIDEWIRE_AUTH=jwt"}},
		{set{"AUTH_JWKS_URL": "https://a/b"}, []string{"TIDEWIRE_AUTH_JWKS_URL", "TIDEWIRE_AUTH=jwt"}},
		{set{"ANONYMOUS_SUB": "/prices/*"}, []string{"TIDEWIRE_ANONYMOUS_SUB", "TIDEWIRE_AUTH=jwt"}},
		{set{"AUTH_JWT_ISSUER": "https://idp.example.com"}, []string{"TIDEWIRE_AUTH_JWT_ISSUER", "idp.example.com", "TIDEWIRE_AUTH=jwt"}},
		{set{"AUTH": "none", "AUTH_JWT_AUDIENCE": "live"}, []string{"TIDEWIRE_AUTH_JWT_AUDIENCE", "live", "TIDEWIRE_AUTH=jwt"}},
		{set{"AUTH": "none", "AUTH_JWT_ALGORITHMS": "ES256"}, []string{"TIDEWIRE_AUTH_JWT_ALGORITHMS", "ES256", "TIDEWIRE_AUTH=jwt"}},
		{set{"AUTH": "jwt", "AUTH_JWT_SECRET": "planted-s3cret"}, []string{"TIDEWIRE_AUTH_JWT_SECRET", "14 bytes", "32"}},
		{set{"AUTH": "jwt", "AUTH_JWT_SECRET": longSecret, "AUTH_JWT_SECRET_2": "planted-s3cret"}, []string{"TIDEWIRE_AUTH_JWT_SECRET_2", "14 bytes", "32"}},
		{set{"AUTH_JWT_SECRET_2": longSecret}, []string{"TIDEWIRE_AUTH_JWT_SECRET_2", "TIDEWIRE_AUTH=jwt"}},
		{set{"AUTH": "jwt", "AUTH_JWT_SECRET_FILE": empty}, []string{"TIDEWIRE_AUTH_JWT_SECRET_FILE", "empty"}},
		{set{"AUTH": "jwt", "AUTH_JWT_SECRET": longSecret[:40], "AUTH_JWT_ALGORITHMS": "HS256,HS512"}, []string{"TIDEWIRE_AUTH_JWT_SECRET", "HS512", "64"}},
		{set{"AUTH": "jwt", "AUTH_JWT_SECRET": longSecret, "AUTH_JWT_ALGORITHMS": "none"}, []string{"TIDEWIRE_AUTH_JWT_ALGORITHMS", "none", "HS256"}},
		{set{"AUTH": "jwt", "AUTH_JWT_KEY_FILE": keys, "AUTH_JWT_ALGORITHMS": "HS256"}, []string{"TIDEWIRE_AUTH_JWT_ALGORITHMS", "HS256", "secret"}},
		{set{"AUTH": "jwt", "AUTH_JWT_KEY_FILE": keys, "AUTH_JWT_ALGORITHMS": "RS256"}, []string{"TIDEWIRE_AUTH_JWT_ALGORITHMS", "RS256", "no key"}},
		{set{"AUTH": "jwt", "AUTH_JWT_KEY_FILE": empty}, []string{"TIDEWIRE_AUTH_JWT_KEY_FILE", empty, "PEM"}},
		{set{"AUTH": "jwt", "AUTH_JWT_KEY_FILE": empty + ".none"}, []string{"TIDEWIRE_AUTH_JWT_KEY_FILE", "no such file"}},
		{set{"AUTH": "jwt", "AUTH_JWKS_URL": "http://idp.example.com/jwks?key=planted-s3cret"}, []string{"TIDEWIRE_AUTH_JWKS_URL", "idp.example.com", "https"}},
		{set{"AUTH": "jwt", "AUTH_JWKS_URL": "https://u:planted-s3cret@idp.example.com/jwks"}, []string{"TIDEWIRE_AUTH_JWKS_URL", "idp.example.com", "without user"}},
		{set{"AUTH": "jwt", "AUTH_JWT_SECRET": longSecret, "AUTH_JWT_LEEWAY": "1h"}, []string{"TIDEWIRE_AUTH_JWT_LEEWAY", "1h", "duration"}},
		{set{"AUTH": "jwt", "AUTH_JWT_SECRET": longSecret, "AUTH_MAX_LIFETIME": "-1s"}, []string{"TIDEWIRE_AUTH_MAX_LIFETIME", "-1s", "duration"}},
		{set{"AUTH": "jwt", "AUTH_JWT_SECRET": longSecret, "ANONYMOUS_SUB": "prices"}, []string{"TIDEWIRE_ANONYMOUS_SUB", "prices", "slash"}},
		{set{"AUTH": "jwt", "AUTH_JWT_SECRET": longSecret, "ANONYMOUS_PUB": "/chat/${sub}"}, []string{"TIDEWIRE_ANONYMOUS_PUB", "${sub}", "without a token"}},
		{set{"USER_SUB": "/a/${sub}"}, []string{"TIDEWIRE_USER_SUB", "TIDEWIRE_AUTH=jwt"}},
		{set{"AUTH": "jwt", "AUTH_JWT_SECRET": longSecret, "USER_PUB": "/a/*,/orders//*"}, []string{"TIDEWIRE_USER_PUB", "single quotes"}},
		{set{"AUTH": "jwt", "AUTH_JWKS_URL": "https://a/b", "AUTH_JWT_ISSUER": "i", "USER_SUB": "/a/${sub}"}, []string{"TIDEWIRE_AUTH_JWT_AUDIENCE", "other apps"}},
		{set{"AUTH": "jwt", "AUTH_JWKS_URL": "https://a/b", "AUTH_JWT_AUDIENCE": "a", "USER_PUB": "/a/${sub}"}, []string{"TIDEWIRE_AUTH_JWT_ISSUER", "other apps"}},
		{set{"AUTH": "jwt", "AUTH_JWT_SECRET": longSecret, "AUTH_JWT_AUDIENCE": "shop,*"}, []string{"TIDEWIRE_AUTH_JWT_AUDIENCE", "remove *"}},
		{set{"AUTH_WEBHOOK": "http://idp.example.com/ask?key=planted-s3cret"}, []string{"TIDEWIRE_AUTH_WEBHOOK", "idp.example.com", "https"}},
		{set{"AUTH_WEBHOOK_TOKEN": "planted-s3cret"}, []string{"TIDEWIRE_AUTH_WEBHOOK_TOKEN", "without TIDEWIRE_AUTH_WEBHOOK"}},
		{set{"AUTH_WEBHOOK": "https://a/b", "AUTH_WEBHOOK_TIMEOUT": "1h"}, []string{"TIDEWIRE_AUTH_WEBHOOK_TIMEOUT", "1h", "duration"}},
	})
	setEnv(t, set{"TIDEWIRE_NODE_ID": "n1", "TIDEWIRE_AUTH": "jwt", "TIDEWIRE_AUTH_JWT_SECRET": longSecret, "TIDEWIRE_AUTH_JWT_ALGORITHMS": "x,RS256"})
	if _, err := FromEnv(); err == nil || strings.Count(err.Error(), "\n") != 1 {
		t.Errorf("want two lines for two problems: %v", err)
	}
}

// A key set starts only with an issuer and an audience, whatever gives the permissions. Only * turns a check off.
func TestKeySetNeedsIssuerAndAudience(t *testing.T) {
	type set = map[string]string
	const issuer, audience = "TIDEWIRE_AUTH_JWT_ISSUER", "TIDEWIRE_AUTH_JWT_AUDIENCE"
	for name, more := range map[string]set{
		"the token's claim": nil,
		"every user":        {"TIDEWIRE_USER_SUB": "/prices/${sub}"},
		"a webhook":         {"TIDEWIRE_AUTH_WEBHOOK": "https://authz.example/ask"},
		"a secret too":      {"TIDEWIRE_AUTH_JWT_SECRET": longSecret},
	} {
		parse := func(iss, aud string) (Config, error) {
			all := set{"TIDEWIRE_AUTH": "jwt", "TIDEWIRE_AUTH_JWKS_URL": "https://idp.example/keys", issuer: iss, audience: aud}
			maps.Copy(all, more)
			setEnv(t, all)
			return FromEnv()
		}
		for _, tc := range []struct {
			iss, aud string
			named    []string
		}{
			{"", "", []string{issuer, audience}}, {"i", "", []string{audience}}, {"", "a", []string{issuer}},
			{"*", "", []string{audience}}, {" \r", `""`, []string{issuer, audience}}, {"i", " , ", []string{audience}},
		} {
			_, err := parse(tc.iss, tc.aud)
			var named []string
			for _, line := range parts(err) {
				variable, _, _ := strings.Cut(line.Error(), "=")
				named = append(named, variable)
			}
			if !slices.Equal(named, tc.named) {
				t.Errorf("%s, issuer %q, audience %q: want errors for %v, got %v", name, tc.iss, tc.aud, tc.named, err)
			}
		}
		for given, want := range map[[2]string]string{{"i", "a"}: "i [a]", {"*", "a"}: " [a]", {"i", "*"}: "i []", {"*", "*"}: " []"} {
			c, err := parse(given[0], given[1])
			if err != nil {
				t.Fatalf("%s, %q: %v", name, given, err)
			}
			if got := fmt.Sprint(c.Auth.Issuer, " ", c.Auth.Audience); got != want {
				t.Errorf("%s, %q: the verifier requires %q, want %q", name, given, got, want)
			}
		}
	}
}

// While a rolling upgrade adds *, the nodes must not report that their settings differ. Only nodes that refuse tokens
// with aud can tell * from no audience.
func TestAnyIssuerAndNoIssuerAreTheSameSharedSetting(t *testing.T) {
	digests := func(value string) map[string]string {
		setEnv(t, map[string]string{
			"TIDEWIRE_AUTH": "jwt", "TIDEWIRE_AUTH_JWT_SECRET": longSecret, "TIDEWIRE_AUTH_JWT_ISSUER": value, "TIDEWIRE_AUTH_JWT_AUDIENCE": value,
		})
		c, err := FromEnv()
		if err != nil {
			t.Fatal(err)
		}
		return c.Shared
	}
	unset, written := digests(""), digests("*")
	if unset[anyAudienceDigest] == written[anyAudienceDigest] {
		t.Error("a node that accepts every audience does not differ from one that accepts none")
	}
	delete(unset, anyAudienceDigest)
	delete(written, anyAudienceDigest)
	if !maps.Equal(unset, written) {
		t.Errorf("the digests are %v and %v", unset, written)
	}
}
