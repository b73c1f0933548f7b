package kafkaio

import (
	"container/list"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/segmentio/kafka-go"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/kafkaio/internal/recordbatch"
	"github.com/tidewire/tidewire/kafkaio/internal/wire"
)

// partitionQueue has the records that wait for one partition, the batch that was made of them, and
// when to send it. The producer's mutex guards it.
//
// It is in one of four states: idle (nothing to send), waiting (for a time, a leader or a producer
// id), ready (in the list of its leader's broker), or sending (a worker of a broker has its batch).
type partitionQueue struct {
	tp     bridge.TopicPartition
	queue  list.List // of *pending
	queued int       // size of these records
	batch  *batch    // formed and not settled; nil: none

	state    partitionState
	retryAt  time.Time // the next attempt is not before then
	failures int       // in a row, for the backoff
	failedAt string    // the leader that failed last; another leader is tried at once
	lastErr  error     // for callers whose context ends

	pid        recordbatch.ProducerID
	gen        uint64 // the generation of pid; 0: the partition needs one
	retiredGen uint64 // do not use generations up to this one again here
	sequence   int32  // of the next batch

	limit      int // size of a batch, found out after a refusal; 0: unknown
	limitUntil time.Time
}

type partitionState uint8

const (
	stateIdle partitionState = iota
	stateWaiting
	stateReady
	stateSending
)

// batch is a set of records that are written together or not at all.
type batch struct {
	records   []*pending
	live      int // records whose callers still wait
	bytes     []byte
	sequence  int32
	attempts  int   // how often it was sent
	ambiguous bool  // after an attempt it was unknown whether Kafka has written the batch
	maxTime   int64 // newest timestamp
}

const (
	produceBackoff    = 10 * time.Millisecond
	maxProduceBackoff = 500 * time.Millisecond
	limitMemory       = time.Minute
)

func (pt *partitionQueue) push(rec *pending) {
	rec.batch = nil
	rec.elem = pt.queue.PushBack(rec)
	pt.queued += rec.size
}

// requeue returns records to the front of the queue, in their order.
func (pt *partitionQueue) requeue(recs []*pending) {
	for i := len(recs) - 1; i >= 0; i-- {
		if rec := recs[i]; !rec.abandoned {
			rec.batch = nil
			rec.elem = pt.queue.PushFront(rec)
			pt.queued += rec.size
		}
	}
}

func (pt *partitionQueue) remove(rec *pending) {
	pt.queue.Remove(rec.elem)
	pt.queued -= rec.size
	rec.elem = nil
}

func (pt *partitionQueue) pop() *pending {
	front := pt.queue.Front()
	if front == nil {
		return nil
	}
	rec := front.Value.(*pending)
	pt.remove(rec)
	return rec
}

// form makes the next batch from the front of the queue. The partition must have no batch. The
// batch has at least one record, however large.
func (pt *partitionQueue) form(maxBytes int) *batch {
	now := time.Now()
	if pt.limit > 0 && now.Before(pt.limitUntil) {
		maxBytes = min(maxBytes, pt.limit)
	}
	b := &batch{sequence: pt.sequence}
	size := recordbatch.BatchHeaderSize
	for {
		front := pt.queue.Front()
		if front == nil {
			break
		}
		rec := front.Value.(*pending)
		if len(b.records) > 0 && (rec.solo || size+rec.size > maxBytes) {
			break
		}
		pt.remove(rec)
		rec.batch = b
		b.records = append(b.records, rec)
		b.maxTime = max(b.maxTime, rec.record.Timestamp)
		size += rec.size
		if rec.solo {
			break
		}
	}
	b.live = len(b.records)
	if b.live == 0 {
		return nil
	}
	pt.batch = b
	return b
}

// encode creates the batch's bytes, once. Only the caller has the batch.
func (b *batch) encode(pid recordbatch.ProducerID) {
	if b.bytes != nil {
		return
	}
	size := 4 + recordbatch.BatchHeaderSize
	records := make([]bridge.Record, len(b.records))
	for i, rec := range b.records {
		records[i] = rec.record
		size += rec.size
	}
	b.bytes = recordbatch.AppendBatch(make([]byte, 0, size), records, pid, b.sequence)
}

// dropID makes the partition use a newer producer id for its next batch.
func (pt *partitionQueue) dropID() {
	pt.retiredGen = max(pt.retiredGen, pt.gen)
	pt.gen = 0
}

