package mirror

import (
	"context"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/tidewire/tidewire/bridge/internal/timesearch"
	"github.com/tidewire/tidewire/bridge/port"
)

// These limit what a search reads of one partition, because apps wait for it.
const (
	maxScanOffsets = 200_000
	maxScanBytes   = 64 << 20
)

// Kafka reads the mirror.
type Kafka struct {
	Offsets  port.Offsets
	Replayer port.Replayer
	// Normalize returns records as the time index has seen them.
	Normalize func(topic string, records []port.Record) []port.Record
	// Scans limits how many searches read ranges at the same time, because each may take megabytes.
	Scans *semaphore.Weighted
}

// A partitionLog is one partition of the mirror, as far as it reached when the search began.
type partitionLog struct {
	kafka            Kafka
	tp               port.TopicPartition
	earliest, latest port.Offset
	// policy asks Kafka at its first call, because most searches do not need it.
	policy func() (port.LogPolicy, error)

	// Searches by time have a budget of their own, so that a long one leaves enough to count records.
	searchBudget, scanBudget budget
	places                   []place // These are the results of the searches so far.
}

// A budget is what may still be read.
type budget struct {
	offsets port.Offset
	bytes   int
}

func (b budget) isSpent() bool { return b.offsets <= 0 || b.bytes <= 0 }

func (l *partitionLog) resetLimits() {
	full := budget{maxScanOffsets, maxScanBytes}
	l.searchBudget, l.scanBudget = full, full
}

func openLog(ctx context.Context, kafka Kafka, tp port.TopicPartition) (l *partitionLog, err error) {
	l = &partitionLog{kafka: kafka, tp: tp}
	l.resetLimits()
	l.policy = sync.OnceValues(func() (port.LogPolicy, error) {
		return kafka.Offsets.LogPolicy(ctx, tp.Topic)
	})
	l.earliest, err = kafka.Offsets.Earliest(ctx, tp)
	if err != nil {
		return nil, err
	}
	l.latest, err = kafka.Offsets.Latest(ctx, tp)
	return l, err
}

// atTime returns the offset and the timestamp of the first record from a timestamp on, or else latest and -1. If only an
// earlier offset is certain, it returns that and -1.
func (l *partitionLog) atTime(ctx context.Context, from int64) (offset port.Offset, timestamp int64, err error) {
	// For time 0 the search would return the start of the log, which need not have a record.
	found, err := timesearch.In(l.kafka.Offsets, l.kafka.Replayer).Find(ctx, timesearch.Query{TP: l.tp, Time: max(from, 1)})
	if found.IsEstimate() && found.Timestamp != from {
		found.Offset, found.Timestamp = found.Checked, -1
	}
	if found.Offset >= l.latest {
		return l.latest, -1, err
	}
	return found.Offset, found.Timestamp, err
}

// scan calls visit with the records in [from, to). It reports whether it could read all of them within the limits.
func (l *partitionLog) scan(ctx context.Context, from, to port.Offset, visit func(*port.Record)) (isComplete bool, err error) {
	_, isComplete, err = l.scanWithMarkers(ctx, from, to, visit)
	return isComplete, err
}

// scanWithMarkers is like scan, and also counts the transaction markers.
func (l *partitionLog) scanWithMarkers(ctx context.Context, from, to port.Offset, visit func(*port.Record)) (markers int64, isComplete bool, err error) {
	if from >= to {
		return 0, true, nil
	}
	if to-from > l.scanBudget.offsets || l.scanBudget.bytes <= 0 {
		return 0, false, nil
	}
	l.scanBudget.offsets -= to - from
	err = l.readRange(ctx, port.ReplayRange{From: from, To: to, ListsMarkers: true}, func(f port.Fetched) bool {
		if f.Unreadable != nil || l.scanBudget.bytes <= 0 {
			return false
		}
		records := l.kafka.Normalize(l.tp.Topic, f.Records)
		for i := range records {
			visit(&records[i])
		}
		markers += int64(len(f.Markers))
		l.scanBudget.bytes -= f.Bytes
		isComplete = f.Next >= to
		return true
	})
	return markers, isComplete, err
}

// readRange is like read, for a range that may take megabytes.
func (l *partitionLog) readRange(ctx context.Context, r port.ReplayRange, visit func(port.Fetched) bool) error {
	if err := l.kafka.Scans.Acquire(ctx, 1); err != nil {
		return err
	}
	defer l.kafka.Scans.Release(1)
	return l.read(ctx, r, visit)
}

// read calls visit with each fetch of a range for as long as it returns true.
func (l *partitionLog) read(ctx context.Context, r port.ReplayRange, visit func(port.Fetched) bool) error {
	if r.From >= r.To {
		return nil
	}
	r.TP, r.Impatient = l.tp, true
	return l.kafka.Replayer.Replay(ctx, r, func(f port.Fetched) error {
		if !visit(f) {
			return port.ErrStop
		}
		return nil
	})
}

// mustHave reports whether a record with a timestamp is too young for the retention of a topic to have deleted it.
func mustHave(policy port.LogPolicy, timestamp int64) bool {
	return policy.Retention > 0 && time.Since(time.UnixMilli(timestamp)) < policy.Retention
}
