package jwtauth

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"errors"
	"math"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/golang-jwt/jwt/v5"

	"github.com/tidewire/tidewire/internal/refusals"
	"github.com/tidewire/tidewire/internal/userid"
	"github.com/tidewire/tidewire/wsedge/auth"
)

// farFuture limits a token's exp. A token that expires later counts as one that never expires,
// because its exp may be too large for the unix ms that clients get.
var farFuture = time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC)

// identity makes an identity from the claims of a token with a valid signature and valid times.
func (v *Verifier) identity(token string, claims jwt.MapClaims) (*auth.Identity, error) {
	payload, err := base64.RawURLEncoding.DecodeString(strings.Split(token, ".")[1])
	if err != nil || !utf8.Valid(payload) {
		// A decoder replaces invalid UTF-8 with U+FFFD, so two different names could become equal.
		return nil, refused("the token's payload is not UTF-8")
	}
	if err := v.checkAudience(claims); err != nil {
		return nil, err
	}
	user, err := v.user(claims)
	if err != nil {
		return nil, err
	}
	value, there := claims["jti"]
	tokenID, ok := value.(string)
	if there && (!ok || !isName(tokenID)) {
		return nil, refused("the token's claim jti must be text of at most %d bytes", maxName)
	}
	id := &auth.Identity{Subject: user, TokenID: tokenID}
	if user != "" {
		id.UserClaim = auth.ClaimPath(claims, v.userClaim())
	}
	if at, err := claims.GetIssuedAt(); err == nil && at != nil {
		id.IssuedAt = at.Time
	}
	expires, err := claims.GetExpirationTime()
	if err != nil {
		return nil, refused("the token's claim exp must be a number")
	}
	if expires != nil && expires.Before(farFuture) {
		id.Expires = expires.Add(v.cfg.Leeway)
	}
	// Count from the time of issue if the token has one, else from now. Counting always from now
	// would accept a token for a year in its last days, when its revocation may no longer be
	// remembered.
	begun := time.Now()
	if !id.IssuedAt.IsZero() && id.IssuedAt.Before(begun) {
		begun = id.IssuedAt
	}
	if limit := v.cfg.MaxLifetime; limit > 0 && (id.Expires.IsZero() || id.Expires.Sub(begun) > limit+v.cfg.Leeway) {
		return nil, refused("the token's lifetime exceeds the maximum of %v (TIDEWIRE_AUTH_MAX_LIFETIME)", limit)
	}
	if err := v.rights(id, claims); err != nil {
		return nil, err
	}
	if v.cfg.KeepClaims {
		id.Claims = payload
	}
	return id, nil
}

func isName(text string) bool {
	return len(text) <= maxName && !strings.ContainsRune(text, utf8.RuneError)
}

func (v *Verifier) userClaim() string { return cmp.Or(v.cfg.UserClaim, userid.DefaultClaim) }

// user returns the id of a token's user, which may be empty only without Config.UserClaim.
func (v *Verifier) user(claims jwt.MapClaims) (string, error) {
	name := v.userClaim()
	value := auth.Claim(claims, name)
	_, there := claims[name] // This tells a null from a missing claim.
	user, ok := userid.Of(value)
	switch {
	case (there || value != nil) && (!ok || !isName(user)):
		return "", refused("the token's claim %s must be text or an integer, of at most %d bytes (TIDEWIRE_AUTH_JWT_USER_CLAIM)", name, maxName)
	case user == "" && v.cfg.UserClaim != "":
		return "", refused("the token names no user in the claim %s (TIDEWIRE_AUTH_JWT_USER_CLAIM)", name)
	case auth.FindUnverified(claims).Has(name, user):
		// The webhook and the readers of tidewire-user would trust the name. To leave it out instead would
		// put the token beyond its user's revocation.
		return "", refused("the token's claim %s is not verified, as the token says: verify the address, or let the issuer put the user's id there", name)
	}
	return user, nil
}

