// Package outcome translates the answers that clients get into reports for package refusals.
package outcome

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"net/netip"
	"strings"
	"time"

	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/internal/refusals"
	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

// ErrRevoked is the cause of the answer to a revoked token. That refusal is intended, so it is not reported.
var ErrRevoked = errors.New("the token has been revoked")

// Refused reports a client that was refused before its token was read.
func Refused(tracker *refusals.Tracker, addr netip.Addr, reason refusals.Reason, detail string) {
	tracker.Refused(refusals.Client{Addr: addr}, refusals.Refusal{Reason: reason, Detail: detail}, now())
}

// OfToken reports the check of a token. oe is nil if it is valid.
func OfToken(tracker *refusals.Tracker, addr netip.Addr, token string, oe *protocol.Error) {
	if oe == nil {
		tracker.Authenticated(addr)
		return
	}
	reason, detail := classifyToken(token, oe)
	Refused(tracker, addr, reason, detail)
}

// classifyToken reads claims only after errors that follow the check of the signature, so strangers cannot choose them.
func classifyToken(token string, oe *protocol.Error) (reason refusals.Reason, detail string) {
	reason = oe.Refusal
	switch {
	case reason == refusals.Expired:
		return reason, timeClaim(token, "exp")
	case reason == refusals.NotYetValid:
		return reason, timeClaim(token, "nbf", "iat")
	case reason == refusals.Issuer:
		return reason, textClaim(token, "iss")
	case reason == refusals.Audience:
		return reason, textClaim(token, "aud", "client_id", "azp")
	case reason == "" && oe.Code == protocol.CodeUnauthenticated && !errors.Is(oe.Cause, ErrRevoked):
		return refusals.OtherToken, oe.Message // An Authenticator's message has no part of the token.
	}
	return reason, ""
}

// OfAccess reports the check of a permission. id may be nil, and oe is nil if the access is allowed. Errors that
// say nothing about permissions are ignored, and so is a stale table, which has its own warning.
func OfAccess(tracker *refusals.Tracker, addr netip.Addr, id *auth.Identity, action, topic string, oe *protocol.Error) {
	client := refusals.Client{Addr: addr}
	if id != nil {
		client.User = id.Subject
	}
	r := refusals.Refusal{Access: refusals.Access{Topic: topic, IsPublish: action == auth.ActionPub}}
	switch {
	case oe == nil:
		tracker.Served(client, r.Access, now())
		return
	case oe.Refusal != "":
		r.Reason = oe.Refusal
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
