package kafkaio

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/rs/zerolog"
	"github.com/segmentio/kafka-go"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/kafkaio/internal/wire"
)

// Feed reads partitions continuously for the coordinator. It has a set of brokers, each with the
// partitions that it leads and the connections on which they are fetched (fetchers, see feed_fetcher.go).
// A director (below) moves partitions to their leaders.
//
// Only one fetcher at a time asks for a partition, from the moment it takes the partition until the
// sink has the records. So the Fetched of a partition arrive in order. A partition is not asked for
// while two of its Fetched are open (not yet returned by Done), while it backs off after an error,
// or while its leader is not known. None of this delays other partitions. But those that are
// behind share a budget of memory: see feed_budget.go.
type Feed struct {
	client  *Client
	topics  *Topics
	offsets *Offsets
	sink    bridge.FeedSink
	cfg     FeedConfig
	log     zerolog.Logger

	lagUnknown func(bridge.TopicPartition) // see OnLagUnknown

	wake chan struct{} // wakes the director; one slot
	wg   sync.WaitGroup

	// reporting is held while the sink gets a lag, so that an older value cannot overtake a newer
	// one. It is locked before mu.
	reporting sync.Mutex

	mu      sync.Mutex
	parts   map[bridge.TopicPartition]*feedPart
	brokers map[string]*feedBroker
	runs    uint64 // the number of the latest run
	flights uint64 // the number of the latest flight
	served  uint64 // counts deliveries, for feedPart.served
	budget  openBudget
	doubt   bool // a broker is late with an answer: ask whether it still leads
}

var _ bridge.Feed = (*Feed)(nil)

// FeedConfig tunes a Feed. Its zero value stands for the defaults.
type FeedConfig struct {
	MaxWait time.Duration // how long a broker may wait for a first record; default 500 ms
	// HeldBack is how long an open transaction may hold back a partition before the log warns;
	// default 5 min. A producer's transaction times out after a minute by default, and after 15 at
	// most (transaction.max.timeout.ms).
	HeldBack time.Duration
}

const (
	defaultMaxWait  = 500 * time.Millisecond
	defaultHeldBack = 5 * time.Minute
	// maxOpen is how many Fetched of a partition may be open.
	maxOpen = 2
	// The time between attempts after errors starts with minReadBackoff and doubles up to
	// maxReadBackoff.
	minReadBackoff = 50 * time.Millisecond
	maxReadBackoff = time.Second
	// refusedBackoff replaces it while Kafka keeps refusing a topic, because brokers log each refusal.
	refusedBackoff = 5 * time.Second
)

func readBackoff(fails int) time.Duration {
	return min(minReadBackoff<<min(max(fails-1, 0), 10), maxReadBackoff)
}

// feedPart is one run of a partition. If the partition is started again it gets a new feedPart, so
// the pointer shows whether what a fetcher still holds belongs to an old run. All fields are guarded
// by Feed.mu.
type feedPart struct {
	tp    bridge.TopicPartition
	topic bridge.TopicID
	run   uint64
	next  bridge.Offset
	last  bridge.LeaderEpoch // of the last record before next
	open  int                // how many Fetched the sink has not returned yet

	broker   *feedBroker // nil: the leader is not known
	epoch    int32
	flight   uint64 // number of the flight that a fetcher has it on; 0: none
	served   uint64 // Feed.served when it last made progress; the lowest is asked for first
	maxBytes int32
	expected int // about how many bytes its next Fetched has, if it is behind and that is large; else 0

	answered time.Time     // when a fetch last had an answer for it, or else when the run began
	high     bridge.Offset // the high watermark, as last heard
	polled   time.Time     // when askLag last had an answer for it
	lag      int64         // the last value that the sink got; -1: none
	// held is the offset at which a transaction holds the partition back, unless heldSince is zero.
	held       bridge.Offset
	heldSince  time.Time
	heldLogged bool

	tiered bool // the next records seem to be in tiered storage
	empty  int  // answers in a row without the records that exist

	broken       int       // how often the batch at next could not be read
	fails        int       // failures in a row
	failing      bool      // the client's failures have this partition
	failure      string    // the last failure that was logged
	retryAt      time.Time // do not ask before then
	findLeaderAt time.Time // if not zero, the leader is in doubt: the director asks for it then
}

