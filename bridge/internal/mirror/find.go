package mirror

import (
	"context"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/port"
)

// This file finds the mirror's first record from a time on. Kafka's search by time gives only a lower bound for it:
//
//   - It also finds transaction markers, which have the time of the commit. MirrorMaker's exactly-once mode writes one
//     after each batch, so the first marker is the answer for the whole backlog that it has copied.
//   - It also finds the records of aborted transactions.
//   - Older versions of Redpanda name the first record of a compressed batch.
//
// So the search reads on from Kafka's answer. That has a limit, beyond which samples are found by binary search.

const (
	// stepBytes is the size of a fetch after Kafka's answer. It is small, because the record is usually near.
	stepBytes = 128 << 10
	// A probe of the binary search fetches probeBytes at a time, and gives up after maxProbeBytes without a record.
	probeBytes, maxProbeBytes = 32 << 10, 1 << 20
)

// A place is the result of a search for a time. All records before offset are older.
type place struct {
	time   int64
	offset port.Offset
	// record is the one at offset. It is nil if the log has none from the time on, or if the search has stopped early.
	record *identity
}

// An identity tells a record from others in any Kafka.
type identity struct {
	timestamp int64
	checksum  uint32
}

func (p place) has(sample ledger.Sample) bool {
	return p.record != nil && *p.record == identity{sample.Timestamp, sample.Checksum}
}

// find looks a sample up by its timestamp. after is the offset after the match of the previous sample, or 0.
func (l *partitionLog) find(ctx context.Context, sample ledger.Sample, after port.Offset) (lookup, error) {
	first, err := l.firstFrom(ctx, sample.Timestamp)
	if err != nil {
		return lookup{}, err
	}
	olderBefore := first.offset
	if first.record == nil && first.offset < l.latest {
		// A binary search assumes that timestamps rise, so its result counts only if it is the sample itself.
		guess, err := l.bisect(ctx, sample.Timestamp, max(first.offset, after))
		if err != nil {
			return lookup{}, err
		}
		if guess.has(sample) {
			first = guess
		}
	}
	found := lookup{Match: ledger.Match{Sample: sample, InMirror: first.offset}, olderBefore: olderBefore}
	if first.record != nil && first.offset >= after {
		// It may be another record of the same millisecond, above all if the mirror has timestamps of its own.
		found.hasTimestamp, found.isSame = first.record.timestamp == sample.Timestamp, first.has(sample)
	}
	return found, nil
}

// firstFrom returns the place of the first record from a timestamp on. If that is too far behind Kafka's answer, it returns
// the place up to which it has read.
func (l *partitionLog) firstFrom(ctx context.Context, timestamp int64) (place, error) {
	offset, _, err := l.atTime(ctx, timestamp)
	if err != nil {
		return place{}, err
	}
	p := place{time: timestamp, offset: offset}
	for _, known := range l.places { // So a backlog is read once, and not for each sample.
		if known.time <= timestamp {
			p.offset = max(p.offset, known.offset)
		}
	}
	isReadable := true
	step := func(f port.Fetched) {
		isReadable = f.Unreadable == nil
		if isReadable {
			p = l.placeIn(f, timestamp)
		}
	}
	// Kafka's answer is usually right, and one batch shows that.
	err = l.read(ctx, port.ReplayRange{From: p.offset, To: l.latest, One: true}, func(f port.Fetched) bool {
		step(f)
		return false
	})
	readsOn := func() bool { return isReadable && p.record == nil && p.offset < l.latest && !l.searchBudget.isSpent() }
	if err == nil && readsOn() {
		err = l.readRange(ctx, port.ReplayRange{From: p.offset, To: l.latest, Bytes: stepBytes}, func(f port.Fetched) bool {
			step(f)
			l.searchBudget.offsets -= p.offset - f.From
			l.searchBudget.bytes -= f.Bytes
			return readsOn()
		})
	}
	l.places = append(l.places, p)
	return p, err
}

// placeIn returns the first record of a fetch from a timestamp on, or else the end of the fetch.
func (l *partitionLog) placeIn(f port.Fetched, timestamp int64) place {
	for i, r := range f.Records {
		if r.Timestamp < timestamp {
			continue
		}
		normal := l.kafka.Normalize(l.tp.Topic, f.Records[i:i+1])
		return place{time: timestamp, offset: r.Offset, record: &identity{r.Timestamp, ledger.Checksum(&normal[0])}}
	}
	return place{time: timestamp, offset: f.Next}
}

// bisect returns a record from a timestamp on, which is the first one after low if the timestamps there rise.
func (l *partitionLog) bisect(ctx context.Context, timestamp int64, low port.Offset) (best place, err error) {
	for high := l.latest; low < high && err == nil; {
		middle := low + (high-low)/2
		var probe place
		hasOlder, bytes := false, 0
		err = l.read(ctx, port.ReplayRange{From: middle, To: high, Bytes: probeBytes}, func(f port.Fetched) bool {
			probe, bytes = l.placeIn(f, timestamp), bytes+f.Bytes
			hasOlder = len(f.Records) > 0 && f.Records[0].Timestamp < timestamp
			return len(f.Records) == 0 && bytes < maxProbeBytes
		})
		switch {
		case hasOlder && probe.record != nil:
			return probe, err
		case hasOlder:
			low = probe.offset
		case probe.record != nil:
			best, high = probe, middle
		default:
			high = middle
		}
	}
	return best, err
}
