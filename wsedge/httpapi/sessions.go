package httpapi

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"math/rand/v2"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/tidewire/tidewire/wsedge/audit"
	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/limits"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/protocol/native"
	"github.com/tidewire/tidewire/wsedge/protocol/sse"
	"github.com/tidewire/tidewire/wsedge/rights"
	"github.com/tidewire/tidewire/wsedge/socket"
	"github.com/tidewire/tidewire/wsedge/wsframe"
)

var headReaders = sync.Pool{New: func() any { return bufio.NewReader(nil) }}

// Serve serves a connection that the door has accepted for one of OwnPaths. ahead is what the
// client has sent after the head of its request. It implements door.Handler.
func (a *API) Serve(conn net.Conn, head, ahead []byte) {
	r := headReaders.Get().(*bufio.Reader)
	r.Reset(bytes.NewReader(head))
	req, err := http.ReadRequest(r)
	r.Reset(nil)
	// head ends with the headers; a request with a body is refused without reading the body.
	headReaders.Put(r)
	if err != nil {
		a.refuseUnread(conn, protocol.BadRequest(a.parseProblem(head, conn.RemoteAddr())))
		return
	}
	req.RemoteAddr = conn.RemoteAddr().String()
	if req.URL.EscapedPath() == pathSSE {
		a.stream(conn, req, nil)
		return
	}
	a.upgrade(conn, req, bytes.Clone(ahead))
}

// Refuse answers a request that the door has refused, in the format that the request asks for, and
// closes the connection. It implements door.Handler.
func (a *API) Refuse(conn net.Conn, head []byte, oe *protocol.Error) {
	conn = &socket.Lingering{Conn: conn}
	if head == nil {
		a.refuseUnread(conn, oe)
		return
	}
	w := &Answer{Conn: conn}
	req, err := http.ReadRequest(bufio.NewReader(bytes.NewReader(head)))
	stream := err == nil && req.Method == http.MethodGet && req.URL.EscapedPath() == pathSSE
	switch {
	case err != nil:
		a.answerError(w, oe)
	case !a.admit(w, req, allMethods):
	case stream:
		a.refuseStream(w, req, oe)
	default:
		a.answerError(w, oe)
	}
	if stream {
		a.countRequest(pathSSE, w.status)
	}
	w.end()
}

// refuseUnread answers a request that could not be read, and closes its connection.
func (a *API) refuseUnread(conn net.Conn, oe *protocol.Error) {
	w := &Answer{Conn: conn}
	w.Header().Set("Access-Control-Allow-Origin", "*") // the Origin was not read
	a.answerError(w, oe)
	w.end()
}

// upgrade turns a connection into a session, which has its own goroutine, or refuses it and closes
// the connection.
func (a *API) upgrade(conn net.Conn, r *http.Request, ahead []byte) {
	if r.ContentLength != 0 || len(r.TransferEncoding) > 0 {
		a.refuseUnread(conn, protocol.BadRequest("a WebSocket handshake must not have a body"))
		return
	}
	w := &Answer{Conn: conn}
	if id, oe := a.openWebSocket(w, r, ahead); oe != nil {
		a.auditRequest(r, audit.Connect, id, "", oe)
		a.setCORS(r, w.Header())
		a.answerError(w, oe)
		w.end()
	}
}

// openWebSocket makes a session from a handshake. It returns the client's identity, if that is
// known, even with an error.
func (a *API) openWebSocket(w *Answer, r *http.Request, ahead []byte) (*auth.Identity, *protocol.Error) {
	if why := a.Sessions.NotServing(); why != "" {
		return nil, a.notServingError(why)
	}
	if _, may := a.crossOrigin(r); may == refused {
		return nil, a.originError(r)
	}
	id, oe := a.identify(r)
	if oe != nil {
		return id, oe
	}
	addr, counted, oe := a.Door.EnterRequest(r)
	if oe != nil {
		return id, oe
	}
	client := &Client{ID: id, Addr: addr, Counted: counted, PlaintextRemedy: a.plaintextRemedy(r), URLSubs: a.urlSubs(r), IsConsole: isConsole(r)}
	err := a.Sessions.WebSocket(w, r, client, ahead)
	if err == nil || errors.As(err, &oe) {
		return id, oe
	}
	// The answer to every refusal is an error object. The status is the library's.
	oe = protocol.BadRequest(strings.TrimSpace(string(w.body)))
	if w.body = nil; w.status == http.StatusUpgradeRequired {
		oe = a.upgradeError(r)
	}
	return id, oe
}

