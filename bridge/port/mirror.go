package port

import (
	"context"
	"time"
)

// RecordFinder is an optional interface of an Offsets, with which a search by time checks Kafka's answers.
type RecordFinder interface {
	// RecordAtTime returns the first record at or after a time. Both results are negative if Kafka finds none,
	// which does not prove that there is none.
	RecordAtTime(ctx context.Context, tp TopicPartition, t time.Time) (o Offset, timestamp int64, err error)
}

// LogPolicies is an optional interface of an Offsets.
type LogPolicies interface {
	// LogPolicy returns the zero value if Kafka hides the topic's settings.
	LogPolicy(ctx context.Context, topic string) (LogPolicy, error)
}

// A LogPolicy has the settings with which a topic's log may differ from what its producers have sent.
type LogPolicy struct {
	IsCompacted bool
	// Retention is how long Kafka keeps a record that compaction does not replace. It is zero if that is unknown.
	Retention      time.Duration
	SetsTimestamps bool // SetsTimestamps stands for LogAppendTime.
}

// RowTimes has timestamps from the state of a partition, with which a failover checks a mirror. Each is 0 if there is no
// such row. It is stored as JSON, so no field may be renamed.
type RowTimes struct {
	Oldest         int64 `json:"oldest"` // Oldest is that of the row with the lowest offset.
	Newest         int64 `json:"newest"`
	NewestDeletion int64 `json:"newest_deletion"`
}

// TimeIndexPeers is an optional interface of a Peers.
type TimeIndexPeers interface {
	// TimeIndexes returns the encoded time index that each other voter has of a partition. It leaves out voters that
	// do not answer soon.
	TimeIndexes(ctx context.Context, tp TopicPartition) [][]byte
}
