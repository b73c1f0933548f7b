package main

import (
	"encoding/base64"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/testutil/tokentest"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/wsedge/jwtauth"
)

// A node accepts the token that tidectl makes with the same variables.
func TestTokenIsAccepted(t *testing.T) {
	key := `"` + strings.Repeat("k", 64) + `" ` // quotes and spaces belong to a secret
	file := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(file, []byte(key+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for name, vars := range map[string]map[string]string{
		"variable": {secretVariable: key},
		"file": {secretVariable + "_FILE": file, "TIDEWIRE_AUTH_JWT_ISSUER": "me", "TIDEWIRE_AUTH_JWT_AUDIENCE": "a,b",
			"TIDEWIRE_AUTH_JWT_CLAIM": "https://shop.example/live", "TIDEWIRE_AUTH_JWT_ALGORITHMS": "HS512"},
	} {
		t.Run(name, func(t *testing.T) {
			for _, v := range config.Variables() {
				t.Setenv(v.Name, "")
			}
			vars["TIDEWIRE_KAFKA_BROKERS"], vars["TIDEWIRE_KAFKA_TOPICS"], vars["TIDEWIRE_AUTH"] = "127.0.0.1:1", "orders", "jwt"
			vars["TIDEWIRE_USER_SUB"] = "/orders/${app.customer}/${app.shop}/*"
			for k, v := range vars {
				t.Setenv(k, v)
			}
			var out, errs strings.Builder
			args := strings.Fields("token -user anna -sub /a/*,/b/${sub} -sub /c -pub /chat -claim app.customer=42 -claim app.shop=s -ttl 48h")
			if code := run(t.Context(), args, env{out: &out, err: &errs, get: getenv}); code != exitOK {
				t.Fatal(code, errs.String())
			}
			if !strings.Contains(errs.String(), "the secret has") || strings.Contains(errs.String(), "kkkk") {
				t.Errorf("want a warning of the odd characters that does not show the secret: %q", errs.String())
			}
			cfg, err := config.FromEnv()
			if err != nil {
				t.Fatal(err)
			}
			v, err := jwtauth.New(*cfg.Auth)
			if err != nil {
				t.Fatal(err)
			}
			id, err := v.Authenticate(t.Context(), strings.TrimSpace(out.String()))
			if err != nil {
				t.Fatal(err)
			}
			sub, pub := id.Rights.Texts()
			if sub != "/a/*, /b/anna, /c, /orders/42/s/*" || pub != "/chat" || id.TokenID == "" || id.Expires.Sub(id.IssuedAt) != 48*time.Hour+cfg.Auth.Leeway {
				t.Errorf("may read %q and publish to %q: %+v", sub, pub, id)
			}
		})
	}
}

func TestTokenThatWouldNotWork(t *testing.T) {
	vars := map[string]string{secretVariable: strings.Repeat("k", 32)}
	for args, want := range map[string]string{
		"anna": "-user", "-sub /a": "needs -user", "-user a -ttl 0s": "-ttl", "-user a -sub orders": "slash", "-user a -sub /orders//*": "single quotes",
		"-user a -pub /o/${shop}": `"shop" is missing`, "-user a/b -sub /o/${sub}": "has a slash",
		"-user a -claim x": "name=text", "-user a -claim exp=1": "has exp already", "-user a -claim o=1 -claim o.id=2": "has o already", "-user a -claim o.id=2 -claim o=1": "has o already",
	} {
		r := startCmd(t, vars, nil, strings.Fields("token "+args)...)
		if r.wait(t, exitUsage); !strings.Contains(r.err.String(), want) || r.out.String() != "" {
			t.Errorf("%s: %s%s", args, r.out.String(), r.err.String())
		}
	}
	r := startCmd(t, nil, nil, "token", "-user", "a")
	if r.wait(t, exitUsage); !strings.Contains(r.err.String(), secretVariable) {
		t.Error(r.err.String())
	}
}

func TestTokenWithUserClaimAndBase64(t *testing.T) {
	key := []byte(strings.Repeat("\xfb", 31) + "\n")
	text, file := base64.StdEncoding.EncodeToString(key), filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(file, []byte(text+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for claim, vars := range map[string]map[string]string{
		"user_id": {secretVariable: text}, "user.id": {secretVariable + "_FILE": file}, "https://shop.example/id": {secretVariable: text},
	} {
		vars[userClaimVariable], vars[encodingVariable] = claim, "Base64"
		r := startCmd(t, vars, nil, "token", "-user", "42", "-sub", "/inbox/${"+claim+"}")
		r.wait(t, exitOK)
		v, err := jwtauth.New(jwtauth.Config{Secret: func() []byte { return key }, UserClaim: claim})
		if err != nil {
			t.Fatal(err)
		}
		id, err := v.Authenticate(t.Context(), strings.TrimSpace(r.out.String()))
		if err != nil || id.Subject != "42" || r.err.String() != "" {
			t.Errorf("%s: %+v, %v, %q", claim, id, err, r.err.String())
		}
	}
}

func TestRepliesOfAnIntegerUser(t *testing.T) {
	token := tokentest.HS256("key", tokentest.Claims{"sub": 7, "user_id": int64(9007199254740993)})
	for claim, want := range map[string]string{"sub": "/replies/7", "user_id": "/replies/9007199254740993", "uid": ""} {
		if got := repliesOf(token, claim); got != want {
			t.Errorf("%s: %q, want %q", claim, got, want)
		}
	}
}
