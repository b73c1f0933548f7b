package dedup

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/replica"
	"github.com/tidewire/tidewire/bridge/port"
)

const (
	// maxSkew is how far the clocks of nodes and brokers may differ.
	maxSkew = time.Minute
	// marginBefore and marginAfter widen the time range that a client reports. The record of an attempt has a
	// timestamp at most marginBefore earlier than the reported time. In the Kafka log it precedes everything
	// that nodes write more than marginAfter later than that time. The extra minute is the time that Kafka may
	// take to accept a write.
	marginBefore = port.MaxEarly + maxSkew
	marginAfter  = port.MaxLate + time.Minute + 2*maxSkew
)

// none stands for "no such offset".
const none port.Offset = -1

// A search looks for the record of one publish, one partition at a time. It can be interrupted at any step, and
// the next call of run continues from there.
type search struct {
	*Finder
	searchKey
	requestState

	scannedBytes int   // the bytes scanned so far
	candidates   int32 // how many partitions may have the record
	ruledOut     int32 // how many of them have been ruled out
	progress
}

// requestState is the part of a search that is valid only during one request. It is cleared when the search
// pauses.
type requestState struct {
	request    context.Context // the parent of fetchContext
	recordKey  []byte
	current    port.TopicPartition // the partition that is being searched
	partition  *replica.Partition  // its local replica, or nil if the cluster does not consume the topic
	cached     *partitionCache     // what searches have cached of it
	progressed bool                // whether this request has advanced, or has queued behind other searches
}

// progress is how far the search has got in the current partition.
type progress struct {
	started bool
	// at is the next offset to scan. The record is not before it, unless compaction has removed the record.
	at port.Offset
	// pastAttempts is true once the scan has reached records that were written after the last attempt.
	pastAttempts bool
	// hole is the first offset at which compaction may have removed the record, or none.
	hole port.Offset
	// tombstoneRetention is the topic's delete.retention.ms. It is set together with hole.
	tombstoneRetention time.Duration
}

// run returns the record's location, marked as a duplicate, or the zero result if no attempt has written it.
func (s *search) run(ctx context.Context) (port.PublishResult, error) {
	n, err := s.partitionsToSearch(ctx)
	if err != nil {
		return port.PublishResult{}, err
	}
	// The number of partitions has changed, and with it the search order, so the search starts over.
	if n != s.candidates {
		s.candidates, s.ruledOut, s.progress = n, 0, progress{}
	}
	for {
		// The partition that the key maps to now is searched last, to keep the time between its search and the
		// write short.
		tp, last := s.tp, s.ruledOut >= n-1
		if !last {
			if tp.Partition = s.ruledOut; s.ruledOut >= s.tp.Partition {
				tp.Partition++
			}
		}
		s.current = tp
		at, err := s.find(ctx)
		switch {
		case err != nil:
			return port.PublishResult{}, err
		case at != none:
			return s.duplicate(tp, at), nil
		case last:
			return port.PublishResult{}, nil
		}
		s.ruledOut, s.progress = s.ruledOut+1, progress{}
	}
}

// partitionsToSearch returns 1, or the topic's partition count if an earlier attempt may have mapped the key to
// another partition.
func (s *search) partitionsToSearch(ctx context.Context) (int32, error) {
	p, err := s.awaitReplica(ctx, s.tp)
	if err != nil {
		return 0, err
	}
	t := s.replica.TopicInfo(s.tp.Topic)
	moved := t.Scattered || p == nil || s.cfg.Librdkafka || s.replica.Decoder(s.tp.Topic).KeysWithSchema
	// A node that is still applying its Raft log may not know yet that partitions were added, so the ledger is
	// asked too.
	if !moved {
		p.View(func(l *ledger.Ledger) { moved = l.Scattered() || l.AtStart() < t.Partitions })
	}
	if !moved {
		return 1, nil
	}
	return max(t.Partitions, s.tp.Partition+1), nil
}

// find returns the offset of the record in the partition s.in, or none.
func (s *search) find(ctx context.Context) (port.Offset, error) {
	w, err := s.window(ctx)
	if err == nil && w.found == none && !s.started {
		err = s.findStart(ctx, w)
	}
	// The ledger's window slides forward while Kafka is read, so the scan continues until it has caught up with
	// the window.
	for err == nil && w.found == none && !s.pastAttempts && s.at < w.from {
		if w.found, err = s.scan(ctx, w.from); err != nil || w.found != none {
			break
		}
		s.at = w.next
		if s.partition == nil {
			break
		}
		w, err = s.window(ctx)
	}
	if err != nil || w.found != none {
		return w.found, err
	}
	s.at = max(s.at, w.next)
	return none, s.checkCompaction(ctx)
}

// A window is what the ledger's deduplication window says about the message id: either the record is at found,
// or it is not in [from, next). If the cluster does not consume the topic, that range is empty.
type window struct {
	found, from, next port.Offset
	complete          bool        // whether the ledger still has every id since it started
	firstConsumed     port.Offset // the first offset that the cluster consumed; 0 if that is unknown
}

