// Package httpapi is the protocol over HTTP: publishes, histories and requests that become
// sessions. It checks which clients and pages may send them, and answers errors.
package httpapi

import (
	"cmp"
	"context"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/limiter"
	"github.com/tidewire/tidewire/internal/refusals"
	"github.com/tidewire/tidewire/wsedge/audit"
	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/door"
	"github.com/tidewire/tidewire/wsedge/filter"
	"github.com/tidewire/tidewire/wsedge/limits"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/protocol/sse"
	"github.com/tidewire/tidewire/wsedge/publish"
	"github.com/tidewire/tidewire/wsedge/rights"
)

const (
	pathWS      = "/ws"
	pathSSE     = "/sse"
	pathPublish = "/publish"
	pathHistory = "/history"
	pathState   = "/state"

	pathAsyncAPI = "/asyncapi.json"
	pathOpenAPI  = "/openapi.json"

	// PathCentrifuge is where Centrifugo's SDKs connect with a WebSocket.
	PathCentrifuge = "/connection/websocket"
)

// OwnPaths returns the paths for door.Config.Paths: connections for them go to the API without
// net/http.
func (a *API) OwnPaths() []string {
	if a.Centrifuge {
		return []string{pathWS, pathSSE, PathCentrifuge}
	}
	return []string{pathWS, pathSSE}
}

// methods are the allowed methods of each path, except those of WebSockets.
var methods = map[string]string{pathSSE: "GET, HEAD", pathPublish: "POST", pathHistory: "GET, HEAD", pathState: "GET, HEAD", pathAsyncAPI: "GET, HEAD", pathOpenAPI: "GET, HEAD"}

const allMethods = "GET, HEAD, POST"

// Config configures an API. All fields are required except Audit, Catalogue, Others, Hosts,
// AllowedOrigins, Nodes, Uncompressed and Refusals.
type Config struct {
	Sessions Sessions
	Records  Records
	// Door has the API as its Handler, so it may be set after New, but before Serve.
	Door      *door.Door
	Publisher *publish.Publisher
	Guard     *rights.Guard
	Cache     *cache.Store
	Catalogue Catalogue // nil: no topics are described
	Limits    *limits.State
	Crew      *limits.Crew
	Audit     *audit.Log // nil: there is no audit log
	Log       zerolog.Logger

	Others         http.Handler // serves all other paths; nil: 404
	Hosts          Hosts        // names that the port answers to; none: any
	AllowedOrigins []string     // pages that may connect, see mayConnect
	Nodes          []string     // other nodes for clients
	IsLocalOnly    bool         // requests that a proxy forwards from other machines are refused
	TLS            bool         // the port uses TLS
	Centrifuge     bool         // PathCentrifuge is served
	Traced         bool         // records continue the traces of their publishes

	// Uncompressed reports whether the records of a topic are never compressed. Nil: all may be.
	Uncompressed func(topic string) bool

	MaxFrameBytes int64
	ReadyTimeout  time.Duration // how long a request may wait until the cache is filled

	Errors   *prometheus.CounterVec // error answers, by code
	Requests *prometheus.CounterVec // by path and status
	Refusals *refusals.Tracker      // It is nil if nobody reads its verdict.
}

// Records finds what answers need. A delivery.Service implements it.
type Records interface {
	// Ready waits until the node can serve a topic's records.
	Ready(ctx context.Context, topic string) (bridge.TopicView, *protocol.Error)
	// Current returns the current state of a subject.
	Current(ctx context.Context, subject *protocol.Subject, wants *filter.Filter) (*protocol.CurrentState, *protocol.Error)
	// Page returns one page of that state.
	Page(ctx context.Context, subject *protocol.Subject, wants *filter.Filter, which protocol.Page) (*protocol.CurrentState, *protocol.Error)
	// StateLag returns how far the state of a topic may be behind Kafka. ok is false if there is none.
	StateLag(topic string) (lag time.Duration, ok bool)
	// HistorySince returns the first records from op.StartTime on or after op.Resume, at most limit.
	HistorySince(ctx context.Context, op *protocol.Op, view bridge.TopicView, limit int) (*protocol.TimedHistory, *protocol.Error)
	// LastPage returns the newest op.Last records of a key, with op.Resumed those up to op.Resume.
	LastPage(ctx context.Context, op *protocol.Op) (*protocol.LastPage, *protocol.Error)
	// AddWarnings adds to op why it may find nothing.
	AddWarnings(op *protocol.Op, readsTopic bool)
}

// Sessions turns requests into sessions, and knows whether the node can serve them.
type Sessions interface {
	// NotServing returns why the node serves no clients now; empty: it serves them.
	NotServing() string
	// WebSocket answers a handshake on w, and makes a session from its connection. ahead is what
	// the client has sent after the handshake. After an error the caller must write the answer. If
	// the error is not a *protocol.Error, it is the WebSocket library's, which has left its message
	// and status in w.
	WebSocket(w *Answer, r *http.Request, c *Client, ahead []byte) error
	// Stream makes a session from a request for events. words is its protocol, and preface is sent
	// first. The caller must call run, which returns when the session ends. If run is nil, there is
	// no session: because of oe, which may be about one op's subject, or because the node accepts
	// no more sessions.
	Stream(conn net.Conn, c *Client, ops []rights.Request, words *sse.Stream, preface []byte) (run func(), about string, oe *protocol.Error)
}

// A Client is the client for which a session is made.
type Client struct {
	ID   *auth.Identity // nil: it has shown no token
	Addr netip.Addr     // its address, for limits
	// Counted: the session counts for Addr in addition to its connection. Sessions must call
	// Door.LeaveAddress when the session ends or is refused.
	Counted         bool
	PlaintextRemedy string   // see WarnPlaintextToken
	URLSubs         *URLSubs // of a WebSocket; nil: its URL has no query
	IsConsole       bool     // It is the console's live view, and no app.
}