// ServeWS serves a request for a WebSocket, with any path.
func (a *API) ServeWS(w http.ResponseWriter, r *http.Request) { a.hijack(w, r, a.upgrade) }

// hijack takes a request's connection from net/http and gives it to serve. Such requests come
// from proxies that reuse connections.
func (a *API) hijack(w http.ResponseWriter, r *http.Request, serve func(conn net.Conn, r *http.Request, ahead []byte)) {
	conn, rw, err := http.NewResponseController(w).Hijack()
	if err != nil { // a stream of HTTP/2 has no connection of its own
		a.setCORS(r, w.Header())
		a.answerError(w, a.upgradeError(r))
		return
	}
	ahead, _ := rw.Reader.Peek(rw.Reader.Buffered())
	_ = conn.SetDeadline(time.Now().Add(a.Limits.HandshakeTimeout))
	sock := socket.Bottom(conn) // the layers around it may change while the door closes it
	if !a.Door.BeginHandshake(sock) {
		conn.Close()
		return
	}
	defer a.Door.EndHandshake(sock)
	serve(conn, r, bytes.Clone(ahead))
}

// GET /sse does not use net/http, or takes the connection from it. The reason is the same as for
// /ws: then a quiet stream needs only a goroutine with a small stack, and no buffers.
//
// The answer never ends regularly. So for the client the connection always breaks, and it
// reconnects (see sse/chunk.go). Clients and proxies with HTTP/1.0 know no chunks, and nginx uses
// that version by default. They get a Content-Length that is never reached. Without one the end of
// the connection would be a regular end (RFC 9112, section 6.3), and nginx would pass it on as
// such. The one exception is proxiedEventSource.
//
// Streams are not compressed, whatever Accept-Encoding says. A compressor needs tens of kilobytes
// for each connection, many times what a stream needs, and every subscriber would need different
// bytes.

// stream answers a request for a stream. It takes over the connection, or refuses the request and
// closes it.
func (a *API) stream(conn net.Conn, r *http.Request, _ []byte) {
	w := &Answer{Conn: conn}
	var run func()
	if a.admit(w, r, "GET, HEAD") {
		// asks is for the audit log: the client, and the subject if only that is refused.
		var asks rights.Request
		var err error
		if run, err = a.openStream(w, r, &asks); err != nil {
			oe, _ := errors.AsType[*protocol.Error](err)
			a.auditRequest(r, audit.Subscribe, asks.By, asks.Text, oe)
			a.refuseStream(w, r, oe)
		}
	}
	if run == nil {
		a.countRequest(pathSSE, w.status)
		w.end()
		return
	}
	a.countRequest(pathSSE, http.StatusOK)
	if _, mux := conn.(*muxConn); mux {
		run() // the stream lasts as long as its request
		return
	}
	a.Crew.Go(run)
}

