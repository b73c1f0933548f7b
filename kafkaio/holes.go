package kafkaio

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/limiter"
	"github.com/tidewire/tidewire/kafkaio/internal/wire"
)

// holes finds offsets at the end of a log that have no records any more. Apache Kafka always keeps
// a log's last batch, but Redpanda's compaction removes it if it is a deletion. The log still ends
// after it, and a fetch there brings neither records nor an error until somebody writes again.
//
// A broker whose tiered storage is slow answers in the same way, and to skip its records would lose
// them. No length of waiting tells the two apart, but the topic's settings do. So offsets count as
// a hole only if:
//
//  1. The topic is compacted and has no tiered storage. Kafka and Redpanda do not combine tiered
//     storage with the removal of deletions.
//  2. The broker has sent nothing in holeAnswers answers over holeConfirmTime, with the same last
//     stable offset. Each was for this partition alone, and none was throttled.
//
// A replay with TrustsEmpty needs only two such answers, and no other reader relies on its conclusion.
//
// A hole ends at that last stable offset, so it has no record of an open transaction. The feed and
// all replays share what is known, so that only the first of them waits. Any goroutine may call the
// methods.
type holes struct {
	client *Client
	log    zerolog.Logger
	rarely zerolog.Logger // writes a line a minute at most

	mu      sync.Mutex
	topics  map[string]holePolicy
	silence map[bridge.TopicPartition][]*emptyAnswers
}

const (
	holeAnswers     = 5
	holeConfirmTime = 10 * time.Second
	// holeMemory is how long a topic's settings count.
	holeMemory = 30 * time.Second
	// holeGap is how far apart empty answers may be, and still be in a row. Partitions are asked in turn, so
	// the turns of all silent ones are added to it.
	holeGap = 5 * time.Minute
	// maxHoles limits each of the two maps, and maxHoleOffsets the offsets of one partition. What is
	// forgotten is found out again.
	maxHoles, maxHoleOffsets = 1 << 14, 16
)

// holePolicy is what a topic's settings allow.
type holePolicy struct {
	asked time.Time
	none  error // why the topic cannot be taken to have holes
}

var (
	errNotCompacted   = errors.New("the topic is not compacted")
	errTiered         = errors.New("the topic has tiered storage")
	errSettingsHidden = errors.New("compaction may have removed them, but Kafka refuses DescribeConfigs: give this node's user that permission on the topic")
)

// emptyAnswers are the answers in a row that had no records for one offset.
type emptyAnswers struct {
	topic       bridge.TopicID
	at, end     bridge.Offset // end is the last stable offset
	first, last time.Time
	count       int
	hole        bool
}

func newHoles(client *Client) *holes {
	log := client.Config().Log
	return &holes{
		client: client, log: log, rarely: rarely(log),
		topics: map[string]holePolicy{}, silence: map[bridge.TopicPartition][]*emptyAnswers{},
	}
}

// rarely returns a logger for what goes on failing. It writes one line in complainEvery.
func rarely(log zerolog.Logger) zerolog.Logger {
	return log.Sample(limiter.LogSampler(1, complainEvery))
}

// storedWait returns how long a broker may take to find existing records of a topic. Without tiered
// storage it sends them at once, and a long wait would only be spent in holes.
func (h *holes) storedWait(topic string) time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()
	if p, ok := h.topics[topic]; ok && p.none == nil {
		return replayWait
	}
	return storedWait
}

// sent notes that the broker has sent batches for the offsets [from, next).
func (h *holes) sent(tp bridge.TopicPartition, from, next bridge.Offset) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if all := slices.DeleteFunc(h.silence[tp], func(e *emptyAnswers) bool { return from <= e.at && e.at < next }); len(all) > 0 {
		h.silence[tp] = all
	} else {
		delete(h.silence, tp)
	}
}

// suspects returns how many partitions have empty answers that prove no hole yet. h.mu is held.
func (h *holes) suspects() (n int) {
	for _, all := range h.silence {
		if slices.ContainsFunc(all, func(e *emptyAnswers) bool { return !e.hole }) {
			n++
		}
	}
	return n
}

