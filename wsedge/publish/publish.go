// Package publish writes clients' publishes to Kafka: in order, within limits and rates.
package publish

import (
	"context"
	"errors"
	"net/http"
	"net/netip"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/limiter"
	"github.com/tidewire/tidewire/wsedge/audit"
	"github.com/tidewire/tidewire/wsedge/limits"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/rights"
)

// Backend is what a Publisher needs from its node.
type Backend interface {
	// Topic describes a topic as it is now. ok is false if it does not exist, or if clients may
	// neither read nor write it.
	Topic(name string) (t bridge.TopicView, ok bool)
	// Publish writes a record to Kafka through the coordinator. Errors: bridge.ErrNotExposed,
	// ErrTooLarge, ErrOverShare, port.ErrExpired, *bridge.SchemaMismatchError, *bridge.SchemaError,
	// *bridge.RejectedError, *bridge.UnavailableError.
	Publish(ctx context.Context, req bridge.PublishRequest) (bridge.PublishResult, error)
	// UnappliedWrites returns nil if the node has applied the records of a key or prefix that it has acknowledged.
	// Otherwise await waits for them, for at most a second, and reports whether the node has them.
	UnappliedWrites(topic string, key []byte, isPrefix bool) (await func(context.Context) bool)
	// SourceTopic returns the topic whose publishes appear under a name, and whether that name is a mapping's.
	SourceTopic(topic string) (source string, isMapping bool)
}

// A Publisher handles the publishes of all clients of a server. Set its fields before its first
// use. Any goroutine may use it.
type Publisher struct {
	Backend Backend
	Limits  *limits.State
	Users   *rights.Users
	Crew    *limits.Crew
	Log     zerolog.Logger

	Outcomes        *prometheus.CounterVec // by outcome, see Count
	Acked, NotAcked atomic.Int64
	// ReadsWithoutWrite counts the reads that have started without a publish that was acknowledged before.
	ReadsWithoutWrite atomic.Int64

	inFlight limiter.Quota[rights.User]
	bytes    limiter.Quota[rights.User] // of the publishes under way
	refused  limits.Tally               // by Kafka
}

const (
	// Timeout limits a publish. It is only a precaution: the node answers within 5 s, or 10 s
	// if it searches for earlier attempts.
	Timeout = 10 * time.Second
	retry   = 500 * time.Millisecond
)

// Outcomes of a publish, in addition to the codes of errors.
const (
	ok        = "ok"
	duplicate = "duplicate"
	// Refused is for publishes to which the client has no right.
	Refused = "refused"
)

// Count counts the outcome of a publish that did not reach Publish.
func (d *Publisher) Count(outcome string) {
	d.Outcomes.WithLabelValues(outcome).Inc()
	switch outcome {
	case ok, duplicate:
		d.Acked.Add(1)
	case protocol.CodeSkipped:
		// A skipped publish has not failed, because the client sends it again after the earlier ones.
	default:
		d.NotAcked.Add(1)
	}
}

// CheckTopic returns an error if clients may not publish to a topic. It returns nil for an unknown
// topic: a node that has just started knows no topics yet, so only Backend.Publish can decide.
func (d *Publisher) CheckTopic(topic string) *protocol.Error {
	if view, ok := d.Backend.Topic(topic); !ok || view.Publish {
		return nil
	}
	d.Count(Refused)
	return errTopicNotOpen()
}

func errTopicNotOpen() *protocol.Error {
	return &protocol.Error{Code: protocol.CodeBadSubject, Message: "clients cannot publish to a topic of this name", Status: http.StatusNotFound}
}

// CheckHeaders checks the headers of a publish against the limits.
func (d *Publisher) CheckHeaders(op *protocol.Op) *protocol.Error {
	l, size := d.Limits.Limits, 0
	for _, h := range op.Headers {
		size += len(h.Key) + len(h.Value)
	}
	if (l.RecordHeaders < 0 || len(op.Headers) <= l.RecordHeaders) && (l.RecordHeaderBytes < 0 || size <= l.RecordHeaderBytes) {
		return nil
	}
	d.Limits.Reached(limits.RecordHeaders)
	d.Count(protocol.CodeTooLarge)
	return &protocol.Error{Code: protocol.CodeTooLarge, Message: "a record must have at most " + strconv.Itoa(l.RecordHeaders) + " headers of " + strconv.Itoa(l.RecordHeaderBytes) + " bytes together"}
}

// CheckRate checks a publish against the rate limit of its user, which is found from op's identity
// or addr. It puts that user into op, for Begin.
func (d *Publisher) CheckRate(op *rights.Request, addr netip.Addr) *protocol.Error {
	op.User = rights.UserOf(op.By, addr)
	return d.rateError("publishes from this user", d.Users.AllowPublish(op.By, addr))
}

// CheckBytes checks a publish over HTTP against the limit on the bytes that its user may send in a
// second.
func (d *Publisher) CheckBytes(op *rights.Request, addr netip.Addr) *protocol.Error {
	return d.rateError("bytes from this user", d.Users.AllowBytes(op.By, addr, len(op.Value)))
}

func (d *Publisher) rateError(what string, wait time.Duration) *protocol.Error {
	if wait == 0 {
		return nil
	}
	d.Count(protocol.CodeRateLimited)
	return &protocol.Error{Code: protocol.CodeRateLimited, Message: "too many " + what + " in a second; the record was not written, send it again", Retry: max(wait, time.Millisecond)}
}