func (p *feedPart) ready(now time.Time) bool {
	return p.flight == 0 && p.open < maxOpen && !now.Before(p.retryAt)
}

// NewFeed returns a Feed. It reads nothing until Run is called.
func NewFeed(client *Client, topics *Topics, offsets *Offsets, sink bridge.FeedSink, cfg FeedConfig) *Feed {
	if cfg.MaxWait <= 0 {
		cfg.MaxWait = defaultMaxWait
	}
	if cfg.HeldBack <= 0 {
		cfg.HeldBack = defaultHeldBack
	}
	f := &Feed{
		client:  client,
		topics:  topics,
		offsets: offsets,
		sink:    sink,
		cfg:     cfg,
		log:     client.Config().Log,
		wake:    make(chan struct{}, 1),
		parts:   map[bridge.TopicPartition]*feedPart{},
		brokers: map[string]*feedBroker{},
	}
	topics.OnChange(f.wakeDirector)
	return f
}

// Start starts reading tp, or moves it to another offset. See bridge.Feed.
func (f *Feed) Start(tp bridge.TopicPartition, from bridge.FeedStart) (run uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if old := f.parts[tp]; old != nil {
		f.drop(old)
	}
	f.runs++
	p := &feedPart{tp: tp, topic: from.Topic, run: f.runs, next: from.Next, last: from.Leader, maxBytes: wire.FetchPartitionBytes, lag: -1}
	p.answered = time.Now()
	f.parts[tp] = p
	if !f.assignLeader(p) {
		p.findLeaderAt = time.Now()
		f.wakeDirector()
	}
	return p.run
}

// Stop stops reading tp. See bridge.Feed.
func (f *Feed) Stop(tp bridge.TopicPartition) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if p := f.parts[tp]; p != nil {
		f.drop(p)
	}
}

// Done returns one Fetched. See bridge.Feed.
func (f *Feed) Done(tp bridge.TopicPartition, run uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	p := f.parts[tp]
	if p == nil || p.run != run || p.open == 0 {
		return
	}
	p.open--
	f.release(p, p.open)
	b := p.broker
	if b == nil {
		return
	}
	b.awaited--
	switch {
	case p.flight != 0:
	case p.tiered:
		b.fetchers[tieredFetcher].wakeUp()
	case b.awaited <= 0 || b.restUntil.IsZero(): // otherwise a resting fetcher has its timer
		b.wakeFree()
	}
}

// Run reads until ctx ends, and returns after all goroutines of the Feed have ended. Call it once.
func (f *Feed) Run(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer f.wg.Wait()
	defer cancel()
	f.wg.Go(func() { f.watchLags(ctx) })
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
		case <-f.wake:
		}
		due := f.assign(ctx)
		if due.IsZero() {
			continue
		}
		wait := time.Until(due)
		if wait > 0 {
			timer.Reset(wait)
			continue
		}
		// Topics logs the error. Partitions without a leader come up again below.
		_ = f.topics.Refresh(ctx)
		f.leadersRefreshed()
		timer.Reset(0)
	}
}

func (f *Feed) wakeDirector() {
	select {
	case f.wake <- struct{}{}:
	default:
	}
}

// assign gives each partition to the broker that leads it. It starts the fetchers of new brokers and
// stops those of brokers that have left the cluster. It returns when to ask for the leaders again;
// zero: no need to.
func (f *Feed) assign(ctx context.Context) (due time.Time) {
	addrs := f.topics.BrokerAddrs()
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.doubt {
		f.doubt, due = false, time.Now()
	}
	// Connections are opened before there is anything to read, so that a newly elected coordinator
	// finds them ready.
	for _, addr := range addrs {
		f.broker(ctx, addr)
	}
	for _, p := range f.parts {
		if addr, _, ok := f.topics.Leader(p.tp); ok {
			f.broker(ctx, addr)
		}
		if !f.assignLeader(p) && p.findLeaderAt.IsZero() {
			p.findLeaderAt = time.Now()
		}
		if !p.findLeaderAt.IsZero() && (due.IsZero() || p.findLeaderAt.Before(due)) {
			due = p.findLeaderAt
		}
	}
	for addr, b := range f.brokers {
		if len(b.parts) == 0 && !slices.Contains(addrs, addr) {
			b.stop()
			delete(f.brokers, addr)
		}
	}
	return due
}

