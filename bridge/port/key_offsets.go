package port

// Coverage says what the index of keys knows of a subject in a range of offsets.
type Coverage uint8

// The values are part of the wire protocol.
const (
	NotCovered Coverage = iota // The index knows nothing, so a reader must scan the range.
	Dense                      // The subject has so many records that a reader should scan the range.
	Sparse                     // The subject has records and gaps only at the listed offsets.
)

// An OffsetQuery asks where a key, or the keys with a prefix, have records in a partition. Its offsets are Kafka's.
type OffsetQuery struct {
	TP       TopicPartition // This is the partition's name for clients.
	Identity []byte         // It stands for the asking node's settings and epoch, which the voter must share.
	Key      []byte
	IsPrefix bool
	From, To Offset
	Newest   int // If this is positive, the query is for so many offsets of a key at the end of the range.
}

// MaxNewest is the highest OffsetQuery.Newest.
const MaxNewest = 1024

// KeyOffsets answers an OffsetQuery from its start up to To, or with Newest from From up to its end.
type KeyOffsets struct {
	Coverage      Coverage
	Offsets       []Offset // They are sorted.
	From, To      Offset
	IsBackfilling bool // With NotCovered, this means that the voter will cover the range.
}

// A Candidate is an offset at which a subject may have a record.
type Candidate struct {
	Offset        Offset
	Before, After Position // A reader is at these positions before and after the record.
}

// Candidates say how a reader of a subject gets from its offset to End. With Sparse it needs only the records of List.
type Candidates struct {
	Coverage Coverage
	List     []Candidate
	End      Offset
	AtEnd    Position // A reader is at this position before End.
}

// The reasons why a search for a key's earlier records stops, besides SinceLimit, SinceStart and those of gaps.
const (
	LastBackfilling = "index"    // The index does not cover the records yet.
	LastNoIndex     = "no_index" // The index will not cover them.
	LastFetches     = "fetches"  // The request has used up its fetches or its time.
)

// Earlier has the last candidates of a key at or before a position, which AtEnd stands for.
type Earlier struct {
	Candidates
	From Position // The key has no other records after this position.
	Gap  string   // This is the reason if records after From are lost.
	// Stops means that the search cannot go on before From. Limited says why, unless Kafka has no earlier records.
	Stops   bool
	Limited string
	// NeedsMaxSince means that the search would go on if the operator set TIDEWIRE_MAX_SINCE.
	NeedsMaxSince bool
}

// KeyIndexStatus describes a voter's index of keys.
type KeyIndexStatus struct {
	Bytes      int64
	Oldest     int64 // This is the earliest timestamp of the records that it covers, or 0.
	Backfilled int64 // The backfill has read so many bytes from Kafka.
	Waiting    int   // So many ranges wait for the backfill, or are being read.
	Shortfalls []KeyIndexShortfall
}

// A KeyIndexShortfall says that a full index keeps less of a topic or mapping than Kafka does.
type KeyIndexShortfall struct {
	Topic       string
	Oldest      int64 // The index reaches back to about this timestamp.
	Limit       int64 // The index may take so many bytes now.
	NeededLimit int64 // About so many bytes would be enough for all topics.
}
