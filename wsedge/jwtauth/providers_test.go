package jwtauth

import (
	"context"
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/testutil/tokentest"
	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/subject"
)

// Tokens and key sets like those of large providers are accepted, with the settings in
// docs/authentication.md.
func TestTokensOfProviders(t *testing.T) {
	rights := claims{"sub": []string{"/orders/${sub}/*"}}
	asText := `{"sub":["/orders/${sub}/*"]}`
	var groups []string
	for i := range 200 { // instead of more groups, Entra ID sends a link
		groups = append(groups, fmt.Sprintf("%08x-aaaa-bbbb-cccc-0123456789ab", i))
	}
	bare := []string{"alg", "", "use", "sig"} // without alg, as Entra ID's
	for _, c := range []struct {
		name   string
		cfg    Config
		key    []string // more fields of its keys, and their values
		header claims
		token  claims
		user   string
	}{
		{"Cognito, access", Config{Issuer: "https://cognito-idp.eu-west-1.amazonaws.com/eu-west-1_x", Audience: []string{"3n4b5urk1ft4fl3mg5e62d9ado"}}, []string{"alg", "RS256", "use", "sig"}, nil, claims{
			"sub": "c1", "iss": "https://cognito-idp.eu-west-1.amazonaws.com/eu-west-1_x", "client_id": "3n4b5urk1ft4fl3mg5e62d9ado", "token_use": "access", "scope": "openid",
			"origin_jti": "o", "event_id": "e", "auth_time": in(0), "username": "c1", "cognito:groups": []string{"g"}, "tidewire": rights,
		}, "c1"},
		{"Cognito, id", Config{Audience: []string{"3n4b5urk1ft4fl3mg5e62d9ado"}}, []string{"alg", "RS256", "use", "sig"}, nil, claims{
			"sub": "c2", "aud": "3n4b5urk1ft4fl3mg5e62d9ado", "token_use": "id", "email_verified": true, "tidewire": asText,
		}, "c2"},
		{"Entra ID", Config{Issuer: "https://login.microsoftonline.com/t/v2.0", Audience: []string{"11111111-2222-3333-4444-555555555555"}}, bare, claims{"x5t": "x"}, claims{
			"sub": "e1", "iss": "https://login.microsoftonline.com/t/v2.0", "aud": "11111111-2222-3333-4444-555555555555", "azp": "a", "azpacr": "0", "aio": "x", "rh": "x", "uti": "x", "ver": "2.0",
			"tid": "t", "oid": "o", "nbf": in(0), "groups": groups, "roles": []string{"r"}, "scp": "live", "tidewire": asText,
		}, "e1"},
		{"Auth0", Config{Issuer: "https://x.eu.auth0.com/", Audience: []string{"https://live.example.com"}, Claim: "https://example.com/tidewire"}, []string{"alg", "RS256", "use", "sig"}, nil, claims{
			"sub": "auth0|6", "iss": "https://x.eu.auth0.com/", "aud": []string{"https://live.example.com", "https://x.eu.auth0.com/userinfo"}, "azp": "a", "scope": "openid", "gty": "password",
			"https://example.com/tidewire": rights,
		}, "auth0|6"},
		{"Keycloak", Config{Issuer: "https://id.example.com/realms/r", Audience: []string{"tidewire", "account"}}, []string{"alg", "RS256", "use", "sig"}, nil, claims{
			"sub": "k1", "iss": "https://id.example.com/realms/r", "aud": "account", "typ": "Bearer", "azp": "web", "sid": "s", "acr": "1", "allowed-origins": []string{"*"},
			"realm_access": claims{"roles": []string{"a"}}, "resource_access": claims{"account": claims{"roles": []string{"b"}}}, "tidewire": rights,
		}, "k1"},
		{"Okta", Config{Issuer: "https://x.okta.com/oauth2/default", Audience: []string{"api://default"}}, []string{"alg", "RS256", "use", "sig"}, nil, claims{
			"sub": "a@example.com", "iss": "https://x.okta.com/oauth2/default", "aud": "api://default", "ver": 1, "jti": "AT.x", "cid": "0oa", "uid": "00u", "scp": []string{"openid"}, "tidewire": asText,
		}, "a@example.com"},
		{"Firebase", Config{Issuer: "https://securetoken.google.com/p", Audience: []string{"p"}}, []string{"alg", "RS256", "use", "sig"}, nil, claims{
			"sub": "f1", "iss": "https://securetoken.google.com/p", "aud": "p", "auth_time": in(0), "user_id": "f1", "firebase": claims{"identities": claims{"email": []string{"a"}}, "sign_in_provider": "password"},
			"tidewire": rights,
		}, "f1"},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := newProvider(t)
			key := jwk(t, "k1", publicOf("RS"), c.key...)
			encrypting := jwk(t, "k2", publicOf("RS2"), "use", "enc", "alg", "RSA-OAEP") // as Keycloak's sets have
			p.answer(set(encrypting, key))
			cfg := c.cfg
			var err error
			if cfg.JWKS, err = CheckAddress(p.URL); err != nil {
				t.Fatal(err)
			}
			cfg.MaxLifetime = 720 * time.Hour
			v := newVerifier(t, cfg)
			ctx, cancel := context.WithCancel(t.Context())
			done := make(chan struct{})
			go func() { v.Run(ctx); close(done) }()
			defer func() { cancel(); <-done }()

			header := claims{"kid": "k1"}
			for name, value := range c.header {
				header[name] = value
			}
			c.token["iat"], c.token["exp"] = in(0), in(time.Hour)
			token := tokentest.Sign("RS256", keyring()["RS"], header, c.token)
			id, err := v.Authenticate(ctx, token)
			if err != nil {
				t.Fatalf("%d bytes: %v", len(token), err)
			}
			own, err := subject.Parse("/orders/" + c.user + "/7")
			if err != nil {
				t.Fatal(err)
			}
			if id.Subject != c.user || !id.Rights.MaySubscribe(own) {
				t.Errorf("%+v", id)
			}
			if _, there := c.token["aud"]; there {
				c.token["aud"] = "somebody else"
				c.token["client_id"] = c.cfg.Audience[0] // the client that requested the token is not its audience
			} else {
				c.token["client_id"] = "somebody else"
			}
			refusal(t, v, tokentest.Sign("RS256", keyring()["RS"], header, c.token), "audience")
		})
	}
}

