package jwtauth

import (
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/tidewire/tidewire/internal/testutil/leaktest"
	"github.com/tidewire/tidewire/internal/testutil/tokentest"
	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/subject"
)

func TestMain(m *testing.M) { leaktest.Main(m) }

const secret = "0123456789012345678901234567890123456789012345678901234567890123"

func secretOf(s string) func() []byte { return func() []byte { return []byte(s) } }

// keyring has one private key of each kind, made once.
var keyring = sync.OnceValue(func() map[string]crypto.Signer {
	keys := map[string]crypto.Signer{}
	var err error
	for name, curve := range map[string]elliptic.Curve{"ES256": elliptic.P256(), "ES384": elliptic.P384(), "ES512": elliptic.P521()} {
		if keys[name], err = ecdsa.GenerateKey(curve, rand.Reader); err != nil {
			panic(err)
		}
	}
	for _, name := range []string{"RS", "RS2"} {
		if keys[name], err = rsa.GenerateKey(rand.Reader, 2048); err != nil {
			panic(err)
		}
	}
	if _, keys["EdDSA"], err = ed25519.GenerateKey(rand.Reader); err != nil {
		panic(err)
	}
	return keys
})

func keyFor(alg string) crypto.Signer {
	if f := family(alg); f == "RS" || f == "PS" {
		return keyring()["RS"]
	}
	return keyring()[alg]
}

type claims = map[string]any

func in(d time.Duration) int64 { return time.Now().Add(d).Unix() }

func newVerifier(t testing.TB, cfg Config) *Verifier {
	t.Helper()
	if cfg.Claim == "" {
		cfg.Claim = "tidewire"
	}
	v, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return v
}

func publicKeys(names ...string) func() []crypto.PublicKey {
	var keys []crypto.PublicKey
	for _, n := range names {
		keys = append(keys, keyring()[n].Public())
	}
	return func() []crypto.PublicKey { return keys }
}

// refusal fails unless a token is refused for good, with an error that has a word in it and no part
// of the token.
func refusal(t *testing.T, v *Verifier, token, word string) {
	t.Helper()
	id, err := v.Authenticate(context.Background(), token)
	var r *auth.RefusedError
	if id != nil || !errors.As(err, &r) || !strings.Contains(r.Message, word) {
		t.Errorf("want a refusal with %q, got %+v, %v", word, id, err)
		return
	}
	for part := range strings.SplitSeq(token, ".") {
		if len(part) > 8 && strings.Contains(err.Error(), part) || strings.Contains(err.Error(), "planted") {
			t.Errorf("the error holds a part of the token: %v", err)
		}
	}
}

// Every algorithm works with the key that it is for, and with no other.
func TestAlgorithms(t *testing.T) {
	body := claims{"sub": "alice", "exp": in(time.Hour)}
	for _, alg := range Algorithms {
		cfg := Config{MaxLifetime: 2 * time.Hour}
		var key any = []byte(secret)
		if family(alg) == hmacFamily {
			cfg.Secret = secretOf(secret)
		} else {
			key = keyFor(alg)
			cfg.Keys = func() []crypto.PublicKey { return []crypto.PublicKey{keyFor(alg).Public()} }
		}
		v := newVerifier(t, cfg)
		id, err := v.Authenticate(context.Background(), tokentest.Sign(alg, key, nil, body))
		if err != nil || id.Subject != "alice" {
			t.Errorf("%s: %+v, %v", alg, id, err)
		}
		// A key of the same kind that is not ours.
		var foreign any = []byte(strings.Repeat("x", 64))
		switch family(alg) {
		case "RS", "PS":
			foreign = keyring()["RS2"]
		case "ES":
			k, err := ecdsa.GenerateKey(keyFor(alg).Public().(*ecdsa.PublicKey).Curve, rand.Reader)
			if err != nil {
				t.Fatal(err)
			}
			foreign = k
		case "EdDSA":
			_, foreign, _ = ed25519.GenerateKey(rand.Reader)
		}
		refusal(t, v, tokentest.Sign(alg, foreign, nil, body), "signature")
		// Every other algorithm, signed as it should be.
		for _, other := range Algorithms {
			if family(other) == family(alg) || family(other)+family(alg) == "RSPS" || family(other)+family(alg) == "PSRS" {
				continue
			}
			var k any = []byte(secret)
			if family(other) != hmacFamily {
				k = keyFor(other)
			}
			refusal(t, v, tokentest.Sign(other, k, nil, body), "algorithm")
		}
	}
}

