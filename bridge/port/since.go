package port

// The reasons why a reader cannot start as far back in time as it has asked.
const (
	SinceLimit      = "limit"      // The operator has set a bound.
	SinceRetention  = "retention"  // Kafka may have deleted records from that time on.
	SinceStart      = "start"      // Kafka has the records, but they precede the first one that the cluster serves.
	SinceTimestamps = "timestamps" // Kafka cannot search the partition, and it is too large to read.
)

// A TimeStart says where a reader begins who wants a partition's records from a time on.
type TimeStart struct {
	// After is the position before the first of these records, and Head the partition's newest position.
	After, Head Position
	// Replay says how to read them from Kafka.
	Replay Resolution
	// Complete is the time from which no record is missing, in unix milliseconds. If that is later than
	// the reader has asked for, Limited has the reason.
	Complete int64
	Limited  string
	// NeedsMaxSince means that the reader would get more if the operator set TIDEWIRE_MAX_SINCE.
	NeedsMaxSince bool
	// IsUnread means that After precedes the first record that the cluster has read.
	IsUnread bool
}
