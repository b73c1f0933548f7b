package delivery

import (
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/limiter"
	"github.com/tidewire/tidewire/wsedge/internal/past"
	"github.com/tidewire/tidewire/wsedge/limits"
	"github.com/tidewire/tidewire/wsedge/protocol/native"
	"github.com/tidewire/tidewire/wsedge/rights"
)

// A Service sends cached records to their subscribers. The cache reports new records to it, and
// TopicsChanged reports changed topics. The package comment lists its goroutines and locks.
type Service struct {
	Config

	past          *past.Service
	hub           hub
	pending       pendingTopics
	wheel         wheel
	shards        []*shard
	throttledLog  zerolog.Logger // for replays that keep failing, and missing topics: a line a minute
	frames        *frameCache
	invalidations invalidations
	rowSamples    limiter.LogThrottle // see rowSamplesPerSecond

	Deflated native.Deflated // counts what compression saves

	nextShard     atomic.Uint64              // assigns subscribers to shards in turn
	replayQuota   limiter.Quota[rights.User] // see replay_quota.go
	replaying     atomic.Int64               // cursors that get records from Kafka, or wait for them
	subscriptions splitCounter
	slowCloses    atomic.Int64
	staleLists    atomic.Int64
	blocked       blockedSet // see Subscriber.Blocked
	throttled     blockedSet // see throttle.go
}

// Config is what a Service needs. Nodes, Tracer and ListAge are optional.
type Config struct {
	Backend Backend
	Cache   *cache.Store
	// Encoder encodes records that are replayed from Kafka. The cache's frames must come from an
	// equal encoder.
	Encoder *native.FrameEncoder
	Limits  *limits.State
	Crew    *limits.Crew
	Log     zerolog.Logger
	Nodes   []string // other nodes for clients

	Shards int // workers that write to sockets

	// Uncompressed reports whether the records of a topic are never compressed. Nil: all may be.
	Uncompressed func(topic string) bool

	CloseTimeout time.Duration // from the close frame to the end of the connection
	// StallTimeout: a client that gets records from Kafka and reads none for this long is slow.
	StallTimeout time.Duration

	Latency prometheus.Observer    // seconds from Kafka's timestamp until a record is sent; sampled
	Resumes *prometheus.CounterVec // partitions resumed, by outcome
	Tracer  Tracer                 // nil: records are not traced
	ListAge prometheus.Observer    // seconds that a list on a busy connection may be behind Kafka
}

// Backend is what a Service needs from its node.
type Backend interface {
	past.Backend
	// StateLag returns an upper bound for how far this node's state of a topic is behind Kafka. ok is false if the
	// topic has no state.
	StateLag(topic string) (lag time.Duration, ok bool)
	// HasUnreadableKeys reports whether a topic's state lacks records because their keys cannot be read.
	HasUnreadableKeys(topic string) bool
}

// New makes a Service, which follows the logs of cfg.Cache. It does nothing before Start.
func New(cfg Config) *Service {
	svc := &Service{
		Config:       cfg,
		frames:       newFrameCache(frameCacheBytes),
		throttledLog: cfg.Log.Sample(limiter.LogSampler(1, time.Minute)),
	}
	svc.past = past.New(past.Config{
		Backend: cfg.Backend, Cache: cfg.Cache, Encoder: cfg.Encoder, Limits: cfg.Limits, Crew: cfg.Crew, Resumes: cfg.Resumes, WasInvalidated: svc.invalidations.since,
	})
	svc.hub.init(svc)
	cfg.Cache.OnAppend(svc.hub.appended)
	svc.wheel.init(svc)
	for i := range cfg.Shards {
		svc.shards = append(svc.shards, newShard(svc, i))
	}
	return svc
}

// Start starts the goroutines. They end with the Crew.
func (svc *Service) Start() {
	for _, sh := range svc.shards {
		svc.Crew.Go(sh.run)
	}
	svc.Crew.Go(svc.wheel.run)
	svc.Crew.Go(svc.watchLag)
}

// TopicsChanged reports that topics were added, removed or changed. Subscriptions to removed topics
// end. Any goroutine may call it.
func (svc *Service) TopicsChanged() {
	for _, th := range svc.hub.all() {
		view, ok := svc.Backend.Topic(th.name)
		if ok && view.Exposed {
			svc.hub.follow(th, view.Partitions)
			continue
		}
		// Drop the hub first: it refuses later subscriptions, so the list below has all that exist.
		svc.hub.drop(th)
		for _, sub := range th.subscriptions() {
			sub.topicGone()
		}
	}
}

// Stats are a Service's numbers at one moment.
type Stats struct {
	Usage
	Apps Usage // Apps leaves out the console's live view.

	SlowCloses int64 // clients disconnected because they were too slow
	Replays    int64 // fetches from Kafka for replays
	Waiting    int64 // cursors that wait for Kafka or for their clients
	// Replays have read so many bytes from Kafka: by scanning, and where the index of keys led them.
	Scanned, Indexed int64
	Throttled        int64 // connections whose records wait for pongs
	StaleLists       int64 // subscriptions whose clients were told that they are stale
}

// Stats returns the current numbers. Any goroutine may call it.
func (svc *Service) Stats() Stats {
	st := Stats{SlowCloses: svc.slowCloses.Load(), Replays: int64(svc.Limits.Fetches.PermitsHeld())}
	svc.subscriptions.addTo(&st.Subscriptions, &st.Apps.Subscriptions)
	svc.blocked.size.addTo(&st.Blocked, &st.Apps.Blocked)
	st.Scanned, st.Indexed = svc.past.ReplayedBytes()
	st.Throttled, st.StaleLists = svc.throttled.count(), svc.staleLists.Load()
	st.Waiting = max(0, svc.replaying.Load()-st.Replays)
	for _, sh := range svc.shards {
		sh.delivered.addTo(&st.Delivered, &st.Apps.Delivered)
		sh.bytes.addTo(&st.Bytes, &st.Apps.Bytes)
	}
	return st
}
