package past

import (
	"context"
	"errors"
	"net/http"
	"runtime"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/limiter"
	"github.com/tidewire/tidewire/internal/sched"
	"github.com/tidewire/tidewire/wsedge/limits"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/protocol/native"
	"github.com/tidewire/tidewire/wsedge/rights"
)

// A Service reads for all clients of a node. Any goroutine may use it.
type Service struct {
	Config

	cpu      *sched.Scheduler
	reads    *sharedReads
	merges   atomic.Int64 // the calls of Merge that are under way
	searches atomic.Int64 // So many searches read beyond the cache.

	// The semaphores are separate so that work that waits for one resource, such as a slow broker, does not block work
	// that needs only another.
	timeLookups                    *limiter.FairSemaphore[rights.User] // see maxTimeLookups
	timedHistories, largeHistories *limiter.FairSemaphore[rights.User] // see history.go
	lookups                        *limiter.FairSemaphore[rights.User] // see maxLookups
	large                          *limiter.FairSemaphore[rights.User] // one for each large list that is being read
	pages, fetchingPages           *limiter.FairSemaphore[rights.User] // see pagePermit
	etags                          *limiter.FairSemaphore[rights.User] // one for each long list whose keys are in memory for its ETag
	walks                          *limiter.FairSemaphore[rights.User] // see listQuery
	prefetches                     *limiter.FairSemaphore[rights.User] // see maxPrefetches
	// keyScans has a permit for each page in order of change that scans its subject's keys. That can neither yield nor
	// keep its CPU permit for so long, and the index's own limit is not fair between users.
	keyScans *limiter.FairSemaphore[rights.User]
}

// Config is what a Service needs. Except for WasInvalidated, its fields are those of delivery.Config.
type Config struct {
	Backend Backend
	Cache   *cache.Store
	Encoder *native.FrameEncoder
	Limits  *limits.State
	Crew    *limits.Crew
	Resumes *prometheus.CounterVec
	// WasInvalidated reports whether a topic's lists have had the invalidation with that number, or a later one.
	WasInvalidated func(topic string, number uint64) bool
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
	// BeforeMisplacedKeys reports whether one of those partitions has keys that murmur2 does not explain, and so may have
	// any key. at is a position before the first of them, or nil if the node knows none.
	BeforeMisplacedKeys(tp bridge.TopicPartition) (at *bridge.Position, hasMisplaced bool)
	// KnownEnd returns, without waiting, the position of the last record that the node has applied or acknowledged. ok
	// is false if the cluster does not read the partition yet.
	KnownEnd(tp bridge.TopicPartition) (end bridge.Position, ok bool)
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
	// *bridge.OffsetOutOfRangeError.
	Replay(ctx context.Context, tp bridge.TopicPartition, from bridge.Offset, opts bridge.FetchOptions, emit func(bridge.Replayed) error) error
	// Candidates says how far a reader of a key or prefix may skip from its position, after which no record has a lower
	// offset than from. If the node cannot tell, the answer is to scan.
	Candidates(ctx context.Context, tp bridge.TopicPartition, key []byte, isPrefix bool, at bridge.Position, from bridge.Offset) port.Candidates
	// Earlier returns the last n candidates of a key at or before a position. An error is a *bridge.UnavailableError.
	Earlier(ctx context.Context, tp bridge.TopicPartition, key []byte, at bridge.Position, n int) (port.Earlier, error)
	// Leader returns the address of the broker that has a partition's records. It is empty if that is not known.
	Leader(tp bridge.TopicPartition) string
	// State finds the newest record of each key that a query selects, without reading them.
	State(ctx context.Context, q bridge.StateQuery) (*bridge.State, error)
	Pager
	// Tombstones returns the next tombstones of a mapping with state, which Replay lacks.
	Tombstones(ctx context.Context, q port.TombstoneQuery) (port.Tombstones, error)
	// MissingTombstones returns up to which position a reader may miss such tombstones, or zero if it gets all.
	MissingTombstones(ctx context.Context, q port.TombstoneQuery) (to bridge.Position, err error)
	// BeforeGrowth returns the original partitions to which the growth of a topic may have moved a key, each with a
	// position before the key's first record there.
	BeforeGrowth(topic string, key []byte) map[int32]bridge.Position
	// HasSkippedStart reports whether the cluster has not read a partition of a new topic from its first record.
	HasSkippedStart(tp bridge.TopicPartition) bool
	// ResolveTime finds the first record whose timestamp is at least since, in unix milliseconds.
	ResolveTime(ctx context.Context, tp bridge.TopicPartition, since int64) (port.TimeStart, error)
	// HasReadSince reports whether the cluster reads all records that were written to a partition from such a time on.
	HasReadSince(tp bridge.TopicPartition, since int64) bool
}

// New makes a Service.
func New(cfg Config) *Service {
	scans := max(2, runtime.GOMAXPROCS(0)/2)
	svc := &Service{
		Config:         cfg,
		cpu:            cfg.Limits.CPU,
		large:          limiter.NewFairSemaphore[rights.User](maxLargeLists),
		pages:          limiter.NewFairSemaphore[rights.User](maxPages),
		fetchingPages:  limiter.NewFairSemaphore[rights.User](maxPages),
		etags:          limiter.NewFairSemaphore[rights.User](scans),
		walks:          limiter.NewFairSemaphore[rights.User](scans),
		prefetches:     limiter.NewFairSemaphore[rights.User](maxPrefetches),
		keyScans:       limiter.NewFairSemaphore[rights.User](scans),
		timeLookups:    limiter.NewFairSemaphore[rights.User](maxTimeLookups),
		lookups:        limiter.NewFairSemaphore[rights.User](maxLookups),
		timedHistories: limiter.NewFairSemaphore[rights.User](maxTimedHistories),
		largeHistories: limiter.NewFairSemaphore[rights.User](maxLargeHistories),
	}
	svc.reads = newSharedReads(svc)
	return svc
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

// recordBytes is what a record costs in addition to its bytes.
const recordBytes = 64

// replayedBytes returns what a batch of records costs against the replay rate: all their bytes, whether or not
// they match the subscription, plus recordBytes for each. If Kafka had to send more than that, those bytes
// count instead.
func replayedBytes(batch bridge.Replayed) (n int) {
	for i := range batch.Records {
		r := &batch.Records[i]
		n += len(r.Key) + len(r.Value) + recordBytes
		for _, h := range r.Headers {
			n += len(h.Key) + len(h.Value)
		}
	}
	return max(n, batch.Fetched)
}
