package kafkaio

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/kafkaio/internal/recordbatch"
	"github.com/tidewire/tidewire/kafkaio/internal/wire"
)

// A broker is read on two connections, and seldom on a third.
//
// The main lane asks for all partitions that are ready, with one request at a time, and waits up to
// FeedConfig.MaxWait for a first record. Kafka answers the requests of a connection in order. So a
// partition that becomes ready during that wait (because it was started, or its Fetched were
// returned) would be delayed by up to half a second because other partitions are idle.
//
// Such a partition is asked for on the express lane. That lane waits only expressWait, so that the
// next partition is never delayed for longer. It works only while the main lane waits long. When
// that wait ends, the main lane waits briefly until the express lane has returned its partitions, and
// then takes them all. The price is up to 100 small requests during the rest of one long wait.
//
// The main lane has a fetch session, so that its requests and answers leave out the quiet partitions.
// The other lanes have few partitions, and a broker has only so many slots for sessions.
//
// Rejected: a short wait on a single connection (an idle cluster would get requests without end),
// and closing the connection to end the wait (a handshake each time, and lost answers).
//
// Records in tiered storage take longer than either wait, delay the whole answer, and may never
// arrive if the wait is short (see storedWait). A partition that needs them is read alone on the
// distant lane until it has caught up. So is one whose log ends with a hole, which looks the same.
type laneKind int

const (
	mainLane laneKind = iota
	expressLane
	distantLane
	lanes
)

const expressWait = 5 * time.Millisecond

// maxRest limits how long lanes rest after an answer, until the sink is done with its records. What
// came meanwhile would only queue behind these, so it is better fetched, logged and applied as one
// batch. The limit keeps a slow group from delaying the others. A lane that is behind does not rest.
const maxRest = 5 * time.Millisecond

// pingInterval is the time between pings that keep idle connections open: brokers close them after
// connections.max.idle.ms (10 min).
const pingInterval = time.Minute

// silence is how late an answer may be before the cluster is asked for the leaders.
const silence = time.Second

// feedBroker is a broker with the partitions that it leads. addr, stop and lanes are set once.
// Feed.mu guards the rest.
type feedBroker struct {
	addr  string
	stop  context.CancelFunc
	lanes [lanes]*lane

	parts   map[*feedPart]struct{}
	waiting bool  // the main lane waits long for an answer
	express bool  // the express lane has partitions
	fails   int   // how many connections failed in a row
	failure error // of the last of these connections
	retryAt time.Time
	// brokenAt is when a connection last failed. The idle ones of the other lanes are probably dead too.
	brokenAt time.Time

	awaited   int       // Fetched of the last answer that the sink is not done with
	restUntil time.Time // see maxRest; zero: the lanes do not rest
}

func (b *feedBroker) wake() {
	for _, l := range b.lanes {
		l.wakeUp()
	}
}

// wakeFree wakes the lane that asks next for a partition that is not distant. Feed.mu is held.
func (b *feedBroker) wakeFree() {
	if b.waiting {
		b.lanes[expressLane].wakeUp()
	} else {
		b.lanes[mainLane].wakeUp()
	}
}

// beginRest is called for each answer, and await for each of its Fetched. Feed.mu is held.
func (b *feedBroker) beginRest() { b.awaited, b.restUntil = 0, time.Now().Add(maxRest) }

func (b *feedBroker) await(behind bool) {
	if b.awaited++; behind {
		b.restUntil = time.Time{}
	}
}

