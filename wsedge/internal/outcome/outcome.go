// Package outcome translates the answers that clients get into reports for package refusals.
package outcome

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"net/netip"
	"strings"
	"time"

	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/internal/refusals"
	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

// The errors of released packages have no field for a reason. So the packages that refuse take these messages from
// here, and the reason follows from the message.
const (
	WrongSignature = "the token's signature matches none of the known keys"
	NoMatchingKey  = "no key matches the token's algorithm and key id"
	UnknownKeyID   = "the key set has no key with the token's key id (kid)"
	KeySetFails    = "cannot fetch the keys now; try again"
	KeySetIsRecent = "the token's key is unknown, and the key set was fetched a moment ago; try again"
	Expired        = "the token has expired"
	Revoked        = "the token has been revoked"
	NotYetValid    = "the token is not valid yet: compare the clocks"
	WrongIssuer    = "the token is from another issuer (iss)"
	WrongAudience  = "the token is for another audience" // The name of the claim follows.
	WebhookFails   = "the authorization service is unavailable; try again"
	WebhookDenies  = "the authorization service does not allow this"
)

// Refused reports a client that was refused before its token was read. ctx carries the tracker.
func Refused(ctx context.Context, addr netip.Addr, reason refusals.Reason, detail string) {
	refusals.FromContext(ctx).Refused(refusals.Client{Addr: addr}, refusals.Refusal{Reason: reason, Detail: detail}, now())
}

// OfToken reports the check of a token. oe is nil if it is valid.
func OfToken(ctx context.Context, addr netip.Addr, token string, oe *protocol.Error) {
	if oe == nil {
		refusals.FromContext(ctx).Authenticated(addr)
		return
	}
	reason, detail := classifyToken(token, oe)
	Refused(ctx, addr, reason, detail)
}

// classifyToken reads claims only after errors that follow the check of the signature, so strangers cannot choose them.
func classifyToken(token string, oe *protocol.Error) (reason refusals.Reason, detail string) {
	switch message := oe.Message; {
	case message == WrongSignature, message == NoMatchingKey, message == UnknownKeyID:
		return refusals.Signature, ""
	case message == KeySetFails, message == KeySetIsRecent:
		return refusals.KeySet, ""
	case message == Expired:
		return refusals.Expired, timeClaim(token, "exp")
	case message == NotYetValid:
		return refusals.NotYetValid, timeClaim(token, "nbf", "iat")
	case message == WrongIssuer:
		return refusals.Issuer, textClaim(token, "iss")
	case strings.HasPrefix(message, WrongAudience):
		return refusals.Audience, textClaim(token, "aud", "client_id", "azp")
	case message == Revoked, oe.Code != protocol.CodeUnauthenticated:
		return "", ""
	}
	return refusals.OtherToken, oe.Message // An Authenticator's message has no part of the token.
}

// OfAccess reports the check of a permission. id may be nil, and oe is nil if the access is allowed. Errors that
// say nothing about permissions are ignored, and so is a stale table, which has its own warning.
func OfAccess(ctx context.Context, addr netip.Addr, id *auth.Identity, action, topic string, oe *protocol.Error) {
	tracker, client := refusals.FromContext(ctx), refusals.Client{Addr: addr}
	if id != nil {
		client.User = id.Subject
	}
	r := refusals.Refusal{Access: refusals.Access{Topic: topic, IsPublish: action == auth.ActionPub}}
	switch {
	case oe == nil:
		tracker.Served(client, r.Access, now())
		return
	case oe.Message == WebhookFails:
		r.Reason = refusals.Webhook
	case oe.Message == WebhookDenies:
		r.Reason = refusals.WebhookDenies
	case oe.Code == protocol.CodeUnauthenticated && id == nil:
		r.Reason = refusals.NoToken
	case oe.Code == protocol.CodeForbidden && oe.Retry == 0:
		r.Reason = refusals.Permission
	}
	tracker.Refused(client, r, now())
}

// claim returns the first of the named claims that a JSON Web Token has, or nil.
func claim(token string, names []string) json.RawMessage {
	_, rest, _ := strings.Cut(token, ".")
	encoded, _, _ := strings.Cut(rest, ".")
	payload, err := base64.RawURLEncoding.DecodeString(encoded)
	var claims map[string]json.RawMessage
	if err != nil || json.Unmarshal(payload, &claims) != nil {
		return nil
	}
	for _, name := range names {
		if claims[name] != nil {
			return claims[name]
		}
	}
	return nil
}

func textClaim(token string, names ...string) string {
	raw := claim(token, names)
	var text string
	if json.Unmarshal(raw, &text) == nil {
		return text
	}
	var list []string
	_ = json.Unmarshal(raw, &list) // A claim of another type is not shown.
	return strings.Join(list, ", ")
}

// timeClaim returns a time of the token beside the node's own, which shows a clock that is off.
func timeClaim(token string, names ...string) string {
	var seconds float64
	if json.Unmarshal(claim(token, names), &seconds) != nil {
		return ""
	}
	return time.Unix(int64(seconds), 0).UTC().Format(time.RFC3339) + ", the node's clock " + time.Now().UTC().Format(time.RFC3339)
}

func now() time.Duration { return time.Duration(mono.Now()) }
