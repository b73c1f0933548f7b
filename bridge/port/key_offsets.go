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
}

// KeyOffsets answers an OffsetQuery, from its start up to To.
type KeyOffsets struct {
	Coverage Coverage
	Offsets  []Offset // They are sorted.
	To       Offset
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

// KeyIndexStatus describes a voter's index of keys.
type KeyIndexStatus struct {
	Bytes      int64
	Oldest     int64 // This is the earliest timestamp of the records that it covers, or 0.
	Backfilled int64 // The backfill has read so many bytes from Kafka.
	Waiting    int   // So many ranges wait for the backfill, or are being read.
}
