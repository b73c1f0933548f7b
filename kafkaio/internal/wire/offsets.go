package wire

import (
	"cmp"
	"context"
	"slices"

	"github.com/segmentio/kafka-go/protocol"

	"github.com/tidewire/tidewire/bridge"
)

// These times have a special meaning.
const (
	TimeLatest   = -1
	TimeEarliest = -2
	TimeLargest  = -3
)

const (
	// listOffsetsPlain is the version for all other times. It differs from 4 only in an error code.
	listOffsetsPlain = 5
	// listOffsetsLargest is the first version with TimeLargest (Kafka 3.0). It has the flexible encoding.
	listOffsetsLargest = 7
)

const (
	isolationUncommitted = 0
	isolationCommitted   = 1
)

// LogAsk asks a leader for an offset of a partition's log.
type LogAsk struct {
	TP    bridge.TopicPartition
	Epoch int32 // the current leader epoch, as far as we know
	At    int64 // a time, TimeLatest or TimeEarliest; or a leader epoch, to get its end
}

// LogAnswer is the leader's answer.
type LogAnswer struct {
	Leader    bridge.LeaderEpoch // the highest epoch up to the requested one; for TimeLatest, the current one
	Offset    bridge.Offset      // -1: none
	Timestamp int64              // of the record that AskTime has found; -1: none
	Err       error              // a kafka.Error
}

// AskKind is what AskLogs asks for.
type AskKind int

const (
	AskStable    AskKind = iota // first and last stable offsets
	AskLogEnd                   // high watermarks
	AskTime                     // offsets by time: the broker reads an index or tiered storage
	AskEpochEnds                // ends of leader epochs
	AskLargest                  // records with the largest timestamp
)

// AskLogs asks the leader about partitions. asks must have each partition only once, and is sorted.
func (w *Conn) AskLogs(ctx context.Context, kind AskKind, asks []LogAsk) (map[bridge.TopicPartition]LogAnswer, error) {
	switch kind {
	case AskEpochEnds:
		return w.epochEnds(ctx, asks)
	case AskLogEnd:
		return w.listOffsets(ctx, isolationUncommitted, asks)
	case AskLargest:
		return w.largestTimestamps(ctx, asks)
	}
	return w.listOffsets(ctx, isolationCommitted, asks)
}

// largestTimestamps asks the leader for the record with the largest timestamp in each partition. A broker that
// cannot say is not asked.
func (w *Conn) largestTimestamps(ctx context.Context, asks []LogAsk) (map[bridge.TopicPartition]LogAnswer, error) {
	if w.versions[protocol.ListOffsets] < listOffsetsLargest || isEventHubs(w.versions) {
		return noAnswers(asks), nil
	}
	body, err := w.do(ctx, protocol.ListOffsets, listOffsetsLargest, true, 0, func(plain *writer) {
		e := versionedWriter{plain, true}
		e.i32(replicaConsumer)
		e.i8(isolationCommitted)
		e.eachTopic(asks, func(a LogAsk) {
			e.i32(a.TP.Partition)
			e.i32(a.Epoch)
			e.i64(TimeLargest)
		})
		e.end()
	})
	if err != nil {
		return nil, err
	}
	return decodeOffsets(versionedReader{reader{b: body}, true})
}

func noAnswers(asks []LogAsk) map[bridge.TopicPartition]LogAnswer {
	out := make(map[bridge.TopicPartition]LogAnswer, len(asks))
	for _, a := range asks {
		out[a.TP] = LogAnswer{Leader: bridge.NoLeaderEpoch, Offset: -1}
	}
	return out
}

// listOffsets asks the leader for offsets at times (or TimeLatest, TimeEarliest). asks must have
// each partition only once.
func (w *Conn) listOffsets(ctx context.Context, isolation int8, asks []LogAsk) (map[bridge.TopicPartition]LogAnswer, error) {
	body, err := w.do(ctx, protocol.ListOffsets, min(w.versions[protocol.ListOffsets], listOffsetsPlain), false, 0, func(e *writer) {
		e.i32(replicaConsumer)
		e.i8(isolation)
		versionedWriter{e, false}.eachTopic(asks, func(a LogAsk) {
			e.i32(a.TP.Partition)
			e.i32(a.Epoch)
			e.i64(a.At)
		})
	})
	if err != nil {
		return nil, err
	}
	return decodeListOffsets(body)
}