// openStream returns the function that runs the stream, or a *protocol.Error.
func (a *API) openStream(w *Answer, r *http.Request, asks *rights.Request) (run func(), err error) {
	if r.ContentLength != 0 || len(r.TransferEncoding) > 0 {
		return nil, protocol.BadRequest("a request for a stream must not have a body")
	}
	id, oe := a.identify(r)
	if asks.By = id; oe != nil {
		return nil, oe
	}
	ops, err := a.streamOps(r)
	if err != nil {
		return nil, err
	}
	if why := a.Sessions.NotServing(); why != "" {
		return nil, a.notServingError(why)
	}
	addr, counted, oe := a.Door.EnterRequest(r)
	if oe == nil {
		oe = a.Door.Rate(addr)
	}
	mux, _ := w.Conn.(*muxConn) // nil: the stream has its own connection, which is already counted
	if mux != nil && oe == nil {
		of := addr
		if counted || a.Limits.Trusted(addr) {
			of = netip.Addr{}
		}
		oe = mux.enter(of)
	}
	if oe != nil {
		if counted {
			a.Door.LeaveAddress(addr)
		}
		return nil, oe
	}
	if mux == nil {
		// The subscriptions need time in addition to the handshake. For HTTP/2, net/http sets the
		// deadlines.
		_ = w.Conn.SetDeadline(time.Now().Add(a.Limits.HandshakeTimeout + a.ReadyTimeout))
	}
	words, preface := w.beginStream(r, sse.Preface())
	run, asks.Text, oe = a.Sessions.Stream(w.Conn, &Client{ID: id, Addr: addr, Counted: counted}, ops, words, preface)
	if run == nil && oe == nil {
		oe = a.notServingError("draining")
	}
	if oe != nil {
		return nil, oe
	}
	return run, nil
}

// endless is a length that no stream reaches: the largest integer that JavaScript represents
// exactly.
const endless = "9007199254740991"

// beginStream returns the protocol of the stream that answers r, and the bytes with which the
// stream begins: the head of the answer and the given lines.
func (w *Answer) beginStream(r *http.Request, lines []byte) (words *sse.Stream, preface []byte) {
	if !isBrowserEventSource(r.Header) {
		lines = sse.WithoutEmptyEvent(lines)
	}
	h := w.Header().Clone()
	h.Set("Content-Type", typeEvents)
	h.Set("Cache-Control", "no-cache, no-transform")
	h.Set("X-Accel-Buffering", "no") // nginx and others would wait for more data
	h.Set("X-Content-Type-Options", "nosniff")
	if mux, ok := w.Conn.(*muxConn); ok {
		mux.head = h
		return new(sse.Stream), lines
	}
	words = &sse.Stream{Chunked: r.ProtoAtLeast(1, 1)}
	h.Set("Connection", "close")
	if words.Chunked {
		h.Set("Transfer-Encoding", "chunked")
		lines = sse.AppendChunk(nil, lines)
		words.Completes = proxiedEventSource(r)
	} else {
		h.Set("Content-Length", endless)
	}
	return words, append(responseHead("HTTP/1.1 200 OK\r\n", h), lines...)
}

// isBrowserEventSource reports whether a request may be from WebKit's EventSource, which needs all of sse.Preface.
// Unlike fetch, an EventSource asks to bypass caches. Each sign has an alternative, because an app may set its web view's
// User-Agent, and a proxy may drop a header.
func isBrowserEventSource(h http.Header) bool {
	isBrowser := strings.Contains(h.Get("User-Agent"), "AppleWebKit") || h.Get("Sec-Fetch-Dest") != ""
	return isBrowser && (h.Get("Cache-Control") != "" || h.Get("Pragma") != "")
}

// proxiedEventSource reports whether a request is from a browser's EventSource, through a proxy like
// those of Node.js. They pass on only the end of a complete answer, so the page would wait for
// ever. An EventSource reconnects after any end, but code that uses fetch may not. That does not
// send no-cache by itself, and often sends a token. No browser sends Connection: close.
func proxiedEventSource(r *http.Request) bool {
	h := r.Header
	return r.Close && strings.HasPrefix(r.UserAgent(), "Mozilla/") && h.Get("Accept") == "text/event-stream" &&
		h.Get("Cache-Control") == "no-cache" && h.Get("Authorization") == ""
}

// notServingError is the error of a node that serves no clients for now.
func (a *API) notServingError(why string) *protocol.Error {
	return &protocol.Error{Code: protocol.CodeUnavailable, Message: why + ": connect to another node", Retry: limits.ReconnectSpread, Reason: why}
}

