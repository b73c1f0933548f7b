package bridge

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/dedup"
	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/replica"
	"github.com/tidewire/tidewire/internal/mono"
)

// publishing handles the publishes of a coordinator's group. It writes each message id of a user
// once for each subject: see dedup.Identity.
//
// Three places know a message id, one after the other and without a gap in between. While the
// record is written to Kafka, and then until the ledger has read it, the id is here in flights.
// After that it is in the ledger's window, on every node. A new coordinator does not know what the
// previous one was writing. So it accepts no message id for a partition until the ledger has read
// everything that Kafka had when it asked (caughtUp). An adopted ledger starts at the end of
// Kafka's log, and gets the ids of earlier records from a midScan. A record of a dead coordinator
// may still reach Kafka after that. The ledger drops it, so that subscribers get it only once.
type publishing struct {
	c *coordinator

	mu            sync.Mutex
	parts         map[TopicPartition]*publishPart
	detachedBytes int            // bytes of detached flights
	detached      sync.WaitGroup // detached flights: their callers no longer wait
}

type publishPart struct {
	// topic is the partition's topic. If it is created again, earlier publishes do not count.
	topic TopicID
	// checking has one slot, for the goroutine that checks whether the ledger has caught up.
	checking chan struct{}
	caughtUp bool
	// lastMove is that of the ledger when it was last checked. After a seek backwards it must catch up again.
	lastMove Epoch
	// unknownOutcomes counts publishes with unknown outcomes. A check during which it changes is
	// void.
	unknownOutcomes int
	// asked is when Kafka was first asked for the end of the partition's log after the last unknown
	// outcome; zero: not yet.
	asked   time.Time
	end     Offset // the end that Kafka returned
	flights map[ledger.MidKey]*flight
	written ledger.MidWindow // message ids of a topic that only publishes use: no ledger reads it
}

// mustCatchUp notes that Kafka may have message ids which the ledger lacks. The caller holds publishing.mu.
func (part *publishPart) mustCatchUp() {
	part.caughtUp = false
	part.unknownOutcomes++
	part.asked = time.Time{}
}

// A flight is a record with a message id that is being written to Kafka, or that the ledger has not
// read back yet.
type flight struct {
	cancel context.CancelFunc
	done   chan struct{}
	at     landing // valid when done is closed and err is nil
	err    error

	recordKey ledger.KeyHash
}

func (f *flight) isDone() bool {
	select {
	case <-f.done:
		return true
	default:
		return false
	}
}

// wait returns the result of the write, for a retry of the publish that has started it.
func (f *flight) wait(ctx context.Context) (landing, error) {
	select {
	case <-f.done:
		return f.at, f.err
	case <-ctx.Done():
		return landing{}, replica.Unavailable(ctx.Err())
	}
}

const (
	// flightTime is how long Kafka may take to answer a publish. Callers stop waiting sooner. If
	// they repeat the publish they wait for the same flight, because a second write would duplicate
	// the record. With Kafka's default replica.lag.time.max.ms of 30 s, a leader waits at most 45 s
	// for a follower that hangs.
	flightTime = 50 * time.Second
	// maxDetached limits the bytes of a group's detached flights. Each counts flightOverhead plus
	// its record. A flight over the limit is cancelled.
	maxDetached    = 8 << 20
	flightOverhead = 8 << 10
)

// maxFlights limits the message ids of one partition that the ledger has not read back yet.
const maxFlights = 65536

func newPublishing(c *coordinator) *publishing {
	return &publishing{c: c, parts: make(map[TopicPartition]*publishPart)}
}

func (p *publishing) part(tp TopicPartition) *publishPart {
	m, _ := p.c.b.replica.TopicMeta(tp.Topic)
	p.mu.Lock()
	defer p.mu.Unlock()
	part := p.parts[tp]
	if part != nil && part.topic.IsZero() { // after an upgrade, Kafka may begin to return topic ids
		part.topic = m.ID
	}
	if part == nil || part.topic != m.ID && !m.ID.IsZero() {
		part = &publishPart{topic: m.ID, checking: make(chan struct{}, 1), flights: make(map[ledger.MidKey]*flight)}
		p.parts[tp] = part
	}
	return part
}

