package port

import (
	"errors"
	"time"
)

// Ack says who must have a publish before it is acknowledged.
type Ack uint8

const (
	// AckKafka: all in-sync replicas in Kafka.
	AckKafka Ack = iota
	// AckReplicated: also a majority of the cluster's voters.
	AckReplicated
)

// PublishRequest is one publish of a client.
type PublishRequest struct {
	Topic   string
	Key     []byte // nil: null key
	Value   []byte // nil: tombstone
	Headers []Header
	User    string // the publisher; empty when anonymous
	Mid     string // empty: no deduplication
	Ack     Ack
	// Tried, if not nil, says when the client sent this Mid before without learning the outcome. It
	// is not forwarded to the coordinator.
	Tried *Attempts
	// Expires is the time in unix milliseconds after which only a duplicate succeeds. It is 0 without a deadline, and
	// is not forwarded to the coordinator.
	Expires int64
	// OverShare is set by nodes, not by their callers: unless the publish is a repeat, the coordinator
	// must refuse it with ErrOverShare.
	OverShare bool
}

// Attempts are the earlier attempts of a publish, by the cluster's clock. Each reached its node at
// most MaxEarly before its time and MaxLate after it, or was refused.
type Attempts struct {
	First, Last time.Time // First is zero if the times are unknown
	By          string    // whose budget pays for the search: a user, or an address
}

// How far the time that a client gives an attempt may be from the node's clock. MaxLate leaves time
// to send a large record on a slow network.
const (
	MaxEarly = 30 * time.Second
	MaxLate  = 2 * time.Minute
)

// PublishResult is where a record was written. Pos is zero if the position is unknown.
type PublishResult struct {
	Partition int32
	Offset    Offset
	Pos       Position
	Duplicate bool
}

// The errors of a publish, with *SchemaMismatchError, *SchemaError, *RejectedError, *SearchingError and
// *UnavailableError. Any other error is a bug.
var (
	// ErrNotExposed: clients may not publish to the topic, or it does not exist.
	ErrNotExposed = errors.New("topic is not open for publishing")
	// ErrTooLarge: the record is over Kafka's limit for the topic.
	ErrTooLarge = errors.New("value is too large for the topic")
	// ErrOverShare: the keys of the user take too much of the memory for states. Nothing was written.
	ErrOverShare = errors.New("this user's keys take too much of the memory for states: delete keys, or ask the operator to raise TIDEWIRE_CACHE_BYTES")
	// ErrExpired means that PublishRequest.Expires has passed.
	ErrExpired = errors.New("the time in expires has passed by the node's clock; this attempt wrote nothing")
	// ErrUncertain: nobody can find out whether an earlier attempt was written.
	ErrUncertain = errors.New("an earlier attempt of this publish may have been written")
)

// SearchingError: the node does not know yet whether one of PublishRequest.Tried was written, and
// has written nothing. The same request continues the search, after RetryAfter.
type SearchingError struct{ RetryAfter time.Duration }

func (e *SearchingError) Error() string {
	return "the search for an earlier attempt of this publish is not over; nothing was written, send it again"
}

// SchemaMismatchError says why a value or key cannot be encoded with its topic's schema. Nothing was
// written.
type SchemaMismatchError struct {
	Key bool
	Err error
}

func (e *SchemaMismatchError) Error() string {
	what := "value"
	if e.Key {
		what = "key"
	}
	return "the " + what + " does not match the topic's schema: " + e.Err.Error()
}
func (e *SchemaMismatchError) Unwrap() error { return e.Err }

// SchemaError says why clients cannot publish to a topic until its schemas or the settings are
// changed. Nothing was written.
type SchemaError struct{ Err error }

func (e *SchemaError) Error() string {
	return "nothing can be published to this topic: " + e.Err.Error()
}
func (e *SchemaError) Unwrap() error { return e.Err }

// UnavailableError: an operation could not be completed now. A publish may or may not have been
// written. RetryAfter says when to try again.
type UnavailableError struct {
	RetryAfter time.Duration
	Err        error
}

func (e *UnavailableError) Error() string { return "unavailable: " + e.Err.Error() }
func (e *UnavailableError) Unwrap() error { return e.Err }