// refuseStream refuses a request for a stream. An EventSource never reconnects after a status other
// than 200. So if a later attempt may succeed, it gets a stream that ends at once, with a bye.
func (a *API) refuseStream(w *Answer, r *http.Request, oe *protocol.Error) {
	if oe.Retry == 0 || !accepts(r, "text/event-stream") {
		a.answerError(w, oe)
		return
	}
	a.Errors.WithLabelValues(oe.Code).Inc()
	reason := cmp.Or(oe.Reason, oe.Code)
	retry := max(oe.Retry.Milliseconds(), sse.Retry())
	nodes := slices.Clone(a.Nodes) // Clients try them in order, and must not all go to the same one.
	rand.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	bye := wsframe.Payload(native.Append(nil, protocol.Bye{Reason: reason, Retry: retry, Nodes: nodes}))
	words, stream := w.beginStream(r, sse.Refusal(bye, retry, r.Header.Get("Last-Event-ID")))
	w.status, w.sent = http.StatusOK, true
	_, _ = w.Conn.Write(words.AppendEnd(stream))
}

func accepts(r *http.Request, typ string) bool {
	return slices.ContainsFunc(r.Header.Values("Accept"), func(v string) bool { return strings.Contains(strings.ToLower(v), typ) })
}

// streamOps returns the subs in the URL of a stream or a WebSocket.
func (a *API) streamOps(r *http.Request) ([]rights.Request, error) {
	q, err := a.queryOf(r, streamParameters...)
	if err != nil {
		return nil, err
	}
	subjects, warnings := q["subject"], parameterWarnings(q, streamParameters)
	if len(subjects) == 0 {
		return nil, warnings.Explain(protocol.BadRequest("subject is missing: /sse?subject=/topic/key, once for each subject"))
	}
	if len(subjects) > sse.MaxSubjects {
		return nil, &protocol.Error{Code: protocol.CodeLimit, Message: "a URL must have at most " + strconv.Itoa(sse.MaxSubjects) + " subjects: use a pattern, several connections, or sub on a WebSocket"}
	}
	for _, name := range [...]string{"history", "since", "last", "state", "limit", "order", "filter", "left", "conflate_ms", "resume"} {
		if len(q[name]) > 1 {
			return nil, protocol.BadRequest(name + " occurs twice: it applies to all subjects")
		}
	}
	history, conflate := q.Get("history"), q.Get("conflate_ms")
	word, err := lastEvent(r, q)
	if err != nil {
		return nil, err
	}
	var token sse.Token
	if word != "" {
		if token, err = sse.Parse(word); err != nil {
			return nil, err
		}
	}
	now := time.Now()
	ops := make([]rights.Request, len(subjects))
	for i, text := range subjects {
		op := &ops[i]
		op.Kind, op.Text, op.Warnings = protocol.OpSub, text, warnings
		if op.Subject, err = protocol.ParseSubject(text); err != nil {
			return nil, err
		}
		if err := native.SetHistory(&op.Op, []byte(history)); err != nil {
			return nil, err
		}
		if err := native.SetState(&op.Op, []byte(q.Get("state"))); err != nil {
			return nil, err
		}
		if err := native.SetPage(&op.Op, q.Get("limit"), q.Get("order")); err != nil {
			return nil, err
		}
		if i > 0 { // The ops may wait for a token, so they share the memory of one filter.
			op.Filter, op.Left = ops[0].Filter, ops[0].Left
		} else if err := native.SetFilter(&op.Op, q.Get("filter"), []byte(q.Get("left"))); err != nil {
			return nil, err
		}
		if err := native.SetConflate(&op.Op, []byte(conflate)); err != nil {
			return nil, err
		}
		if v, ok := token[sse.Hash(text)]; ok {
			op.Resume, op.Resumed, op.IgnoreUnknown = v, true, true
		}
		op.SetStartTime(q.Get("since"), now)
		if err := op.SetLast(q.Get("last")); err != nil {
			return nil, err
		}
	}
	return ops, nil
}
