package port

// This file has the types that a Bridge returns to the edge.

// TopicView describes a topic to the edge.
type TopicView struct {
	Partitions int32
	Exposed    bool // clients may subscribe
	Publish    bool // clients may publish
	// Scattered: the records of one key may be in any partition, so the vector of a subject for one
	// key has all partitions.
	Scattered bool
	// State: clients can get the newest record of each key (Bridge.State).
	State bool
	// Strays: Kafka has records from before the cluster's start outside their keys' partitions, as
	// in a topic that grew then. Only readers of the state get such old records.
	Strays bool
	// DerivesTombstones is set for a mapping with +state, because Kafka lacks the tombstones of rows that leave it.
	// Without State, the node cannot derive them.
	DerivesTombstones bool
	// Sorted is zero unless the topic is a mapping that sorts by fields.
	Sorted SortedKeys
}

// SortedKeys describes the keys of a sorted mapping, in which a row moves whenever its place in the order changes.
type SortedKeys struct {
	// KeyAt is how many segments precede the row's own key, which stays the same.
	KeyAt int
	// OnceFrom is how many segments a prefix needs so that no row has two keys with it. Without [*] it is 0.
	OnceFrom int
}

// OfState returns the view for readers of the state.
func (v TopicView) OfState() TopicView {
	v.Scattered = v.Scattered || v.Strays
	return v
}

// Verdict says from where a reader continues.
type Verdict uint8

const (
	// FromCache: Seek(At) on the local log returns the first record after the position. At is the
	// reader's position, or the same point in a later epoch.
	FromCache Verdict = iota
	// FromKafka: continue from Offset with Replay. No record is missing.
	FromKafka
	// Lost: records after the position are lost. Reason says why, and LostFrom and LostTo which, if
	// that is known. With ReasonUnknownEpoch the cluster does not know the position: records may be
	// missing, or delivered again. Continue from Offset with Replay, or from the cache if it can
	// Seek(At). At is the position right before the first record that can be delivered.
	Lost
)

// The reasons why a subscriber does not get records.
const (
	ReasonEvicted      = "evicted"       // Kafka's retention deleted them
	ReasonTruncated    = "truncated"     // Kafka truncated the partition, or it was created again
	ReasonUnknownEpoch = "unknown_epoch" // the cluster does not know the position
	ReasonUnreadable   = "unreadable"    // Kafka has them, but they are corrupt or too large
	// With these two, the subscriber may also get records twice.
	ReasonFailover = "failover" // the cluster has moved to a mirror of its Kafka
	ReasonSeek     = "seek"     // an operator has made the cluster continue at another offset
)

// Resolution says how a reader continues in one partition.
type Resolution struct {
	Verdict          Verdict
	Offset           Offset // FromKafka, Lost: the first offset to read
	At               Position
	Reason           string   // Lost: why
	LostFrom, LostTo Position // Lost: the first and the last missing position; zero when not known
	// Filled (FromCache): some of the records were loaded when the node started. They lack the
	// deletions that Kafka had forgotten by then.
	Filled bool
}

// Replayed is consecutive records from Kafka. A reader that has got them has everything up to At.
type Replayed struct {
	Records []ReplayedRecord
	At      Position
	// Gap is set if records before At cannot be delivered, and says why. There are no Records then.
	// It comes before any record that follows one of them.
	Gap string
	// Fetched is how many bytes came from Kafka for this, see Fetched.Bytes. If one fetch gives
	// several Replayed, the first has all its bytes.
	Fetched int
	// Sizes is Fetched.Sizes, in the offsets of this partition. Only the first Replayed of a fetch has it.
	Sizes BatchSizes
	// LacksSchema is set if a schema of these records was not available. A later read may decode more of them.
	LacksSchema bool
}

// ReplayedRecord is one record with its position.
type ReplayedRecord struct {
	Record
	Pos Position
}