// broker returns the broker at addr, and starts its fetchers if it is new. f.mu is held.
func (f *Feed) broker(ctx context.Context, addr string) *feedBroker {
	b := f.brokers[addr]
	if b == nil {
		ctx, cancel := context.WithCancel(ctx)
		b = &feedBroker{addr: addr, stop: cancel, parts: map[*feedPart]struct{}{}}
		for i := range b.fetchers {
			fr := &fetcher{feed: f, broker: b, kind: fetcherKind(i), wake: make(chan struct{}, 1), flights: map[bridge.TopicPartition]flight{}}
			b.fetchers[i] = fr
			f.wg.Go(func() { fr.run(ctx) })
		}
		f.brokers[addr] = b
	}
	return b
}

// assignLeader gives p to the fetchers of its leader, and reports whether leader and fetchers are known.
// f.mu is held.
func (f *Feed) assignLeader(p *feedPart) bool {
	addr, epoch, ok := f.topics.Leader(p.tp)
	b := f.brokers[addr]
	if !ok || b == nil {
		f.moveTo(p, nil)
		return false
	}
	if p.broker != b || p.epoch != epoch {
		// The failures belong to the previous leader.
		p.retryAt, p.findLeaderAt = time.Time{}, time.Time{}
	}
	p.epoch = epoch
	f.moveTo(p, b)
	return true
}

// moveTo makes b the broker of p. f.mu is held. It does not wait for an answer that a fetcher of the
// old broker still expects, because that broker may hang. The flight's number shows later that the
// answer is obsolete.
func (f *Feed) moveTo(p *feedPart, b *feedBroker) {
	if p.broker == b {
		return
	}
	if p.broker != nil {
		delete(p.broker.parts, p)
		p.flight = 0
	}
	p.broker = b
	if b != nil {
		b.parts[p] = struct{}{}
		b.wake()
	}
}

// drop ends a run. f.mu is held.
func (f *Feed) drop(p *feedPart) {
	f.moveTo(p, nil)
	f.release(p, 0)
	f.noteResult(p, nil)
	delete(f.parts, p.tp)
}

// leadersRefreshed is called after the cluster was asked for leaders. Partitions whose leader is
// now known are fetched from it. For each of the others the cluster is asked again later, after a
// backoff of its own.
func (f *Feed) leadersRefreshed() {
	var reports []flight
	f.mu.Lock()
	now := time.Now()
	for _, p := range f.parts {
		if p.findLeaderAt.IsZero() || now.Before(p.findLeaderAt) {
			continue
		}
		if _, _, ok := f.topics.Leader(p.tp); ok {
			p.findLeaderAt = time.Time{}
			continue
		}
		p.fails++
		p.findLeaderAt = now.Add(readBackoff(p.fails))
		f.noteResult(p, errNoLeader)
		if p.failure == "" {
			p.failure = errNoLeader.Error()
			reports = append(reports, flight{p: p, req: wire.PartitionRequest{Offset: p.next}})
		}
	}
	f.mu.Unlock()
	for _, r := range reports {
		f.report(r, errNoLeader)
	}
}

// brokerLate is called when a broker is late with an answer. It may be down, and its connection
// would show that only much later. Its partitions move as soon as the metadata names their new
// leaders.
func (f *Feed) brokerLate() {
	f.mu.Lock()
	f.doubt = true
	f.mu.Unlock()
	f.wakeDirector()
}

// failed records a failure to read p. f.mu is held. It returns whether to log the failure: once for
// each kind, until reading works again.
func (f *Feed) failed(p *feedPart, err error) (report bool) {
	now := time.Now()
	p.fails++
	p.retryAt = now.Add(readBackoff(p.fails))
	if p.fails > stuckTries && errors.Is(err, kafka.TopicAuthorizationFailed) {
		p.retryAt = now.Add(refusedBackoff)
	}
	f.noteResult(p, err)
	if wire.LeaderMoved(err) {
		p.findLeaderAt = now
		f.wakeDirector()
	}
	if p.broker != nil {
		p.broker.wake() // so that a fetcher sees retryAt
	}
	text := err.Error()
	report = text != p.failure
	p.failure = text
	return report
}

