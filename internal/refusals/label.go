package refusals

import "errors"

// A Label gives a Reason to the error type that embeds it. It has no exported member, so the errors of released packages
// gain no name. Unlike a wrapper it also leaves them their type, which programs may assert.
type Label struct{ reason Reason }

func (l *Label) refusalLabel() *Label { return l }

type labeledError interface {
	error
	refusalLabel() *Label
}

// WithReason sets the reason of a new error, and returns that error.
func WithReason(reason Reason, err labeledError) error {
	err.refusalLabel().reason = reason
	return err
}

// NewError returns an error that has nothing but a reason.
func NewError(reason Reason) error { return WithReason(reason, new(reasonError)) }

type reasonError struct{ Label }

func (e *reasonError) Error() string { return "refused: " + string(e.reason) }

// ReasonOf returns the reason of err or of an error that it wraps. It is empty if there is none.
func ReasonOf(err error) Reason {
	labeled, ok := errors.AsType[labeledError](err)
	if !ok {
		return ""
	}
	return labeled.refusalLabel().reason
}
