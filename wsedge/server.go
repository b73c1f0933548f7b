package wsedge

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"path"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/fetchqueue"
	"github.com/tidewire/tidewire/internal/limiter"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/internal/refusals"
	"github.com/tidewire/tidewire/internal/sched"
	"github.com/tidewire/tidewire/wsedge/audit"
	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/delivery"
	"github.com/tidewire/tidewire/wsedge/door"
	"github.com/tidewire/tidewire/wsedge/httpapi"
	"github.com/tidewire/tidewire/wsedge/internal/removals"
	"github.com/tidewire/tidewire/wsedge/limits"
	"github.com/tidewire/tidewire/wsedge/presence"
	"github.com/tidewire/tidewire/wsedge/protocol/native"
	"github.com/tidewire/tidewire/wsedge/publish"
	"github.com/tidewire/tidewire/wsedge/rights"
	"github.com/tidewire/tidewire/wsedge/socket"
)

// Config configures a Server. Backend, Cache and Encoder are required. For every other field the
// zero value selects the default.
type Config struct {
	Backend Backend
	Cache   *cache.Store
	// Encoder encodes records that are replayed from Kafka. The cache's frames must come from an
	// equal encoder.
	Encoder *native.FrameEncoder

	Node  string   // this node's name, sent in welcome
	Nodes []string // other nodes for clients, sent in bye; default none

	// TLS makes Serve speak TLS, version 1.2 or newer. Only its certificates must be set. Default:
	// plain connections.
	TLS *tls.Config

	Heartbeat     time.Duration // TIDEWIRE_HEARTBEAT, default 25 s
	MaxFrameBytes int64         // TIDEWIRE_MAX_FRAME_BYTES, default 1 MiB
	Hosts         httpapi.Hosts // TIDEWIRE_HOSTS: names that the port answers to; default any
	// IsLocalOnly refuses requests that a proxy forwards from other machines. It is for a port without a login.
	IsLocalOnly bool
	// AllowedOrigins (TIDEWIRE_ALLOWED_ORIGINS) are hosts or origins, which may contain *. Default:
	// the same host.
	AllowedOrigins []string
	// Centrifuge (TIDEWIRE_CENTRIFUGE) serves Centrifugo's SDKs at /connection/websocket.
	Centrifuge  bool
	Compression Compression // TIDEWIRE_COMPRESSION, default CompressNone
	// NoFlowControl (TIDEWIRE_FLOW_CONTROL=off) lets only their sockets limit what WebSockets are sent.
	NoFlowControl bool
	// Uncompressed (TIDEWIRE_UNCOMPRESSED_TOPICS) reports whether the records of a topic are never
	// compressed. Nil: all may be.
	Uncompressed func(topic string) bool

	// Auth verifies tokens. Nil: clients need no token, and may read and publish to every topic
	// that Backend exposes. Anonymous and Revoked have an effect only with Auth.
	Auth auth.Authenticator
	// Anonymous are the rights of clients without a token. Clients with a token have them too.
	// Empty: a token is required.
	Anonymous auth.Rights
	// Revoked reports whether a token was revoked before it expired. It is called when a client
	// authenticates and before a publish that had to wait. It must not block. Nil: tokens are never
	// revoked. See EndSessions.
	Revoked func(*auth.Identity) bool

	// Tables has the keys that the rules of identities look at (auth.Identity.Member). It has an effect only
	// with Auth. Nil: rules allow nothing. See KeyLost.
	Tables auth.Tables

	// Decider is asked about each subscription, history and publish that the client's rights allow.
	// If a token has no rights in it, or no token is needed, it is asked about all of them. Nil:
	// rights alone decide.
	Decider auth.Decider

	// Audit records who subscribes, reads a history, publishes or is refused. Nil: there is no
	// audit log. Close it after the server.
	Audit *audit.Log

	// Presence keeps the keys that sessions hold. Nil: they cannot hold any. Close it after the server.
	Presence *presence.Service

	// Tracer is called when traced records are written to sockets. Nil: records are not traced.
	Tracer delivery.Tracer

	// Catalogue provides what /asyncapi.json describes. Default: no topics.
	Catalogue httpapi.Catalogue

	// HTTP serves every path that the server does not know. Default: 404.
	HTTP http.Handler

	Logger     zerolog.Logger        // default: silent
	Registerer prometheus.Registerer // default: the metrics are kept but not registered
	// Refusals is told which clients are refused, and which are served. Nil: nobody reads its verdict.
	Refusals *refusals.Tracker

	// CPU limits the CPU that clients use together. Auth should take its permits from the same. Default: a new one.
	CPU *sched.Scheduler
	// Fetches has the queues in which the Backend's replays wait. The Server sets their limits. Default: new ones.
	Fetches *fetchqueue.Scheduler
	Limits  limits.Limits
	Shards  int // workers that write to sockets, default GOMAXPROCS

	ReadyTimeout time.Duration // how long a sub waits until the cache is filled, default 10 s
	CloseTimeout time.Duration // from the close frame to the end of the connection, default 5 s
	// StallTimeout: a client that gets records from Kafka and reads none for this long is slow.
	// Default: 30 s.
	StallTimeout time.Duration
	// SendBuffer is the kernel's send buffer for a connection, in bytes; default the system's.
	SendBuffer int
}

