package wire

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"
	"github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/protocol"
	"github.com/segmentio/kafka-go/sasl"

	"github.com/tidewire/tidewire/internal/nonblock"
	"github.com/tidewire/tidewire/kafkaio/internal/login"
)

// Config says how to reach Kafka. Only Brokers is required.
type Config struct {
	Brokers  []string // bootstrap addresses, host:port
	ClientID string   // sent with each request; default "tidewire"
	// TLS is called for each connection. Nil: no TLS. An empty ServerName means the broker's host.
	TLS func() *tls.Config
	// TLSNames are names that a broker's certificate may have in place of the broker's host. "*" is any
	// name, but only if the TLS configuration has RootCAs.
	TLSNames    []string
	SASL        sasl.Mechanism // nil: none
	DialTimeout time.Duration  // for TCP, TLS, versions and SASL together; default 5 s
	// DialNet opens the connection under TLS and SASL. Nil: by TCP.
	DialNet func(ctx context.Context, network, addr string) (net.Conn, error)
	Log     zerolog.Logger
	// Throttled is called when a broker delays a connection because of a quota, with the length of
	// the delay. May be nil. It is called from any goroutine and must return at once.
	Throttled func(time.Duration)
	// Admit gets the cluster id of each new connection's broker, and may wait until ctx ends. Its error fails the dial.
	// It is called again before each write, and must then return at once. Nil: any cluster may be used.
	Admit func(ctx context.Context, clusterID string) error
}

// Client opens connections to brokers: with TLS, authenticated, and with agreed protocol versions.
// All parts of a node share one Client. Its methods may be called from any goroutine.
type Client struct {
	cfg       Config
	eventHubs atomic.Bool // see IsEventHubs
	azureID   atomic.Bool // see LearnClusterID

	mu     sync.Mutex
	closed bool
	addrs  []string // see Learn; the slice is replaced, never changed
	worked []string // see fitAdvice
	// fetchPools learn of each failed dial. The slice is replaced, never changed.
	fetchPools []*FetchPool

	// These have their own locks.
	admin    Pool // see Admin
	failures Failures
}

const (
	defaultClientID    = "tidewire"
	defaultDialTimeout = 5 * time.Second
)

// NewClient checks cfg and returns a Client. It opens no connection.
func NewClient(cfg Config) (*Client, error) {
	if len(cfg.Brokers) == 0 {
		return nil, errors.New("kafkaio: no brokers")
	}
	for _, b := range cfg.Brokers {
		if host, port, err := net.SplitHostPort(b); err != nil || host == "" || port == "" {
			return nil, fmt.Errorf("kafkaio: broker address %q is not host:port", b)
		}
	}
	if cfg.ClientID == "" {
		cfg.ClientID = defaultClientID
	}
	if cfg.DialTimeout <= 0 {
		cfg.DialTimeout = defaultDialTimeout
	}
	if cfg.DialNet == nil {
		cfg.DialNet = (&net.Dialer{KeepAlive: 15 * time.Second}).DialContext
	}
	c := &Client{cfg: cfg, addrs: cfg.Brokers}
	c.admin.client, c.admin.maxIdle = c, 1
	return c, nil
}

// Config returns the configuration of c, with its defaults filled in.
func (c *Client) Config() Config { return c.cfg }

// Dial returns a connection to the broker at addr (host:port) that is ready for requests. The
// caller owns it, sends one request at a time, and closes it at the end. The error is an *AuthError
// if the broker refused the credentials, and a *VersionError if the broker supports none of our
// versions of a request that we need.
func (c *Client) Dial(ctx context.Context, addr string) (*protocol.Conn, error) {
	w, err := c.Open(ctx, addr)
	if err != nil {
		return nil, err
	}
	return w.conn, nil
}

// DialAny returns a connection to any broker of the cluster. If none can be reached, the error
// joins the errors of all of them.
func (c *Client) DialAny(ctx context.Context) (*protocol.Conn, error) {
	w, err := c.dialFirst(ctx, c.known())
	if err != nil {
		return nil, err
	}
	return w.conn, nil
}

