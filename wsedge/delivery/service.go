package delivery

import (
	"context"
	"errors"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/limiter"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/internal/sched"
	"github.com/tidewire/tidewire/wsedge/limits"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/protocol/native"
	"github.com/tidewire/tidewire/wsedge/rights"
)

// A Service sends cached records to their subscribers. The cache reports new records to it, and
// TopicsChanged reports changed topics. The package comment lists its goroutines and locks.
type Service struct {
	Config

	cpu           *sched.Scheduler
	hub           hub
	pending       pendingTopics
	wheel         wheel
	shards        []*shard
	replays       *limiter.FairSemaphore[rights.User] // one for each fetch from Kafka
	reads         *sharedReads
	replayPace    *limits.ReplayRate
	throttledLog  zerolog.Logger // for replays that keep failing, and missing topics: a line a minute
	frames        *frameCache
	lists         *listLimits
	invalidations invalidations
	rowSamples    sampleLimiter

	timeLookups, timedHistories, largeHistories *limiter.FairSemaphore[rights.User] // see since.go and since_history.go

	Deflated native.Deflated // counts what compression saves

	nextShard     atomic.Uint64              // assigns subscribers to shards in turn
	replayQuota   limiter.Quota[rights.User] // see replay_quota.go
	replaying     atomic.Int64               // cursors that get records from Kafka, or wait for them
	subscriptions atomic.Int64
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
	// Topic describes a topic as it is now. ok is false if it does not exist, or if clients may
	// neither read nor write it.
	Topic(name string) (t bridge.TopicView, ok bool)
	// Ready waits until the node knows all topics. If it has this one, Ready also waits until the
	// cluster has started to read it and this node's cache of it is filled. It returns early when
	// ctx ends. It is called for topics that do not exist, too.
	Ready(ctx context.Context, topic string) error
	// Grown looks again at a topic of which a client names an unknown partition, for a few seconds
	// at most, and describes the topic as it is then. An error is a *bridge.UnavailableError.
	Grown(ctx context.Context, topic string, partition int32) (bridge.TopicView, error)
	// PartitionsAtStart returns how many partitions a topic had when the cluster started to read
	// it. Later ones were added since.
	PartitionsAtStart(topic string) int32
	// Resolve returns how to continue after the position at. An error is a
	// *bridge.UnavailableError.
	Resolve(ctx context.Context, tp bridge.TopicPartition, at bridge.Position) (bridge.Resolution, error)
	// OffsetOf returns the Kafka offset of a record. ok is false if the node no longer remembers
	// its epoch.
	OffsetOf(tp bridge.TopicPartition, at bridge.Position) (o bridge.Offset, ok bool)
	// Follow returns the position of the record at an offset, for a reader that has missed nothing
	// between the position since and that record. Resolve decides about a position that cannot
	// exist. An error is a *bridge.UnavailableError.
	Follow(ctx context.Context, tp bridge.TopicPartition, since bridge.Position, o bridge.Offset) (bridge.Position, error)
	// Replay reads records from Kafka with their positions, starting at an offset. It continues
	// with new records until emit returns an error; bridge.ErrStop ends it without one. Repeated
	// records that the ledger dropped are left out. If Kafka no longer has the offset, it returns a
	// *bridge.OffsetOutOfRangeError. before is called before each fetch, and its error ends the
	// replay.
	Replay(ctx context.Context, tp bridge.TopicPartition, from bridge.Offset, before func(context.Context) error, emit func(bridge.Replayed) error) error
	// State finds the newest record of each key that a query selects, without reading them.
	State(ctx context.Context, q bridge.StateQuery) (*bridge.State, error)
}

// New makes a Service, which follows the logs of cfg.Cache. It does nothing before Start.
func New(cfg Config) *Service {
	svc := &Service{
		Config:       cfg,
		cpu:          sched.Of(cfg.Limits),
		replays:      limiter.NewFairSemaphore[rights.User](cfg.Limits.Replays),
		replayPace:   limits.NewReplayRate(cfg.Limits.ReplayBytes, mono.Now),
		lists:        newListLimits(),
		frames:       newFrameCache(frameCacheBytes),
		throttledLog: cfg.Log.Sample(limiter.LogSampler(1, time.Minute)),
	}
	svc.timeLookups = limiter.NewFairSemaphore[rights.User](maxTimeLookups)
	svc.timedHistories = limiter.NewFairSemaphore[rights.User](maxTimedHistories)
	svc.largeHistories = limiter.NewFairSemaphore[rights.User](maxLargeHistories)
	svc.reads = newSharedReads(svc)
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

// Ready waits until the node can serve a topic's records.
func (svc *Service) Ready(ctx context.Context, topic string) (bridge.TopicView, *protocol.Error) {
	if err := svc.Backend.Ready(ctx, topic); err != nil {
		missing, isMissing := errors.AsType[*port.MissingTopicError](err)
		if isMissing {
			oe := protocol.Unavailable(missing.Error(), err)
			oe.Cause = missing
			return bridge.TopicView{}, oe
		}
		return bridge.TopicView{}, protocol.Unavailable("the node is not ready to serve the topic yet; try again", err)
	}
	view, ok := svc.Backend.Topic(topic) // not earlier: the node may have learned of it meanwhile
	if !ok || !view.Exposed || view.Partitions < 1 {
		return view, &protocol.Error{Code: protocol.CodeBadSubject, Message: "clients cannot read a topic of this name: check its spelling; GET /asyncapi.json lists the topics that you may use", Status: http.StatusNotFound}
	}
	return view, nil
}

// Stats are a Service's numbers at one moment.
type Stats struct {
	Subscriptions int64
	Delivered     int64 // messages
	Bytes         int64 // of messages, including frame headers
	SlowCloses    int64 // clients disconnected because they were too slow
	Blocked       int64 // connections whose client takes no data
	Replays       int64 // fetches from Kafka for replays
	Waiting       int64 // cursors that wait for Kafka or for their clients
	Throttled     int64 // connections whose records wait for pongs
	StaleLists    int64 // subscriptions whose clients were told that they are stale
}

// Stats returns the current numbers. Any goroutine may call it.
func (svc *Service) Stats() Stats {
	st := Stats{Subscriptions: svc.subscriptions.Load(), SlowCloses: svc.slowCloses.Load(), Blocked: svc.blocked.count(), Replays: int64(svc.replays.InUse())}
	st.Throttled, st.StaleLists = svc.throttled.count(), svc.staleLists.Load()
	st.Waiting = max(0, svc.replaying.Load()-st.Replays)
	for _, sh := range svc.shards {
		st.Delivered += sh.delivered.Load()
		st.Bytes += sh.bytes.Load()
	}
	return st
}