// schedule gives a partition that is not sending the state that fits it. mu is held.
func (p *Producer) schedule(pt *partitionQueue) {
	delete(p.waiting, pt)
	if p.closed || (pt.batch == nil && pt.queue.Len() == 0) {
		pt.state = stateIdle
		return
	}
	now := time.Now()
	if now.Before(pt.retryAt) {
		p.wait(pt)
		return
	}
	if pt.gen == 0 { // it has no batch then: invariant 3
		if p.generation <= pt.retiredGen {
			if p.forbidden != nil {
				p.forbid(pt)
				return
			}
			p.needID(pt.retiredGen + 1)
			pt.retryAt = now.Add(time.Second) // the new id arrives sooner
			p.wait(pt)
			return
		}
		pt.pid, pt.gen, pt.sequence = p.current, p.generation, 0
	}
	addr, _, ok := p.cfg.Leaders.Leader(pt.tp)
	if !ok {
		if pt.lastErr == nil {
			pt.lastErr = errNoLeader
		}
		p.noteResult(pt, errNoLeader)
		p.retryLater(pt, "")
		return
	}
	pt.state = stateReady
	b := p.brokerAt(addr)
	b.ready = append(b.ready, pt)
	b.wake()
}

// forbid rejects all records of a partition that has no producer id, because Kafka gives us none.
// Nothing was written.
func (p *Producer) forbid(pt *partitionQueue) {
	for rec := pt.pop(); rec != nil; rec = pt.pop() {
		rec.finish(outcome{err: &bridge.RejectedError{Forbidden: true, Err: p.forbidden}})
	}
	delete(p.waiting, pt)
	pt.state = stateIdle
}

// wait makes the partition wait until pt.retryAt, or until an event schedules it again.
func (p *Producer) wait(pt *partitionQueue) {
	pt.state = stateWaiting
	p.waiting[pt] = struct{}{}
	kick(p.kickRetry)
}

// retryLater schedules the partition's next attempt after a backoff, and asks for its leader in the
// meantime.
func (p *Producer) retryLater(pt *partitionQueue, failedAt string) {
	pt.failedAt = failedAt
	pt.retryAt = time.Now().Add(min(maxProduceBackoff, produceBackoff<<min(pt.failures, 10)))
	pt.failures++
	kick(p.kickRefresh)
	p.wait(pt)
}

// abandonRecord removes a record whose caller no longer waits.
func (p *Producer) abandonRecord(pt *partitionQueue, rec *pending) {
	rec.abandoned = true
	if rec.elem != nil {
		pt.remove(rec)
		return
	}
	b := rec.batch
	if b == nil || b != pt.batch {
		return
	}
	b.live--
	if pt.state != stateSending {
		p.withdraw(pt)
		// The partition stays in its state, waiting or ready. If it has nothing to send, it becomes
		// idle from there.
	}
}

// withdraw makes sure that the partition's batch, which is not being sent, is not written for
// callers that no longer wait. If Kafka may have the batch, it keeps its bytes for as long as any
// caller waits for it.
func (p *Producer) withdraw(pt *partitionQueue) {
	b := pt.batch
	switch {
	case b.live == len(b.records), b.ambiguous && b.live > 0:
		return
	case b.ambiguous:
		pt.dropID()
		p.needID(pt.retiredGen + 1)
	default:
		pt.requeue(b.records)
	}
	pt.batch = nil
}

