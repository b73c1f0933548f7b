package jwtauth

import (
	"encoding/base64"
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/internal/testutil/tokentest"
)

func TestUserOfAToken(t *testing.T) {
	const huge = "340282366920938463463374607431768211455"
	for _, c := range []struct {
		claim               string
		token               claims
		user, reads, refuse string
	}{
		{token: claims{"sub": json.Number(huge)}, user: huge, reads: "/inbox/" + huge},
		{token: claims{"sub": 0}, user: "0", reads: "/inbox/0"},
		{token: claims{"sub": -7}, user: "-7", reads: "/inbox/-7"},
		{token: claims{"user_id": 42}},
		{token: claims{"sub": nil}, refuse: "text or an integer"},
		{token: claims{"sub": json.Number("42.0")}, refuse: "text or an integer"},
		{token: claims{"sub": json.Number("1E3")}, refuse: "text or an integer"},
		{token: claims{"sub": json.Number(strings.Repeat("1", 257))}, refuse: "256 bytes"},
		{token: claims{"sub": 5550100, "phone": 5550100, "phone_verified": false}, refuse: "not verified"},
		{claim: "user_id", token: claims{"user_id": 42}, user: "42"},
		{claim: "user_id", token: claims{"user_id": "42", "sub": "anna"}, user: "42", reads: "/inbox/anna"},
		{claim: "user_id", token: claims{"user_id": 42, "sub": "a@b", "email": "a@b", "email_verified": false}, user: "42"},
		{claim: "sub.id", token: claims{"sub": claims{"id": 42}}, user: "42"},
		{claim: "https://shop.example/id", token: claims{"https://shop.example/id": 42}, user: "42"},
		{claim: "sub", token: claims{"user_id": 42}, refuse: "no user in the claim sub"},
		{claim: "user_id", token: claims{"sub": "planted"}, refuse: "TIDEWIRE_AUTH_JWT_USER_CLAIM"},
		{claim: "user_id", token: claims{"user_id": ""}, refuse: "no user"},
		{claim: "user.id", token: claims{"user": claims{"id": nil}}, refuse: "no user"},
		{claim: "user.id", token: claims{"user": claims{"id": []int{42}}}, refuse: "text or an integer"},
		{claim: "email", token: claims{"email": "planted", "email_verified": false}, refuse: "email is not verified"},
	} {
		v := newVerifier(t, Config{Secret: secretOf(secret), UserClaim: c.claim, UserSub: []string{"/inbox/${sub}"}})
		token := tokentest.HS256(secret, c.token)
		if c.refuse != "" {
			refusal(t, v, token, c.refuse)
			continue
		}
		id, err := v.Authenticate(t.Context(), token)
		if err != nil {
			t.Fatalf("%+v: %v", c, err)
		}
		if reads, _ := id.Rights.Texts(); id.Subject != c.user || reads != c.reads {
			t.Errorf("%+v: the user is %q, and may read %q", c, id.Subject, reads)
		}
	}
}

func TestDecodedSecretIsLoggedAndRefused(t *testing.T) {
	key := []byte(strings.Repeat("\xfb", 32))
	encoded := secretOf(base64.StdEncoding.EncodeToString(key))
	for _, cfg := range []Config{{Secret: encoded}, {Secret: secretOf(secret + "!"), SecondSecret: encoded}} {
		var log strings.Builder
		cfg.Log = zerolog.New(&log)
		v := newVerifier(t, cfg)
		refusal(t, v, tokentest.HS256("another key", claims{}), "signature")
		if log.Len() > 0 {
			t.Errorf("the setting would not help, but: %s", &log)
		}
		for range 3 {
			refusal(t, v, tokentest.HS256(key, claims{}), "signature")
		}
		if strings.Count(log.String(), "TIDEWIRE_AUTH_JWT_SECRET_ENCODING=base64") != 1 {
			t.Errorf("want one line with the setting: %s", &log)
		}
	}
}

// The issuer has dropped the incomplete last group of the secret, which the node has as text or has decoded.
func TestTruncatedSecretIsLoggedAndRefused(t *testing.T) {
	key := strings.Repeat("\xfb", 33)
	encoded := base64.StdEncoding.EncodeToString([]byte(key))
	for _, ofNode := range []string{encoded + "Q", encoded + "QQ", encoded + "QUE", key + "A", key + "AA"} {
		var log strings.Builder
		v := newVerifier(t, Config{Secret: secretOf(ofNode), Log: zerolog.New(&log)})
		refusal(t, v, tokentest.HS256(key, claims{}), "signature")
		if !strings.Contains(log.String(), "multiple of four") {
			t.Errorf("%q: the log has %q", ofNode, &log)
		}
	}
}

// A name with dots has several readings, and the path says which one the node took.
func TestPathOfTheUserClaim(t *testing.T) {
	for _, c := range []struct {
		claim string
		token claims
		want  []string
	}{
		{"", claims{"sub": "anna", "id": "anna"}, []string{"sub"}},
		{"", claims{"id": "anna"}, nil},
		{"", claims{"sub": ""}, nil},
		{"uid", claims{"sub": "7", "uid": 7}, []string{"uid"}},
		{"user.id", claims{"user": claims{"id": 7}}, []string{"user", "id"}},
		{"user.id", claims{"user": claims{"id": 7}, "user.id": 7}, []string{"user.id"}},
		{"https://a.example/u.id", claims{"https://a.example/u": claims{"id": 7}}, []string{"https://a.example/u", "id"}},
	} {
		v := newVerifier(t, Config{Secret: secretOf(secret), UserClaim: c.claim})
		id, err := v.Authenticate(t.Context(), tokentest.HS256(secret, c.token))
		if err != nil || !slices.Equal(id.UserClaim, c.want) {
			t.Errorf("%+v: %+v, %v", c, id, err)
		}
	}
}