// noteResult records an attempt to read p in the client's failures. f.mu is held.
func (f *Feed) noteResult(p *feedPart, err error) {
	if err == nil && !p.failing {
		return
	}
	p.failing = err != nil
	if err != nil {
		err = fmt.Errorf("%s: %w", p.tp, err)
	}
	f.client.Failures().Record(wire.OpFetch, p, err)
}

// outOfRange finds out why Kafka answered OFFSET_OUT_OF_RANGE for a partition. It runs in a
// goroutine of its own, because its requests for the log's ends must not delay the fetcher.
func (f *Feed) outOfRange(ctx context.Context, fl flight) {
	lo, err := f.offsets.Earliest(ctx, fl.p.tp)
	var hi bridge.Offset
	if err == nil {
		hi, err = f.offsets.logEnd(ctx, fl.p.tp)
	}
	var leader bridge.LeaderEpoch
	if err == nil {
		leader, err = f.offsets.currentEpoch(ctx, fl.req)
	}
	// Kafka gives the same error if its leader epoch is lower than that of the last record that was
	// read. Then the log was restored from a backup, or the topic was created again and has no id
	// that would show it. All records of the current epoch are new. So the logs differ from the end
	// of the previous epoch on, or from the log's start if there is no previous epoch.
	if err == nil && leader >= 0 && leader < fl.req.Last {
		var end bridge.Offset
		if leader, end, err = f.offsets.EpochEnd(ctx, fl.p.tp, leader-1); err == nil {
			f.diverged(fl, &wire.PartitionResponse{Leader: leader, LeaderEnd: max(end, lo)})
			return
		}
	}
	f.mu.Lock()
	if !f.isCurrent(fl) {
		f.mu.Unlock()
		return
	}
	at := fl.p.next
	if err == nil && (at < lo || at > hi) {
		f.drop(fl.p)
		f.mu.Unlock()
		f.log.Warn().Str("topic", fl.p.tp.Topic).Int32("partition", fl.p.tp.Partition).Int64("offset", int64(at)).
			Int64("log_start", int64(lo)).Int64("log_end", int64(hi)).Msg("offset is outside Kafka's log")
		f.sink.OutOfRange(fl.run, fl.p.tp, at, lo, hi)
		return
	}
	// If err is nil, the log has the offset now: a new leader had to catch up. Otherwise Kafka has
	// not answered.
	if err == nil {
		err = errRangeRecovered
	}
	fl.p.flight = 0
	report := f.failed(fl.p, err)
	f.mu.Unlock()
	if report {
		f.report(fl, err)
	}
}

// diverged ends a run because Kafka's log is not the one that was read before.
func (f *Feed) diverged(fl flight, resp *wire.PartitionResponse) {
	f.mu.Lock()
	if !f.isCurrent(fl) {
		f.mu.Unlock()
		return
	}
	f.drop(fl.p)
	f.mu.Unlock()
	f.log.Warn().Str("topic", fl.p.tp.Topic).Int32("partition", fl.p.tp.Partition).Int64("offset", int64(fl.req.Offset)).
		Int32("leader_epoch", int32(fl.req.Last)).Int32("known_epoch", int32(resp.Leader)).Int64("epoch_end", int64(resp.LeaderEnd)).
		Msg("Kafka's log lacks records that were already read: it was truncated")
	f.sink.Diverged(fl.run, fl.p.tp, fl.req.Offset, resp.Leader, resp.LeaderEnd)
}

// isCurrent reports whether a flight is still the partition's current one. f.mu is held.
func (f *Feed) isCurrent(fl flight) bool {
	return f.parts[fl.p.tp] == fl.p && fl.p.flight == fl.number
}

func (f *Feed) report(fl flight, err error) {
	f.log.Warn().Err(err).Str("topic", fl.p.tp.Topic).Int32("partition", fl.p.tp.Partition).
		Int64("offset", int64(fl.req.Offset)).Msg("cannot read the partition, trying again")
}
