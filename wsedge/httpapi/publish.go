package httpapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/wsedge/audit"
	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/limits"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/protocol/native"
	"github.com/tidewire/tidewire/wsedge/publish"
	"github.com/tidewire/tidewire/wsedge/rights"
	"github.com/tidewire/tidewire/wsedge/wsframe"
)

const (
	// recordHeaderPrefix is the prefix of HTTP headers that become record headers. HTTP ignores the
	// case of header names; in records they are in lower case.
	recordHeaderPrefix = "tidewire-header-"
	// bodyTimeout is how long the body of a publish may take.
	bodyTimeout = 30 * time.Second
)

// publish answers POST /publish?subject=/topic/key.
func (a *API) publish(w http.ResponseWriter, r *http.Request, raw string) {
	op := &rights.Request{Op: protocol.Op{Kind: protocol.OpPub}}
	refused := func(oe *protocol.Error) {
		a.auditRequest(r, audit.Publish, op.By, op.Text, oe)
		a.answerError(w, oe)
	}
	if err := a.readPublish(w, r, raw, op); err != nil {
		var oe *protocol.Error
		if !errors.As(err, &oe) {
			// The client has disconnected, or is much too slow.
			w.Header().Set("Connection", "close")
			a.answerError(w, &protocol.Error{Code: protocol.CodeBadRequest, Status: http.StatusRequestTimeout, Message: fmt.Sprintf("the body must arrive within %v", bodyTimeout)})
			return
		}
		if oe.Code == protocol.CodeTooLarge {
			w.Header().Set("Connection", "close") // the rest of the body is not read
		}
		refused(oe)
		drainBody(w, r)
		return
	}
	if oe := a.Publisher.Begin(op); oe != nil {
		refused(oe)
		return
	}
	defer a.Publisher.End(op)
	// Permission and token may have ended while the body arrived.
	if op.Grant.Ended(mono.Milliseconds()) {
		if oe := a.askDecider(r, op); oe != nil {
			refused(oe)
			return
		}
	}
	if oe := cmp.Or(a.Guard.Invalid(op.By), a.Guard.CheckWrite(op.By, op.Subject)); oe != nil {
		refused(oe)
		return
	}
	// As with WebSocket, the publish continues if the client disconnects: the record may already be
	// written.
	ctx, cancel := context.WithTimeout(a.Crew.Context, publish.Timeout)
	defer cancel()
	result, oe := a.Publisher.Publish(ctx, op)
	if a.Audit != nil {
		publish.Audit(a.Audit, a.auditEvent(r, audit.Publish, op.Text), op, result, oe)
	}
	if oe != nil {
		a.answerError(w, oe)
		return
	}
	writeJSON(w, http.StatusOK, wsframe.Payload(native.Append(nil, protocol.Acked{Result: result, Warnings: op.Warnings})))
}

// askDecider asks the Decider about a publish.
func (a *API) askDecider(r *http.Request, op *rights.Request) (oe *protocol.Error) {
	if op.Grant, oe = a.Guard.Ask(r.Context(), op.By, "", auth.ActionPub, op.Text); oe != nil {
		a.Publisher.Count(publish.Refused)
	}
	a.reportAccess(r, op.By, auth.ActionPub, op.Subject.Topic, oe)
	return oe
}

const (
	readOutTime  = time.Second
	readOutBytes = 8 << 20
)

// drainBody reads the rest of a refused body, up to limits of time and size. The answer was sent
// before. But closing a connection with unread bytes resets it, and a client that is still sending
// would never see the answer. net/http waits before it closes a connection, unless the client asked
// for the close.
func drainBody(w http.ResponseWriter, r *http.Request) {
	c := http.NewResponseController(w)
	if c.Flush() != nil || c.SetReadDeadline(time.Now().Add(readOutTime)) != nil {
		return
	}
	_, _ = io.CopyN(io.Discard, r.Body, readOutBytes)
}