// The classic attacks fail: a token without a signature, and one that uses the public key, in any
// encoding, as the secret of HMAC, also if HMAC is allowed with a secret of its own.
func TestAlgorithmConfusion(t *testing.T) {
	body := claims{"sub": "planted", "exp": in(time.Hour), "tidewire": claims{"sub": []string{"/one/*"}}}
	rsaKey := keyring()["RS"].Public().(*rsa.PublicKey)
	der, err := x509.MarshalPKIXPublicKey(rsaKey)
	if err != nil {
		t.Fatal(err)
	}
	pkcs1 := x509.MarshalPKCS1PublicKey(rsaKey)
	var secrets [][]byte
	for _, block := range []*pem.Block{{Type: "PUBLIC KEY", Bytes: der}, {Type: "RSA PUBLIC KEY", Bytes: pkcs1}} {
		text := pem.EncodeToMemory(block)
		secrets = append(secrets, text, []byte(strings.TrimSpace(string(text))), block.Bytes)
	}
	secrets = append(secrets, rsaKey.N.Bytes(), []byte{})
	for name, cfg := range map[string]Config{
		"keys":            {Keys: publicKeys("RS", "ES256", "EdDSA")},
		"keys and secret": {Keys: publicKeys("RS", "ES256", "EdDSA"), Secret: secretOf(secret)},
		"secret":          {Secret: secretOf(secret)},
	} {
		t.Run(name, func(t *testing.T) {
			v := newVerifier(t, cfg)
			for _, alg := range []string{"HS256", "HS384", "HS512"} {
				for _, s := range secrets {
					refusal(t, v, tokentest.Sign(alg, s, nil, body), "")
				}
			}
			none := tokentest.Sign("none", jwt.UnsafeAllowNoneSignatureType, nil, body)
			refusal(t, v, none, "algorithm")
			good := tokentest.Sign("RS256", keyring()["RS"], nil, body)
			payload := strings.Split(good, ".")[1]
			for _, header := range []string{
				`{"alg":"none"}`, `{"alg":"None"}`, `{"alg":"NONE","typ":"JWT"}`, `{"alg":""}`, `{}`, `{"alg":null}`, `{"alg":["RS256"]}`,
				`{"alg":"HS256","alg":"none"}`, `{"alg":"planted"}`,
			} {
				for _, signature := range []string{"", strings.Split(good, ".")[2]} {
					refusal(t, v, base64.RawURLEncoding.EncodeToString([]byte(header))+"."+payload+"."+signature, "")
				}
			}
		})
	}
	// A token that has its own key, or a link to one, or a header that must be understood.
	evil := keyring()["RS2"]
	n := base64.RawURLEncoding.EncodeToString(evil.Public().(*rsa.PublicKey).N.Bytes())
	v := newVerifier(t, Config{Keys: publicKeys("RS")})
	refusal(t, v, tokentest.Sign("RS256", evil, claims{"jwk": claims{"kty": "RSA", "n": n, "e": "AQAB"}}, body), "signature")
	refusal(t, v, tokentest.Sign("RS256", evil, claims{"jku": "http://127.0.0.1:1/", "x5u": "http://127.0.0.1:1/", "kid": "../../dev/null"}, body), "signature")
	refusal(t, v, tokentest.Sign("RS256", keyring()["RS"], claims{"crit": []string{"exp"}}, body), "crit")
}

