package port

import (
	"time"
)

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
