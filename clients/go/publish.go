package tidewire

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"
	"unicode/utf8"
)

// Value is the value of a message. Create one with JSON, Text, Bytes or Null.
type Value struct {
	data json.RawMessage
	text *string
	b64  *[]byte
	null bool
	err  error
}

// JSON returns a JSON value: v as encoding/json writes it, without escaping HTML. A json.RawMessage
// is only compacted. A struct without exported fields would arrive as {}, for example most errors
// and readers. Publishing such a value fails.
func JSON(v any) Value {
	var buf bytes.Buffer
	enc := json.NewEncoder(&buf)
	enc.SetEscapeHTML(false)
	if err := enc.Encode(v); err != nil {
		return Value{err: err}
	}
	if bytes.Contains(buf.Bytes(), []byte("{}")) {
		if t := opaque(reflect.ValueOf(v)); t != nil {
			return Value{err: fmt.Errorf("%s cannot be encoded as JSON: pass its text, its bytes or a type with exported fields", t)}
		}
	}
	return Value{data: bytes.TrimSpace(buf.Bytes())}
}

// Text returns a value of UTF-8 text.
func Text(s string) Value {
	if !utf8.ValidString(s) {
		return Value{err: errors.New("text is not valid UTF-8: use Bytes")}
	}
	return Value{text: &s}
}

// Bytes returns a value of any bytes.
func Bytes(b []byte) Value {
	b = append([]byte{}, b...)
	return Value{b64: &b}
}

// Null returns Kafka's null: a tombstone.
func Null() Value { return Value{null: true} }

// Ack says how far a publish must get before it is acknowledged.
type Ack string

const (
	AckKafka Ack = "kafka" // all in-sync replicas in Kafka; the default
	// AckReplicated: also a majority of Tidewire's nodes. Acked.Position is then known, except for a very
	// old duplicate.
	AckReplicated Ack = "replicated"
)

// Message is a message to publish.
type Message struct {
	Value   Value
	Headers map[string]string
	// Mid is the message id, at most 128 bytes. Publishes with the same id, from the same user to
	// the same subject, are the same message, which is written once. Empty: an id is generated.
	Mid string
	Ack Ack
	// ReplyWithin is how long Request waits for the reply once the message is acknowledged. Unlike a
	// context's deadline it never ends a request without a last look for the reply, so it does not run
	// out while there is no connection. Zero: a day.
	ReplyWithin time.Duration
	// After is the message id of an earlier request on which this one depends. If that one is still running,
	// Request waits for its end. It then retries for four seconds if the cluster says forbidden, because the row
	// that permits this request may reach the node after the reply.
	After string
}

// Acked is an acknowledged publish.
type Acked struct {
	Mid       string    `json:"mid"`
	Partition int32     `json:"partition"`
	Offset    int64     `json:"offset"`
	Position  *Position `json:"pos,omitempty"` // nil if the cluster did not return it
	Duplicate bool      `json:"duplicate,omitempty"`
}

func (m *Message) check() error {
	v := m.Value
	switch {
	case len(m.Mid) > 128:
		return fmt.Errorf("tidewire: the message id is %d bytes long: at most 128 are allowed", len(m.Mid))
	case v.err != nil:
		return fmt.Errorf("tidewire: value: %w", v.err)
	case v.data == nil && v.text == nil && v.b64 == nil && !v.null:
		return errors.New("tidewire: the message has no value: use Null for a tombstone")
	}
	return nil
}

// codeSkipped says that the publish before this one was not written. The application never sees it.
const codeSkipped = "skipped"

// publish is a running publish.
type publish struct {
	c       *Client
	id      int64
	mid     string
	frame   []byte
	subject string
	isAsync bool               // It is from PublishAsync, so later publishes to its subject wait for it.
	result  chan publishResult // one slot, filled once

	// Guarded by Client.mu.
	isQueued bool  // It is in its subject's queue: see pipeline.go.
	sentOn   *conn // the connection on which it waits for an answer or a retry; nil: not sent
	// inFlightOn is sentOn until the attempt has its answer.
	inFlightOn *conn
	sentAt     time.Time
	// precedesError means that a publish of the queue has got an error since this attempt was sent.
	precedesError bool

	tried  attempts
	before attempts // the value of tried before the last attempt
	author identity
	over   bool
	timer  *time.Timer
}

type publishResult struct {
	acked Acked
	err   error
}

// Publish writes one message and waits until it is acknowledged. It repeats the message with the
// same message id, over any number of connections. Errors: *Error (refused), the error of ctx, or
// ErrClosed (given up). Each is joined with ErrUncertain if the message may still have been
// written. The returned Acked always has the message id. Publishes that are made one after the
// other are written in that order, and after earlier calls of PublishAsync for the subject. Publishes
// that run at the same time may not be: use PublishAsync for these.
func (c *Client) Publish(ctx context.Context, subject string, m Message) (Acked, error) {
	if m.Mid == "" {
		m.Mid = rand.Text()
	}
	p := &publish{c: c, mid: m.Mid, result: make(chan publishResult, 1)}
	if err := m.check(); err != nil {
		return Acked{Mid: m.Mid}, err
	}
	select {
	case c.slots <- struct{}{}:
	case <-ctx.Done():
		return Acked{Mid: m.Mid}, context.Cause(ctx)
	case <-c.ctx.Done():
		return Acked{Mid: m.Mid}, context.Cause(c.ctx)
	}
	if err := p.begin(ctx, subject, m); err != nil {
		return Acked{Mid: m.Mid}, err
	}
	var result publishResult
	select {
	case result = <-p.result:
	case <-ctx.Done():
		c.mu.Lock()
		p.finish(Acked{}, context.Cause(ctx))
		c.mu.Unlock()
		result = <-p.result // that error, or an answer that arrived first
	}
	return result.of(subject, m.Mid)
}

