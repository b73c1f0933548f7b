package mirror

import (
	"context"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/port"
)

// These limit what a search reads of one partition, because apps wait for it.
const (
	maxScanOffsets = 200_000
	maxScanBytes   = 64 << 20
)

// Kafka reads the mirror.
type Kafka struct {
	// Offsets should also implement port.RecordFinder. Otherwise no sample matches.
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

	offsetsLeft port.Offset
	bytesLeft   int
}

func openLog(ctx context.Context, kafka Kafka, tp port.TopicPartition) (l *partitionLog, err error) {
	l = &partitionLog{kafka: kafka, tp: tp}
	l.resetLimits()
	l.policy = sync.OnceValues(func() (port.LogPolicy, error) {
		policies, ok := kafka.Offsets.(port.LogPolicies)
		if !ok {
			return port.LogPolicy{}, nil
		}
		return policies.LogPolicy(ctx, tp.Topic)
	})
	l.earliest, err = kafka.Offsets.Earliest(ctx, tp)
	if err != nil {
		return nil, err
	}
	l.latest, err = kafka.Offsets.Latest(ctx, tp)
	return l, err
}

func (l *partitionLog) resetLimits() { l.offsetsLeft, l.bytesLeft = maxScanOffsets, maxScanBytes }

// atTime returns the offset and the timestamp of the first record from a timestamp on, or else latest and -1.
func (l *partitionLog) atTime(ctx context.Context, from int64) (offset port.Offset, timestamp int64, err error) {
	finder, ok := l.kafka.Offsets.(port.RecordFinder)
	if !ok {
		offset, err = l.kafka.Offsets.AtTime(ctx, l.tp, time.UnixMilli(from))
		return min(offset, l.latest), -1, err
	}
	offset, timestamp, err = finder.RecordAtTime(ctx, l.tp, time.UnixMilli(from))
	if offset < 0 || offset >= l.latest {
		return l.latest, -1, err
	}
	return offset, timestamp, err
}

// find looks a sample up by its timestamp.
func (l *partitionLog) find(ctx context.Context, sample ledger.Sample) (lookup, error) {
	offset, timestamp, err := l.atTime(ctx, sample.Timestamp)
	found := lookup{Match: ledger.Match{Sample: sample, InMirror: offset}, hasTimestamp: timestamp == sample.Timestamp}
	if err != nil || !found.hasTimestamp {
		return found, err
	}
	// It may be another record of the same millisecond, above all if the mirror has timestamps of its own.
	one := port.ReplayRange{TP: l.tp, From: offset, To: offset + 1, One: true, Impatient: true}
	err = l.kafka.Replayer.Replay(ctx, one, func(f port.Fetched) error {
		for _, r := range l.kafka.Normalize(l.tp.Topic, f.Records) {
			found.isSame = found.isSame || r.Offset == offset && ledger.Checksum(&r) == sample.Checksum
		}
		return nil
	})
	return found, err
}

// scan calls visit with the records in [from, to). It reports whether it could read all of them within the limits.
func (l *partitionLog) scan(ctx context.Context, from, to port.Offset, visit func(*port.Record)) (isComplete bool, err error) {
	if from >= to {
		return true, nil
	}
	if to-from > l.offsetsLeft || l.bytesLeft <= 0 {
		return false, nil
	}
	l.offsetsLeft -= to - from
	err = l.kafka.Scans.Acquire(ctx, 1)
	if err != nil {
		return false, err
	}
	defer l.kafka.Scans.Release(1)
	err = l.kafka.Replayer.Replay(ctx, port.ReplayRange{TP: l.tp, From: from, To: to, Impatient: true}, func(f port.Fetched) error {
		if f.Unreadable != nil || l.bytesLeft <= 0 {
			return port.ErrStop
		}
		records := l.kafka.Normalize(l.tp.Topic, f.Records)
		for i := range records {
			visit(&records[i])
		}
		l.bytesLeft -= f.Bytes
		isComplete = f.Next >= to
		return nil
	})
	return isComplete, err
}

// mustHave reports whether a record with a timestamp is too young for the retention of a topic to have deleted it.
func mustHave(policy port.LogPolicy, timestamp int64) bool {
	return policy.Retention > 0 && time.Since(time.UnixMilli(timestamp)) < policy.Retention
}