func (c *Config) setDefaults() error {
	if c.Backend == nil || c.Cache == nil || c.Encoder == nil {
		return errors.New("wsedge: Backend, Cache and Encoder are required")
	}
	if c.Auth == nil {
		c.Tables = nil
	}
	if c.CPU == nil {
		c.CPU = sched.New()
	}
	if c.Fetches == nil {
		c.Fetches = fetchqueue.New()
	}
	c.Heartbeat = cmp.Or(c.Heartbeat, 25*time.Second)
	c.ReadyTimeout = cmp.Or(c.ReadyTimeout, 10*time.Second)
	c.CloseTimeout = cmp.Or(c.CloseTimeout, 5*time.Second)
	c.StallTimeout = cmp.Or(c.StallTimeout, 30*time.Second)
	c.Shards = cmp.Or(c.Shards, runtime.GOMAXPROCS(0))
	c.MaxFrameBytes = cmp.Or(c.MaxFrameBytes, 1<<20)
	c.Limits.SetDefaults(c.MaxFrameBytes)
	for _, o := range c.AllowedOrigins {
		if _, err := path.Match(o, ""); err != nil {
			return fmt.Errorf("wsedge: allowed origin %q is not a pattern: %w", o, err)
		}
	}
	return nil
}

// Server is the edge of a node: it accepts connections and serves their subscriptions from the
// node's cache. New starts it, Serve gives it connections, and TopicsChanged reports changed
// topics. Drain and Close end it.
//
// Goroutines: one for each connection while there is something to read, or all the time if the
// poller does not watch the socket (see session.readLoop); one sweep, which sends heartbeats and
// finds dead clients; with Tables, recheckSessions; those of the door, of publishes and of the delivery. Close waits for all of
// them.
//
// Locks: a session's lock is taken before Server.mu, and Server.mu before those of the door and the schedule.
type Server struct {
	// Set once.
	cfg     Config
	log     zerolog.Logger
	metrics *metrics
	httpd   *http.Server
	tracker *refusals.Tracker // It is nil if nobody reads its verdict.

	delivery  *delivery.Service
	door      *door.Door
	api       *httpapi.API
	users     *rights.Users
	publisher *publish.Publisher
	guard     *rights.Guard
	limits    *limits.State
	crew      *limits.Crew
	cpu       *sched.Scheduler
	poller    socket.Poller
	schedule  schedule

	removals *removals.Log // the keys that Config.Tables has lost; nil without tables
	removed  chan struct{} // has one slot, and wakes recheckSessions

	askers      limiter.Slots // goroutines that ask the Decider in addition to the sessions' own
	deciderLoad deciderLoad
	leaving     atomic.Bool // see PrepareDrain

	mu         sync.Mutex
	sessions   map[*session]bool
	consoles   int // This many of the sessions are the console's live view.
	draining   bool
	notServing string        // why the node serves no clients now, see SetNotServing
	left       chan struct{} // closed when the server drains and the last session has ended
}

