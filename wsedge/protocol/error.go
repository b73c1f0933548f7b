package protocol

import (
	"errors"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/fetchqueue"
	"github.com/tidewire/tidewire/internal/refusals"
)

// Codes of the `error` op. They are part of the protocol.
const (
	CodeBadRequest        = "bad_request"
	CodeBadSubject        = "bad_subject"
	CodeAlreadySubscribed = "already_subscribed"
	CodeNotSubscribed     = "not_subscribed"
	CodeTooLarge          = "too_large"
	CodeRateLimited       = "rate_limited"
	CodeUnavailable       = "unavailable"
	CodeLimit             = "limit"
	CodeForbidden         = "forbidden"
	CodeUnauthenticated   = "unauthenticated"
	CodeNoState           = "no_state"
	CodeLate              = "late"
	CodeUncertain         = "uncertain"
	CodeSkipped           = "skipped"
	CodeExpired           = "expired"
	CodeOtherUser         = "other_user"
	// Other protocols only: Tidewire does not support the request.
	CodeNotOffered = "not_offered"
	// Other protocols only: records are missing, and the client wants all or none.
	CodeUnrecoverable = "unrecoverable"
)

// Error is the answer to an op that was not carried out. Message says what was wrong and what would
// be right. Retry is positive if the same op may succeed later.
type Error struct {
	ID      uint64 // of the op; 0 if it had none, or none that could be read
	Code    string
	Message string
	Retry   time.Duration

	Subject string          // Subject is the text of the op's subject, if the op was read. It is never sent.
	Expired bool            // unauthenticated: the token was valid once
	Fatal   bool            // nothing more from this client can be understood: the session ends
	Reason  string          // with Retry: the reason in the bye, if one is sent instead of the error
	Now     int64           // late: the node's clock, unix milliseconds
	Status  int             // HTTP status, if Code does not decide it; 0: it does
	Refusal refusals.Reason // It is for the node's warning about refusals, and is never sent.
	Cause   error           // It is set only where the node acts on it, and is never sent.

	// MayBeSub marks an error of Protocol.Next for a sub, or for an op of no known kind. It is never sent.
	MayBeSub bool
}

func (e *Error) Error() string { return e.Code + ": " + e.Message }

// BadSubject and BadRequest make errors. The message must say what would be right.
func BadSubject(message string) *Error { return &Error{Code: CodeBadSubject, Message: message} }
func BadRequest(message string) *Error { return &Error{Code: CodeBadRequest, Message: message} }

// Unavailable makes an answer from a node's error. The client may retry after the time in a
// *bridge.UnavailableError.
func Unavailable(message string, err error) *Error {
	retry := time.Second
	if errors.Is(err, fetchqueue.ErrBusy) {
		message = fetchqueue.ErrBusy.Error() + "; try again"
	}
	if errors.Is(err, fetchqueue.ErrFull) {
		retry = fetchqueue.QueueTimeout
	}
	var ue *bridge.UnavailableError
	if errors.As(err, &ue) && ue.RetryAfter > 0 {
		retry = ue.RetryAfter
	}
	return &Error{Code: CodeUnavailable, Message: message, Retry: retry}
}

// SeveralPartitions refuses the next page of a history whose records are in several partitions.
func SeveralPartitions() *Error {
	return &Error{Code: CodeUnrecoverable, Message: "this subject has records in several partitions, but a history can only continue from a position if it has one partition: " +
		"request 0:/topic/key, then 1:/topic/key and so on"}
}
