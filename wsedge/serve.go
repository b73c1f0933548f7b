package wsedge

import (
	"bytes"
	"log"
	"net"
	"net/http"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/internal/sched"
	"github.com/tidewire/tidewire/wsedge/door"
	"github.com/tidewire/tidewire/wsedge/rights"
)

// ErrServerClosed is what Serve returns after Drain or Close.
var ErrServerClosed = door.ErrClosed

// Serve accepts connections from ln until Drain or Close, then closes ln and returns
// ErrServerClosed. If ln fails, Serve returns its error. It may be called for several listeners.
func (srv *Server) Serve(ln net.Listener) error { return srv.door.Serve(ln) }

// ServeConsole serves a WebSocket handshake of the console's live view, within the same limits as an app's. The session
// counts for no diagnosis of apps. The caller must check the request's Origin: AllowedOrigins are for the clients'
// port.
func (srv *Server) ServeConsole(w http.ResponseWriter, r *http.Request) { srv.api.ServeConsole(w, r) }

// writeTimeout limits how long an HTTP answer may take to write.
const writeTimeout = time.Minute

// serveHTTP serves a request that came through net/http.
func (srv *Server) serveHTTP(w http.ResponseWriter, r *http.Request) {
	if srv.leaving.Load() {
		w.Header().Set("Connection", "close")
	}
	// Phones also come in crowds over HTTP/2, through a proxy's open connections, or to poll. A backend's publish
	// does not wait for them.
	isRead := r.Method == http.MethodGet || r.Method == http.MethodHead
	if isRead && !srv.admitRequest(r) {
		panic(http.ErrAbortHandler) // The client has gone. If the handler returned, net/http would answer 200.
	}
	srv.api.ServeHTTP(w, r)
}

// admitRequest waits for a request's turn, and returns false if its client gives up first. Because net/http tells that,
// requests can go in order of arrival, and a steady overload delays all of them alike.
func (srv *Server) admitRequest(r *http.Request) bool {
	addr, _ := srv.cfg.Limits.ClientOf(r)
	cpu := srv.cpu.Permit(sched.Request, sched.User(rights.UserOf(nil, addr)))
	defer cpu.Release()
	cpu.Began = mono.Now()
	if cpu.Acquire(r.Context()) != nil && time.Duration(mono.Now()-cpu.Began) >= sched.MinClientTimeout {
		return false
	}
	cpu.Await(r.Context())
	return true
}

// newHTTPServer serves connections whose first request is not for /ws or /sse.
func (srv *Server) newHTTPServer() *http.Server {
	// For net/http these connections have no TLS, so it recognises the protocol by the first bytes
	// instead of TLS's agreement. Some clients need that: they offer HTTP/2 from a shared
	// configuration, then speak HTTP/1.1.
	var protocols http.Protocols
	protocols.SetHTTP1(true)
	protocols.SetUnencryptedHTTP2(true)
	return &http.Server{
		Handler:           http.HandlerFunc(srv.serveHTTP),
		Protocols:         &protocols,
		ReadHeaderTimeout: srv.cfg.Limits.HandshakeTimeout,
		// Without it the server would wait forever for a body that never comes, even after a 404.
		// Handlers that stream set their own deadlines (http.ResponseController).
		ReadTimeout:  srv.cfg.Limits.HandshakeTimeout,
		WriteTimeout: writeTimeout,
		IdleTimeout:  srv.cfg.Limits.IdleTimeout,
		ErrorLog:     log.New(httpLines{&srv.log}, "", 0),
		// Pings as for WebSockets: an HTTP/2 stream has no other sign of life.
		HTTP2: &http.HTTP2Config{
			SendPingTimeout: srv.cfg.Heartbeat, PingTimeout: (beatsUntilDead - 1) * srv.cfg.Heartbeat,
			// A client that reads nothing may still send, and would keep all its streams open.
			WriteByteTimeout: beatsUntilDead * srv.cfg.Heartbeat,
		},
		// Twice the limit, so that the API refuses most long headers itself: pages can read its
		// answer, but not net/http's.
		MaxHeaderBytes: 2 * srv.cfg.Limits.HeaderBytes,
	}
}

// httpLines logs net/http's messages. Most say that a client disconnected, so their level is debug.
type httpLines struct{ log *zerolog.Logger }

func (l httpLines) Write(line []byte) (int, error) {
	level := zerolog.DebugLevel
	if bytes.Contains(line, []byte("panic")) {
		level = zerolog.ErrorLevel
	}
	l.log.WithLevel(level).Msg(string(bytes.TrimSpace(line)))
	return len(line), nil
}