// handleAnswer handles Kafka's answer for the batch that was sent to the broker at addr. The
// partition is in stateSending.
func (p *Producer) handleAnswer(pt *partitionQueue, addr string, a answer) {
	b := pt.batch
	v := verdictOf(a)
	keyless := func(r *pending) bool { return r.record.Key == nil }
	if a.code == int16(kafka.InvalidMessage) && b.attempts > 2 && slices.ContainsFunc(b.records, keyless) {
		// Damage in transit would not happen each time. Kafka before 2.4 uses the same code for
		// this:
		v, a.err = verdictRefused, fmt.Errorf("%w (a compacted topic accepts no record without a key)", a.err)
	}
	switch {
	case v == verdictRepeat, v == verdictTooLarge, v == verdictRefused && a.code != int16(kafka.InvalidTimestamp):
		p.noteResult(pt, nil) // Kafka works, and a client must not raise an alert with bad records.
	default:
		p.noteResult(pt, a.err)
	}
	switch {
	case v == verdictWritten, v == verdictRepeat && b.ambiguous:
		// A repeat counts as written only if the batch was sent before. Otherwise Kafka means
		// another batch.
		pt.sequence = int32((int64(b.sequence) + int64(len(b.records))) & math.MaxInt32)
		deliver(b, a)
		pt.batch, pt.lastErr = nil, nil

	case v == verdictRetry:
		b.ambiguous = b.ambiguous || a.ambiguous
		pt.lastErr = a.err
		p.withdraw(pt)
		p.retryLater(pt, addr)
		return

	case b.ambiguous, v == verdictUnknown:
		// Kafka refuses this attempt, but may have written an earlier one. Or the error code is
		// unknown.
		p.cfg.Log.Warn().Stringer("partition", pt.tp).Err(a.err).Msg("cannot tell whether Kafka has written a batch")
		err := fmt.Errorf("produce to %s: %w: %w", pt.tp, ErrOutcomeUnknown, a.err)
		for _, rec := range b.records {
			rec.finish(outcome{err: err})
		}
		pt.batch = nil
		pt.dropID()

	case v == verdictRejectedID, v == verdictRepeat:
		// The first attempt was refused, so nothing was written. The same records may be sent with
		// a new id.
		p.cfg.Log.Info().Stringer("partition", pt.tp).Err(a.err).Msg("the partition needs a new producer id")
		pt.lastErr = a.err
		pt.requeue(b.records)
		pt.batch = nil
		pt.dropID()
		p.retryLater(pt, addr)
		return

	default: // a final refusal; the sequence number was not used
		p.refuse(pt, b, a, v)
	}
	pt.failures = 0
	p.schedule(pt)
}

// noteResult records an attempt to write to a partition in the client's failures.
func (p *Producer) noteResult(pt *partitionQueue, err error) {
	if err != nil {
		err = fmt.Errorf("%s: %w", pt.tp, err)
	}
	p.cfg.Client.Failures().Record(wire.OpProduce, pt, err)
}

// refuse reports an error to the callers. If only some records are invalid, it sends the others
// again in smaller batches.
func (p *Producer) refuse(pt *partitionQueue, b *batch, a answer, v verdict) {
	pt.batch = nil
	refusal := outcome{err: &bridge.RejectedError{TooLarge: v == verdictTooLarge, Forbidden: v == verdictForbidden, Err: a.err}}
	if a.code == int16(kafka.InvalidTimestamp) {
		// The timestamp is from this node's clock, not from the client. The same publish succeeds
		// once the clock is right, or through another node.
		refusal.err = fmt.Errorf("%w, because Kafka does not accept the time of this node's clock: %w", bridge.ErrNotWritten, a.err)
		if !errors.Is(pt.lastErr, kafka.InvalidTimestamp) { // log it once until a record is written
			p.cfg.Log.Warn().Stringer("partition", pt.tp).Err(a.err).Msg("Kafka refuses publishes because of their time: set this node's clock")
		}
		pt.lastErr = a.err
	}
	if len(b.records) == 1 || v == verdictRefusedAll || v == verdictForbidden {
		for _, rec := range b.records {
			rec.finish(refusal)
		}
		return
	}
	switch {
	case v == verdictTooLarge:
		// Halving finds the topic's limit in a few steps. In the end a record that is too large has
		// a batch of its own, and only that one is refused.
		pt.limit = max(1, len(b.bytes)/2)
		pt.limitUntil = time.Now().Add(limitMemory)
		pt.requeue(b.records)
	case len(a.badRecords) > 0:
		bad := make(map[int]bool, len(a.badRecords))
		for _, i := range a.badRecords {
			if i >= 0 && i < len(b.records) {
				bad[i] = true
			}
		}
		var good []*pending
		for i, rec := range b.records {
			if bad[i] {
				rec.finish(refusal)
			} else {
				rec.solo = len(bad) == 0 // if the indices make no sense
				good = append(good, rec)
			}
		}
		pt.requeue(good)
	default:
		for _, rec := range b.records {
			rec.solo = true
		}
		pt.requeue(b.records)
	}
}

// deliver returns the offsets and timestamps to the callers.
func deliver(b *batch, a answer) {
	for i, rec := range b.records {
		pr := bridge.Produced{Offset: -1, Timestamp: rec.record.Timestamp}
		if a.baseOffset >= 0 {
			pr.Offset = bridge.Offset(a.baseOffset + int64(i))
		}
		// For a repeated batch, Kafka returns the batch's newest timestamp in the place of the
		// append time, whatever the topic's message.timestamp.type is.
		repeat := b.attempts > 1 && a.appendTime == b.maxTime
		if a.appendTime >= 0 && !repeat {
			pr.Timestamp = a.appendTime
		}
		rec.finish(outcome{produced: pr})
	}
}