// awaitReplica returns this node's replica of a partition, or nil if the cluster does not consume the topic. It waits
// until the replica's ledger, its replicated state machine, has started and has the topic's current id. A node that has
// just started cannot rely on Kafka alone, which knows neither whether the cluster has committed a record nor the
// message ids of records that compaction has removed.
func (f *Finder) awaitReplica(ctx context.Context, tp port.TopicPartition) (*replica.Partition, error) {
	m, _ := f.replica.TopicMeta(tp.Topic)
	if !m.Exposed {
		return nil, nil
	}
	p, err := f.replica.WaitStarted(ctx, tp)
	if err == nil {
		err = p.Wait(ctx, func(l *ledger.Ledger) bool { return l.Topic() == m.ID || l.Topic().IsZero() || m.ID.IsZero() })
	}
	if err != nil {
		return nil, fmt.Errorf("the cluster has not started to read %v, as far as this node knows: %w", tp, err)
	}
	return p, nil
}

// window sets s.partition and looks the message id up in its ledger. On a miss it waits until the ledger has
// reached Kafka's end offset, looks again, and sets s.cached.
func (s *search) window(ctx context.Context) (window, error) {
	w := window{found: none}
	var err error
	if s.partition, err = s.awaitReplica(ctx, s.current); err != nil {
		return w, err
	}
	var log logID
	readLedger := func(l *ledger.Ledger) {
		w.from, w.complete = l.MidsFrom()
		w.next = l.Next()
		w.firstConsumed, _ = l.Began()
		log = logID{l.Topic(), l.LastReset()}
	}
	if s.partition != nil {
		if w.found, err = s.findInLedger(ctx, readLedger); err != nil || w.found != none {
			return w, err
		}
	}
	end, err := s.cfg.Offsets.Latest(ctx, s.current)
	if err != nil {
		return w, err
	}
	if s.partition == nil {
		m, _ := s.replica.TopicMeta(s.current.Topic)
		s.cached = s.cache.get(s.current, logID{topic: m.ID})
		return window{found: none, from: end, next: end}, s.checkLog(ctx)
	}
	if err := s.partition.Wait(ctx, func(l *ledger.Ledger) bool { return l.Next() >= end }); err != nil {
		return w, err
	}
	w.found, err = s.findInLedger(ctx, readLedger)
	s.cached = s.cache.get(s.current, log)
	return w, err
}

// scan searches the offsets from s.at up to, but not including, to. It returns the record's offset, or none.
func (s *search) scan(ctx context.Context, to port.Offset) (port.Offset, error) {
	for s.at < to && !s.pastAttempts {
		p, err := s.read(ctx, readRequest{span: span{s.at, to}})
		if err != nil {
			return none, err
		}
		part := span{s.at, min(p.next, to)}
		if at, err := p.find(s.id, part); err != nil || at != none {
			return at, err
		}
		later := p.publishAfter(s.tried.Last.Add(marginAfter).UnixMilli())
		if later != none && later < part.next && !s.tried.First.IsZero() {
			s.pastAttempts = true
			part.next = later
		}
		if hole := p.hole(s.at); s.hole == none && hole.from < part.next && p.cleanup.Compacted {
			s.hole = hole.from
			s.tombstoneRetention = p.cleanup.KeepsDeletions
		}
		s.at = max(s.at, part.next)
		s.progressed = true
		if err := s.chargeSearch(p); err != nil && s.at < to && !s.pastAttempts {
			return none, err
		}
	}
	return none, nil
}

// checkCompaction returns errCompaction if compaction may have removed the record. Compaction removes a record
// only if a later one has the same key. That later record is still in the log, unless it was a tombstone that
// has expired.
func (s *search) checkCompaction(ctx context.Context) error {
	if s.hole == none || s.recordKey == nil {
		return nil
	}
	if time.Since(s.tried.First.Add(-marginBefore)) >= s.tombstoneRetention || s.replica.Decoder(s.current.Topic).KeysWithSchema {
		return errCompaction
	}
	// A second pass is needed because a still newer record may replace the later one during the first pass.
	for range 2 {
		end, err := s.cfg.Offsets.Latest(ctx, s.current)
		if err != nil {
			return err
		}
		for s.hole < end {
			p, err := s.read(ctx, readRequest{span: span{s.hole, end}, withKeys: true})
			if err != nil {
				return err
			}
			if p.hasKey(s.recordKey, s.hole) {
				return errCompaction
			}
			s.hole = p.next
			s.progressed = true
			if err := s.chargeSearch(p); err != nil {
				return err
			}
		}
	}
	return nil
}

// confirm checks that no earlier attempt reached Kafka between the end of the search and this write, which is
// at the offset written. The coordinator deduplicates such an attempt itself, unless so many publishes came in
// between that its id has left the deduplication window.
func (s *search) confirm(ctx context.Context, written port.Offset) error {
	if m, _ := s.replica.TopicMeta(s.tp.Topic); s.pastAttempts || m.Exposed && written-s.at < ledger.MidWindowSize {
		return nil
	}
	at, err := s.scan(ctx, written)
	if at != none {
		return errors.New("an earlier attempt has arrived meanwhile")
	}
	return err
}

// duplicate returns the publish result for a record that the search has found.
func (s *search) duplicate(tp port.TopicPartition, at port.Offset) port.PublishResult {
	res := port.PublishResult{Partition: tp.Partition, Offset: at, Duplicate: true}
	if p := s.replica.StartedPartition(tp); p != nil {
		p.View(func(l *ledger.Ledger) { res.Pos, _ = l.Epochs().Position(at) })
	}
	return res
}