// answers returns the empty answers that one more continues. h.mu is held.
func (h *holes) answers(req wire.PartitionRequest, end bridge.Offset, now time.Time) *emptyAnswers {
	gap := holeGap + time.Duration(h.suspects())*storedWait
	all := slices.DeleteFunc(h.silence[req.TP], func(e *emptyAnswers) bool {
		return e.end != end || !e.hole && now.Sub(e.last) > gap
	})
	i := slices.IndexFunc(all, func(e *emptyAnswers) bool { return e.topic == req.Topic && e.at == req.Offset })
	if i < 0 {
		all = append(all[max(0, len(all)-maxHoleOffsets+1):], &emptyAnswers{topic: req.Topic, at: req.Offset, end: end, first: now})
		i = len(all) - 1
	}
	if len(h.silence) > maxHoles {
		clear(h.silence)
	}
	h.silence[req.TP] = all
	return all[i]
}

// empty notes that the broker has sent nothing for req although its log goes on to end, and reports
// whether the offsets up to end are a hole. The request must have had no other partition, and must
// not have been throttled. empty may ask Kafka for the topic's settings.
func (h *holes) empty(ctx context.Context, req wire.PartitionRequest, end bridge.Offset) bool {
	none := h.policy(ctx, req.TP.Topic)
	now := time.Now()
	h.mu.Lock()
	e := h.answers(req, end, now)
	e.last = now
	e.count++
	known, long := e.hole, e.count >= holeAnswers && now.Sub(e.first) >= holeConfirmTime
	e.hole = known || long && none == nil
	h.mu.Unlock()
	switch {
	case known || !long:
		return known
	case none != nil:
		h.rarely.Warn().Err(none).Str("topic", req.TP.Topic).Int32("partition", req.TP.Partition).Int64("offset", int64(req.Offset)).
			Int64("log_end", int64(end)).Msg("Kafka sends no records although its log goes on, still waiting for them")
		return false
	}
	h.log.Info().Str("topic", req.TP.Topic).Int32("partition", req.TP.Partition).Int64("offset", int64(req.Offset)).
		Int64("log_end", int64(end)).Msg("compaction has removed the last records of the log: continuing at its end")
	return true
}

// policy returns why a topic cannot be taken to have holes, or nil.
func (h *holes) policy(ctx context.Context, topic string) error {
	h.mu.Lock()
	p, ok := h.topics[topic]
	h.mu.Unlock()
	if ok && time.Since(p.asked) < holeMemory {
		return p.none
	}
	ctx, cancel := context.WithTimeout(ctx, metadataTimeout)
	defer cancel()
	tiered := []string{"remote.storage.enable", "confluent.tier.enable", "redpanda.remote.read", "redpanda.remote.write"}
	all, _, err := topicSettings(ctx, h.client, []string{topic}, append(tiered, cleanupPolicy)...)
	if err != nil {
		return err
	}
	p = holePolicy{asked: time.Now()}
	settings, shown := all[topic]
	switch {
	case !shown:
		p.none = errSettingsHidden
	case !compacts(settings[cleanupPolicy]):
		p.none = errNotCompacted
	}
	for _, name := range tiered {
		if strings.EqualFold(settings[name], "true") {
			p.none = errTiered
		}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.topics) >= maxHoles {
		clear(h.topics)
	}
	h.topics[topic] = p
	return p.none
}

// pastHole returns the result of an answer without records: the end of the log if the offsets up to
// there are a hole, else no progress.
//
// The removed records may have been of a later leader epoch than the last one that was read. Kafka
// would then take the next fetch for one from a truncated log. So the result has the lowest epoch
// that reaches the end of the hole.
func (f *Feed) pastHole(ctx context.Context, req wire.PartitionRequest, end bridge.Offset) (next bridge.Offset, leader bridge.LeaderEpoch, err error) {
	if !f.offsets.holes.empty(ctx, req, end) {
		return req.Offset, bridge.NoLeaderEpoch, nil
	}
	current, err := f.offsets.currentEpoch(ctx, req)
	if err != nil {
		return req.Offset, bridge.NoLeaderEpoch, err
	}
	leader = bridge.NoLeaderEpoch
	for lo, hi := req.Last, current; req.Last >= 0 && lo <= hi; {
		mid := lo + (hi-lo)/2
		found, until, err := f.offsets.EpochEnd(ctx, req.TP, mid)
		switch {
		case err != nil:
			return req.Offset, bridge.NoLeaderEpoch, err
		case until >= end:
			leader, hi = found, min(found, mid)-1
		default:
			lo = mid + 1
		}
	}
	return end, leader, nil
}
