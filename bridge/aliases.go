package bridge

import (
	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/mapping"
	"github.com/tidewire/tidewire/bridge/internal/replica"
	"github.com/tidewire/tidewire/bridge/port"
)

// Types of the packages below this one, which describe them.
type (
	Ack                   = port.Ack
	CacheStatus           = port.CacheStatus
	CachedRun             = port.CachedRun
	CommitOffset          = port.CommitOffset
	ComparedSettings      = port.ComparedSettings
	Counters              = port.Counters
	Epoch                 = port.Epoch
	Feed                  = port.Feed
	FeedSink              = port.FeedSink
	FeedStart             = port.FeedStart
	Fetched               = port.Fetched
	FormatStatus          = port.FormatStatus
	Future                = port.Future
	GroupID               = port.GroupID
	GroupStatus           = port.GroupStatus
	Header                = port.Header
	Inspector             = port.Inspector
	LeaderEpoch           = port.LeaderEpoch
	NoStateError          = port.NoStateError
	NodeID                = port.NodeID
	NodeStatus            = port.NodeStatus
	NotServed             = port.NotServed
	Offset                = port.Offset
	OffsetOutOfRangeError = port.OffsetOutOfRangeError
	OffsetStore           = port.OffsetStore
	Offsets               = port.Offsets
	PartitionStatus       = port.PartitionStatus
	Peers                 = port.Peers
	Position              = port.Position
	Produced              = port.Produced
	Producer              = port.Producer
	PublishRequest        = port.PublishRequest
	PublishResult         = port.PublishResult
	Rank                  = port.Rank
	Ranks                 = port.Ranks
	Record                = port.Record
	RejectedError         = port.RejectedError
	ReplayRange           = port.ReplayRange
	FetchOptions          = port.FetchOptions
	Replayed              = port.Replayed
	ReplayedRecord        = port.ReplayedRecord
	Replayer              = port.Replayer
	Replicator            = port.Replicator
	WriteBehind           = port.WriteBehind
	Resolution            = port.Resolution
	Revocation            = port.Revocation
	RevokeBy              = port.RevokeBy
	RowsFound             = port.RowsFound
	RowsWanted            = port.RowsWanted
	Schema                = port.Schema
	SchemaError           = port.SchemaError
	SchemaID              = port.SchemaID
	SchemaMismatchError   = port.SchemaMismatchError
	SchemaReference       = port.SchemaReference
	Schemas               = port.Schemas
	Seqno                 = port.Seqno
	State                 = port.State
	StateMachine          = port.StateMachine
	StateQuery            = port.StateQuery
	StateReader           = port.StateReader
	StateService          = port.StateService
	StateSettings         = port.StateSettings
	StateTopic            = port.StateTopic
	Term                  = port.Term
	Token                 = port.Token
	TopicID               = port.TopicID
	TopicIDs              = port.TopicIDs
	TopicListener         = port.TopicListener
	TopicMeta             = port.TopicMeta
	TopicPartition        = port.TopicPartition
	TopicPolicies         = port.TopicPolicies
	TopicView             = port.TopicView
	UnavailableError      = port.UnavailableError
	ValueReader           = port.ValueReader

	Mapping = mapping.Mapping

	Config              = replica.Config
	Encoder             = replica.Encoder
	MalformedEntryError = replica.MalformedEntryError
	Metrics             = replica.Metrics
	SchemaPatterns      = replica.SchemaPatterns
	StartPolicy         = replica.StartPolicy
)

// Constants of the packages below this one, which describe them.
const (
	AckKafka           = port.AckKafka
	AckReplicated      = port.AckReplicated
	BySubject          = port.BySubject
	ByTokenID          = port.ByTokenID
	FromCache          = port.FromCache
	FromKafka          = port.FromKafka
	HeaderFor          = port.HeaderFor
	HeaderMid          = port.HeaderMid
	HeaderReserved     = port.HeaderReserved
	HeaderUser         = port.HeaderUser
	Lost               = port.Lost
	MaxEntry           = port.MaxEntry
	MaxRevocations     = port.MaxRevocations
	MaxSchema          = port.MaxSchema
	NoLeaderEpoch      = port.NoLeaderEpoch
	RankAlone          = port.RankAlone
	RankLoses          = port.RankLoses
	RankWins           = port.RankWins
	ReasonEvicted      = port.ReasonEvicted
	ReasonFailover     = port.ReasonFailover
	ReasonSeek         = port.ReasonSeek
	ReasonTruncated    = port.ReasonTruncated
	ReasonUnknownEpoch = port.ReasonUnknownEpoch
	ReasonUnreadable   = port.ReasonUnreadable

	EntryFormat    = ledger.EntryFormat
	SnapshotFormat = ledger.SnapshotFormat

	RevocationGroup = replica.RevocationGroup
)

// Errors of the packages below this one, which describe them.
var (
	ErrAnotherTopic   = port.ErrAnotherTopic
	ErrNoCopies       = port.ErrNoCopies
	ErrNoSchema       = port.ErrNoSchema
	ErrNoTopic        = port.ErrNoTopic
	ErrNotCached      = port.ErrNotCached
	ErrNotCoordinator = port.ErrNotCoordinator
	ErrNotExposed     = port.ErrNotExposed
	ErrNotWritten     = port.ErrNotWritten
	ErrStop           = port.ErrStop
	ErrTooLarge       = port.ErrTooLarge

	ErrTooManyRevocations = ledger.ErrTooManyRevocations

	ErrNoCopy         = port.ErrNoCopy
	ErrOverShare      = port.ErrOverShare
	ErrStateForgotten = port.ErrStateForgotten
	ErrTooManyKeys    = port.ErrTooManyKeys
)

// GroupOf returns the Raft group that a partition belongs to. Consecutive partitions of a topic are
// in consecutive groups, so that they have different coordinators.
func GroupOf(tp TopicPartition, groups int) GroupID {
	return replica.GroupOf(tp, groups)
}

// KeyText returns the key for clients from a decoded key in JSON: the content of a string, or the
// literal text of any other value. ok is false if it starts with a byte 0 or 1, because it would
// look like a key that is still encoded.
func KeyText(json []byte) (key []byte, ok bool) {
	return replica.KeyText(json)
}

// NewState returns the state of a partition. at has the positions of its records in ascending
// order, and read reads them.
func NewState(tp TopicPartition, topic TopicID, head Position, at []Position, read StateReader) *State {
	return port.NewState(tp, topic, head, at, read)
}

// NumberedSchema returns the id of the schema with a number.
func NumberedSchema(n uint32) (id SchemaID) {
	return port.NumberedSchema(n)
}

// ParseMapping reads a mapping such as `orders-by-customer=orders:${value.customerId}/${key}`, or
// `my-orders+state=orders:${value.customerId}/${key}`.
func ParseMapping(text string) (*Mapping, error) {
	return mapping.ParseMapping(text)
}

// ParseStart parses "earliest", "latest" or an age such as "10m".
func ParseStart(s string) (StartPolicy, error) {
	return replica.ParseStart(s)
}

// PartitionFor returns the partition that Java's default partitioner chooses for a key. partitions
// must be at least 1. An empty key is hashed like any other. The key must not be null: the caller
// chooses the partition of such records.
func PartitionFor(key []byte, partitions int32) int32 {
	return port.PartitionFor(key, partitions)
}
