package config

import (
	"crypto"
	"errors"
	"net"
	"os"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/internal/reload"
	"github.com/tidewire/tidewire/internal/secret"
	"github.com/tidewire/tidewire/replication"
	"github.com/tidewire/tidewire/server/certs"
	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/jwtauth"
	"github.com/tidewire/tidewire/wsedge/webhook"
)

// parseAuth reads who may do what. If settings for tokens are given but tokens are off, the node
// does not start: the person who set them believes that the topics are not open to everybody.
func (e *env) parseAuth(c *Config, p *problems) {
	var ok bool
	if c.IsLocalContainer, ok = onOff(e.LocalContainer.value); !ok {
		p.refuse(e.LocalContainer, "want true or false")
	}
	switch e.Auth.value {
	case "jwt":
	case "none", "":
		c.IsOpen = e.Auth.isSet()
		before := len(*p)
		for _, s := range []setting{
			e.masked(e.AuthJWTSecret), e.masked(e.AuthJWTSecret2), e.AuthJWTKeyFile, e.AuthJWKSURL, e.AuthJWTIssuer, e.AuthJWTAudience, e.AuthJWTAlgorithms,
			e.AuthJWTUserClaim, e.AnonymousSub, e.AnonymousPub, e.UserSub, e.UserPub, e.MemberSub, e.MemberPub,
		} {
			if s.isSet() {
				p.refuse(s, "clients need no token, so everything is open to everybody: set TIDEWIRE_AUTH=jwt too, or leave this out")
			}
		}
		// A container must listen beyond loopback, and cannot see the address on which its port is published.
		if len(*p) == before && !c.IsLocalContainer {
			e.checkLogin(p)
		}
		return
	default:
		p.refuse(e.Auth, "want none or jwt")
		return
	}
	before := len(*p)
	cfg := &jwtauth.Config{
		Algorithms: e.AuthJWTAlgorithms.list(), Claim: e.AuthJWTClaim.value,
		UserClaim:   e.AuthJWTUserClaim.value,
		Leeway:      p.duration(e.AuthJWTLeeway),
		MaxLifetime: p.duration(e.AuthMaxLifetime),
		Log:         c.Log.With().Str("component", "auth").Logger(),
	}
	if strings.ContainsAny(cfg.UserClaim, "{}[],") || strings.HasPrefix(cfg.UserClaim, "$.") {
		p.refuse(e.AuthJWTUserClaim, "want only the name of one claim, such as user_id or user.id")
	}
	if _, err := secret.IsBase64(e.AuthJWTEncoding.value); err != nil {
		p.refuse(e.AuthJWTEncoding, "%v", err)
	}
	if key := e.secret(e.AuthJWTSecret); key.IsSet() {
		cfg.Secret = func() []byte { return []byte(key.Value()) }
	}
	if key := e.secret(e.AuthJWTSecret2); key.IsSet() {
		cfg.SecondSecret = func() []byte { return []byte(key.Value()) }
		if n := len(key.Value()); n < jwtauth.MinSecret {
			p.add(e.AuthJWTSecret2.name, mask, "it has %d bytes: want at least %d, as for TIDEWIRE_AUTH_JWT_SECRET%s", n, jwtauth.MinSecret, e.decodingNote(e.AuthJWTSecret2.name))
		}
	}
	e.parseKeyFile(cfg, p)
	if e.AuthJWKSURL.isSet() {
		var err error
		if cfg.JWKS, err = jwtauth.CheckAddress(e.AuthJWKSURL.value); err != nil {
			p.refuse(e.AuthJWKSURL, "%v", err)
		}
	}
	e.parseIssuerAndAudience(cfg, p)
	cfg.Roots = c.AuthRoots
	e.parseAnonymous(c, p)
	cfg.UserSub = parseUserRights(e.UserSub, p)
	cfg.UserPub = parseUserRights(e.UserPub, p)
	cfg.Rules = auth.NewRules(parseRules(e.MemberSub, cfg, p), parseRules(e.MemberPub, cfg, p))
	if len(*p) > before || cfg.Secret == nil && (e.AuthJWTSecret.isSet() || os.Getenv(e.AuthJWTSecret.name+fileSuffix) != "") {
		return // the problems have been reported, and missing keys would only repeat them
	}
	for _, err := range parts(cfg.Check()) {
		switch {
		case errors.Is(err, jwtauth.ErrSecret):
			p.add(e.AuthJWTSecret.name, mask, "%v%s", err, e.decodingNote(e.AuthJWTSecret.name))
		case errors.Is(err, jwtauth.ErrAlgorithm):
			p.refuse(e.AuthJWTAlgorithms, "%v", err)
		case errors.Is(err, jwtauth.ErrNoKeys):
			p.refuse(e.Auth, "want TIDEWIRE_AUTH_JWT_SECRET, TIDEWIRE_AUTH_JWT_KEY_FILE or TIDEWIRE_AUTH_JWKS_URL to verify tokens with")
		default:
			p.refuse(e.Auth, "%v", err)
		}
	}
	c.Auth = cfg
}

// anyValue is the issuer or audience with which an operator chooses not to check that claim.
const anyValue = "*"