// An API is the protocol over HTTP. It answers plain requests itself, and gives those that become
// sessions to Sessions. Every error is an `error` object in JSON, whatever the status is.
type API struct {
	Config
	// Setup counts requests that were refused because of the node's or a proxy's configuration, by
	// reason.
	Setup limits.Tallies
	// PlaintextTokens counts tokens that were sent unencrypted, see WarnPlaintextToken.
	PlaintextTokens limits.Tally

	misspelled  limits.Tally               // unknown parameters, see queryOf
	compressing limiter.Quota[rights.User] // answers that are being compressed
	listed      limiter.Quota[rights.User] // keys of the states that are being sent
	buffered    limiter.Quota[rights.User] // bytes of the histories with since that are being sent
	describing  limiter.Quota[rights.User] // descriptions that are being made
}

// New makes an API. It starts no goroutines.
func New(cfg Config) *API {
	a := &API{Config: cfg, Setup: limits.NewTallies(setupOrigin, setupHost, setupForwarded, setupUpgrade)}
	if a.Others == nil {
		a.Others = http.HandlerFunc(a.notFound)
	}
	return a
}

// ServeHTTP serves a request that came through net/http. It uses the path as it was sent, without
// cleaning, because a key may contain // and .. too.
func (a *API) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	raw := r.URL.EscapedPath()
	if headSize(r) > a.Limits.HeaderBytes+headMargin {
		a.setCORS(r, w.Header())
		a.Limits.Reached(limits.HeaderBytes)
		a.answerError(w, a.Door.HeadTooLong())
		return
	}
	path := pathOf(raw)
	switch {
	case r.URL.Path == pathWS || r.URL.Path == PathCentrifuge && a.Centrifuge:
		a.ServeWS(w, r)
		return
	case path == "" && a.refusesForwarded(r):
		a.answerError(w, a.originError(r))
		return
	case path == "":
		a.Others.ServeHTTP(w, r)
		return
	}
	sw := &statusWriter{ResponseWriter: w}
	a.servePath(sw, r, path, raw)
	if sw.status != 0 { // A request whose connection is taken over counts itself.
		a.countRequest(path, sw.status)
	}
}

// servePath serves a request for one of the paths in methods. raw is the URL's whole path.
func (a *API) servePath(w *statusWriter, r *http.Request, path, raw string) {
	if path != pathSSE { // a stream is counted for its whole duration
		addr, counted, oe := a.Door.EnterRequest(r)
		if counted {
			defer a.Door.LeaveAddress(addr)
		}
		if oe == nil {
			oe = a.Door.Rate(addr)
		}
		if oe != nil {
			if a.admit(w, r, allMethods) {
				a.answerError(w, oe)
			}
			return
		}
	}
	switch {
	case !a.admit(w, r, methods[path]):
	case !slices.Contains(strings.Split(methods[path], ", "), r.Method):
		w.Header().Set("Allow", methods[path])
		a.answerError(w, &protocol.Error{Code: protocol.CodeBadRequest, Status: http.StatusMethodNotAllowed, Message: "the method must be " + strings.ReplaceAll(methods[path], ", ", " or ") + methodAdvice(r.Method, path)})
	case path == pathPublish:
		a.publish(w, r, raw[len(path):])
	case path == pathHistory, path == pathState:
		a.records(w, r, path, raw[len(path):])
	case path == pathAsyncAPI:
		a.asyncAPI(w, r)
	case path == pathOpenAPI:
		writeJSON(w, http.StatusOK, openAPI())
	case r.Method == http.MethodHead:
		w.Header().Set("Content-Type", typeEvents)
	case r.ProtoMajor > 1:
		a.streamOverHTTP2(w.ResponseWriter, r) // it counts the request itself
	default:
		a.hijack(w, r, a.stream)
	}
}

// headMargin is how much longer than its limit net/http allows headers to be. Clients that publish
// rely on it.
const headMargin = 4 << 10

// headSize returns roughly how long a request's line and headers are.
func headSize(r *http.Request) int {
	n := len(r.RequestURI)
	for name, values := range r.Header {
		for _, v := range values {
			n += len(name) + len(v) + len(": \r\n")
		}
	}
	return n
}

// pathOf returns the path of a request without its subject, or "" if the API does not serve that
// path.
func pathOf(raw string) string {
	for _, p := range [...]string{pathPublish, pathHistory, pathState} {
		if strings.HasPrefix(raw, p+"/") {
			return p
		}
	}
	if methods[raw] == "" {
		return ""
	}
	return raw
}

// statusWriter remembers the status of an answer.
type statusWriter struct {
	http.ResponseWriter
	status int
}

func (w *statusWriter) WriteHeader(status int) {
	w.status = cmp.Or(w.status, status)
	w.ResponseWriter.WriteHeader(status)
}

func (w *statusWriter) Write(p []byte) (int, error) {
	w.status = cmp.Or(w.status, http.StatusOK)
	return w.ResponseWriter.Write(p)
}

func (w *statusWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (a *API) countRequest(path string, status int) {
	a.Requests.WithLabelValues(path, strconv.Itoa(status)).Inc()
}

// notFound answers requests for unknown paths.
func (a *API) notFound(w http.ResponseWriter, r *http.Request) {
	a.setCORS(r, w.Header())
	a.answerError(w, &protocol.Error{Code: protocol.CodeBadRequest, Status: http.StatusNotFound, Message: "unknown path: use /ws, GET /sse?subject=/topic/key, POST /publish?subject=/topic/key, GET /history?subject=/topic/key or GET /state?subject=/topic/key; /asyncapi.json and /openapi.json describe them"})
}
