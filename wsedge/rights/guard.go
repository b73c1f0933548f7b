// Package rights decides what a client may do: by the rights in its token, the token's time and
// revocation, rules that look at tables, and the answers of a service. It also keeps each user's quotas.
package rights

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/internal/refusals"
	"github.com/tidewire/tidewire/internal/waitctx"
	"github.com/tidewire/tidewire/wsedge/audit"
	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/internal/outcome"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

// A Guard decides what clients of a server may do. It keeps no state for them. Any goroutine may
// use it.
type Guard struct {
	Auth      auth.Authenticator        // nil: no tokens are needed
	Anonymous auth.Rights               // of clients without a token; all others have them too
	Revoked   func(*auth.Identity) bool // nil: no tokens are revoked
	Decider   auth.Decider              // nil: rights alone decide
	Tables    auth.Tables               // nil: the rules of identities allow nothing
	Log       zerolog.Logger
}

const (
	// Timeout is how long verifying a token may take: keys may have to be fetched for it.
	Timeout = 10 * time.Second
	// maxToken is the length limit for a token, in bytes. It is checked first.
	maxToken = 16 << 10
	// maxRenewAhead is how long before the end of a permission the Decider is asked again. For
	// short permissions it is a fifth of their time.
	maxRenewAhead = 30 * time.Second
	// RetryPause is the time between a question without an answer and the next one.
	RetryPause = time.Second
)

// Identify verifies a token and returns its identity. If a valid token has expired or was revoked,
// it returns the identity with the error.
func (g *Guard) Identify(ctx context.Context, token string) (*auth.Identity, *protocol.Error) {
	if len(token) > maxToken {
		return nil, &protocol.Error{Code: protocol.CodeUnauthenticated, Message: fmt.Sprintf("token must have at most %d bytes", maxToken)}
	}
	ctx, cancel := waitctx.WithTimeout(ctx, Timeout)
	defer cancel()
	id, err := g.Auth.Authenticate(ctx, token)
	var refused *auth.RefusedError
	var later *auth.UnavailableError
	switch {
	case errors.As(err, &refused):
		return nil, &protocol.Error{Code: protocol.CodeUnauthenticated, Message: refused.Message, Expired: refused.Expired, Refusal: refused.Reason}
	case errors.As(err, &later):
		return nil, &protocol.Error{Code: protocol.CodeUnavailable, Message: later.Message, Retry: max(later.RetryAfter, time.Millisecond), Refusal: later.Reason}
	case err != nil:
		g.Log.Error().Err(err).Msg("could not verify a token")
		return nil, &protocol.Error{Code: protocol.CodeUnavailable, Message: "token cannot be verified now; try again", Retry: time.Second}
	}
	return id, g.Invalid(id)
}

// Invalid returns why a token that was valid no longer is, or nil if it still is.
func (g *Guard) Invalid(id *auth.Identity) *protocol.Error {
	switch {
	case id == nil:
	case !id.Expires.IsZero() && !time.Now().Before(id.Expires):
		return &protocol.Error{Code: protocol.CodeUnauthenticated, Message: "the token has expired", Expired: true, Refusal: refusals.Expired}
	case g.IsRevoked(id):
		return &protocol.Error{Code: protocol.CodeUnauthenticated, Message: "the token has been revoked", Expired: true, Cause: outcome.ErrRevoked}
	}
	return nil
}

// IsRevoked reports whether a token has been revoked.
func (g *Guard) IsRevoked(id *auth.Identity) bool {
	return g.Revoked != nil && g.Revoked(id)
}

// TopicRights returns the subjects and patterns of a topic, sorted, to which rights allow a client
// to subscribe and publish. id may be nil.
func (g *Guard) TopicRights(id *auth.Identity, topic string) (sub, pub []string) {
	whole := "/" + topic + "/*"
	if g.Auth == nil || id != nil && g.leavesToDecider(id) {
		return []string{whole}, []string{whole}
	}
	sub, pub = g.Anonymous.InTopic(topic)
	if id != nil {
		s, p := id.Rights.InTopic(topic)
		sub, pub = append(sub, s...), append(pub, p...)
	}
	for _, list := range []*[]string{&sub, &pub} {
		if slices.Sort(*list); slices.Contains(*list, whole) {
			*list = []string{whole}
		}
		*list = slices.Compact(*list)
	}
	return sub, pub
}

// leavesToDecider reports whether a token leaves all decisions to the Decider.
func (g *Guard) leavesToDecider(id *auth.Identity) bool { return g.Decider != nil && id.NoRightsClaim }