func (l *lane) wakeUp() {
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

// lane is one connection to a broker, and the goroutine that sends requests on it.
type lane struct {
	feed   *Feed
	broker *feedBroker
	kind   laneKind
	wake   chan struct{} // one slot

	// Owned by run.
	conn    *wire.Conn
	used    time.Time // when conn last worked
	brief   bool      // the request for asks waits only expressWait
	suspect bool      // another lane's connection has failed since conn last worked
	session wire.FetchSession
	parser  recordbatch.Parser
	late    *time.Timer     // runs while an answer is expected
	ready   []*feedPart     // space for nextAsks
	got     []wire.FetchGot // space for an answer
	asks    []wire.FetchAsk
	flights map[bridge.TopicPartition]flight // the flights of the partitions in asks
}

// flight is one period in which a lane has a partition: from the request until its answer is
// handled.
type flight struct {
	p      *feedPart
	run    uint64
	number uint64
	ask    wire.FetchAsk
}

var (
	errRangeRecovered = errors.New("the offset was out of range for a moment")
	errNoAnswer       = errors.New("the broker's answer lacks the partition")
)

func (l *lane) run(ctx context.Context) {
	defer l.hangUp()
	l.late = time.AfterFunc(silence, l.feed.brokerLate)
	l.late.Stop()
	for ctx.Err() == nil {
		idle := l.nextAsks()
		if len(l.asks) == 0 {
			l.waitForWork(ctx, idle)
			continue
		}
		got, err := l.fetch(ctx)
		if err != nil {
			l.failed(ctx, err)
			continue
		}
		l.deliver(ctx, got)
		clear(got) // it points into the answer
		l.got = got[:0]
	}
}

// open connects to the broker.
func (l *lane) open(ctx context.Context) (err error) {
	if l.conn, err = wire.Open(ctx, l.feed.client, l.broker.addr); err == nil {
		l.conn.Bind(ctx)
	}
	return err
}

func (l *lane) hangUp() {
	if l.conn != nil {
		l.conn.Close()
		l.conn = nil
	}
}

// nextAsks fills asks and flights with the partitions to ask for next. If there are none, it
// returns how long none will become ready just because time passes.
func (l *lane) nextAsks() (idle time.Duration) {
	f, b := l.feed, l.broker
	l.asks = l.asks[:0]
	clear(l.flights)
	idle = pingInterval
	f.mu.Lock()
	defer f.mu.Unlock()
	now := time.Now()
	l.suspect = l.used.Before(b.brokenAt)
	if l.kind == expressLane {
		if b.express = false; !b.waiting {
			return idle
		}
	}
	if l.kind == mainLane {
		b.waiting = false
	}
	if now.Before(b.retryAt) {
		return b.retryAt.Sub(now)
	}
	if l.kind != distantLane {
		if b.awaited > 0 && now.Before(b.restUntil) {
			return b.restUntil.Sub(now)
		}
		b.restUntil = time.Time{}
	}
	ready := l.ready[:0]
	for p := range b.parts {
		if p.distant != (l.kind == distantLane) {
			continue
		}
		if p.ready(now) {
			ready = append(ready, p)
		} else if now.Before(p.retryAt) {
			idle = min(idle, p.retryAt.Sub(now))
		}
	}
	l.ready = ready
	defer clear(ready)
	// Brokers fill an answer in the order of the request, up to wire.FetchMaxBytes. So the partition
	// that has waited longest goes first. After that partitions are sorted by topic, because
	// partitions of one topic share its name in the request.
	slices.SortFunc(ready, func(a, b *feedPart) int {
		if a.served != b.served {
			return cmp.Compare(a.served, b.served)
		}
		return cmp.Or(cmp.Compare(a.tp.Topic, b.tp.Topic), cmp.Compare(a.tp.Partition, b.tp.Partition))
	})
	if admitted := f.budget.admit(ready, now); len(admitted) < len(ready) {
		ready = admitted
		idle = min(idle, stalledAfter/5)
	}
	if l.kind == distantLane && len(ready) > 0 {
		f.served++ // also if nothing comes, or the others would never be asked
		ready, ready[0].served = ready[:1], f.served
	}
	for _, p := range ready {
		f.flights++
		p.flight = f.flights
		ask := wire.FetchAsk{TP: p.tp, Topic: p.topic, Epoch: p.epoch, Offset: p.next, Last: p.last, MaxBytes: p.maxBytes}
		l.asks = append(l.asks, ask)
		l.flights[p.tp] = flight{p: p, run: p.run, number: p.flight, ask: ask}
	}
	switch l.kind {
	case mainLane:
		l.brief, b.waiting = b.express, len(ready) > 0 && !b.express
	case expressLane:
		l.brief, b.express = true, len(ready) > 0
	}
	return idle
}

// waitForWork waits until there may be partitions to fetch from. It keeps the connection open.
func (l *lane) waitForWork(ctx context.Context, idle time.Duration) {
	l.keepOpen(ctx)
	timer := time.NewTimer(idle)
	defer timer.Stop()
	select {
	case <-ctx.Done():
	case <-l.wake:
	case <-timer.C:
	}
}

// keepOpen opens the connection of an idle lane, or pings the broker. It ignores failures, because
// the next request meets them too.
func (l *lane) keepOpen(ctx context.Context) {
	if l.conn != nil && time.Since(l.used) < pingInterval {
		return
	}
	if l.conn == nil {
		if l.kind == distantLane { // this lane is seldom needed
			return
		}
		// A broker that does not answer is tried once a minute. That is enough for an idle lane.
		if time.Since(l.used) < pingInterval {
			return
		}
		l.used = time.Now()
		_ = l.open(ctx)
		return
	}
	l.used = time.Now()
	if err := l.conn.Ping(ctx); err != nil {
		l.hangUp()
	}
}

// fetch sends a request for asks. If an old connection turns out to be closed, it is replaced:
// brokers close idle ones.
func (l *lane) fetch(ctx context.Context) ([]wire.FetchGot, error) {
	wait := l.feed.cfg.MaxWait
	switch {
	case l.brief:
		wait = min(wait, expressWait)
	case l.kind == distantLane:
		wait = l.feed.offsets.holes.storedWait(l.asks[0].TP.Topic)
	}
	if l.suspect {
		l.hangUp()
	}
	for {
		old := l.conn != nil
		if !old {
			if err := l.open(ctx); err != nil {
				return nil, err
			}
		}
		l.late.Reset(wait + silence)
		sent := time.Now()
		got, err := l.send(ctx, wait)
		l.late.Stop()
		l.used = time.Now()
		if err == nil {
			// The time that the broker was asked to wait does not make its answer older.
			l.feed.topics.answers.note(l.broker.addr, sent.Add(min(wait, l.used.Sub(sent))))
			return got, nil
		}
		l.hangUp()
		if !old || ctx.Err() != nil || wire.IsTimeout(err) {
			return nil, err
		}
	}
}

func (l *lane) send(ctx context.Context, wait time.Duration) ([]wire.FetchGot, error) {
	if l.kind == mainLane {
		return l.session.Fetch(ctx, l.conn, l.got, wait, wire.FetchMaxBytes, l.asks)
	}
	return l.conn.AppendFetch(ctx, l.got, wait, wire.FetchMaxBytes, l.asks)
}

// failed ends all flights after a request to the broker has failed. The cluster is asked for the
// leaders again, because the broker may not come back.
func (l *lane) failed(ctx context.Context, err error) {
	f, b := l.feed, l.broker
	if ctx.Err() != nil {
		return
	}
	f.mu.Lock()
	now := time.Now()
	b.fails++
	b.failure, b.brokenAt = err, now
	b.retryAt = now.Add(readBackoff(b.fails))
	if l.kind == mainLane {
		b.waiting = false
	}
	for _, fl := range l.flights {
		if f.isCurrent(fl) {
			fl.p.flight = 0
			fl.p.findLeaderAt = now.Add(readBackoff(b.fails) / 2)
			f.noteResult(fl.p, err)
		}
	}
	report := b.fails == 1
	f.mu.Unlock()
	b.wake()
	f.wakeDirector()
	if report {
		f.log.Warn().Err(err).Str("broker", b.addr).Msg("cannot fetch from the broker, trying again")
	}
}