// Rights that come as text are read like others, and refused like others.
func TestRightsAsText(t *testing.T) {
	v := newVerifier(t, Config{Secret: secretOf(secret)})
	for text, ok := range map[string]bool{`{"sub":["/a/*"],"pub":[]}`: true, `{}`: true, ``: false, `null`: false, `[]`: false, `/a/*`: false, `{"sub":"/a/*"}`: false, `{"sub":["/a/*"]} x`: false} {
		token := tokentest.Sign("HS256", []byte(secret), nil, claims{"sub": "alice", "tidewire": text})
		if ok {
			if _, err := v.Authenticate(context.Background(), token); err != nil {
				t.Errorf("%s: %v", text, err)
			}
			continue
		}
		refusal(t, v, token, "tidewire")
	}
}

// A token's `max` limits what its user may use, also if the claim is text. If it cannot be read,
// the token is refused: that must not count as no limit.
func TestQuotas(t *testing.T) {
	v := newVerifier(t, Config{Secret: secretOf(secret)})
	for max, want := range map[string]auth.Quota{
		`null`: {}, `{}`: {}, `{"later":"x"}`: {},
		`{"connections":5}`: {Connections: 5},
		`{"connections":5,"subscriptions":100,"bytes_per_second":65536,"publishes_per_second":1e1}`: {Connections: 5, Subscriptions: 100, Bytes: 65536, Publishes: 10},
	} {
		text := `{"sub":["/a/*"],"max":` + max + `}`
		for _, rights := range []any{text, json.RawMessage(text)} {
			id, err := v.Authenticate(context.Background(), tokentest.Sign("HS256", []byte(secret), nil, claims{"sub": "alice", "tidewire": rights}))
			if err != nil || id.Quota != want {
				t.Errorf("%s: %+v, %v", max, id, err)
			}
		}
	}
	for _, max := range []string{`5`, `[]`, `{"connections":0}`, `{"connections":-1}`, `{"subscriptions":1.5}`, `{"bytes_per_second":"64KiB"}`, `{"publishes_per_second":1e99}`, `{"connections":null}`} {
		refusal(t, v, tokentest.Sign("HS256", []byte(secret), nil, claims{"sub": "alice", "tidewire": json.RawMessage(`{"max":` + max + `}`)}), "max")
	}
}
