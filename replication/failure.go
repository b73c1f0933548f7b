package replication

import (
	"errors"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/replication/peerpb"
)

// The errors of package bridge cross between nodes as a Failure. The node that was asked calls
// toFailure, and the node that asked calls fromFailure. Any other error becomes "unavailable",
// which for a publish means that the record may have been written.

// defaultRetry is when to try again, if the error does not say.
const defaultRetry = time.Second

// neverRetry as the RetryAfterMs of FAILURE_UNAVAILABLE stands for port.ErrUncertain. Older builds take it for
// defaultRetry, so they too tell the client that the record may have been written.
const neverRetry = -1

// maxErrorText limits the text of an error that crosses, in bytes.
const maxErrorText = 1024

func toFailure(err error) *peerpb.Failure {
	if err == nil {
		return nil
	}
	f := &peerpb.Failure{Message: err.Error()}
	if len(f.Message) > maxErrorText {
		f.Message = f.Message[:maxErrorText]
	}
	f.Message = validUTF8(f.Message)
	var unavailable *bridge.UnavailableError
	var rejected *bridge.RejectedError
	switch {
	case errors.As(err, &unavailable):
		f.Kind = peerpb.FailureKind_FAILURE_UNAVAILABLE
		f.RetryAfterMs = unavailable.RetryAfter.Milliseconds()
	case errors.Is(err, port.ErrUncertain):
		f.Kind, f.RetryAfterMs = peerpb.FailureKind_FAILURE_UNAVAILABLE, neverRetry
	case errors.Is(err, bridge.ErrNotExposed):
		f.Kind = peerpb.FailureKind_FAILURE_NOT_EXPOSED
	case errors.As(err, &rejected):
		f.Kind = peerpb.FailureKind_FAILURE_REJECTED
		f.TooLarge, f.Forbidden = rejected.TooLarge, rejected.Forbidden
	case errors.Is(err, bridge.ErrOverShare):
		f.Kind, f.OverShare = peerpb.FailureKind_FAILURE_REJECTED, true
	case errors.Is(err, bridge.ErrTooLarge):
		f.Kind = peerpb.FailureKind_FAILURE_TOO_LARGE
	case errors.Is(err, bridge.ErrNotCoordinator):
		f.Kind = peerpb.FailureKind_FAILURE_NOT_COORDINATOR
	default:
		f.Kind = peerpb.FailureKind_FAILURE_UNAVAILABLE
		f.RetryAfterMs = defaultRetry.Milliseconds()
	}
	return f
}

func fromFailure(f *peerpb.Failure) error {
	if f == nil {
		return nil
	}
	switch f.Kind {
	case peerpb.FailureKind_FAILURE_NOT_EXPOSED:
		return remoteError{bridge.ErrNotExposed, f.Message}
	case peerpb.FailureKind_FAILURE_TOO_LARGE:
		return remoteError{bridge.ErrTooLarge, f.Message}
	case peerpb.FailureKind_FAILURE_REJECTED:
		if f.OverShare {
			return remoteError{bridge.ErrOverShare, f.Message}
		}
		return &bridge.RejectedError{TooLarge: f.TooLarge, Forbidden: f.Forbidden, Err: errors.New(f.Message)}
	case peerpb.FailureKind_FAILURE_NOT_COORDINATOR:
		return remoteError{bridge.ErrNotCoordinator, f.Message}
	default:
		if f.RetryAfterMs == neverRetry {
			return remoteError{port.ErrUncertain, f.Message}
		}
		retry := time.Duration(f.RetryAfterMs) * time.Millisecond
		if retry <= 0 || retry > time.Minute {
			retry = defaultRetry
		}
		return &bridge.UnavailableError{RetryAfter: retry, Err: errors.New(f.Message)}
	}
}

// remoteError is a sentinel of package bridge with the other node's text.
type remoteError struct {
	sentinel error
	text     string
}

func (e remoteError) Error() string { return e.text }
func (e remoteError) Unwrap() error { return e.sentinel }
