// Package jwtauth verifies JSON Web Tokens (RFC 7519) and makes identities from them.
//
// It prevents the known attacks on such tokens in one place:
//
//   - An algorithm works only with its own kind of key, whatever a token says (RFC 8725, section
//     3.1). So "none" is not an algorithm, and a public key is never used as an HMAC secret.
//   - The size of a token is limited before it is parsed.
//   - Keys come from the configured sources, never from an address in a token.
//   - No error has a token, or the value of a claim.
package jwtauth

import (
	"context"
	"crypto"
	"crypto/x509"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/internal/limiter"
	"github.com/tidewire/tidewire/internal/refusals"
	"github.com/tidewire/tidewire/internal/sched"
	secrets "github.com/tidewire/tidewire/internal/secret"
	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/rights"
)

// Config says which tokens are valid. At least one of Secret, SecondSecret, Keys and JWKS is
// required. They can be combined.
type Config struct {
	// Secret returns the secret for HS256, HS384 and HS512. It is called for each token, so the
	// secret may change. Nil: none.
	Secret func() []byte
	// SecondSecret returns a second secret that is valid too, so that one can replace the other.
	// Nil: none.
	SecondSecret func() []byte
	// Keys returns public keys, of which any may have signed a token: *rsa.PublicKey,
	// *ecdsa.PublicKey or ed25519.PublicKey, as from ParseKeys. It is also called for each token.
	// Nil: none.
	Keys func() []crypto.PublicKey
	// JWKS is the address of a JSON Web Key Set. Run fetches it repeatedly. Nil: none. See
	// CheckAddress.
	JWKS *url.URL
	// Roots returns the authorities for its server's certificate. Nil: the system's.
	Roots func() *x509.CertPool

	// Algorithms are the accepted ones, by their names in RFC 7518 and RFC 8037. Empty: all for
	// which there are keys.
	Algorithms []string
	Issuer     string // required claim iss; empty: any
	// Audience has the accepted values of the claim aud, or without aud of client_id, or without
	// both of azp. If it is empty, only tokens without aud are accepted, unless AllowsAnyAudience is set.
	Audience []string
	// AllowsAnyAudience accepts tokens for every app, if Audience is empty.
	AllowsAnyAudience bool
	Leeway            time.Duration // allowed difference between the issuer's clock and ours
	// MaxLifetime is how long a token may be valid: from its time of issue, or from now if it has
	// none. A token that never expires is refused. 0: no limit.
	MaxLifetime time.Duration
	// Claim is the name of the claim with the rights: {"sub":["/topic/*"],"pub":["/topic/key"]}.
	Claim string
	// UserClaim is the name of the claim that identifies the user, which every token must then have. See auth.Claim
	// for nested ones. If it is empty, the claim is sub, and a token may lack it.
	UserClaim string
	// UserSub and UserPub are permissions that every valid token has, in addition to its own. See
	// auth.CheckTemplate.
	UserSub, UserPub []string
	// Rules give every valid token more permissions, for as long as certain keys exist. Nil: there are none.
	Rules *auth.Rules
	// KeepClaims makes each identity keep the token's payload.
	KeepClaims bool

	// CPU is the scheduler of the server whose tokens are verified. Without it, verifying needs no permit.
	CPU *sched.Scheduler
	Log zerolog.Logger
}

// Verifier verifies tokens. Any goroutine may use it.
type Verifier struct {
	cfg           Config
	parser        *jwt.Parser
	jwks          *keySet // nil: there is no key set
	encodingHints limiter.LogThrottle
}

const (
	// maxToken is the length limit for a token, in bytes. It is checked before parsing. Tokens of
	// Entra ID may have 200 groups, which is 12 KB.
	maxToken = 16 << 10
	// maxName is the length limit for a user's id and the claim jti, in bytes: they are stored, logged,
	// compared and written to Kafka.
	maxName = 256
)

