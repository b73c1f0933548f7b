package kafkaio

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/segmentio/kafka-go"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/fetchqueue"
	"github.com/tidewire/tidewire/kafkaio/internal/wire"
)

// This file makes one fetch of a replay: it waits in the leader's queue, and tells that queue how the broker has coped.

const (
	// cancelGrace is how long an indexed fetch may go on after its replay was cancelled. To abort a request closes its
	// connection, so each client that left early would otherwise cost several handshakes.
	cancelGrace = 2 * time.Second
	// replayWait is how long a broker may wait at the end of a log. It is short because other
	// replays may wait for the place.
	replayWait = 100 * time.Millisecond
	// storedWait is how long a broker may take to find existing records. It sends those in memory
	// or on its disks at once. For records in tiered storage, Kafka 3.6 and 3.7 stop reading when
	// this time is over, return nothing, and start again with the next request. Later versions have
	// remote.fetch.max.wait.ms for it.
	storedWait = 5 * time.Second
)

// A replayFetch is one call of Replayer.fetch.
type replayFetch struct {
	*Replayer
	ticket    *fetchqueue.Ticket
	req       wire.PartitionRequest
	wait      time.Duration
	isTail    bool
	isIndexed bool

	// Each attempt sets these.
	pacer *fetchPacer
	paced pacedFetch
	resp  wire.PartitionResponse
}

// fetch asks the partition's leader until it gets an answer. end is the end of the log; -1 if
// unknown.
func (r *Replayer) fetch(ctx context.Context, ticket *fetchqueue.Ticket, req wire.PartitionRequest, end bridge.Offset, tries int, isIndexed bool) (wire.PartitionResponse, error) {
	tp := req.TP
	f := &replayFetch{Replayer: r, ticket: ticket, req: req, wait: replayWait, isTail: end >= 0 && req.Offset >= end, isIndexed: isIndexed}
	if req.Offset < end {
		f.wait = r.offsets.holes.storedWait(tp.Topic)
	}
	failures := r.topics.client.Failures()
	failed := func(err error) {
		r.rarely.Warn().Err(err).Str("topic", tp.Topic).Int32("partition", tp.Partition).Int64("offset", int64(req.Offset)).
			Msg("cannot read older records from Kafka, trying again")
		if r.topics.cfg.Expose.Match(tp.Topic, false) { // A topic that is only published to needs no permission to read.
			failures.Record(wire.OpFetch, tp, fmt.Errorf("older records of %s: %w", tp, err))
		}
	}
	err := retryLeader(ctx, r.topics, tp, tries, failed, func(addr string, _ int32) error { return f.attempt(ctx, addr) })
	if err == nil {
		failures.Record(wire.OpFetch, tp, nil)
	}
	if err == nil && f.resp.Code == int16(kafka.OffsetOutOfRange) {
		ticket.End()
		err = r.outOfRange(ctx, tp, req.Offset)
	}
	if ctx.Err() != nil {
		err = ctx.Err()
	}
	return f.resp, err
}

// attempt fetches once. After an error the ticket holds nothing, so a replay that waits for a leader delays no other.
func (f *replayFetch) attempt(ctx context.Context, addr string) error {
	addr, err := f.awaitPlace(ctx, addr)
	if err == nil {
		err = f.send(ctx, addr)
		f.ticket.Answered(f.outcome(ctx, err))
	}
	if err != nil {
		f.ticket.End()
	}
	if errors.Is(err, kafka.TopicAuthorizationFailed) {
		return fmt.Errorf("%w: %w", port.ErrMayNotRead, err)
	}
	if errors.Is(err, kafka.UnknownTopicID) || errors.Is(err, kafka.InconsistentTopicID) {
		// A broker that has just started may not know the topic yet, so ask for its id.
		if id, ierr := f.topics.TopicID(ctx, f.req.TP.Topic); ierr == nil && !id.IsZero() && id != f.req.Topic {
			return bridge.ErrAnotherTopic
		}
	}
	return err
}