func TestClaims(t *testing.T) {
	cfg := Config{
		Secret: secretOf(secret), Issuer: "https://idp.example", Audience: []string{"edge", "other"}, Leeway: 30 * time.Second,
		MaxLifetime: time.Hour, KeepClaims: true,
	}
	v := newVerifier(t, cfg)
	good := func() claims {
		return claims{
			"iss": "https://idp.example", "aud": []string{"x", "edge"}, "exp": in(time.Minute), "iat": in(-time.Minute), "sub": "alice", "jti": "j1",
			"tenant": json.Number("42"), "tidewire": claims{"sub": []string{"/orders/${sub}/*", "/t/${tenant}", "no subject"}, "pub": []string{"/chat/*"}},
		}
	}
	body := good()
	id, err := v.Authenticate(context.Background(), tokentest.Sign("HS256", []byte(secret), nil, body))
	if err != nil {
		t.Fatal(err)
	}
	may := func(text string) bool {
		s, err := subject.Parse(text)
		if err != nil {
			t.Fatal(err)
		}
		return id.Rights.MaySubscribe(s)
	}
	if id.Subject != "alice" || id.TokenID != "j1" || id.NoRightsClaim || !may("/orders/alice/7") || !may("/t/42") || may("/orders/bob/7") || may("/chat/x") {
		t.Errorf("%+v", id)
	}
	if id.IssuedAt.Unix() != body["iat"] || id.Expires.Add(-cfg.Leeway).Unix() != body["exp"] {
		t.Errorf("issued %v, expires %v", id.IssuedAt, id.Expires)
	}
	if !strings.Contains(string(id.Claims), `"tenant":42`) {
		t.Errorf("claims: %s", id.Claims)
	}
	with := func(name string, value any) claims {
		c := good()
		if c[name] = value; value == nil {
			delete(c, name)
		}
		return c
	}
	for _, c := range []struct {
		name  string
		value any
		word  string // in the error; empty: the token is accepted
	}{
		{"exp", in(-time.Minute), "expired"},
		{"exp", in(-2 * time.Second), ""}, // within the leeway
		{"exp", in(2 * time.Hour), "TIDEWIRE_AUTH_MAX_LIFETIME"},
		{"exp", json.Number("1e300"), ""}, // see below
		{"exp", nil, "exp"},
		{"exp", "planted", ""},
		{"exp", 0, "expired"},
		{"exp", -1, "expired"},
		{"nbf", in(time.Minute), "not valid yet"},
		{"nbf", in(2 * time.Second), ""},
		{"iat", in(time.Minute), "not valid yet"},
		{"iat", nil, ""},
		{"iat", in(-58 * time.Minute), ""},                           // it lives for 59
		{"iat", in(-60 * time.Minute), "TIDEWIRE_AUTH_MAX_LIFETIME"}, // 61, of which it has one left
		{"iat", 0, "TIDEWIRE_AUTH_MAX_LIFETIME"},
		{"iss", "https://evil.example", "issuer"},
		{"iss", nil, "claim"},
		{"aud", "edge", ""},
		{"aud", []string{"planted"}, "audience"},
		{"aud", nil, "claim"},
		{"sub", nil, ""},
		{"sub", 42, ""},
		{"sub", 42.5, "sub"},
		{"sub", strings.Repeat("planted", 100), "sub"},
		{"sub", "a\ufffdb", "sub"},
		{"jti", 42, "jti"},
		{"tidewire", nil, ""},
		{"tidewire", claims{}, ""},
		{"tidewire", claims{"sub": nil}, ""},
		{"tidewire", "planted", "tidewire"},
		{"tidewire", claims{"sub": "/planted/*"}, "tidewire"},
		{"tidewire", claims{"pub": []any{1}}, "tidewire"},
		{"tidewire", []any{"/planted/*"}, "tidewire"},
	} {
		token := tokentest.Sign("HS256", []byte(secret), nil, with(c.name, c.value))
		if c.name == "exp" && (c.value == json.Number("1e300") || c.value == "planted") {
			refusal(t, v, token, "") // whatever the reason
			continue
		}
		if c.word != "" {
			refusal(t, v, token, c.word)
		} else if _, err := v.Authenticate(context.Background(), token); err != nil {
			t.Errorf("%s = %v: %v", c.name, c.value, err)
		}
	}
	quiet, err := v.Authenticate(context.Background(), tokentest.Sign("HS256", []byte(secret), nil, with("tidewire", nil)))
	if err != nil || !quiet.NoRightsClaim || !quiet.Rights.Empty() {
		t.Errorf("%+v, %v", quiet, err)
	}
	// Without MaxLifetime, a token may be valid for ever.
	cfg.MaxLifetime = 0
	v = newVerifier(t, cfg)
	for _, exp := range []any{nil, in(200 * 365 * 24 * time.Hour)} {
		if id, err := v.Authenticate(context.Background(), tokentest.Sign("HS256", []byte(secret), nil, with("exp", exp))); err != nil || id.Expires.IsZero() != (exp == nil) {
			t.Errorf("%+v, %v", id, err)
		}
	}
}