func (p *publishing) publish(ctx context.Context, tp TopicPartition, req PublishRequest) (PublishResult, error) {
	if req.Mid == "" {
		return p.publishWithoutMid(ctx, tp, req)
	}
	part, id := p.part(tp), p.c.b.dedup.Identify(req)
	var read ledger.MidEntry
	for {
		if err := p.catchUp(ctx, tp, part); err != nil {
			return PublishResult{}, err
		}
		if p.c.ctx.Err() != nil {
			// The leadership has ended: the next coordinator writes it.
			return PublishResult{}, ErrNotCoordinator
		}
		claim, err := p.claim(tp, part, id, read, req.OverShare)
		if err != nil {
			return PublishResult{}, err
		}
		if claim.record.Key == id.Derived { // No outcome with this id leads to another claim.
			req.Headers = append(slices.Clip(req.Headers), Header{Key: dedup.HeaderReusedMid, Value: []byte(req.Mid)})
			req.Mid = id.DerivedMid
		}
		var at landing
		switch claim.outcome {
		case midUncertain:
			continue
		case midContended:
			// The other subject's error is not that of this publish.
			if _, err = claim.flight.wait(ctx); claim.flight.isDone() {
				continue
			}
		case midKeyUnknown:
			read = claim.record
			if read.RecordKey, err = p.c.b.dedup.ReadKey(ctx, tp, req, read.Offset); err == nil {
				continue
			}
		case midNew:
			at, err = p.write(ctx, tp, req, part, claim.record.Key, claim.flight)
		case midInFlight:
			at, err = claim.flight.wait(ctx)
		case midWritten:
			at.offset = claim.record.Offset
		}
		if err != nil {
			return PublishResult{}, err
		}
		return p.result(ctx, tp, req, id, at, claim.outcome != midNew)
	}
}

// publishWithoutMid writes a record that cannot be deduplicated.
func (p *publishing) publishWithoutMid(ctx context.Context, tp TopicPartition, req PublishRequest) (PublishResult, error) {
	if req.OverShare {
		return PublishResult{}, ErrOverShare
	}
	if req.Ack == AckReplicated { // a ledger that starts later may start after the record
		if _, err := p.c.b.replica.WaitStarted(ctx, tp); err != nil {
			return PublishResult{}, replica.Unavailable(fmt.Errorf("%v is not being read yet: %w", tp, err))
		}
	}
	at, err := p.produce(ctx, tp, req)
	if err != nil {
		return PublishResult{}, err
	}
	return p.result(ctx, tp, req, dedup.Identity{}, at, false)
}

// write writes the record of a flight that the caller has claimed. If Kafka has not answered by ctx's deadline, the
// flight continues detached, or is cancelled if too many do.
func (p *publishing) write(ctx context.Context, tp TopicPartition, req PublishRequest, part *publishPart, key ledger.MidKey, f *flight) (landing, error) {
	var fctx context.Context
	fctx, f.cancel = context.WithTimeout(context.WithoutCancel(ctx), flightTime)
	go func() {
		defer f.cancel()
		f.at, f.err = p.produce(fctx, tp, req)
		p.finish(tp, part, key, f)
	}()
	// If the client disconnects, still wait until the deadline.
	end, ok := ctx.Deadline()
	if !ok {
		end = time.Now().Add(publishTimeout)
	}
	wctx, cancel := context.WithDeadline(context.WithoutCancel(ctx), end)
	defer cancel()
	select {
	case <-f.done:
	case <-wctx.Done():
		if p.detach(f, req) {
			return landing{}, replica.Unavailable(fmt.Errorf("write to %v: Kafka has not answered yet: %w", tp, wctx.Err()))
		}
		f.cancel()
		<-f.done
	}
	return f.at, f.err
}

