package config

import (
	"crypto"
	"errors"
	"os"
	"time"

	"github.com/tidewire/tidewire/cmd/internal/certs"
	"github.com/tidewire/tidewire/internal/reload"
	"github.com/tidewire/tidewire/internal/usertext"
	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/jwtauth"
	"github.com/tidewire/tidewire/wsedge/webhook"
)

// parseAuth reads who may do what. If settings for tokens are given but tokens are off, the node
// does not start: the person who set them believes that the topics are not open to everybody.
func (e *env) parseAuth(c *Config, p *problems) {
	switch e.Auth {
	case "jwt":
	case "none":
		for _, v := range []struct{ name, value string }{
			{"TIDEWIRE_AUTH_JWT_SECRET", e.maskedSecret("TIDEWIRE_AUTH_JWT_SECRET")}, {"TIDEWIRE_AUTH_JWT_SECRET_2", e.maskedSecret("TIDEWIRE_AUTH_JWT_SECRET_2")}, {"TIDEWIRE_AUTH_JWT_KEY_FILE", e.AuthJWTKeyFile}, {"TIDEWIRE_AUTH_JWKS_URL", e.AuthJWKSURL},
			{"TIDEWIRE_AUTH_JWT_ISSUER", e.AuthJWTIssuer}, {"TIDEWIRE_AUTH_JWT_AUDIENCE", e.AuthJWTAudience}, {"TIDEWIRE_AUTH_JWT_ALGORITHMS", e.AuthJWTAlgorithms},
			{"TIDEWIRE_ANONYMOUS_SUB", e.AnonymousSub}, {"TIDEWIRE_ANONYMOUS_PUB", e.AnonymousPub}, {"TIDEWIRE_USER_SUB", e.UserSub}, {"TIDEWIRE_USER_PUB", e.UserPub},
			{memberSub, e.MemberSub}, {memberPub, e.MemberPub},
		} {
			if v.value != "" {
				p.add(v.name, v.value, "clients need no token, so everything is open to everybody: set TIDEWIRE_AUTH=jwt too, or leave this out")
			}
		}
		return
	default:
		p.add("TIDEWIRE_AUTH", e.Auth, "want none or jwt")
		return
	}
	before := len(*p)
	cfg := &jwtauth.Config{
		Algorithms: usertext.List(e.AuthJWTAlgorithms), Issuer: e.AuthJWTIssuer, Audience: usertext.List(e.AuthJWTAudience), Claim: e.AuthJWTClaim,
		Leeway:      p.duration("TIDEWIRE_AUTH_JWT_LEEWAY", e.AuthJWTLeeway, 0, 10*time.Minute),
		MaxLifetime: p.duration("TIDEWIRE_AUTH_MAX_LIFETIME", e.AuthMaxLifetime, 0, 10*365*24*time.Hour),
		Log:         c.Log.With().Str("component", "auth").Logger(),
	}
	if key := e.secret("TIDEWIRE_AUTH_JWT_SECRET"); key.IsSet() {
		cfg.Secret = func() []byte { return []byte(key.Value()) }
	}
	if key := e.secret("TIDEWIRE_AUTH_JWT_SECRET_2"); key.IsSet() {
		cfg.SecondSecret = func() []byte { return []byte(key.Value()) }
		if n := len(key.Value()); n < jwtauth.MinSecret {
			p.add("TIDEWIRE_AUTH_JWT_SECRET_2", mask, "it has %d bytes: want at least %d, as for TIDEWIRE_AUTH_JWT_SECRET", n, jwtauth.MinSecret)
		}
	}
	e.parseKeyFile(cfg, p)
	if e.AuthJWKSURL != "" {
		var err error
		if cfg.JWKS, err = jwtauth.CheckAddress(e.AuthJWKSURL); err != nil {
			p.add("TIDEWIRE_AUTH_JWKS_URL", e.AuthJWKSURL, "%v", err)
		}
	}
	cfg.Roots = c.AuthRoots
	e.parseAnonymous(c, p)
	cfg.UserSub = parseUserRights("TIDEWIRE_USER_SUB", e.UserSub, cfg, p)
	cfg.UserPub = parseUserRights("TIDEWIRE_USER_PUB", e.UserPub, cfg, p)
	cfg.Rules = auth.NewRules(parseRules(memberSub, e.MemberSub, cfg, p), parseRules(memberPub, e.MemberPub, cfg, p))
	if len(*p) > before || cfg.Secret == nil && os.Getenv("TIDEWIRE_AUTH_JWT_SECRET"+fileSuffix) != "" {
		return // the problems have been reported, and missing keys would only repeat them
	}
	for _, err := range parts(cfg.Check()) {
		switch {
		case errors.Is(err, jwtauth.ErrSecret):
			p.add("TIDEWIRE_AUTH_JWT_SECRET", mask, "%v", err)
		case errors.Is(err, jwtauth.ErrAlgorithm):
			p.add("TIDEWIRE_AUTH_JWT_ALGORITHMS", e.AuthJWTAlgorithms, "%v", err)
		case errors.Is(err, jwtauth.ErrNoKeys):
			p.add("TIDEWIRE_AUTH", e.Auth, "want TIDEWIRE_AUTH_JWT_SECRET, TIDEWIRE_AUTH_JWT_KEY_FILE or TIDEWIRE_AUTH_JWKS_URL to verify tokens with")
		default:
			p.add("TIDEWIRE_AUTH", e.Auth, "%v", err)
		}
	}
	c.Auth = cfg
}