func decodeListOffsets(body []byte) (map[bridge.TopicPartition]LogAnswer, error) {
	return decodeOffsets(versionedReader{reader{b: body}, false})
}

func decodeOffsets(d versionedReader) (map[bridge.TopicPartition]LogAnswer, error) {
	d.i32() // throttle
	out := map[bridge.TopicPartition]LogAnswer{}
	for t := d.array(6); t > 0 && d.err == nil; t-- {
		topic := d.string()
		for p := d.array(26); p > 0 && d.err == nil; p-- {
			part, code := d.i32(), d.i16()
			timestamp := d.i64()
			off := bridge.Offset(d.i64())
			leader := bridge.LeaderEpoch(d.i32())
			d.end()
			out[bridge.TopicPartition{Topic: topic, Partition: part}] = LogAnswer{Leader: leader, Offset: off, Timestamp: timestamp, Err: KafkaError(code)}
		}
		d.end()
	}
	return out, d.err
}

// OffsetForLeaderEpoch, version 3 (Kafka 2.3 and later, 4.x included).
const epochEndVersion = 3

// epochEnds asks the leader for the highest leader epoch in its log up to the requested one, and
// for the end of that epoch. Both are -1 if there is none, or if the broker is too old to say. asks
// must have each partition only once.
func (w *Conn) epochEnds(ctx context.Context, asks []LogAsk) (map[bridge.TopicPartition]LogAnswer, error) {
	if w.versions[protocol.OffsetForLeaderEpoch] != epochEndVersion {
		return noAnswers(asks), nil
	}
	body, err := w.do(ctx, protocol.OffsetForLeaderEpoch, epochEndVersion, false, 0, func(e *writer) {
		e.i32(replicaConsumer)
		versionedWriter{e, false}.eachTopic(asks, func(a LogAsk) {
			e.i32(a.TP.Partition)
			e.i32(a.Epoch)
			e.i32(int32(a.At))
		})
	})
	if err != nil {
		return nil, err
	}
	return decodeEpochEnds(body)
}

func decodeEpochEnds(body []byte) (map[bridge.TopicPartition]LogAnswer, error) {
	d := reader{b: body}
	d.i32() // throttle
	out := map[bridge.TopicPartition]LogAnswer{}
	for t := d.count(6); t > 0 && d.err == nil; t-- {
		topic := d.str()
		for p := d.count(18); p > 0 && d.err == nil; p-- {
			code, part := d.i16(), d.i32()
			leader, end := bridge.LeaderEpoch(d.i32()), bridge.Offset(d.i64())
			out[bridge.TopicPartition{Topic: topic, Partition: part}] = LogAnswer{Leader: leader, Offset: end, Err: KafkaError(code)}
		}
	}
	return out, d.err
}

// eachTopic writes an array of topics, each with an array of its partitions. Kafka requires that
// each topic and each partition appears only once.
func (e versionedWriter) eachTopic(asks []LogAsk, partition func(LogAsk)) {
	slices.SortFunc(asks, func(a, b LogAsk) int { return CompareTP(a.TP, b.TP) })
	var topics [][]LogAsk
	for from, i := 0, 1; i <= len(asks); i++ {
		if i == len(asks) || asks[i].TP.Topic != asks[from].TP.Topic {
			topics = append(topics, asks[from:i])
			from = i
		}
	}
	e.array(len(topics))
	for _, of := range topics {
		e.string(of[0].TP.Topic)
		e.array(len(of))
		for _, a := range of {
			partition(a)
			e.end()
		}
		e.end()
	}
}

// CompareTP orders partitions by topic, then by number.
func CompareTP(x, y bridge.TopicPartition) int {
	return cmp.Or(cmp.Compare(x.Topic, y.Topic), cmp.Compare(x.Partition, y.Partition))
}