// detach lets a flight continue without its caller, at most until the leadership ends. It returns
// false if there are too many detached flights.
func (p *publishing) detach(f *flight, req PublishRequest) bool {
	size := flightOverhead + len(req.Mid) + len(req.Key) + len(req.Value)
	for _, h := range req.Headers {
		size += len(h.Key) + len(h.Value)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.c.ctx.Err() != nil || p.detachedBytes+size > maxDetached {
		return false
	}
	p.detachedBytes += size
	p.detached.Go(func() {
		select {
		case <-f.done:
		case <-p.c.ctx.Done():
			f.cancel()
			<-f.done
		}
		p.mu.Lock()
		p.detachedBytes -= size
		p.mu.Unlock()
	})
	return true
}

// close waits for the detached flights. The leadership has ended, so no more are detached.
func (p *publishing) close() {
	p.mu.Lock()
	left := p.detachedBytes
	p.mu.Unlock()
	if left > 0 {
		p.detached.Wait()
	}
}

// ledgerOf returns the partition if its ledger reads what is written to it. The ledger of a topic
// that is no longer exposed does not advance.
func (p *publishing) ledgerOf(tp TopicPartition) *replica.Partition {
	if m, ok := p.c.b.replica.TopicMeta(tp.Topic); !ok || !m.Exposed {
		return nil
	}
	return p.c.b.replica.StartedPartition(tp)
}

// finish ends the write of a flight. If it reached Kafka the flight stays until the ledger has its
// id.
func (p *publishing) finish(tp TopicPartition, part *publishPart, key ledger.MidKey, f *flight) {
	p.mu.Lock()
	defer p.mu.Unlock()
	defer close(f.done)
	lp := p.ledgerOf(tp)
	switch {
	case f.err != nil:
		delete(part.flights, key)
		var rejected *RejectedError
		if !errors.As(f.err, &rejected) && !errors.Is(f.err, ErrTooLarge) && !errors.Is(f.err, ErrNotWritten) {
			// It may have been written: read Kafka's log before the next publish.
			part.mustCatchUp()
		}
	case lp == nil:
		delete(part.flights, key)
		if _, seen := part.written.Find(key); !seen {
			part.written.Add(ledger.MidEntry{Key: key, Offset: f.at.offset, RecordKey: f.recordKey})
		}
	default:
		read := false
		lp.View(func(l *ledger.Ledger) { read = f.at.in(l) })
		if read {
			delete(part.flights, key)
		}
	}
}

// ledgerMoved removes the flights that the ledger of a partition has read.
func (p *publishing) ledgerMoved(tp TopicPartition) {
	p.mu.Lock()
	defer p.mu.Unlock()
	part, lp := p.parts[tp], p.c.b.replica.StartedPartition(tp)
	if part == nil || lp == nil || len(part.flights) == 0 {
		return
	}
	lp.View(func(l *ledger.Ledger) {
		for key, f := range part.flights {
			if f.isDone() && f.err == nil && f.at.in(l) {
				delete(part.flights, key)
			}
		}
	})
}

// openTime is how long publishes with a message id wait for records of open transactions in Kafka's
// log. It is the default transaction timeout of Kafka's producers. Without this limit a transaction
// that never ends would block such publishes for ever. If a record is then written twice,
// subscribers still get it once.
const openTime = time.Minute

// catchUp waits until the ledger has read everything that Kafka had when this coordinator started.
// The ledger then knows the message ids of the previous coordinator, and those of an earlier
// cluster, which a midScan has read.
func (p *publishing) catchUp(ctx context.Context, tp TopicPartition, part *publishPart) error {
	if m, ok := p.c.b.replica.TopicMeta(tp.Topic); !ok || !m.Exposed {
		return nil // no ledger reads it: only this coordinator's memory has the ids
	}
	select {
	case part.checking <- struct{}{}:
		defer func() { <-part.checking }()
	case <-ctx.Done():
		return replica.Unavailable(fmt.Errorf("the coordinator has not read %v to its end yet: %w", tp, ctx.Err()))
	}
	p.mu.Lock()
	caughtUp, unknownOutcomes, asked, end := part.caughtUp, part.unknownOutcomes, part.asked, part.end
	p.mu.Unlock()
	if caughtUp {
		return nil
	}
	ask, now := p.c.b.cfg.Offsets.End, time.Now()
	if !asked.IsZero() && now.Sub(asked) > openTime {
		ask = p.c.b.cfg.Offsets.Latest
	}
	latest, err := ask(ctx, tp)
	if err != nil {
		return replica.Unavailable(fmt.Errorf("ask Kafka for the end of %v: %w", tp, err))
	}
	if asked.IsZero() {
		asked, end = now, latest
	}
	end = min(end, latest) // the log may have been truncated since
	p.mu.Lock()
	if part.unknownOutcomes == unknownOutcomes {
		part.asked, part.end = asked, end
	}
	p.mu.Unlock()
	lp, err := p.c.b.replica.WaitStarted(ctx, tp)
	if err != nil {
		return replica.Unavailable(fmt.Errorf("%v is not being read yet: %w", tp, err))
	}
	if err := lp.Wait(ctx, func(l *ledger.Ledger) bool { return l.Next() >= end && p.c.knowsMids(tp, l) }); err != nil {
		return replica.Unavailable(fmt.Errorf("the coordinator has not read %v to its end yet: %w", tp, err))
	}
	p.mu.Lock()
	part.caughtUp = part.unknownOutcomes == unknownOutcomes
	p.mu.Unlock()
	return nil
}

// produce writes a publish to Kafka.
func (p *publishing) produce(ctx context.Context, tp TopicPartition, req PublishRequest) (landing, error) {
	r := Record{Timestamp: time.Now().UnixMilli(), Key: req.Key, Value: req.Value, Headers: req.Headers}
	if req.Mid != "" {
		r.Headers = append(r.Headers[:len(r.Headers):len(r.Headers)], Header{Key: HeaderMid, Value: []byte(req.Mid)})
	}
	if req.User != "" {
		r.Headers = append(r.Headers[:len(r.Headers):len(r.Headers)], Header{Key: HeaderUser, Value: []byte(req.User)})
	}
	if req.Mid != "" || req.User != "" {
		r.Headers = append(r.Headers, Header{Key: HeaderFor, Value: ledger.WrittenFor(tp.Topic, r)})
	}
	lp := p.ledgerOf(tp)
	if lp != nil && !p.c.b.isInThisKafka(lp) {
		return landing{}, replica.Unavailable(fmt.Errorf("write to %v: %w: %w", tp, ErrNotWritten, errOtherKafka))
	}
	at := beforeWrite(lp)
	produced, err := p.c.b.cfg.Producer.Produce(ctx, tp, r)
	var rejected *RejectedError
	switch {
	case err == nil:
		at.offset = produced.Offset
		return at, nil
	case errors.As(err, &rejected) && rejected.TooLarge:
		return landing{}, p.tooLarge(ctx, tp, rejected.Err)
	case errors.As(err, &rejected):
		return landing{}, err
	}
	return landing{}, replica.Unavailable(fmt.Errorf("write to %v: %w", tp, err))
}

// limitTimeout is the time limit of the request for a topic's size limit. Without its answer the
// client still gets an error.
const limitTimeout = time.Second

// tooLarge returns the error for a record that Kafka refused as too large. It adds the limit if
// Kafka returns it, because the refusal does not have it.
func (p *publishing) tooLarge(ctx context.Context, tp TopicPartition, why error) error {
	ctx, cancel := context.WithTimeout(ctx, limitTimeout)
	defer cancel()
	limit, err := p.c.b.cfg.Producer.MaxMessageBytes(ctx, tp.Topic)
	if err != nil {
		return fmt.Errorf("%w: %w (the limit is unknown: %w)", ErrTooLarge, why, err)
	}
	return fmt.Errorf("%w: a record may have at most %d bytes, including its key, its headers and some 70 bytes of overhead", ErrTooLarge, limit)
}

// result returns the result of a publish. If the client asked for it, it first waits until the
// cluster has committed the record.
func (p *publishing) result(ctx context.Context, tp TopicPartition, req PublishRequest, id dedup.Identity, at landing, duplicate bool) (PublishResult, error) {
	res := PublishResult{Partition: tp.Partition, Offset: at.offset, Duplicate: duplicate}
	lp := p.ledgerOf(tp)
	if req.Ack == AckReplicated {
		for lp == nil {
			if mono.Sleep(ctx, coordinatorRetry) != nil {
				return PublishResult{}, replica.Unavailable(fmt.Errorf("%v is not being read yet: %w", tp, ctx.Err()))
			}
			lp = p.ledgerOf(tp)
		}
		if err := lp.Wait(ctx, at.in); err != nil {
			return PublishResult{}, replica.Unavailable(fmt.Errorf("written to Kafka, but not committed by the cluster yet: %w", err))
		}
	}
	if lp == nil {
		return res, nil
	}
	lost, displaced := false, false
	lp.View(func(l *ledger.Ledger) {
		if !at.in(l) {
			return
		}
		lost = at.lost(l)
		if req.Mid != "" {
			// Several attempts may have written the message. The ledger has the first record.
			if first, ok := id.FindIn(l); ok && (lost || l.IsDropped(at.offset)) {
				same, _ := id.IsSubject(first.RecordKey)
				displaced = !same && first.Key == id.Given && first.RecordKey.IsKnown()
				res.Offset, res.Duplicate, lost = first.Offset, duplicate || first.Offset != at.offset, false
			}
		}
		if !lost {
			res.Pos, _ = l.Epochs().Position(res.Offset)
		}
	})
	if displaced { // An older build has read the record, or Kafka has lost it. A retry gets the derived id.
		return PublishResult{}, replica.Unavailable(errors.New("another write has taken the message id for another subject"))
	}
	if lost && req.Ack == AckReplicated { // a repeat is written again
		return PublishResult{}, replica.Unavailable(errors.New("the record left Kafka before the cluster read it"))
	}
	return res, nil
}
