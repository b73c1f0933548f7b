package main

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/tidewire/tidewire/internal/secret"
	"github.com/tidewire/tidewire/internal/userid"
	"github.com/tidewire/tidewire/internal/usertext"
	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/jwtauth"
)

const tokenSynopsis = `token -user NAME [flags]

Prints a token for trying things. It asks no node, and reads the nodes' own variables: it signs with
TIDEWIRE_AUTH_JWT_SECRET or the file in TIDEWIRE_AUTH_JWT_SECRET_FILE, and obeys TIDEWIRE_AUTH_JWT_ISSUER,
TIDEWIRE_AUTH_JWT_AUDIENCE, TIDEWIRE_AUTH_JWT_CLAIM, TIDEWIRE_AUTH_JWT_USER_CLAIM,
TIDEWIRE_AUTH_JWT_SECRET_ENCODING and TIDEWIRE_AUTH_JWT_ALGORITHMS.

  tidectl token -user anna -sub '/prices/*,/orders/${sub}/*' -pub '/chat/*'
  tidectl token -user anna -claim app_metadata.customer=42      for the claims in TIDEWIRE_USER_SUB
  export TIDECTL_TOKEN=$(tidectl token -user anna -sub '/prices/*')`

const (
	secretVariable    = "TIDEWIRE_AUTH_JWT_SECRET"
	encodingVariable  = "TIDEWIRE_AUTH_JWT_SECRET_ENCODING"
	userClaimVariable = "TIDEWIRE_AUTH_JWT_USER_CLAIM"
)

// userClaim returns the name of the claim that identifies a token's user.
func userClaim(e env) string { return or(e.get(userClaimVariable), userid.DefaultClaim) }

func runToken(args []string, e env) error {
	f := flags("token", tokenSynopsis, e)
	var sub, pub, more []string
	user := f.String("user", "", "the user's `name` (claim sub, or that of "+userClaimVariable+")")
	f.Func("sub", "`subjects` and patterns that the user may subscribe to, with commas", func(s string) error { sub = append(sub, usertext.List(s)...); return nil })
	f.Func("pub", "`subjects` and patterns that the user may publish to, with commas", func(s string) error { pub = append(pub, usertext.List(s)...); return nil })
	f.Func("claim", "another claim as `name=text`; dots nest it, unless the name is an address. May be repeated", func(s string) error { more = append(more, s); return nil })
	ttl := f.Duration("ttl", time.Hour, "how long the token is valid")
	rest, err := parse(f, args)
	switch {
	case err != nil:
		return err
	case len(rest) > 0:
		return fmt.Errorf("%w: token has only flags, not %q: name the user with -user, and put patterns in single quotes", errUsage, rest[0])
	case *user == "":
		return fmt.Errorf("%w: token needs -user", errUsage)
	case *ttl < time.Second:
		return fmt.Errorf("%w: -ttl must be at least 1s", errUsage)
	}
	now := time.Now()
	claims := jwt.MapClaims{"iat": now.Unix(), "exp": now.Add(*ttl).Unix(), "jti": rand.Text()}
	if issuer := e.get("TIDEWIRE_AUTH_JWT_ISSUER"); issuer != "" {
		claims["iss"] = issuer
	}
	if audience := usertext.List(e.get("TIDEWIRE_AUTH_JWT_AUDIENCE")); len(audience) > 0 {
		claims["aud"] = audience[0]
	}
	if len(sub)+len(pub) > 0 { // without the claim, a webhook decides
		claims[or(e.get("TIDEWIRE_AUTH_JWT_CLAIM"), "tidewire")] = struct {
			Sub []string `json:"sub,omitempty"`
			Pub []string `json:"pub,omitempty"`
		}{sub, pub}
	}
	if err := addClaim(claims, userClaim(e)+"="+*user); err != nil {
		return fmt.Errorf("%w: %s: %v", errUsage, userClaimVariable, err)
	}
	for _, text := range more {
		if err := addClaim(claims, text); err != nil {
			return fmt.Errorf("%w: -claim %q: %v", errUsage, text, err)
		}
		name, value, _ := strings.Cut(text, "=")
		if strings.IndexAny(value, "{[") == 0 && json.Valid([]byte(value)) {
			warn(e.err, "the claim %s is a text, although it looks like JSON: -claim makes no arrays, and objects only from names with dots", name)
		}
	}
	if err := checkPermissions(slices.Concat(sub, pub), claims); err != nil {
		return fmt.Errorf("%w: %v", errUsage, err)
	}
	method, key, err := signingKey(e)
	if err != nil {
		return fmt.Errorf("%w: %v", errUsage, err)
	}
	token, err := jwt.NewWithClaims(method, claims).SignedString(key)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(e.out, token)
	return err
}

