package refusals

import (
	"fmt"
	"strconv"
)

// WarningKind is the kind of the warning in /status. The warning's key is the Reason.
const WarningKind = "refused"

// A Reason is a cause of refusals that an operator can remove. The values are part of /status and of the metrics.
type Reason string

// These are all reasons. Limits and revocations are none, because they refuse on purpose.
const (
	TLS           Reason = "tls"
	PlainHTTP     Reason = "plain_http"
	NoCertificate Reason = "no_certificate"
	Forwarded     Reason = "forwarded"
	Host          Reason = "host"
	Origin        Reason = "origin"
	Upgrade       Reason = "upgrade"
	NoToken       Reason = "no_token"
	Signature     Reason = "signature"
	Issuer        Reason = "issuer"
	Audience      Reason = "audience"
	Expired       Reason = "expired"
	NotYetValid   Reason = "not_yet_valid"
	KeySet        Reason = "key_set"
	OtherToken    Reason = "token"
	Permission    Reason = "permission"
	Webhook       Reason = "webhook"
	WebhookDenies Reason = "webhook_denies"
)

// precedesTokens reports whether the node refuses for this reason before it looks at a token.
func (r Reason) precedesTokens() bool {
	return r == TLS || r == PlainHTTP || r == NoCertificate || r == Forwarded || r == Host || r == Origin || r == Upgrade
}

// advice has, for each reason, what happens, what a Refusal's Detail is, and what to do.
var advice = map[Reason]struct{ cause, detail, remedy string }{
	TLS: {"their TLS handshakes fail", "error",
		"Check that TIDEWIRE_TLS_CERT has not expired, names the host and includes the intermediate certificates, and that TIDEWIRE_TLS_CLIENT_CA, if set, has signed the clients' certificates."},
	PlainHTTP: {"they do not use TLS on a port that requires it", "",
		"Let the apps, or the proxy, connect with wss:// or https://."},
	NoCertificate: {"they send no TLS certificate", "",
		"Give the apps certificates, or unset TIDEWIRE_TLS_CLIENT_CA, which opens the port to clients without one."},
	Forwarded: {"a proxy forwards them to a node without a login", "",
		"Require tokens with TIDEWIRE_AUTH=jwt, or open the topics to everybody who reaches the proxy with TIDEWIRE_AUTH=none."},
	Host: {"they ask for an unknown host name", "host",
		"If the name is yours, add it to TIDEWIRE_HOSTS. A proxy must forward Host. Without a login, that can open the node to all clients of the proxy."},
	Origin: {"the origin of their page is not allowed", "origin",
		"If the page is yours, add its origin to TIDEWIRE_ALLOWED_ORIGINS. A proxy must forward Host. Without a login, that opens the node to the page."},
	Upgrade: {"their WebSocket handshakes arrive incomplete", "",
		"Let the proxy use HTTP/1.1, and forward Upgrade and Connection."},
	NoToken: {"they send no token", "",
		"Give the apps tokens, and let the proxy forward Authorization. If they need none, compare their subjects with TIDEWIRE_ANONYMOUS_SUB and TIDEWIRE_ANONYMOUS_PUB, which open subjects to everybody."},
	Signature: {"the signature of their tokens matches no key", "",
		"Give the nodes the secret or key with which the backend signs: compare TIDEWIRE_AUTH_JWT_SECRET and TIDEWIRE_AUTH_JWT_SECRET_ENCODING, the public keys or TIDEWIRE_AUTH_JWKS_URL."},
	Issuer: {"their tokens are from another issuer", "iss",
		"Compare the tokens' iss with TIDEWIRE_AUTH_JWT_ISSUER. A slash at the end counts."},
	Audience: {"their tokens are for another audience", "audience",
		"Compare the tokens' aud with TIDEWIRE_AUTH_JWT_AUDIENCE. While that is not set, all tokens with aud are refused."},
	Expired: {"their tokens have expired", "exp",
		"Compare the clocks of the node and of the tokens' issuer, and check that the apps can fetch new tokens."},
	NotYetValid: {"their tokens are not valid yet", "valid from",
		"Compare the clocks of the node and of the tokens' issuer. A token's times must be in seconds."},
	KeySet: {"the node cannot get the keys of their tokens", "",
		"Check that TIDEWIRE_AUTH_JWKS_URL answers the node, and has the tokens' key. The node's log has the error of a failed fetch."},
	OtherToken: {"their tokens are invalid", "error",
		"Correct the tokens, or the setting that the error names."},
	Permission: {"their tokens lack a permission", "",
		"Compare the apps' subjects with the tokens' permissions, TIDEWIRE_USER_SUB and TIDEWIRE_USER_PUB. tidectl explain shows what a user may read."},
	Webhook: {"the webhook gives no valid answer", "",
		"Check that TIDEWIRE_AUTH_WEBHOOK answers the node in time. The node's log has the error."},
	WebhookDenies: {"the webhook denies their requests", "",
		"Look in the log of the service at TIDEWIRE_AUTH_WEBHOOK for its reason."},
}

// Cause completes the sentence "Clients are refused because". It is empty for a reason of a newer version.
func (r Reason) Cause() string { return advice[r].cause }

// Remedy says what to do. It is empty for a reason of a newer version.
func (r Reason) Remedy() string { return advice[r].remedy }

// Message describes the verdict of a node, and ends with the remedy. It quotes what clients have chosen, so that such
// text can neither control a terminal nor pass for the node's own words.
func (v *Verdict) Message(node string) string {
	example := ""
	switch {
	case v.Access.IsPublish:
		example = " (to publish to topic " + strconv.QuoteToASCII(v.Access.Topic) + ")"
	case v.Access.Topic != "":
		example = " (to read topic " + strconv.QuoteToASCII(v.Access.Topic) + ")"
	case v.Detail != "":
		example = " (" + advice[v.Reason].detail + " " + strconv.QuoteToASCII(v.Detail) + ")"
	}
	from := "one user or address"
	if v.Clients > 1 {
		from = fmt.Sprintf("%d users or addresses", v.Clients)
	}
	scope := ""
	if v.IsAboutNewClients {
		scope = " This concerns new clients: those that connected earlier are still served."
	}
	return fmt.Sprintf("%s refuses most clients, because %s%s.%s It has counted %d refusals of %s. %s",
		node, v.Reason.Cause(), example, scope, v.Attempts, from, v.Reason.Remedy())
}