// A text that is not a valid token is refused.
func TestGarbage(t *testing.T) {
	v := newVerifier(t, Config{Secret: secretOf(secret)})
	good := tokentest.Sign("HS256", []byte(secret), nil, claims{"sub": "alice"})
	if _, err := v.Authenticate(context.Background(), good); err != nil {
		t.Fatal(err)
	}
	parts := strings.Split(good, ".")
	for _, token := range []string{
		"", ".", "..", "...", "planted", parts[0], parts[0] + "." + parts[1], parts[0] + "." + parts[1] + ".", good + ".", good + "." + parts[2],
		good + "=", " " + good, good + "\n", "Bearer " + good, "." + parts[1] + "." + parts[2], parts[0] + ".." + parts[2],
		parts[0] + "." + base64.RawURLEncoding.EncodeToString([]byte(`{"sub":"planted"}`)) + "." + parts[2],
		strings.Repeat("a", maxToken+1), strings.Repeat(".", maxToken), good[:len(good)-1] + "\x00",
	} {
		refusal(t, v, token, "")
	}
	big := tokentest.Sign("HS256", []byte(secret), nil, claims{"sub": "alice", "x": strings.Repeat("x", maxToken)})
	refusal(t, v, big, "16384")
	// A payload that is not UTF-8, signed as it should be.
	signing := parts[0] + "." + base64.RawURLEncoding.EncodeToString([]byte("{\"sub\":\"a\xff\"}"))
	sig, err := jwt.SigningMethodHS256.Sign(signing, []byte(secret))
	if err != nil {
		t.Fatal(err)
	}
	refusal(t, v, signing+"."+base64.RawURLEncoding.EncodeToString(sig), "UTF-8")
}

// A secret that is replaced while the server runs counts from the next token on.
func TestSecretIsReplaced(t *testing.T) {
	now := secret
	v := newVerifier(t, Config{Secret: func() []byte { return []byte(now) }})
	old := tokentest.Sign("HS256", []byte(secret), nil, claims{"sub": "alice"})
	if _, err := v.Authenticate(context.Background(), old); err != nil {
		t.Fatal(err)
	}
	now = strings.Repeat("n", 64)
	refusal(t, v, old, "signature")
	now = "short"
	refusal(t, v, tokentest.Sign("HS256", []byte(now), nil, claims{"sub": "alice"}), "algorithm")
}

// A secret is replaced by another, of any length. While both are configured, tokens with either are
// accepted.
func TestTwoSecrets(t *testing.T) {
	first, second := secret[:32], secret[:32]
	v := newVerifier(t, Config{Secret: func() []byte { return []byte(first) }, SecondSecret: func() []byte { return []byte(second) }})
	taken := func(alg, key string) {
		t.Helper()
		if _, err := v.Authenticate(context.Background(), tokentest.Sign(alg, []byte(key), nil, claims{"sub": "alice"})); err != nil {
			t.Error(err)
		}
	}
	young := strings.Repeat("n", 64)
	taken("HS256", secret[:32])
	refusal(t, v, tokentest.Sign("HS512", []byte(young), nil, claims{"sub": "alice"}), "algorithm")
	second = young
	taken("HS256", secret[:32])
	taken("HS256", young)
	taken("HS512", young)
	first = young
	taken("HS512", young)
	refusal(t, v, tokentest.Sign("HS256", []byte(secret[:32]), nil, claims{"sub": "alice"}), "signature")
}

// Public keys can be replaced while the server runs, also by keys of another kind.
func TestPublicKeysAreReplaced(t *testing.T) {
	now := publicKeys("RS")
	v := newVerifier(t, Config{Keys: func() []crypto.PublicKey { return now() }})
	old, young := tokentest.Sign("RS256", keyring()["RS"], nil, claims{"sub": "alice"}), tokentest.Sign("ES256", keyring()["ES256"], nil, claims{"sub": "alice"})
	refusal(t, v, young, "algorithm")
	for _, names := range [][]string{{"RS", "ES256"}, {"ES256"}} {
		now = publicKeys(names...)
		if _, err := v.Authenticate(context.Background(), young); err != nil {
			t.Errorf("%v: %v", names, err)
		}
	}
	refusal(t, v, old, "algorithm")
}

