package auth

import (
	"cmp"
	"context"
	"encoding/json"
	"time"

	"github.com/tidewire/tidewire/internal/refusals"
)

// Identity is what a valid token says. It never changes.
type Identity struct {
	Subject  string    // the user (by default the claim sub); empty: not in the token
	TokenID  string    // the token's id (claim jti); empty: not in the token
	IssuedAt time.Time // zero: not in the token
	Expires  time.Time // when the token expires, including leeway; zero: never
	// UserClaim is the path of the claim that Subject comes from, see ClaimPath. It is nil if Subject is empty.
	UserClaim []string

	Rights Rights
	Member Member // what rules add to the rights
	Quota  Quota
	// NoRightsClaim means that the token has no claim about rights at all, and that no settings
	// give it any. That differs from a claim that gives none: a Decider may decide then.
	NoRightsClaim bool
	// Claims is the token's payload. It is set only if a Decider gets it.
	Claims json.RawMessage
}

// Quota is what a user may use of a node, with all connections together. 0: the token has no such
// limit.
type Quota struct {
	Connections   int
	Subscriptions int
	Bytes         int // that the user sends in a second
	Publishes     int // in a second
}

// Or returns the quota, with the missing limits from other.
func (q Quota) Or(other Quota) Quota {
	return Quota{
		Connections: cmp.Or(q.Connections, other.Connections), Subscriptions: cmp.Or(q.Subscriptions, other.Subscriptions),
		Bytes: cmp.Or(q.Bytes, other.Bytes), Publishes: cmp.Or(q.Publishes, other.Publishes),
	}
}

// RefusedError means that a token is not valid and never will be. Message is for the client, and
// has no part of the token. Expired means that the token was valid but has expired.
type RefusedError struct {
	Message string
	Expired bool
	Reason  refusals.Reason // It is for the node's warning about refusals, and may be empty.
}

func (e *RefusedError) Error() string { return "token refused: " + e.Message }

// UnavailableError means that a token cannot be verified now. The client may try again with the
// same one.
type UnavailableError struct {
	Message    string
	RetryAfter time.Duration
	Reason     refusals.Reason // It is for the node's warning about refusals, and may be empty.
}

func (e *UnavailableError) Error() string { return "token cannot be verified now: " + e.Message }

// Authenticator verifies tokens.
type Authenticator interface {
	// Authenticate verifies a token. Any goroutine may call it. It returns when ctx ends. The error
	// is a *RefusedError, or an *UnavailableError if the token cannot be verified now. It has no
	// part of the token.
	Authenticate(ctx context.Context, token string) (*Identity, error)
}