// parseAuthTLS reads which authorities to trust for the sources of keys and decisions.
func (e *env) parseAuthTLS(c *Config, p *problems) {
	if e.AuthTLSCA == "" {
		return
	}
	if e.AuthJWKSURL == "" && e.AuthWebhook == "" && e.KafkaOAuthTokenURL == "" && e.SchemaRegistry == "" {
		p.add("TIDEWIRE_AUTH_TLS_CA", e.AuthTLSCA, "it is for TIDEWIRE_AUTH_JWKS_URL, TIDEWIRE_AUTH_WEBHOOK, TIDEWIRE_KAFKA_OAUTH_TOKEN_URL and TIDEWIRE_SCHEMA_REGISTRY: set one of them too, or leave this out")
		return
	}
	cas, err := certs.LoadMoreCAs(e.AuthTLSCA, c.Log.With().Str("component", "auth").Logger())
	if err != nil {
		p.add("TIDEWIRE_AUTH_TLS_CA", e.AuthTLSCA, "want a file of PEM certificates: %v", err)
		return
	}
	c.AuthRoots = cas.Get
	c.Security.OAuth.Roots = cas.Get
}

// parseKeyFile reads the public keys and follows changes of their file. Keys that would prevent a
// start do not replace valid ones either.
func (e *env) parseKeyFile(cfg *jwtauth.Config, p *problems) {
	file := e.AuthJWTKeyFile
	if file == "" {
		return
	}
	keys, err := reload.New(reload.PEM(file), func(content [][]byte) ([]crypto.PublicKey, error) {
		keys, err := jwtauth.ParseKeys(content[0])
		if err != nil || cfg.Keys == nil { // at the start, parseAuth checks all settings together
			return keys, err
		}
		with := *cfg
		with.Keys = func() []crypto.PublicKey { return keys }
		return keys, with.Check()
	}, func(keys []crypto.PublicKey, err error) {
		if err != nil {
			cfg.Log.Error().Err(err).Str("file", file).Msg("cannot use the new public keys for tokens: the old ones stay in use")
			return
		}
		cfg.Log.Info().Str("file", file).Int("keys", len(keys)).Msg("loaded new public keys for tokens")
	})
	if err != nil {
		p.add("TIDEWIRE_AUTH_JWT_KEY_FILE", file, "want a PEM file of public keys: %v", err)
		return
	}
	cfg.Keys = keys.Get
}

func (e *env) parseAnonymous(c *Config, p *problems) {
	sub, pub := usertext.List(e.AnonymousSub), usertext.List(e.AnonymousPub)
	for _, v := range []struct {
		name, value string
		sub, pub    []string
	}{{"TIDEWIRE_ANONYMOUS_SUB", e.AnonymousSub, sub, nil}, {"TIDEWIRE_ANONYMOUS_PUB", e.AnonymousPub, nil, pub}} {
		if _, err := auth.ParseRights(v.sub, v.pub); err != nil {
			p.add(v.name, v.value, "want subjects and patterns such as /prices/*: %v", err)
		}
	}
	c.Anonymous, _ = auth.ParseRights(sub, pub) // the problems have been reported
}

// parseUserRights reads permissions that every valid token gets. With them a token needs no claim
// of ours, so a key set alone would let in the users of other apps.
func parseUserRights(name, value string, cfg *jwtauth.Config, p *problems) []string {
	templates := usertext.List(value)
	for _, text := range templates {
		if _, err := auth.CheckTemplate(text); err != nil {
			p.add(name, value, "want subjects and patterns such as /my-orders/${sub}/*: %q: %v", text, err)
			return nil
		}
	}
	if missing := uncheckedClaims(cfg); missing != "" && len(templates) > 0 {
		p.add(name, value, "tokens for other apps would get these permissions too, if the key set has their key: set %s", missing)
	}
	return templates
}

func (e *env) parseWebhook(c *Config, p *problems) {
	timeout := p.duration("TIDEWIRE_AUTH_WEBHOOK_TIMEOUT", e.AuthWebhookTimeout, 10*time.Millisecond, 10*time.Second)
	token := e.secret("TIDEWIRE_AUTH_WEBHOOK_TOKEN")
	if e.AuthWebhook == "" {
		if token.IsSet() {
			p.add("TIDEWIRE_AUTH_WEBHOOK_TOKEN", mask, "given without TIDEWIRE_AUTH_WEBHOOK")
		}
		return
	}
	u, err := jwtauth.CheckAddress(e.AuthWebhook)
	if err != nil {
		p.add("TIDEWIRE_AUTH_WEBHOOK", e.AuthWebhook, "%v", err)
		return
	}
	c.Webhook = &webhook.Config{URL: u, Timeout: timeout, Log: c.Log.With().Str("component", "auth").Logger()}
	if token.IsSet() {
		c.Webhook.Token = token.Value
	}
	c.Webhook.Roots = c.AuthRoots
	if c.Auth != nil {
		c.Auth.KeepClaims = true
	}
}

// maskedSecret returns the mask if the secret is set, and nothing if it is not.
func (e *env) maskedSecret(name string) string {
	if e.secret(name).IsSet() {
		return mask
	}
	return ""
}

// parts splits joined errors.
func parts(err error) []error {
	if joined, ok := err.(interface{ Unwrap() []error }); ok && err != nil {
		var all []error
		for _, e := range joined.Unwrap() {
			all = append(all, parts(e)...)
		}
		return all
	}
	if err == nil {
		return nil
	}
	return []error{err}
}