// addClaim adds name=text to the claims.
func addClaim(claims map[string]any, text string) error {
	name, value, ok := strings.Cut(text, "=")
	path := strings.Split(name, ".")
	if strings.Contains(name, "://") {
		path = []string{name}
	}
	if !ok || slices.Contains(path, "") {
		return errors.New("want name=text, such as app_metadata.customer=42")
	}
	for i, step := range path {
		if claims[step] == nil && i == len(path)-1 {
			claims[step] = value
			return nil
		}
		if claims[step] == nil {
			claims[step] = map[string]any{}
		}
		if claims, ok = claims[step].(map[string]any); !ok {
			break
		}
	}
	return fmt.Errorf("the token has %s already", path[0])
}

// checkPermissions refuses permissions that a node would ignore, or that a shell has changed.
func checkPermissions(texts []string, claims map[string]any) error {
	for _, text := range texts {
		if _, err := auth.CheckTemplate(text); err != nil {
			return fmt.Errorf("%q: %w", text, err)
		}
		r, err := auth.NewRights([]string{text}, nil, claims)
		if err != nil {
			return err
		}
		if why, _ := r.Dropped(strings.Split(text, "/")[1]); why != "" {
			return fmt.Errorf("%q: %s: see -claim", text, why)
		}
	}
	return nil
}

// signingKey returns the nodes' secret, read as they read it, and an algorithm that they accept.
func signingKey(e env) (jwt.SigningMethod, []byte, error) {
	isBase64, err := secret.IsBase64(e.get(encodingVariable))
	if err != nil {
		return nil, nil, fmt.Errorf("%s: %w", encodingVariable, err)
	}
	key, file := e.get(secretVariable), e.get(secretVariable+"_FILE")
	if file != "" {
		if key != "" {
			return nil, nil, fmt.Errorf("set %s or %[1]s_FILE, not both", secretVariable)
		}
		s, err := secret.File{Path: file, Exact: true, Base64: isBase64}.Secret()
		if err != nil {
			return nil, nil, fmt.Errorf("%s_FILE: %w", secretVariable, err)
		}
		key = s.Value()
	} else if isBase64 && key != "" {
		key, err = secret.DecodeBase64(key)
		if err != nil {
			return nil, nil, fmt.Errorf("%s: %w: see %s", secretVariable, err, encodingVariable)
		}
	}
	if len(key) < jwtauth.MinSecret {
		return nil, nil, fmt.Errorf("set %s or %[1]s_FILE to the nodes' secret, of at least %d bytes. Tokens for a key set come only from its provider", secretVariable, jwtauth.MinSecret)
	}
	if odd := usertext.Suspicious(key); odd != "" && !isBase64 {
		fmt.Fprintf(e.err, "tidectl: the secret has %s, and is used with these characters: remove them if they are not part of it\n", odd)
	}
	accepted := usertext.List(e.get("TIDEWIRE_AUTH_JWT_ALGORITHMS"))
	for _, m := range []jwt.SigningMethod{jwt.SigningMethodHS256, jwt.SigningMethodHS384, jwt.SigningMethodHS512} {
		if len(accepted) == 0 || slices.Contains(accepted, m.Alg()) {
			return m, []byte(key), nil
		}
	}
	return nil, nil, fmt.Errorf("TIDEWIRE_AUTH_JWT_ALGORITHMS has none for %s: add HS256", secretVariable)
}