// New makes a server and starts its goroutines. The caller must Close it.
func New(cfg Config) (*Server, error) {
	if err := cfg.setDefaults(); err != nil {
		return nil, err
	}
	srv := &Server{
		cfg:      cfg,
		cpu:      cfg.CPU,
		tracker:  cfg.Refusals,
		log:      cfg.Logger.With().Str("component", "edge").Logger(),
		sessions: make(map[*session]bool),
		left:     make(chan struct{}),
		removed:  make(chan struct{}, 1),
	}
	if cfg.Decider != nil {
		srv.cfg.Decider = countedDecider{cfg.Decider, &srv.deciderLoad}
	}
	srv.schedule.half = max(cfg.Heartbeat, minPulse).Milliseconds() / 2
	if cfg.Tables != nil {
		srv.removals = new(removals.Log)
	}
	srv.limits, srv.crew = limits.New(&srv.cfg.Limits, srv.cpu, srv.cfg.Fetches, srv.log), limits.NewCrew()
	srv.users = &rights.Users{Limits: srv.limits}
	srv.guard = &rights.Guard{Auth: cfg.Auth, Anonymous: cfg.Anonymous, Revoked: cfg.Revoked, Decider: srv.cfg.Decider, Tables: cfg.Tables, Log: srv.log}
	srv.metrics = newMetrics()
	srv.delivery = delivery.New(delivery.Config{
		Backend: cfg.Backend, Cache: cfg.Cache, Encoder: cfg.Encoder, Limits: srv.limits, Crew: srv.crew, Log: srv.log, Nodes: cfg.Nodes,
		Shards: cfg.Shards, CloseTimeout: cfg.CloseTimeout, StallTimeout: cfg.StallTimeout,
		Latency: prometheus.ObserverFunc(srv.metrics.observeLatency), ListAge: srv.metrics.listAge, Resumes: srv.metrics.resumes, Tracer: cfg.Tracer, Uncompressed: cfg.Uncompressed,
	})
	srv.publisher = &publish.Publisher{Backend: cfg.Backend, Limits: srv.limits, Users: srv.users, Crew: srv.crew, Log: srv.log, Outcomes: srv.metrics.publishes}
	srv.api = httpapi.New(httpapi.Config{
		Sessions: srv, Records: srv.delivery, Publisher: srv.publisher, Guard: srv.guard, Cache: cfg.Cache, Catalogue: cfg.Catalogue, Limits: srv.limits, Crew: srv.crew, Audit: cfg.Audit, Log: srv.log,
		Others: cfg.HTTP, Hosts: cfg.Hosts, IsLocalOnly: cfg.IsLocalOnly, AllowedOrigins: cfg.AllowedOrigins, Nodes: cfg.Nodes, TLS: cfg.TLS != nil, Centrifuge: cfg.Centrifuge, Traced: cfg.Tracer != nil,
		MaxFrameBytes: cfg.MaxFrameBytes, ReadyTimeout: cfg.ReadyTimeout, Uncompressed: cfg.Uncompressed,
		Errors: srv.metrics.errors, Requests: srv.metrics.requests, Refusals: srv.tracker,
	})
	srv.door = door.New(door.Config{
		TLS: cfg.TLS, SendBuffer: cfg.SendBuffer, Paths: srv.api.OwnPaths(), Handler: srv.api, Refusals: srv.tracker, Limits: srv.limits, Crew: srv.crew, Log: srv.log,
	})
	srv.api.Door = srv.door
	srv.metrics.watch(srv)
	if cfg.Registerer != nil {
		if err := srv.metrics.register(cfg.Registerer); err != nil {
			srv.crew.Close()
			return nil, fmt.Errorf("wsedge: register metrics: %w", err)
		}
	}
	srv.delivery.Start()
	srv.httpd = srv.newHTTPServer()
	srv.crew.Go(func() { _ = srv.httpd.Serve(srv.door.Others) })
	srv.crew.Go(srv.sweep)
	if cfg.Tables != nil {
		srv.crew.Go(srv.recheckSessions)
	}
	return srv, nil
}

// TopicsChanged reports that topics were added, removed or changed. Subscriptions to removed topics
// end. Any goroutine may call it.
func (srv *Server) TopicsChanged() { srv.delivery.TopicsChanged() }

// Outdated ends the subscriptions with state that cover any of these keys of a topic; nil: all of them.
// Their clients subscribe again. Any goroutine may call it.
func (srv *Server) Outdated(topic string, keys [][]byte) { srv.delivery.Outdated(topic, keys) }

// Stats are a server's numbers at one moment.
type Stats struct {
	delivery.Stats
	Connections    int64
	AppConnections int64  // AppConnections leaves out the console's live view.
	NotServing     string // why clients are sent to other nodes; empty: they are not
	Acked          int64  // publishes that Kafka has acknowledged
	NotAcked       int64  // publishes that were refused or failed
	// AgeMillis is the sum of the ages of AgeSamples records at their delivery.
	AgeMillis, AgeSamples int64
}

// Stats returns the current numbers. Any goroutine may call it.
func (srv *Server) Stats() Stats {
	st := Stats{Stats: srv.delivery.Stats(), Acked: srv.publisher.Acked.Load(), NotAcked: srv.publisher.NotAcked.Load()}
	st.AgeMillis, st.AgeSamples = srv.metrics.ageMillis.Load(), srv.metrics.ageSamples.Load()
	srv.mu.Lock()
	defer srv.mu.Unlock()
	st.Connections, st.NotServing = int64(len(srv.sessions)), srv.notServing
	st.AppConnections = st.Connections - int64(srv.consoles)
	return st
}

// register adds a session. It returns false if the server accepts no more sessions.
func (srv *Server) register(s *session) bool {
	srv.mu.Lock()
	defer srv.mu.Unlock()
	if srv.draining || srv.crew.Context.Err() != nil || srv.notServing != "" {
		return false
	}
	srv.sessions[s] = true
	if s.IsConsole {
		srv.consoles++
	}
	srv.schedule.add(s, mono.Milliseconds())
	return true
}

func (srv *Server) unregister(s *session) {
	srv.mu.Lock()
	defer srv.mu.Unlock()
	if s.IsConsole && srv.sessions[s] {
		srv.consoles--
	}
	delete(srv.sessions, s)
	srv.schedule.remove(s)
	srv.signalLeft()
}

// signalLeft closes left when a draining server has no more sessions. mu is held.
func (srv *Server) signalLeft() {
	if srv.draining && len(srv.sessions) == 0 {
		select {
		case <-srv.left:
		default:
			close(srv.left)
		}
	}
}

// Backend is what an edge needs from its node. Package bridge implements it.
type Backend interface {
	delivery.Backend
	publish.Backend
}