// Begin counts a publish as under way to Kafka. It returns an error if too many publishes or bytes
// already are, of its user or of all. If it returns nil, End must follow.
func (d *Publisher) Begin(op *rights.Request) *protocol.Error {
	if d.inFlight.Take(op.User, 1, int64(d.Limits.Publishes)) {
		if d.bytes.Take(op.User, int64(op.Size()), d.Limits.PendingBytes) {
			return nil
		}
		d.inFlight.Release(op.User, 1)
	}
	d.Limits.Reached(limits.Publishes)
	d.Count(protocol.CodeRateLimited)
	return &protocol.Error{Code: protocol.CodeRateLimited, Message: "too many publishes are on their way to Kafka; the record was not written, send it again", Retry: retry}
}

// End must be called when a publish is no longer under way.
func (d *Publisher) End(op *rights.Request) {
	d.inFlight.Release(op.User, 1)
	d.bytes.Release(op.User, int64(op.Size()))
}

// InFlight returns how many publishes are under way.
func (d *Publisher) InFlight() int64 { return d.inFlight.InUse() }

// Publish writes a record to Kafka and counts the outcome. ctx must end with the crew, not with the
// client's connection: the record may already be written when the client disconnects.
func (d *Publisher) Publish(ctx context.Context, op *rights.Request) (bridge.PublishResult, *protocol.Error) {
	if e := checkSent(op.Sent); e != nil {
		d.Count(e.Code)
		return bridge.PublishResult{}, e
	}
	user := ""
	if op.By != nil {
		user = op.By.Subject
	}
	result, err := d.Backend.Publish(ctx, bridge.PublishRequest{
		User:  user,
		Topic: op.Subject.Topic, Key: op.Subject.Key, Value: op.Value, Headers: op.Headers, Mid: op.Mid, Ack: op.Ack,
		Tried: attemptsOf(op), Expires: op.Expires,
	})
	if err == nil {
		outcome := ok
		if result.Duplicate {
			outcome = duplicate
		}
		d.Count(outcome)
		return result, nil
	}
	e := ErrorOf(err)
	if errors.Is(err, bridge.ErrNotExposed) {
		d.Count(Refused)
	} else {
		d.Count(e.Code)
	}
	if (e.Code == protocol.CodeBadRequest || e.Code == protocol.CodeForbidden) && !isSchemaError(err) {
		d.refused.Warn(&d.Log).Err(err).Str("topic", op.Subject.Topic).Msg("Kafka refused a publish; logged at most once a minute")
	}
	return result, e
}

// isSchemaError reports whether a publish was refused before it was sent to Kafka, because of a
// schema. Errors in the schema itself are logged when it is fetched.
func isSchemaError(err error) bool {
	return errors.As(err, new(*bridge.SchemaMismatchError)) || errors.As(err, new(*bridge.SchemaError))
}

// ErrorOf returns what a client is told of an error of Backend.Publish.
func ErrorOf(err error) *protocol.Error {
	var rejected *bridge.RejectedError
	var searching *port.SearchingError
	var missing *port.MissingTopicError
	switch {
	case errors.As(err, &missing):
		return protocol.Unavailable(missing.Error()+". This attempt wrote nothing", err)
	case errors.As(err, &searching):
		return &protocol.Error{Code: protocol.CodeLimit, Message: err.Error(), Retry: searching.RetryAfter}
	case errors.Is(err, port.ErrUncertain):
		return &protocol.Error{Code: protocol.CodeUncertain, Message: err.Error() + "; a retry does not help, and another mid may write it twice: look for it first"}
	case errors.Is(err, port.ErrExpired):
		return &protocol.Error{Code: protocol.CodeExpired, Message: err.Error()}
	case isSchemaError(err):
		return &protocol.Error{Code: protocol.CodeBadRequest, Message: err.Error()}
	case errors.Is(err, bridge.ErrNotExposed):
		return errTopicNotOpen()
	case errors.Is(err, bridge.ErrTooLarge):
		return &protocol.Error{Code: protocol.CodeTooLarge, Message: err.Error()}
	case errors.Is(err, bridge.ErrOverShare):
		return &protocol.Error{Code: protocol.CodeLimit, Message: err.Error()}
	case errors.As(err, &rejected):
		if rejected.TooLarge {
			return &protocol.Error{Code: protocol.CodeTooLarge, Message: err.Error()}
		}
		if rejected.Forbidden {
			return &protocol.Error{Code: protocol.CodeForbidden, Message: "Kafka does not allow the cluster to write to this topic: " + rejected.Err.Error()}
		}
		return &protocol.Error{Code: protocol.CodeBadRequest, Message: err.Error()}
	}
	return protocol.Unavailable("Kafka or the coordinator is unreachable: the record may or may not have been written; send it again with the same mid", err)
}

// Audit writes the result of a publish to an audit log.
func Audit(log *audit.Log, e audit.Event, op *rights.Request, result bridge.PublishResult, oe *protocol.Error) {
	e.Partition, e.Offset = result.Partition, int64(result.Offset)
	if result.Duplicate {
		e.Result = audit.Duplicate
	}
	rights.Audit(log, e, op.By, oe)
}