// parseIssuerAndAudience reads whose tokens the node accepts. A key set needs both settings: Firebase signs for all
// its customers with the same keys, and most providers do for all apps of one customer.
func (e *env) parseIssuerAndAudience(cfg *jwtauth.Config, p *problems) {
	cfg.Issuer, cfg.Audience = e.AuthJWTIssuer.value, e.AuthJWTAudience.list()
	if cfg.Issuer == anyValue {
		cfg.Issuer = ""
	}
	if slices.Contains(cfg.Audience, anyValue) {
		if len(cfg.Audience) > 1 {
			p.refuse(e.AuthJWTAudience, "* accepts tokens for every app, so the other entries would restrict nothing: remove * or them")
		}
		cfg.Audience, cfg.AllowsAnyAudience = nil, true
	}
	if cfg.JWKS == nil {
		return
	}
	const missing = "required with TIDEWIRE_AUTH_JWKS_URL, because a key set also verifies tokens for other apps: " +
		"set it to the %s of your tokens, or to * to let in the users of every %s that these keys sign for"
	if !e.AuthJWTIssuer.isSet() {
		p.refuse(e.AuthJWTIssuer, missing, "iss", "issuer")
	}
	if !e.AuthJWTAudience.isSet() {
		p.refuse(e.AuthJWTAudience, missing, "aud", "app")
	}
}

// checkLogin refuses a client port that other machines could read without a login, unless the operator has chosen that.
// The default address stays beyond loopback, because an upgraded node would otherwise be ready and unreachable.
func (e *env) checkLogin(p *problems) {
	_, port, err := net.SplitHostPort(e.Listen.value)
	if err != nil || !validPort(port) {
		return // parseNode has reported the address.
	}
	if e.Auth.isSet() || e.AuthWebhook.isSet() || e.TLSClientCA.isSet() || replication.OnLoopback(e.Listen.value) {
		return
	}
	p.refuse(e.Auth, "without a login, everybody who reaches %s could read your topics: require tokens with TIDEWIRE_AUTH=jwt, "+
		"keep the port to this machine with TIDEWIRE_LISTEN=127.0.0.1:%s, or leave it open with TIDEWIRE_AUTH=none", e.Listen.value, port)
}

// parseAuthTLS reads which authorities to trust for the sources of keys and decisions.
func (e *env) parseAuthTLS(c *Config, p *problems) {
	if !e.AuthTLSCA.isSet() {
		return
	}
	if !e.AuthJWKSURL.isSet() && !e.AuthWebhook.isSet() && !e.KafkaOAuthTokenURL.isSet() && !e.SchemaRegistry.isSet() {
		p.refuse(e.AuthTLSCA, "it is for TIDEWIRE_AUTH_JWKS_URL, TIDEWIRE_AUTH_WEBHOOK, TIDEWIRE_KAFKA_OAUTH_TOKEN_URL and TIDEWIRE_SCHEMA_REGISTRY: set one of them too, or leave this out")
		return
	}
	cas, err := certs.LoadMoreCAs(e.AuthTLSCA.value, c.Log.With().Str("component", "auth").Logger())
	if err != nil {
		p.refuse(e.AuthTLSCA, "want a file of PEM certificates: %v", err)
		return
	}
	c.AuthRoots = cas.Get
	c.Security.OAuth.Roots = cas.Get
}

// parseKeyFile reads the public keys and follows changes of their file. Keys that would prevent a
// start do not replace valid ones either.
func (e *env) parseKeyFile(cfg *jwtauth.Config, p *problems) {
	file := e.AuthJWTKeyFile.value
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
		p.refuse(e.AuthJWTKeyFile, "want a PEM file of public keys: %v", err)
		return
	}
	cfg.Keys = keys.Get
}

func (e *env) parseAnonymous(c *Config, p *problems) {
	for _, s := range []setting{e.AnonymousSub, e.AnonymousPub} {
		if _, err := auth.ParseRights(s.list(), nil); err != nil {
			p.refuse(s, "want subjects and patterns such as /prices/*: %v", err)
		}
	}
	c.Anonymous, _ = auth.ParseRights(e.AnonymousSub.list(), e.AnonymousPub.list()) // the problems have been reported
}

// parseUserRights reads permissions that every valid token gets.
func parseUserRights(s setting, p *problems) []string {
	templates := s.list()
	for _, text := range templates {
		if _, err := auth.CheckTemplate(text); err != nil {
			p.refuse(s, "want subjects and patterns such as /my-orders/${sub}/*: %q: %v", text, err)
			return nil
		}
	}
	return templates
}

func (e *env) parseWebhook(c *Config, p *problems) {
	timeout := p.duration(e.AuthWebhookTimeout)
	token := e.secret(e.AuthWebhookToken)
	if !e.AuthWebhook.isSet() {
		if token.IsSet() {
			p.add(e.AuthWebhookToken.name, mask, "given without TIDEWIRE_AUTH_WEBHOOK")
		}
		return
	}
	u, err := jwtauth.CheckAddress(e.AuthWebhook.value)
	if err != nil {
		p.refuse(e.AuthWebhook, "%v", err)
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