// OpenNext connects to any broker. It starts with the address after last, because that broker may be
// the reason for the new connection.
func (c *Client) OpenNext(ctx context.Context, last string) (*Conn, error) {
	addrs := c.known()
	next := slices.Index(addrs, last) + 1
	return c.dialFirst(ctx, slices.Concat(addrs[next:], addrs[:next]))
}

// dialFallbackDelay is how long one dial may take before the next broker is tried as well.
const dialFallbackDelay = 500 * time.Millisecond

// dialFirst returns the first connection to one of addrs that is ready. It tries them in order, and
// starts the next one when the last one has failed or has taken dialFallbackDelay. So an unreachable
// host costs no more than that, and a slow one is not given up.
func (c *Client) dialFirst(ctx context.Context, addrs []string) (*Conn, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		w   *Conn
		err error
	}
	results := make(chan result)
	next := time.NewTimer(0)
	defer next.Stop()
	var first *Conn
	var errs []error
	for dialling := 0; dialling > 0 || len(addrs) > 0; {
		select {
		case <-next.C:
			if len(addrs) == 0 {
				continue
			}
			addr := addrs[0]
			addrs = addrs[1:]
			dialling++
			go func() {
				w, err := c.Open(ctx, addr)
				results <- result{w, err}
			}()
			next.Reset(dialFallbackDelay)
		case r := <-results:
			dialling--
			switch {
			case r.err != nil:
				errs = append(errs, r.err)
				next.Reset(0)
			case first == nil:
				first = r.w
				cancel()
			default:
				r.w.Close()
			}
			if ctx.Err() != nil {
				addrs = nil
			}
		}
	}
	if first == nil {
		return nil, errors.Join(errs...)
	}
	return first, nil
}

// known returns the addresses at which the cluster may be reached.
func (c *Client) known() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.addrs
}

// Learn stores the addresses of the cluster's brokers. From now on they are tried in this order,
// followed by the bootstrap addresses, but starting with the one that has just answered.
func (c *Client) Learn(brokers []string, answered string) {
	all := slices.Clone(brokers)
	for _, addr := range c.cfg.Brokers {
		if !slices.Contains(all, addr) {
			all = append(all, addr)
		}
	}
	at := max(0, slices.Index(all, answered))
	c.mu.Lock()
	defer c.mu.Unlock()
	c.addrs = slices.Concat(all[at:], all[:at])
}

// dialNet opens the connection and, when configured, TLS on it.
func (c *Client) dialNet(ctx context.Context, network, addr string) (net.Conn, error) {
	raw, err := c.cfg.DialNet(ctx, network, addr)
	if err != nil && !slices.Contains(c.cfg.Brokers, addr) {
		return nil, &setupError{plain: err, advised: fmt.Errorf("%w: Kafka gives this address to its clients (advertised.listeners), so this node must reach it", err)}
	}
	if err != nil && isLoopback(addr) && inContainer() && !c.hasReachedLoopback() {
		return nil, fmt.Errorf("%w: in a container this address is the container itself. For a broker on its host, name host.docker.internal", err)
	}
	if err != nil {
		return nil, err
	}
	raw = nonblock.Conn(raw)
	if c.cfg.TLS == nil {
		return &frameGuard{Conn: raw}, nil
	}
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		_ = raw.Close()
		return nil, err
	}
	sec := tls.Client(raw, login.ForBroker(c.cfg.TLS(), host, c.cfg.TLSNames))
	if err := sec.HandshakeContext(ctx); err != nil {
		_ = raw.Close()
		return nil, adviseTLS(err)
	}
	return &frameGuard{Conn: sec}, nil
}

// isRefusedTLS reports whether one side has refused the other's certificate or TLS settings. A broker that has too many
// connections closes a new one, or lets it wait, before any handshake.
func isRefusedTLS(err error) bool {
	_, isUnverified := errors.AsType[*tls.CertificateVerificationError](err)
	_, isAlert := alertOf(err)
	return isUnverified || isAlert
}