func TestWrongConfig(t *testing.T) {
	for _, c := range []struct {
		cfg  Config
		want error
	}{
		{Config{}, ErrNoKeys},
		{Config{Secret: secretOf("short")}, ErrSecret},
		{Config{Secret: secretOf("")}, ErrSecret},
		{Config{Secret: secretOf(secret[:40]), Algorithms: []string{"HS384"}}, ErrSecret},
		{Config{Secret: secretOf(secret), Algorithms: []string{"none"}}, ErrAlgorithm},
		{Config{Secret: secretOf(secret), Algorithms: []string{"hs256"}}, ErrAlgorithm},
		{Config{Secret: secretOf(secret), Algorithms: []string{"RS256"}}, ErrAlgorithm},
		{Config{Keys: publicKeys("RS"), Algorithms: []string{"HS256"}}, ErrAlgorithm},
		{Config{Keys: publicKeys("RS"), Algorithms: []string{"ES256"}}, ErrAlgorithm},
		{Config{Keys: publicKeys("ES256"), Algorithms: []string{"ES384"}}, ErrAlgorithm},
		{Config{Keys: publicKeys("ES384"), Algorithms: []string{"ES256"}}, ErrAlgorithm},
	} {
		if _, err := New(c.cfg); !errors.Is(err, c.want) || strings.Contains(err.Error(), secret[:20]) {
			t.Errorf("%+v: %v", c.cfg.Algorithms, err)
		}
	}
	v := newVerifier(t, Config{Secret: secretOf(secret[:40]), Keys: publicKeys("RS", "ES256")})
	if got := fmt.Sprint(v.cfg.accepted()); got != "[HS256 RS256 RS384 RS512 PS256 PS384 PS512 ES256]" {
		t.Errorf("algorithms: %s", got)
	}
}

func TestParseKeys(t *testing.T) {
	var file []byte
	for _, name := range []string{"RS", "ES256", "EdDSA"} {
		der, err := x509.MarshalPKIXPublicKey(keyring()[name].Public())
		if err != nil {
			t.Fatal(err)
		}
		file = append(file, pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der})...)
	}
	keys, err := ParseKeys(append([]byte("# three keys\n"), file...))
	if err != nil || len(keys) != 3 {
		t.Errorf("%d keys, %v", len(keys), err)
	}
	private, err := x509.MarshalPKCS8PrivateKey(keyring()["ES256"])
	if err != nil {
		t.Fatal(err)
	}
	weak, err := rsa.GenerateKey(rand.Reader, 1024)
	if err != nil {
		t.Fatal(err)
	}
	weakDER, err := x509.MarshalPKIXPublicKey(weak.Public())
	if err != nil {
		t.Fatal(err)
	}
	for word, file := range map[string][]byte{
		"no PEM":       []byte("planted"),
		"private":      pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private}),
		"not a public": pem.EncodeToMemory(&pem.Block{Type: "X", Bytes: private}),
		"cannot parse": pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: []byte("x")}),
		"2048":         pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: weakDER}),
		"more than ":   []byte(strings.Repeat(string(file), 11)),
	} {
		if _, err := ParseKeys(file); err == nil || !strings.Contains(err.Error(), word) {
			t.Errorf("want %q, got %v", word, err)
		}
	}
}

// Whatever a client sends, only the token that was signed with our key is accepted, and all others
// are refused.
func FuzzToken(f *testing.F) {
	v := newVerifier(f, Config{Secret: secretOf(secret), Keys: publicKeys("ES256", "EdDSA")})
	good := tokentest.Sign("HS256", []byte(secret), nil, claims{"sub": "alice"})
	f.Add(good)
	f.Add(tokentest.Sign("RS256", keyring()["RS"], nil, claims{"sub": "alice"}))
	f.Add(tokentest.Sign("none", jwt.UnsafeAllowNoneSignatureType, nil, claims{"exp": 1}))
	f.Fuzz(func(t *testing.T, token string) {
		id, err := v.Authenticate(context.Background(), token)
		if err == nil && token != good {
			t.Fatalf("%q was accepted as %+v", token, id)
		}
		var r *auth.RefusedError
		if err != nil && !errors.As(err, &r) {
			t.Fatalf("%v", err)
		}
	})
}
