package httpapi

import (
	"net/http"
	"net/netip"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/internal/outcome"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/rights"
)

// identify returns the identity in a request's token, or nil if there is no token or none is
// needed. The token must be in the header Authorization (RFC 6750, section 2.1), because URLs are
// written to logs. If a whole site has a password, as test sites often do, browsers send it in the
// same header: it is not a token. If a valid token has expired or was revoked, identify returns the
// identity with the error.
func (a *API) identify(r *http.Request) (*auth.Identity, *protocol.Error) {
	if a.Guard.Auth == nil {
		return nil, nil
	}
	headers := slices.DeleteFunc(slices.Clone(r.Header.Values("Authorization")), isSiteLogin)
	if len(headers) == 0 {
		return nil, nil
	}
	client, _ := a.Limits.ClientOf(r)
	var id *auth.Identity
	token, oe := bearerToken(headers)
	if oe == nil {
		a.WarnPlaintextToken(a.plaintextRemedy(r), client, r.Header.Get("Origin"))
		// Not the request's context: that of a handshake never ends.
		id, oe = a.Guard.Identify(rights.WithUser(a.Crew.Context, rights.UserOf(nil, client)), token)
	}
	outcome.OfToken(a.trackerOf(r), client, token, oe)
	return id, oe
}

// bearerToken returns the token in the values of the header Authorization, of which there is at least one.
func bearerToken(headers []string) (string, *protocol.Error) {
	if len(headers) > 1 {
		return "", &protocol.Error{Code: protocol.CodeUnauthenticated, Message: "the header Authorization occurs twice: send it once"}
	}
	scheme, token, _ := strings.Cut(headers[0], " ")
	token = strings.TrimSpace(token)
	if !strings.EqualFold(scheme, "Bearer") || token == "" {
		return "", &protocol.Error{Code: protocol.CodeUnauthenticated, Message: "the header Authorization must be: Bearer, a space, the token"}
	}
	return token, nil
}

// reportAccess reports the check of a request's permission, unless its client has given up: then the question to the
// Decider has failed for that reason alone.
func (a *API) reportAccess(r *http.Request, id *auth.Identity, action, topic string, oe *protocol.Error) {
	if r.Context().Err() == nil {
		client, _ := a.Limits.ClientOf(r)
		outcome.OfAccess(a.trackerOf(r), client, id, action, topic, oe)
	}
}

// isSiteLogin reports whether a header Authorization has a scheme that browsers send by themselves
// with each request to a site.
func isSiteLogin(header string) bool {
	scheme, rest, _ := strings.Cut(header, " ")
	switch strings.ToLower(scheme) {
	case "basic", "digest", "negotiate", "ntlm":
		return rest != ""
	}
	return false
}

// PlaintextTokensRemedy says how to keep clients' tokens from crossing a network unencrypted.
const PlaintextTokensRemedy = "Set TIDEWIRE_TLS_CERT and TIDEWIRE_TLS_KEY, or name the proxy that ends TLS in TIDEWIRE_TRUSTED_PROXIES"

// plaintextProxyRemedy is for a trusted proxy that reports that its client uses http.
const plaintextProxyRemedy = "Use TLS between the proxy and its clients. If another proxy in front of it does that, pass on its X-Forwarded-Proto"

// plaintextRemedy returns how to encrypt the client's connection if it crosses a network
// unencrypted, else "". A proxy that ends TLS reports it in X-Forwarded-Proto. That header is
// believed even if the client may have set it, because a false one only hides a warning. A trusted
// proxy that reports nothing counts as encrypted, as does one that uses the PROXY protocol.
func (a *API) plaintextRemedy(r *http.Request) (remedy string) {
	if a.TLS || a.Limits.ProxyProtocol {
		return ""
	}
	by := strings.ToLower(strings.Join(r.Header.Values("X-Forwarded-Proto"), ","))
	client, proxied := a.Limits.ClientOf(r)
	switch {
	case !client.IsValid() || client.IsLoopback() || strings.Contains(by, "https") || strings.Contains(by, "wss") || proxied && by == "":
		return ""
	case proxied:
		return plaintextProxyRemedy
	}
	return PlaintextTokensRemedy
}

// WarnPlaintextToken logs a token that was sent unencrypted. If remedy is empty, it was encrypted.
func (a *API) WarnPlaintextToken(remedy string, client netip.Addr, origin string) {
	if remedy == "" {
		return
	}
	a.PlaintextTokens.Warn(&a.Log).Stringer("client", client).Str("origin", shorten(origin)).Str("remedy", remedy).
		Msg("a client sent its token unencrypted over a network")
}

// userOf returns the user for whom a request counts. id may be nil.
func (a *API) userOf(r *http.Request, id *auth.Identity) rights.User {
	addr, _ := a.Limits.ClientOf(r)
	return rights.UserOf(id, addr)
}