// open returns an authenticated connection, which renews its authentication by itself, and the
// agreed protocol versions.
func (c *Client) open(ctx context.Context, network, addr string) (_ net.Conn, _ map[protocol.ApiKey]int16, err error) {
	defer func(caller context.Context) {
		// A refused login or certificate and a caller that gives up say nothing about the broker's limit of connections.
		if err != nil && !IsRefused(err) && !isRefusedTLS(err) && !errors.Is(caller.Err(), context.Canceled) {
			c.dialFailed(addr)
		}
		err = c.fitAdvice(addr, err)
	}(ctx)
	ctx, cancel := context.WithTimeout(ctx, c.cfg.DialTimeout)
	defer cancel()
	raw, err := c.dialNet(ctx, network, addr)
	if err != nil {
		return nil, nil, err
	}
	conn, versions, err := c.handshake(ctx, raw, addr)
	if err == nil && c.cfg.Admit != nil {
		conn, err = c.admit(ctx, conn, versions)
	}
	if err == nil {
		err = conn.SetDeadline(time.Time{})
	}
	if err != nil {
		_ = raw.Close()
		return nil, nil, err
	}
	return conn, versions, nil
}

// handshake agrees on versions and authenticates, within ctx's deadline.
func (c *Client) handshake(ctx context.Context, raw net.Conn, addr string) (net.Conn, map[protocol.ApiKey]int16, error) {
	conn := protocol.NewConn(raw, c.cfg.ClientID)
	versions, err := negotiate(ctx, conn, c.cfg.SASL != nil, c.cfg.TLS != nil)
	if err == nil {
		c.eventHubs.Store(isEventHubs(versions))
	}
	if err != nil || c.cfg.SASL == nil {
		return raw, versions, err
	}
	conn.SetVersions(versions)
	session, first, err := startSASL(ctx, addr, c.cfg.SASL)
	if err != nil {
		return nil, nil, err
	}
	lifetime, err := authenticate(ctx, conn, c.cfg.SASL, session, first)
	endSASL(addr, session, err)
	if err != nil {
		return nil, nil, err
	}
	return newSessionConn(c, raw, addr, versions, lifetime), versions, nil
}

// RoundTrip sends req over conn and returns the answer. It returns when ctx ends. After any error
// the connection must be closed, because an answer may still arrive on it. If an answer makes the
// decoder panic, RoundTrip returns an error.
func RoundTrip(ctx context.Context, conn *protocol.Conn, req protocol.Message) (res protocol.Message, err error) {
	deadline, _ := ctx.Deadline() // a zero time means no deadline
	if err := conn.SetDeadline(deadline); err != nil {
		return nil, err
	}
	stop := context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })
	defer stop()
	defer func() {
		if p := recover(); p != nil {
			res, err = nil, fmt.Errorf("decode Kafka's answer to %v: %v", req.ApiKey(), p)
		}
		if err != nil && ctx.Err() != nil {
			err = fmt.Errorf("%w (%w)", ctx.Err(), err)
		}
	}()
	return conn.RoundTrip(req)
}

// Dialer returns a dialer for kafka-go's ConsumerGroup. This package authenticates its connections,
// because kafka-go would not renew the authentication.
func (c *Client) Dialer() *kafka.Dialer {
	return &kafka.Dialer{ClientID: c.cfg.ClientID, Timeout: c.cfg.DialTimeout, DialFunc: c.dial}
}

// AnyBroker is the bootstrap address that kafka-go gets. It stands for DialAny: with real addresses
// kafka-go would spend all its time on one unreachable host, and never learn of other brokers.
const AnyBroker = "any-broker:0"

// dial opens connections for kafka-go, which agrees on versions itself.
func (c *Client) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	if addr == AnyBroker {
		return c.DialAny(ctx)
	}
	if c.cfg.SASL == nil && c.cfg.Admit == nil {
		return c.dialNet(ctx, network, addr)
	}
	conn, _, err := c.open(ctx, network, addr)
	return conn, err
}

// Close makes further dials fail, and closes Admin's connection and the SASL mechanism. Connections
// returned by Dial belong to their callers.
func (c *Client) Close() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return nil
	}
	c.closed = true
	c.admin.Close()
	login.Close(c.cfg.SASL)
	return nil
}