// checkAudience checks a token's audience. Access tokens of Amazon Cognito have no aud. They name
// their app in client_id. Keycloak's name the client in azp. Clerk's name a page's origin there, and
// nothing for a phone.
func (v *Verifier) checkAudience(claims jwt.MapClaims) error {
	if len(v.cfg.Audience) == 0 {
		// RFC 7519, section 4.1.3, requires a recipient to reject a token whose aud does not name it.
		if _, there := claims["aud"]; there && !v.cfg.AllowsAnyAudience {
			return refusedFor(refusals.Audience, "the token has the claim aud, but the node has no audience: "+
				"set TIDEWIRE_AUTH_JWT_AUDIENCE to the aud of your app's tokens")
		}
		return nil
	}
	name := "aud"
	audience, err := claims.GetAudience()
	if _, there := claims["aud"]; !there {
		if _, there := claims["client_id"]; there {
			name = "client_id"
		} else {
			name = "azp"
		}
		client, ok := claims[name].(string)
		if !ok {
			return refused("the token lacks the required claim aud: let its issuer add it, at Clerk with a JWT template")
		}
		audience = []string{client}
	}
	if err != nil || !slices.ContainsFunc(audience, func(a string) bool { return slices.Contains(v.cfg.Audience, a) }) {
		return refusedFor(refusals.Audience, "the token is for another audience ("+name+")")
	}
	return nil
}

var errNotStrings = errors.New("not a list of strings")

func (v *Verifier) rights(id *auth.Identity, claims jwt.MapClaims) error {
	id.Member = v.cfg.Rules.Member(claims)
	value := auth.Claim(claims, v.cfg.Claim)
	if value == nil {
		if len(v.cfg.UserSub)+len(v.cfg.UserPub) == 0 && v.cfg.Rules == nil {
			id.NoRightsClaim = true
			return nil
		}
		value = map[string]any{}
	}
	wrong := refused(`the token's claim %s must be {"sub":["/topic/*"],"pub":["/topic/key"]}`, v.cfg.Claim)
	object, ok := value.(map[string]any)
	if text, is := value.(string); is { // some providers allow only text in claims
		ok = json.Unmarshal([]byte(text), &object) == nil && object != nil
	}
	if !ok {
		return wrong
	}
	sub, err := texts(object["sub"])
	if err != nil {
		return wrong
	}
	pub, err := texts(object["pub"])
	if err != nil {
		return wrong
	}
	if id.Rights, err = auth.NewRights(slices.Concat(v.cfg.UserSub, sub), slices.Concat(v.cfg.UserPub, pub), claims); err != nil {
		return refused("%v", err)
	}
	if id.Quota, ok = quota(object["max"]); !ok {
		return refused(`in the token's claim %s, max must be {"connections":5,"subscriptions":100,"bytes_per_second":65536,"publishes_per_second":10}, each a whole number from 1`, v.cfg.Claim)
	}
	return nil
}

// quota parses a user's limits. Missing ones stay 0. Unknown names are ignored.
func quota(value any) (q auth.Quota, ok bool) {
	object, ok := value.(map[string]any)
	if value == nil {
		return q, true
	}
	for name, to := range map[string]*int{
		"connections": &q.Connections, "subscriptions": &q.Subscriptions, "bytes_per_second": &q.Bytes, "publishes_per_second": &q.Publishes,
	} {
		n, there := object[name]
		if !there {
			continue
		}
		number, is := n.(float64) // from rights that are text
		if text, token := n.(json.Number); token {
			f, err := text.Float64()
			number, is = f, err == nil
		}
		if !is || number < 1 || number > maxQuota || number != math.Trunc(number) {
			return auth.Quota{}, false
		}
		*to = int(number)
	}
	return q, ok
}

const maxQuota = 1 << 40

// texts converts a list of strings. A missing list is empty.
func texts(value any) ([]string, error) {
	if value == nil {
		return nil, nil
	}
	list, ok := value.([]any)
	if !ok {
		return nil, errNotStrings
	}
	out := make([]string, 0, len(list))
	for _, e := range list {
		s, ok := e.(string)
		if !ok {
			return nil, errNotStrings
		}
		out = append(out, s)
	}
	return out, nil
}
