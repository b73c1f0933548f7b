package console

import (
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge"
)

// maxLogEnds limits a backlog. Its entries are about a second apart, and must span more than health.MaxBehind.
const maxLogEnds = 16

// A backlog has the ends of a partition's log in Kafka that the cluster has not reached yet, the oldest first. They
// give the time for which records have waited, without relying on the producers' clocks.
type backlog []logEnd

type logEnd struct {
	offset bridge.Offset
	seenAt time.Time
}

// observe returns the backlog after a new status of its partition.
func (b backlog) observe(p bridge.PartitionStatus, now time.Time) backlog {
	if p.Lag <= 0 {
		return nil
	}
	b = slices.DeleteFunc(b, func(end logEnd) bool { return end.offset <= p.Next })
	return append(b[:min(len(b), maxLogEnds-1)], logEnd{p.Next + bridge.Offset(p.Lag), now})
}

// age returns how long the oldest unread record has been in Kafka at least.
func (b backlog) age(now time.Time) time.Duration {
	if len(b) == 0 {
		return 0
	}
	return now.Sub(b[0].seenAt)
}
