package port

// A mapping with state derives a tombstone for each subject that a row leaves. Kafka lacks these records, so a reader
// that replays Kafka's log gets them from the mapping's index.

// A TombstoneQuery selects the tombstones of a key, or of all keys with a prefix, after a position in one partition.
type TombstoneQuery struct {
	TP     TopicPartition
	Key    []byte
	Prefix bool
	After  Position
	// Held has the positions of a reader that resumes, by partition. It may have got its rows under other settings.
	Held map[int32]Position
}

// Tombstones is the answer to a TombstoneQuery.
type Tombstones struct {
	// Records are in the order of their positions. As after a log compaction, they lack the tombstone of a key that has
	// a later record.
	Records []ReplayedRecord
	// Head is the position up to which the answer reaches. Later tombstones need another query.
	Head Position
	// MissingTo is zero unless the reader may miss tombstones up to that position, because the node does not know them.
	MissingTo Position
}