// ForbiddenError returns the error for a client without the right to do something. what is ToSubscribe,
// for example.
func ForbiddenError(id *auth.Identity, what string) *protocol.Error {
	if id == nil {
		return &protocol.Error{Code: protocol.CodeUnauthenticated, Message: "a token is required to " + what + ": send it with auth, or in the header Authorization"}
	}
	return &protocol.Error{Code: protocol.CodeForbidden, Message: "the token has no permission to " + what}
}

// ForbiddenIn is ForbiddenError for ToSubscribe or ToWrite in a topic. It also says why permissions for
// the topic were ignored.
func ForbiddenIn(id *auth.Identity, what, topic string) *protocol.Error {
	oe := ForbiddenError(id, what)
	if id == nil {
		return oe
	}
	action := auth.ActionSub
	why, pub := id.Rights.Dropped(topic)
	if what == ToWrite {
		action, why = auth.ActionPub, pub
	}
	if why = cmp.Or(why, id.Member.Dropped(action, topic)); why != "" {
		oe.Message += ": " + why
	}
	return oe
}

// What a client wants to do, as a part of an error message.
const (
	ToSubscribe = "subscribe to this subject (a pattern needs a permission that covers all of it)"
	ToWrite     = "publish to this subject"
)

// A Grant is a Decider's permission for a limited time. Without a Decider it is zero.
type Grant struct {
	// AskAt is when to ask again, by mono.Milliseconds. If possible it is a whole second, so that
	// many questions are asked together.
	AskAt int64
	Until int64 // when the permission ends, by mono.Milliseconds
}

// Ended reports whether a permission has ended.
func (y Grant) Ended(now int64) bool { return y.Until != 0 && now >= y.Until }

// GrantFor returns the permission that follows from a positive decision.
func (g *Guard) GrantFor(d auth.Decision) Grant {
	now := mono.Milliseconds()
	y := Grant{Until: now + d.For.Milliseconds()}
	y.AskAt = y.Until - min(maxRenewAhead, d.For/5).Milliseconds()
	if whole := y.AskAt / 1000 * 1000; whole > now+d.For.Milliseconds()/2 {
		y.AskAt = whole
	}
	return y
}

// Ask asks the Decider for a client. id may be nil.
func (g *Guard) Ask(ctx context.Context, id *auth.Identity, session, action, text string) (Grant, *protocol.Error) {
	if g.Decider == nil {
		return Grant{}, nil
	}
	return g.AskQuestion(ctx, id, Question(id, session, action, text))
}

// AskQuestion is Ask with a question that the caller has built for id. Decider must be set.
func (g *Guard) AskQuestion(ctx context.Context, id *auth.Identity, q auth.Question) (Grant, *protocol.Error) {
	d, err := g.Decider.Decide(ctx, q)
	switch {
	case err != nil:
		// The code is not `unavailable`, which would mean that a publish may have been written.
		return Grant{}, &protocol.Error{
			Code: protocol.CodeForbidden, Message: "the authorization service is unavailable; try again", Retry: RetryPause,
			Reason: protocol.CodeUnavailable, Status: http.StatusServiceUnavailable, Refusal: refusals.Webhook,
		}
	case d.Allow:
		return g.GrantFor(d), nil
	case id == nil && g.Auth != nil:
		return Grant{}, &protocol.Error{Code: protocol.CodeUnauthenticated, Message: "the authorization service does not allow this without a token"}
	}
	return Grant{}, &protocol.Error{Code: protocol.CodeForbidden, Message: "the authorization service does not allow this", Refusal: refusals.WebhookDenies}
}

// Question returns a question for the Decider. id is nil for a client without a token.
func Question(id *auth.Identity, session, action, text string) auth.Question {
	q := auth.Question{Session: session, Action: action, Subject: text}
	if id != nil {
		q.User, q.Claims = id.Subject, id.Claims
	}
	return q
}

// A Request is an op with the identity for which it is carried out.
type Request struct {
	protocol.Op
	By    *auth.Identity // nil: the client has no token
	Grant Grant          // the Decider's permission; not for a pub over WebSocket
	User  User           // for whom a pub counts
	// Arrived is since when the client of a WebSocket may have waited for the answer, by mono.Now.
	Arrived int64
	// After has the ends of the session's earlier subs that a pub must wait for.
	After []<-chan struct{}
}

// Audit writes the result of a request to an audit log. id may be nil. oe is the error that the
// client got, or nil. Limits that are met before a request is read are only counted, not logged: a
// client that floods a node must not fill its disk too.
func Audit(log *audit.Log, e audit.Event, id *auth.Identity, oe *protocol.Error) {
	if id != nil {
		e.User, e.Token = id.Subject, id.TokenID
	}
	switch {
	case oe != nil:
		e.Result = oe.Code
	case e.Result == "":
		e.Result = audit.OK
	}
	log.Add(e)
}