// readPublish fills op with the publish that the request describes. If there is an error, op has
// what was read until then. An error that is not a *protocol.Error comes from the connection.
func (a *API) readPublish(w http.ResponseWriter, r *http.Request, raw string, op *rights.Request) error {
	if why := a.Sessions.NotServing(); why != "" {
		return a.notServingError(why)
	}
	id, oe := a.identify(r)
	if op.By = id; oe != nil {
		return oe
	}
	known := []string{"subject", "ack"}
	q, err := a.queryOf(r, known...)
	if err != nil {
		return err
	}
	op.Warnings = parameterWarnings(q, known)
	if op.Subject, op.Text, err = subjectOf(pathPublish, raw, q); err != nil {
		return op.Warnings.Explain(err)
	}
	if op.Subject.IsPattern() {
		return protocol.BadSubject("a publish needs one subject, not a pattern: /publish?subject=/topic/key, or /publish?subject=/topic for a null key")
	}
	if oe := a.Guard.CheckWrite(id, op.Subject); oe != nil {
		a.Publisher.Count(publish.Refused)
		a.reportAccess(r, id, auth.ActionPub, op.Subject.Topic, oe)
		return oe
	}
	addr, _ := a.Limits.ClientOf(r)
	if oe := a.Publisher.CheckRate(op, addr); oe != nil {
		return oe
	}
	if oe := a.askDecider(r, op); oe != nil {
		return oe
	}
	if oe := a.Publisher.CheckTopic(op.Subject.Topic); oe != nil {
		return oe
	}
	switch acks := q["ack"]; {
	case len(acks) == 0:
	case len(acks) > 1 || acks[0] != "kafka" && acks[0] != "replicated":
		return protocol.BadRequest("ack must be kafka or replicated")
	case acks[0] == "replicated":
		op.Ack = bridge.AckReplicated
	}
	if mids := r.Header.Values("Idempotency-Key"); len(mids) > 0 {
		if op.Mid = mids[0]; len(mids) > 1 || op.Mid == "" || len(op.Mid) > protocol.MaxMid || !utf8.ValidString(op.Mid) {
			return protocol.BadRequest("Idempotency-Key, the mid, must have 1 to 128 bytes of UTF-8 and occur once")
		}
	}
	if err := setHeaders(&op.Op, r.Header); err != nil {
		return err
	}
	if a.Traced {
		setTrace(&op.Op, r.Header)
	}
	if oe := a.Publisher.CheckHeaders(&op.Op); oe != nil {
		return oe
	}
	if e := r.Header.Get("Content-Encoding"); e != "" && !strings.EqualFold(e, "identity") {
		return protocol.BadRequest("the body must be the record's value: send it without Content-Encoding")
	}
	if err := a.readBody(w, r, op); err != nil {
		return err
	}
	if oe := a.Publisher.CheckBytes(op, addr); oe != nil {
		return oe
	}
	return reviewBody(r, &op.Op, unknownParameters(q, known))
}

func setHeaders(op *protocol.Op, h http.Header) error {
	for name, values := range h {
		name = strings.ToLower(name)
		key, ok := strings.CutPrefix(name, recordHeaderPrefix)
		if !ok {
			continue
		}
		switch {
		case key == "":
			return protocol.BadRequest("the header Tidewire-Header-NAME needs a name")
		case len(values) > 1:
			return protocol.BadRequest("the record header " + key + " occurs twice: send it once")
		}
		if err := native.AddHeader(op, key, values[0]); err != nil {
			return err
		}
	}
	// A map has no order.
	slices.SortFunc(op.Headers, func(a, b bridge.Header) int { return strings.Compare(a.Key, b.Key) })
	return nil
}

// setTrace makes a record continue the trace of its request, unless it has its own.
func setTrace(op *protocol.Op, h http.Header) {
	const key = "traceparent" // W3C Trace Context
	has := slices.ContainsFunc(op.Headers, func(h bridge.Header) bool { return h.Key == key })
	if parents := h.Values(key); len(parents) == 1 && !has {
		op.Headers = append(op.Headers, bridge.Header{Key: key, Value: []byte(parents[0])})
	}
}

// readBody sets the op's value to the request's body. An empty body is an empty value. A null value
// cannot be sent over HTTP.
func (a *API) readBody(w http.ResponseWriter, r *http.Request, op *rights.Request) error {
	limit := a.MaxFrameBytes
	tooLarge := &protocol.Error{Code: protocol.CodeTooLarge, Message: "the value must have at most " + strconv.FormatInt(limit, 10) + " bytes (max_frame_bytes)"}
	if r.ContentLength > limit {
		return tooLarge
	}
	_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(bodyTimeout))
	body, err := a.Limits.ReadMessage(a.Crew.Context, r.Body, make([]byte, 0, 1<<10), limit)
	if errors.Is(err, limits.ErrTooBig) {
		return tooLarge
	}
	if errors.Is(err, limits.ErrOverloaded) {
		w.Header().Set("Connection", "close") // the rest of the body is not read
		return &protocol.Error{Code: protocol.CodeUnavailable, Message: "the node has no memory left for its clients: the record was not written, send it to another node", Retry: limits.RefusalRetry}
	}
	op.Value = body
	return err
}