// awaitPlace waits in the queue of the partition's leader, and returns that broker. The leader may move meanwhile, as
// from a broker that does not answer, where each fetch of a long queue would cost a timeout.
func (f *replayFetch) awaitPlace(ctx context.Context, addr string) (string, error) {
	for {
		f.pacer = f.pacerOf(addr)
		if err := f.ticket.Start(ctx, fetchqueue.Fetch{Broker: addr, MaxBytes: int(f.req.MaxBytes), IsTail: f.isTail, Pace: f.pace}); err != nil {
			return "", err
		}
		leader, epoch, ok := f.topics.Leader(f.req.TP)
		if !ok {
			return "", errNoLeader
		}
		if leader == addr {
			f.req.Epoch = epoch
			return addr, nil
		}
		addr = leader
	}
}

func (r *Replayer) pacerOf(addr string) *fetchPacer {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.pacers[addr] == nil {
		r.pacers[addr] = new(fetchPacer)
	}
	return r.pacers[addr]
}

// pace implements fetchqueue.Fetch.Pace.
func (f *replayFetch) pace() (pause time.Duration) {
	f.paced, pause = f.pacer.tryStart(int(f.req.MaxBytes))
	return pause
}

// send sends the request, and sets resp.
func (f *replayFetch) send(ctx context.Context, addr string) error {
	asking := ctx
	if f.isIndexed {
		var cancel context.CancelFunc
		asking, cancel = context.WithCancel(context.WithoutCancel(ctx))
		defer cancel()
		defer context.AfterFunc(ctx, func() { time.AfterFunc(cancelGrace, cancel) })()
	}
	return f.pool.With(ctx, addr, func(w *wire.Conn) error {
		// The partition's limit applies. If kfake reaches the limit of the whole answer, it
		// returns no aborted transactions.
		all, err := w.Fetch(asking, f.wait, max(wire.FetchMaxBytes, f.req.MaxBytes), []wire.PartitionRequest{f.req})
		if err != nil {
			return err
		}
		all = wire.Only(all, f.req.TP)
		bytes := 0
		if len(all) > 0 {
			bytes = len(all[0].Raw)
		}
		f.pacer.answered(f.paced, bytes, w.Throttle())
		if w.Throttle() > 0 && (len(all) == 0 || all[0].Code == 0 && len(all[0].Raw) == 0) {
			f.resp = wire.PartitionResponse{Throttled: w.Throttle()}
			return nil
		}
		if len(all) == 0 {
			return errNoAnswer
		}
		f.resp = all[0]
		if f.resp.Code == int16(kafka.OffsetOutOfRange) {
			return nil
		}
		return wire.KafkaError(f.resp.Code)
	})
}

// outcome returns what the result of send says about the broker's load. A throttle is left to the pacer, because a
// quota limits the rate, which even one fetch at a time can exceed.
func (f *replayFetch) outcome(ctx context.Context, err error) fetchqueue.Outcome {
	_, hasNoConnection := errors.AsType[wire.DialError](err)
	switch {
	case err == nil && len(f.resp.Raw) > 0:
		return fetchqueue.Good
	case ctx.Err() != nil:
		return fetchqueue.Inconclusive
	case hasNoConnection || wire.IsTimeout(err) || err == nil && f.hasExpired(ctx):
		return fetchqueue.Overloaded
	}
	return fetchqueue.Inconclusive
}

// hasExpired reports whether an empty answer means that the broker's tiered storage has not found the records in time.
// An open transaction and a compacted range give empty answers too, and so does a wait that was too short.
func (f *replayFetch) hasExpired(ctx context.Context) bool {
	resp := &f.resp
	return resp.Code == 0 && resp.Throttled == 0 && f.req.Offset < resp.Stable && f.wait == storedWait &&
		f.offsets.holes.policy(ctx, f.req.TP.Topic) != nil
}
