package warnings

import (
	"context"
	"math"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/limiter"
	"github.com/tidewire/tidewire/server/health"
	"github.com/tidewire/tidewire/wsedge/auth"
)

const userlessMessage = "tokens without a user are accepted: revoking a user does not affect them, and they share their message ids. " +
	"Set TIDEWIRE_AUTH_JWT_USER_CLAIM to the claim that identifies the user, such as user_id, or to sub to refuse them"

// UserlessTokens is an Authenticator that warns of valid tokens that name no user, until the last of them has expired.
// The exported fields must be set before the first token. The zero value has no warning.
type UserlessTokens struct {
	Next auth.Authenticator
	Log  zerolog.Logger

	validUntil                  atomic.Int64 // This is the latest expiry of such a token, in Unix milliseconds.
	tokenLines, revocationLines limiter.LogThrottle
}

// Authenticate implements auth.Authenticator.
func (u *UserlessTokens) Authenticate(ctx context.Context, token string) (*auth.Identity, error) {
	id, err := u.Next.Authenticate(ctx, token)
	if err != nil || id.Subject != "" {
		return id, err
	}
	expires := int64(math.MaxInt64)
	if !id.Expires.IsZero() {
		expires = id.Expires.UnixMilli()
	}
	for known := u.validUntil.Load(); known < expires; known = u.validUntil.Load() {
		u.validUntil.CompareAndSwap(known, expires)
	}
	if u.tokenLines.Allow(exposuresEvery) {
		u.Log.Warn().Msg(userlessMessage)
	}
	return id, nil
}

func (u *UserlessTokens) areValid() bool { return time.Now().UnixMilli() < u.validUntil.Load() }

// Warnings returns the warning for the node's status, or none.
func (u *UserlessTokens) Warnings() []port.TopicWarning {
	if !u.areValid() {
		return nil
	}
	return []port.TopicWarning{{Kind: health.NoUser, Message: userlessMessage}}
}

// LogAtRevocation repeats the warning, because the node that answers a revocation cannot ask edge nodes for theirs.
func (u *UserlessTokens) LogAtRevocation() {
	if u.areValid() && u.revocationLines.Allow(time.Minute) {
		u.Log.Warn().Msg("applied a revocation, but " + userlessMessage)
	}
}
