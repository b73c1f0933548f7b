package tidewire

import (
	"errors"
	"fmt"
	"time"
)

var (
	// ErrClosed: the application has closed the client or the subscription.
	ErrClosed = errors.New("tidewire: closed")
	// ErrOverlap was returned if two subscriptions could receive the same records. They share one
	// on the server now, so it is not returned any more.
	ErrOverlap = errors.New("tidewire: overlaps with a subscription of this client")
	// ErrQueueFull: PublishAsync was called while Config.MaxPublishes publishes were running. Wait
	// for some of them.
	ErrQueueFull = errors.New("tidewire: too many publishes are under way")
	// ErrUnanswered means that Close has given up messages of PublishAsync. Pending.Wait says of each whether it may
	// have been written.
	ErrUnanswered = errors.New("tidewire: the client was closed while publishes had no answer")
	// ErrNoReply: a request has no reply after Message.ReplyWithin. It is joined with ErrUncertain.
	ErrNoReply = errors.New("tidewire: the backend has not replied in time")
	// ErrStore: a vector could not be loaded from or saved to SubOptions.Store. It is joined with
	// the store's error.
	ErrStore = errors.New("tidewire: cannot load or save the vector")
	// ErrUncertain: a publish may have been written although it has failed. It was given up (its
	// context ended, or the client was closed), or it was refused when it was repeated. To find
	// out, publish again with the same Mid: it is not written twice while it is among the partition's
	// last 1,024 publishes. If that is refused too, the outcome stays unknown.
	ErrUncertain = errors.New("tidewire: publish may or may not have been written")
)

// The codes of an [Error] (see docs/protocol.md, "error").
const (
	CodeBadRequest        = "bad_request"
	CodeBadSubject        = "bad_subject"
	CodeUnauthenticated   = "unauthenticated"
	CodeForbidden         = "forbidden"
	CodeAlreadySubscribed = "already_subscribed"
	CodeNotSubscribed     = "not_subscribed"
	CodeTooLarge          = "too_large"
	CodeRateLimited       = "rate_limited"
	CodeUnavailable       = "unavailable"
	CodeLimit             = "limit"
	CodeNoState           = "no_state"
	// CodeUncertain: the cluster cannot find out whether an earlier attempt of a publish was written.
	CodeUncertain = "uncertain"
	// CodeOtherUser: a publish was not sent, or not again, because its author is not logged in any more.
	CodeOtherUser = "other_user"
)

// Error is a refusal by the cluster. It is returned only if a repeat would not succeed. Otherwise
// the client repeats the op itself.
type Error struct {
	Code    string        // one of the Code constants; a newer server may know more
	Message string        // what is wrong and how to correct it, for people
	Retry   time.Duration // not zero: the same op may succeed after this long
}

func (e *Error) Error() string { return fmt.Sprintf("tidewire: %s: %s", e.Code, e.Message) }

// UnsubscribedError: the server has ended the subscription.
type UnsubscribedError struct {
	Subject string
	Reason  string // "forbidden" or "topic_gone"
}

func (e *UnsubscribedError) Error() string {
	return fmt.Sprintf("tidewire: subscription to %s was ended by the server: %s", e.Subject, e.Reason)
}

// errSilent: no frame arrived for twice the heartbeat interval, so the connection is closed.
var errSilent = errors.New("no frame from the node for twice the heartbeat interval")