func (r publishResult) of(subject, mid string) (Acked, error) {
	r.acked.Mid = mid
	if r.err != nil {
		return r.acked, fmt.Errorf("publish to %s: %w", subject, r.err)
	}
	return r.acked, nil
}

// begin registers the publish, and sends it if possible. If it fails it releases the slot, as
// finish does.
func (p *publish) begin(ctx context.Context, subject string, m Message) error {
	c, v := p.c, m.Value
	c.mu.Lock()
	defer c.mu.Unlock()
	// A change of the user ends a request's ctx under mu, so the request cannot get the next user as its author.
	if err := cmp.Or(c.reason(), context.Cause(ctx)); err != nil {
		<-c.slots
		return err
	}
	if c.drained != nil {
		<-c.slots
		return ErrClosed
	}
	p.id, p.subject, p.author = c.id(), subject, c.user
	r := request{Op: "pub", ID: p.id, Subject: subject, Data: v.data, Text: v.text, B64: v.b64, Headers: m.Headers, Mid: m.Mid, Ack: string(m.Ack)}
	frame, err := r.encode()
	if err != nil {
		<-c.slots
		return fmt.Errorf("tidewire: publish: %w", err)
	}
	p.frame = frame
	c.pubs[p.id] = p
	p.enqueue()
	p.send()
	return nil
}

// send sends the publish, unless there is no connection or it already waits for an answer on this
// one. mu is held.
func (p *publish) send() {
	n := p.c.conn
	if n == nil || n.closed || p.over {
		return
	}
	if p.sentOn != n && (!p.isQueued || p.c.asyncQueues[p.subject][0] == p) {
		p.sendOn(n, 0)
	}
	p.c.sendBehind(n, p.subject)
}

// sendOn makes an attempt. follows is the id of the publish that must be written before, or 0. mu is held.
func (p *publish) sendOn(n *conn, follows int64) {
	if !n.login.speaksFor(p.author) {
		p.finish(Acked{}, &Error{Code: CodeOtherUser, Message: "the author of the publish is not logged in any more: use a client for each user"})
		return
	}
	if n.clock.told == 0 {
		p.finish(Acked{}, &Error{Code: CodeUnavailable, Message: n.node + " is too old to recognise a retry: upgrade it"})
		return
	}
	p.before, p.sentOn = p.tried, n
	p.inFlightOn, p.sentAt, p.precedesError = n, time.Now(), false
	n.pipeline.inFlight += len(p.frame)
	frame := p.tried.add(p.frame, n.clock)
	if follows != 0 {
		frame = fmt.Appendf(frame[:len(frame)-1], `,"follows":%d}`, follows)
	}
	n.sendFrame(p.id, frame, p.answered)
}

// answered handles the answer. mu is held.
func (p *publish) answered(a *answer) {
	if p.over {
		return
	}
	if a.Code != CodeUnavailable { // this attempt has written nothing
		p.tried = p.before
	}
	n := p.sentOn
	p.endFlight()
	if n != nil {
		p.adaptPipeline(n, a.Op == "acked")
	}
	again := func() {
		if p.sentOn == n { // not sent again on another connection in the meantime
			p.sentOn = nil
			p.send()
		}
	}
	switch {
	case a.Op == "acked":
		p.finish(Acked{Partition: a.Partition, Offset: a.Offset, Position: a.Pos, Duplicate: a.Duplicate}, nil)
	case a.Op == "error" && a.Code == codeSkipped:
		again()
	case a.Op == "error" && (a.RetryMS > 0 || a.Code == CodeUnavailable || a.Code == CodeRateLimited):
		p.c.cfg.Log.Info("publish will be repeated", "mid", p.mid, "code", a.Code, "message", a.Message)
		p.timer = time.AfterFunc(max(a.retry(), 50*time.Millisecond), func() {
			p.c.mu.Lock()
			defer p.c.mu.Unlock()
			again()
		})
	case n != nil && n.renewed(a, again, func(err error) { p.finish(Acked{}, err) }):
	case a.Op == "error":
		p.finish(Acked{}, a.err())
	default:
		p.finish(Acked{}, &Error{Code: CodeBadRequest, Message: "the server answered pub with " + a.Op + ": want acked or error"})
	}
}

// finish ends the publish. The first result is kept. mu is held.
func (p *publish) finish(acked Acked, err error) {
	if p.over {
		return
	}
	p.over = true
	if p.timer != nil {
		p.timer.Stop()
	}
	p.endFlight()
	delete(p.c.pubs, p.id)
	p.c.noteDrained()
	<-p.c.slots
	if n := p.sentOn; n != nil && n.calls != nil {
		delete(n.calls, p.id)
	}
	if err != nil && p.tried.exist() {
		err = fmt.Errorf("%w (message id %s): %w", ErrUncertain, p.mid, err)
	}
	p.result <- publishResult{acked, err}
	p.dequeue()
}

// resendPublishes sends all running publishes on a new connection, oldest first. mu is held.
func (c *Client) resendPublishes() {
	ids := make([]int64, 0, len(c.pubs))
	for id := range c.pubs {
		ids = append(ids, id)
	}
	slices.Sort(ids)
	for _, id := range ids {
		if p := c.pubs[id]; p != nil {
			p.send()
		}
	}
}
