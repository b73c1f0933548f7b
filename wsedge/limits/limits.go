// Package limits has all limits of the edge: what one client, one address, one user or all of them
// together may use, how often each limit was reached, and how fast things may happen. That includes
// the memory of all clients together. A Crew keeps track of the server's goroutines.
package limits

import (
	"cmp"
	"net/netip"
	"runtime"
	"time"
)

// Limits are the limits of a Server: what one client, one address or all of them together may use.
// At a limit the new client is refused or must wait, and the others are served. If a field is zero,
// it has its default. If it is negative, there is no such limit.
type Limits struct {
	Connections           int // for all clients; default: DefaultConnections
	ConnectionsPerAddress int // for IPv6, of a /64; default a quarter of Connections
	// Handshakes limits handshakes at the same time. Default: 8192, but at most half of
	// Connections, and at least 64.
	Handshakes  int
	HeaderBytes int // a request's line and headers; default 16 KiB

	// HandshakeTimeout is how long a client has for its request, and then again for its token if
	// one is required. Default: 10 s.
	HandshakeTimeout time.Duration
	// IdleTimeout is how long an HTTP connection may be idle between two requests; default
	// DefaultIdleTimeout.
	IdleTimeout time.Duration

	// Frames is how many frames a session may send in a second, including control frames and
	// fragments, and how many requests an address may send. Default: 1000.
	Frames int
	Bytes  int // bytes of frames from a session in a second; default 4 MiB
	// FrameTimeout is how long a message may take from its start to its end. Default: 1 minute,
	// plus the time that the largest message needs at the rate of Bytes.
	FrameTimeout time.Duration

	Positions         int // in a resume vector; default and maximum 16384
	RecordHeaders     int // of one publish; default and maximum 256
	RecordHeaderBytes int // of one publish: names and values; default 64 KiB

	// These must be positive.
	Subscriptions  int // of one session; default 10000
	BadRequests    int // of one session; one a second is forgiven; default 100
	Publishes      int // of all sessions, under way to Kafka; default 4096
	Replays        int // of all sessions, reading from Kafka; default 64
	SessionReplays int // of one session; default 4

	SessionPublishes int // of one session in a second; default 1000

	// For one user on this node, if the token has no other limit (auth.Quota). Clients without a
	// user name count as the user of their address.
	UserPublishes int // in a second; default 5000
	// UserConnections is for users with a name only: addresses have ConnectionsPerAddress. Default:
	// no limit.
	UserConnections   int
	UserSubscriptions int // default no limit
	UserBytes         int // bytes sent in a second; default no limit

	WaitingReplays int // of all sessions, reading from Kafka or waiting to; default 65536
	ReplayBytes    int // that all replays read from Kafka in a second; default DefaultReplayBytes

	// Since is how far back a request may start by naming a time. Default: as far as a resume reaches.
	Since time.Duration

	// PendingBytes limits the bytes of all sessions that wait for sockets. It also limits,
	// separately, the publishes that are under way to Kafka. Default: 256 MiB.
	PendingBytes int64

	// TrustedProxies may name their clients: in X-Forwarded-For, and with the PROXY protocol.
	TrustedProxies []netip.Prefix
	// ProxyProtocol means that trusted proxies start each connection with a header of the PROXY
	// protocol, version 1 or 2.
	ProxyProtocol bool
}

const (
	// DefaultIdleTimeout is longer than common load balancers keep an idle connection: AWS 60 s, or
	// up to 4000 s if configured, Google 600 s, Envoy an hour. If the node closed the connection
	// first, the load balancer might send a request at that moment, which would fail.
	DefaultIdleTimeout = 70 * time.Minute
	// MaxPositions is the most entries that a resume vector may have: more than a topic has
	// partitions.
	MaxPositions = 1 << 14
	// MaxRecordHeaders is the most headers that a publish may have.
	MaxRecordHeaders = 256
	// RefusalRetry is when a refused client may try again.
	RefusalRetry = 5 * time.Second
	// ReconnectSpread is the time over which clients reconnect that were disconnected together.
	ReconnectSpread = 2 * time.Second
	// MinHandshakes may be under way at the same time, however low the limit on connections is.
	MinHandshakes = 64
)

