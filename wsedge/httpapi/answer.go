package httpapi

import (
	"bytes"
	"cmp"
	"io"
	"net"
	"net/http"
	"strconv"
	"time"

	"github.com/tidewire/tidewire/wsedge/audit"
	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/limits"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/protocol/native"
	"github.com/tidewire/tidewire/wsedge/rights"
	"github.com/tidewire/tidewire/wsedge/wsframe"
)

// typeEvents names the charset that event streams always have, because some HTTP libraries assume Latin-1 for a text
// type without one. JSON has no such parameter (RFC 8259, section 11).
const typeEvents = "text/event-stream; charset=utf-8"

// statuses are the HTTP statuses of error codes. All others have 400.
var statuses = map[string]int{
	protocol.CodeForbidden:       http.StatusForbidden,
	protocol.CodeUnauthenticated: http.StatusUnauthorized,
	protocol.CodeUncertain:       http.StatusConflict,
	protocol.CodeTooLarge:        http.StatusRequestEntityTooLarge,
	protocol.CodeRateLimited:     http.StatusTooManyRequests,
	protocol.CodeUnavailable:     http.StatusServiceUnavailable,
}

func (a *API) answerError(w http.ResponseWriter, e *protocol.Error) {
	a.Errors.WithLabelValues(e.Code).Inc()
	if e.Retry > 0 { // HTTP has whole seconds only
		w.Header().Set("Retry-After", strconv.FormatInt(int64((e.Retry+time.Second-1)/time.Second), 10))
	}
	status := cmp.Or(e.Status, statuses[e.Code], http.StatusBadRequest)
	if status == http.StatusUnauthorized {
		w.Header().Set("WWW-Authenticate", "Bearer") // RFC 6750, section 3
	}
	writeJSON(w, status, wsframe.Payload(native.Append(nil, e)))
}

// writeJSON writes an object, and a newline for people who use curl.
func writeJSON(w http.ResponseWriter, status int, object []byte) {
	h := w.Header()
	h.Set("Content-Type", "application/json")
	h.Set("Cache-Control", "no-store")
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Content-Length", strconv.Itoa(len(object)+1))
	w.WriteHeader(status)
	_, _ = w.Write(append(object, '\n'))
}

// An Answer is the http.ResponseWriter of a request whose connection does not belong to net/http.
// It keeps the answer until Send.
type Answer struct {
	Conn net.Conn

	header http.Header
	status int // of the first WriteHeader; 0: none yet
	body   []byte
	sent   bool
}

func (w *Answer) Header() http.Header {
	if w.header == nil {
		w.header = make(http.Header)
	}
	return w.header
}

func (w *Answer) WriteHeader(status int) {
	w.status = cmp.Or(w.status, status)
}

func (w *Answer) Write(p []byte) (int, error) {
	w.WriteHeader(http.StatusOK)
	w.body = append(w.body, p...)
	return len(p), nil
}

// end sends the answer, if there is one that was not sent, and closes the connection.
func (w *Answer) end() {
	if !w.sent && w.status != 0 {
		w.Header().Set("Connection", "close")
		_ = w.Send()
	}
	w.Conn.Close()
}

// Status returns the answer's status, 0 if there is none yet.
func (w *Answer) Status() int { return w.status }

// Send writes the answer to the connection.
func (w *Answer) Send() error {
	w.sent = true
	if mux, ok := w.Conn.(*muxConn); ok {
		return mux.answer(w.status, w.Header(), w.body)
	}
	if w.status == http.StatusSwitchingProtocols {
		_, err := w.Conn.Write(responseHead("HTTP/1.1 101 Switching Protocols\r\n", w.Header()))
		return err
	}
	resp := http.Response{
		ProtoMajor: 1, ProtoMinor: 1, StatusCode: w.status, Header: w.Header(),
		ContentLength: int64(len(w.body)), Body: io.NopCloser(bytes.NewReader(w.body)), Close: true,
	}
	var out bytes.Buffer
	if err := resp.Write(&out); err != nil {
		return err
	}
	_, err := w.Conn.Write(out.Bytes())
	return err
}

// responseHead returns the same bytes as http.Response would write before a body, at a fraction of the cost.
func responseHead(statusLine string, h http.Header) []byte {
	out := bytes.NewBuffer(make([]byte, 0, 256))
	out.WriteString(statusLine)
	_ = h.Write(out)
	return append(out.Bytes(), "\r\n"...)
}

// auditRequest writes the result of a request to the audit log, if there is one.
func (a *API) auditRequest(r *http.Request, action audit.Action, id *auth.Identity, text string, oe *protocol.Error) {
	if a.Audit != nil {
		rights.Audit(a.Audit, a.auditEvent(r, action, text), id, oe)
	}
}

func (a *API) auditEvent(r *http.Request, action audit.Action, text string) audit.Event {
	addr, _ := a.Limits.ClientOf(r)
	if !addr.IsValid() { // the proxy does not name its client
		addr = limits.AddressIn(r.RemoteAddr)
	}
	return audit.Event{Action: action, Address: addr, Subject: text}
}