// New makes a Verifier. If the configuration is wrong, it returns an error for each problem,
// joined.
func New(cfg Config) (*Verifier, error) {
	if err := cfg.Check(); err != nil {
		return nil, err
	}
	taken := cfg.Algorithms
	if len(taken) == 0 {
		taken = Algorithms // keysFor accepts only those for which there is a key: keys may change
	}
	options := []jwt.ParserOption{
		jwt.WithValidMethods(taken), jwt.WithLeeway(cfg.Leeway), jwt.WithIssuedAt(), jwt.WithJSONNumber(), jwt.WithStrictDecoding(),
	}
	if cfg.Issuer != "" {
		options = append(options, jwt.WithIssuer(cfg.Issuer))
	}
	if cfg.MaxLifetime > 0 {
		options = append(options, jwt.WithExpirationRequired())
	}
	v := &Verifier{cfg: cfg, parser: jwt.NewParser(options...)}
	if cfg.JWKS != nil {
		v.jwks = newKeySet(cfg.JWKS, cfg.Roots, cfg.Log)
	}
	return v, nil
}

// Run fetches the key set repeatedly until ctx ends. Without a key set it only waits.
func (v *Verifier) Run(ctx context.Context) {
	if v.jwks == nil {
		<-ctx.Done()
		return
	}
	v.jwks.run(ctx)
}

// NoKeysYet returns why no token can be verified yet: the key set is the only source of keys, and
// was never fetched. Nil: there are keys.
func (v *Verifier) NoKeysYet() error {
	if v.jwks == nil || v.cfg.Secret != nil || v.cfg.SecondSecret != nil || v.cfg.Keys != nil {
		return nil
	}
	if why := v.jwks.neverFetched.Load(); why != nil {
		return *why
	}
	return nil
}

// tokenChars are the characters of a token. The check is needed because a base64 decoder ignores
// line breaks.
const tokenChars = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_."

func refused(format string, args ...any) error {
	return &auth.RefusedError{Message: fmt.Sprintf(format, args...)}
}

// refusedFor returns a refusal for which the operator gets advice of its own.
func refusedFor(reason refusals.Reason, message string) error {
	return &auth.RefusedError{Message: message, Reason: reason}
}

// Authenticate implements auth.Authenticator.
func (v *Verifier) Authenticate(ctx context.Context, token string) (*auth.Identity, error) {
	if len(token) > maxToken {
		return nil, refused("token must have at most %d bytes", maxToken)
	}
	if strings.TrimLeft(token, tokenChars) != "" {
		return nil, refused("the token is not a JSON Web Token in compact form")
	}
	cpu := v.cfg.CPU.Permit(sched.Token, sched.User(rights.UserIn(ctx)))
	cpu.Await(context.Background())
	defer cpu.Release()
	claims := jwt.MapClaims{}
	// An error of our own, which is used instead of the library's, as that may quote the token.
	var known error
	asked := false
	parsed, err := v.parser.ParseWithClaims(token, claims, func(t *jwt.Token) (any, error) {
		asked = true
		var keys jwt.VerificationKeySet
		keys, known = v.keysFor(ctx, t, cpu)
		return keys, known
	})
	if asked && errors.Is(err, jwt.ErrTokenSignatureInvalid) {
		v.hintAtEncoding(parsed)
	}
	if err != nil {
		return nil, v.explain(err, known, asked)
	}
	return v.identity(token, claims)
}

// hintAtEncoding tells the operator if a refused token is signed with the bytes that a secret encodes.
func (v *Verifier) hintAtEncoding(t *jwt.Token) {
	var keys, truncated []jwt.VerificationKey
	for _, text := range v.cfg.secrets() {
		if key, err := secrets.DecodeBase64(string(text)); err == nil {
			keys = append(keys, []byte(key))
		}
		// Old releases of JJWT drop an incomplete last group of Base64. The node may have decoded the secret already.
		truncated = append(truncated, text[:len(text)/3*3])
		if key, err := secrets.DecodeBase64(string(text[:len(text)/4*4])); err == nil {
			truncated = append(truncated, []byte(key))
		}
	}
	hint := "refused a token that is signed with the decoded secret: set TIDEWIRE_AUTH_JWT_SECRET_ENCODING=base64"
	if !signedWith(t, keys) {
		if !signedWith(t, truncated) {
			return
		}
		hint += ", and shorten the secret to a multiple of four characters, because the issuer ignores the rest"
	}
	if v.encodingHints.Allow(time.Minute) {
		v.cfg.Log.Warn().Msg(hint)
	}
}

