package config

import (
	"regexp"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/jwtauth"
)

// uncheckedClaims returns the variables that are *, so that the node cannot tell its own tokens from the others that
// a key set verifies.
func uncheckedClaims(cfg *jwtauth.Config) string {
	var missing []string
	if cfg.JWKS != nil && cfg.Issuer == "" {
		missing = append(missing, "TIDEWIRE_AUTH_JWT_ISSUER")
	}
	if cfg.JWKS != nil && len(cfg.Audience) == 0 {
		missing = append(missing, "TIDEWIRE_AUTH_JWT_AUDIENCE")
	}
	return strings.Join(missing, " and ")
}

// tokenExposures lists what the settings for tokens leave open on the client port.
func tokenExposures(cfg *jwtauth.Config, port string) (all []Exposure) {
	if missing := uncheckedClaims(cfg); missing != "" {
		all = append(all, Exposure{Where: port, Warn: true, Remedy: "Set " + missing + " to what your tokens have, in place of *",
			What: "tokens for other apps are accepted if the key set has their key, and some providers sign for all customers with the same keys"})
	}
	if cfg.JWKS == nil && cfg.AllowsAnyAudience {
		// A public key is usually a provider's, which signs for many apps. A secret is usually one backend's.
		all = append(all, Exposure{Where: port, Warn: cfg.Keys != nil, What: "tokens for other apps are accepted if the same key signs them",
			Remedy: "Set TIDEWIRE_AUTH_JWT_AUDIENCE to what your tokens have, in place of *"})
	}
	var claims []string
	forAll := func(templates []string) string {
		var same []string
		for _, text := range templates {
			names, _ := auth.CheckTemplate(text) // checked at the start
			if claims = append(claims, names...); len(names) == 0 {
				same = append(same, text)
			}
		}
		return strings.Join(same, ", ")
	}
	if may := rights(forAll(cfg.UserSub), forAll(cfg.UserPub)); may != "" {
		all = append(all, Exposure{Where: port, What: "everybody who can sign in may " + may,
			Remedy: "If this is not intended, put a claim such as ${sub} into TIDEWIRE_USER_SUB and TIDEWIRE_USER_PUB"})
	}
	claims = slices.Concat(claims, cfg.Rules.Claims(), []string{cfg.Claim, cfg.UserClaim})
	slices.Sort(claims)
	for _, name := range slices.Compact(claims) {
		if e := claimExposure(name, cfg.Issuer); e.What != "" {
			e.Where = port
			all = append(all, e)
		}
	}
	return all
}

// profileClaims are those of OpenID Connect that users fill in as they like.
var profileClaims = []string{"name", "given_name", "family_name", "middle_name", "nickname", "profile", "picture", "website", "locale", "zoneinfo"}

var oktaIssuer = regexp.MustCompile(`\.okta(preview|-emea)?\.com(/|$)|/oauth2/(default|aus\w+)$`)

// claimExposure says how users can get somebody else's value of a claim. It is zero if no way is
// known. It is a warning only if no setting of the provider makes the claim safe.
func claimExposure(name, issuer string) Exposure {
	const others = ", and so get the permissions of others"
	last := name[strings.LastIndexAny(name, "./:")+1:]
	switch {
	case strings.Contains(name, "user_metadata.") || strings.Contains(name, "unsafe_metadata.") || slices.Contains(profileClaims, name):
		return Exposure{Warn: true, What: "users can change " + name + " themselves" + others,
			Remedy: "Use a claim that only your backend sets, such as one in app_metadata"}
	case strings.HasPrefix(name, "custom:"):
		return Exposure{What: "Cognito lets users change " + name + " by default" + others,
			Remedy: "Remove the attribute from the write permissions of every app client"}
	case name == "firebase.tenant":
		return Exposure{What: "Firebase lets strangers sign up in the tenant of their choice by default" + others,
			Remedy: "Disable sign-up in every tenant, or use a custom claim in the place of firebase.tenant"}
	case name == "sub" && oktaIssuer.MatchString(issuer):
		return Exposure{What: "in Okta's access tokens sub is the login by default, so a user can take over an old address" + others,
			Remedy: "Use ${uid}"}
	case slices.Contains([]string{"email", "phone", "phone_number"}, last):
		return Exposure{What: "if tokens do not say whether " + name + " is verified, users may enter any" + others,
			Remedy: "Let the provider add " + name + "_verified to its tokens, or use the user's id"}
	case slices.Contains([]string{"preferred_username", "username", "upn", "unique_name"}, last):
		return Exposure{What: "users may be able to change " + name + " or take over an old one" + others,
			Remedy: "Use the user's id"}
	}
	return Exposure{}
}