// SetDefaults sets the fields that are zero. maxFrame is the size of a client's largest message, in
// bytes.
func (l *Limits) SetDefaults(maxFrame int64) {
	l.Connections = cmp.Or(l.Connections, DefaultConnections())
	if l.Connections > 0 {
		l.ConnectionsPerAddress = cmp.Or(l.ConnectionsPerAddress, max(1, l.Connections/4))
	}
	l.Handshakes = cmp.Or(l.Handshakes, 8192)
	if l.Connections > 0 && l.Handshakes > 0 {
		l.Handshakes = min(l.Handshakes, max(MinHandshakes, l.Connections/2))
	}
	if l.HeaderBytes <= 0 {
		l.HeaderBytes = 16 << 10
	}
	l.HandshakeTimeout = cmp.Or(l.HandshakeTimeout, 10*time.Second)
	l.IdleTimeout = cmp.Or(l.IdleTimeout, DefaultIdleTimeout)
	l.Frames = cmp.Or(l.Frames, 1000)
	l.Bytes = cmp.Or(l.Bytes, 4<<20)
	l.FrameTimeout = cmp.Or(l.FrameTimeout, time.Minute)
	if l.Bytes > 0 && l.FrameTimeout > 0 {
		l.FrameTimeout += time.Duration(maxFrame) * time.Second / time.Duration(l.Bytes)
	}
	l.Positions = cmp.Or(l.Positions, MaxPositions)
	l.RecordHeaders = cmp.Or(l.RecordHeaders, MaxRecordHeaders)
	l.RecordHeaderBytes = cmp.Or(l.RecordHeaderBytes, 64<<10)
	l.Subscriptions = cmp.Or(l.Subscriptions, 10000)
	l.BadRequests = cmp.Or(l.BadRequests, 100)
	l.Publishes = cmp.Or(l.Publishes, 4096)
	l.Replays = cmp.Or(l.Replays, 64)
	l.SessionReplays = cmp.Or(l.SessionReplays, 4)
	l.SessionPublishes = cmp.Or(l.SessionPublishes, 1000)
	l.UserPublishes = cmp.Or(l.UserPublishes, 5000)
	l.WaitingReplays = cmp.Or(l.WaitingReplays, 1<<16)
	l.ReplayBytes = cmp.Or(l.ReplayBytes, DefaultReplayBytes())
	l.PendingBytes = cmp.Or(l.PendingBytes, 256<<20)
}

// DefaultConnections is the default limit on connections: four fifths of the process's file
// descriptors. The rest is for Kafka, other nodes and the disk: without them there would be nothing
// to serve.
func DefaultConnections() int { return max(16, min(descriptors(), 1<<20)/5*4) }

// DefaultReplayBytes is the default for how many bytes a second a process reads from Kafka for
// clients that resume.
func DefaultReplayBytes() int { return runtime.GOMAXPROCS(0) * 64 << 20 }

// Labels of tidewire_limited_total.
const (
	Connections           = "connections"
	ConnectionsPerAddress = "address"
	Handshakes            = "handshakes"
	HandshakeTime         = "handshake_time"
	HeaderBytes           = "header_bytes"
	ProxyHeader           = "proxy_header"
	Frames                = "frames"
	Bytes                 = "bytes"
	FrameTime             = "frame_time"
	Requests              = "requests"
	BadRequests           = "bad_requests"
	Subscriptions         = "subscriptions"
	Positions             = "positions"
	RecordHeaders         = "record_headers"
	Publishes             = "publishes"
	SessionPublishes      = "session_publishes"
	UserPublishes         = "user_publishes"

	UserConnections   = "user_connections"
	UserSubscriptions = "user_subscriptions"
	UserBytes         = "user_bytes"

	Replays        = "replays"
	SessionReplays = "session_replays"
	WaitingReplays = "waiting_replays"
	ReplayBytes    = "replay_bytes"
	PendingBytes   = "pending_bytes"
	Windows        = "windows"
)

// limitNames are all limits, so that the metric has each at 0 before it is first reached.
var limitNames = [...]string{
	Connections, ConnectionsPerAddress, Handshakes, HandshakeTime, HeaderBytes, ProxyHeader, Frames, Bytes, FrameTime,
	Requests, BadRequests, Subscriptions, Positions, RecordHeaders, Publishes, SessionPublishes, UserPublishes,
	UserConnections, UserSubscriptions, UserBytes,
	Replays, SessionReplays, WaitingReplays, ReplayBytes, PendingBytes, Windows,
}