// explain returns an error in our own words.
func (v *Verifier) explain(err, known error, asked bool) error {
	switch {
	case known != nil:
		return known
	case errors.Is(err, jwt.ErrTokenSignatureInvalid) && !asked:
		return v.algorithmError()
	case errors.Is(err, jwt.ErrTokenSignatureInvalid):
		return refusedFor(refusals.Signature, "the token's signature matches none of the known keys")
	case errors.Is(err, jwt.ErrTokenExpired):
		return &auth.RefusedError{Message: "the token has expired", Expired: true, Reason: refusals.Expired}
	case errors.Is(err, jwt.ErrTokenNotValidYet), errors.Is(err, jwt.ErrTokenUsedBeforeIssued):
		return refusedFor(refusals.NotYetValid, "the token is not valid yet: compare the clocks")
	case errors.Is(err, jwt.ErrTokenInvalidIssuer):
		return refusedFor(refusals.Issuer, "the token is from another issuer (iss)")
	case errors.Is(err, jwt.ErrTokenRequiredClaimMissing):
		return refused("the token lacks a required claim: exp, or a configured iss or aud")
	case errors.Is(err, jwt.ErrTokenUnverifiable):
		return v.algorithmError()
	}
	return refused("the token is not a JSON Web Token in compact form, or one of its claims has the wrong type")
}

func (v *Verifier) algorithmError() error {
	return refused("the token's signature algorithm is not accepted: want one of %s", strings.Join(v.cfg.accepted(), ", "))
}

// keysFor returns the keys with which a token may be signed: those for its algorithm, from all
// sources. It releases cpu while it waits for the key set.
func (v *Verifier) keysFor(ctx context.Context, t *jwt.Token, cpu *sched.Permit) (jwt.VerificationKeySet, error) {
	var keys jwt.VerificationKeySet
	if _, ok := t.Header["crit"]; ok {
		// RFC 7515, section 4.1.11.
		return keys, refused("the token's header has crit: its extensions are not supported")
	}
	alg := t.Method.Alg()
	if !v.cfg.usable(alg) {
		return keys, v.algorithmError()
	}
	if family(alg) == hmacFamily {
		for _, secret := range v.cfg.secrets() {
			if len(secret) >= hmacSize(alg) {
				keys.Keys = append(keys.Keys, secret)
			}
		}
		return keys, nil
	}
	for _, k := range v.cfg.keys() {
		if canVerify(alg, k) {
			keys.Keys = append(keys.Keys, k)
		}
	}
	if v.jwks != nil && !signedWith(t, keys.Keys) {
		// The set is used only if no other key fits, as its server may be down.
		set := v.jwks.find(t)
		if len(set) == 0 {
			cpu.Release()
			var err error
			set, err = v.jwks.keysFor(ctx, t)
			if err != nil {
				return keys, err
			}
			cpu.Await(ctx)
		}
		keys.Keys = nil
		for _, k := range set {
			if canVerify(alg, k) {
				keys.Keys = append(keys.Keys, k)
			}
		}
	}
	if len(keys.Keys) == 0 {
		return keys, refusedFor(refusals.Signature, "no key matches the token's algorithm and key id")
	}
	return keys, nil
}

// signedWith reports whether a token is signed with one of the keys.
func signedWith(t *jwt.Token, keys []jwt.VerificationKey) bool {
	text := t.Raw[:strings.LastIndexByte(t.Raw, '.')]
	return slices.ContainsFunc(keys, func(k jwt.VerificationKey) bool { return t.Method.Verify(text, t.Signature, k) == nil })
}

// maxKeys is how many keys of a file or set may be tried for a token without a key id.
const maxKeys = 32

var errTooManyKeys = fmt.Errorf("more than %d keys", maxKeys)
