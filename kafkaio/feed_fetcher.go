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
// The main fetcher asks for all partitions that are ready, with one request at a time, and waits up to
// FeedConfig.MaxWait for a first record. Kafka answers the requests of a connection in order. So a
// partition that becomes ready during that wait (because it was started, or its Fetched were
// returned) would be delayed by up to half a second because other partitions are idle.
//
// Such a partition is asked for by the short-poll fetcher. That fetcher waits only shortPollWait, so that the
// next partition is never delayed for longer. It works only while the main fetcher waits long. When
// that wait ends, the main fetcher waits briefly until the short-poll fetcher has returned its
// partitions, and then takes them all. The price is up to 100 small requests during the rest of one
// long wait.
//
// The main fetcher has a fetch session, so that its requests and answers leave out the quiet partitions.
// The other fetchers have few partitions, and a broker has only so many slots for sessions.
//
// Rejected: a short wait on a single connection (an idle cluster would get requests without end),
// and closing the connection to end the wait (a handshake each time, and lost answers).
//
// Records in tiered storage take longer than either wait, delay the whole answer, and may never
// arrive if the wait is short (see storedWait). A partition that needs them is read alone by the
// tiered fetcher until it has caught up. So is one whose log ends with a hole, which looks the same.
type fetcherKind int

const (
	mainFetcher fetcherKind = iota
	shortPollFetcher
	tieredFetcher
	numFetchers
)

const shortPollWait = 5 * time.Millisecond

// maxRest limits how long fetchers rest after an answer, until the sink is done with its records. What
// came meanwhile would only queue behind these, so it is better fetched, logged and applied as one
// batch. The limit keeps a slow group from delaying the others. A fetcher that is behind does not rest.
const maxRest = 5 * time.Millisecond

// pingInterval is the time between pings that keep idle connections open: brokers close them after
// connections.max.idle.ms (10 min).
const pingInterval = time.Minute

// silence is how late an answer may be before the cluster is asked for the leaders.
const silence = time.Second

// feedBroker is a broker with the partitions that it leads. addr, stop and fetchers are set once.
// Feed.mu guards the rest.
type feedBroker struct {
	addr     string
	stop     context.CancelFunc
	fetchers [numFetchers]*fetcher

	parts        map[*feedPart]struct{}
	waiting      bool  // the main fetcher waits long for an answer
	shortPolling bool  // the short-poll fetcher has partitions
	fails        int   // how many connections failed in a row
	failure      error // of the last of these connections
	retryAt      time.Time
	// brokenAt is when a connection last failed. The idle ones of the other fetchers are probably dead too.
	brokenAt time.Time

	awaited   int       // Fetched of the last answer that the sink is not done with
	restUntil time.Time // see maxRest; zero: the fetchers do not rest
}

func (b *feedBroker) wake() {
	for _, fr := range b.fetchers {
		fr.wakeUp()
	}
}

// wakeFree wakes the fetcher that asks next for a partition that is not in tiered storage. Feed.mu is held.
func (b *feedBroker) wakeFree() {
	if b.waiting {
		b.fetchers[shortPollFetcher].wakeUp()
	} else {
		b.fetchers[mainFetcher].wakeUp()
	}
}

// beginRest is called for each answer, and await for each of its Fetched. Feed.mu is held.
func (b *feedBroker) beginRest() { b.awaited, b.restUntil = 0, time.Now().Add(maxRest) }

func (b *feedBroker) await(behind bool) {
	if b.awaited++; behind {
		b.restUntil = time.Time{}
	}
}

func (fr *fetcher) wakeUp() {
	select {
	case fr.wake <- struct{}{}:
	default:
	}
}

// fetcher is one connection to a broker, and the goroutine that sends requests on it.
type fetcher struct {
	feed   *Feed
	broker *feedBroker
	kind   fetcherKind
	wake   chan struct{} // one slot

	// Owned by run.
	conn    *wire.Conn
	used    time.Time // when conn last worked
	brief   bool      // the request for reqs waits only shortPollWait
	suspect bool      // another fetcher's connection has failed since conn last worked
	session wire.FetchSession
	parser  recordbatch.Parser
	late    *time.Timer              // runs while an answer is expected
	ready   []*feedPart              // space for nextRequests
	resp    []wire.PartitionResponse // space for an answer
	reqs    []wire.PartitionRequest
	flights map[bridge.TopicPartition]flight // the flights of the partitions in reqs
}

// flight is one period in which a fetcher has a partition: from the request until its answer is
// handled.
type flight struct {
	p      *feedPart
	run    uint64
	number uint64
	req    wire.PartitionRequest
}

var (
	errRangeRecovered = errors.New("the offset was out of range for a moment")
	errNoAnswer       = errors.New("the broker's answer lacks the partition")
)

func (fr *fetcher) run(ctx context.Context) {
	defer fr.hangUp()
	fr.late = time.AfterFunc(silence, fr.feed.brokerLate)
	fr.late.Stop()
	for ctx.Err() == nil {
		idle := fr.nextRequests()
		if len(fr.reqs) == 0 {
			fr.waitForWork(ctx, idle)
			continue
		}
		resp, err := fr.fetch(ctx)
		if err != nil {
			fr.failed(ctx, err)
			continue
		}
		fr.deliver(ctx, resp)
		clear(resp) // it points into the answer
		fr.resp = resp[:0]
	}
}

// open connects to the broker.
func (fr *fetcher) open(ctx context.Context) (err error) {
	if fr.conn, err = fr.feed.client.Open(ctx, fr.broker.addr); err == nil {
		fr.conn.Bind(ctx)
	}
	return err
}

func (fr *fetcher) hangUp() {
	if fr.conn != nil {
		fr.conn.Close()
		fr.conn = nil
	}
}

// nextRequests fills reqs and flights with the partitions to ask for next. If there are none, it
// returns how long none will become ready just because time passes.
func (fr *fetcher) nextRequests() (idle time.Duration) {
	f, b := fr.feed, fr.broker
	fr.reqs = fr.reqs[:0]
	clear(fr.flights)
	idle = pingInterval
	f.mu.Lock()
	defer f.mu.Unlock()
	now := time.Now()
	fr.suspect = fr.used.Before(b.brokenAt)
	if fr.kind == shortPollFetcher {
		if b.shortPolling = false; !b.waiting {
			return idle
		}
	}
	if fr.kind == mainFetcher {
		b.waiting = false
	}
	if now.Before(b.retryAt) {
		return b.retryAt.Sub(now)
	}
	if fr.kind != tieredFetcher {
		if b.awaited > 0 && now.Before(b.restUntil) {
			return b.restUntil.Sub(now)
		}
		b.restUntil = time.Time{}
	}
	ready := fr.ready[:0]
	for p := range b.parts {
		if p.tiered != (fr.kind == tieredFetcher) {
			continue
		}
		if p.ready(now) {
			ready = append(ready, p)
		} else if now.Before(p.retryAt) {
			idle = min(idle, p.retryAt.Sub(now))
		}
	}
	fr.ready = ready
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
	if fr.kind == tieredFetcher && len(ready) > 0 {
		f.served++ // also if nothing comes, or the others would never be asked
		ready, ready[0].served = ready[:1], f.served
	}
	for _, p := range ready {
		f.flights++
		p.flight = f.flights
		req := wire.PartitionRequest{TP: p.tp, Topic: p.topic, Epoch: p.epoch, Offset: p.next, Last: p.last, MaxBytes: p.maxBytes}
		fr.reqs = append(fr.reqs, req)
		fr.flights[p.tp] = flight{p: p, run: p.run, number: p.flight, req: req}
	}
	switch fr.kind {
	case mainFetcher:
		fr.brief, b.waiting = b.shortPolling, len(ready) > 0 && !b.shortPolling
	case shortPollFetcher:
		fr.brief, b.shortPolling = true, len(ready) > 0
	}
	return idle
}

// waitForWork waits until there may be partitions to fetch from. It keeps the connection open.
func (fr *fetcher) waitForWork(ctx context.Context, idle time.Duration) {
	fr.keepOpen(ctx)
	timer := time.NewTimer(idle)
	defer timer.Stop()
	select {
	case <-ctx.Done():
	case <-fr.wake:
	case <-timer.C:
	}
}

// keepOpen opens the connection of an idle fetcher, or pings the broker. It ignores failures, because
// the next request meets them too.
func (fr *fetcher) keepOpen(ctx context.Context) {
	if fr.conn != nil && time.Since(fr.used) < pingInterval {
		return
	}
	if fr.conn == nil {
		if fr.kind == tieredFetcher { // this fetcher is seldom needed
			return
		}
		// A broker that does not answer is tried once a minute. That is enough for an idle fetcher.
		if time.Since(fr.used) < pingInterval {
			return
		}
		fr.used = time.Now()
		_ = fr.open(ctx)
		return
	}
	fr.used = time.Now()
	if err := fr.conn.Ping(ctx); err != nil {
		fr.hangUp()
	}
}

// fetch sends a request for reqs. If an old connection turns out to be closed, it is replaced:
// brokers close idle ones.
func (fr *fetcher) fetch(ctx context.Context) ([]wire.PartitionResponse, error) {
	wait := fr.feed.cfg.MaxWait
	switch {
	case fr.brief:
		wait = min(wait, shortPollWait)
	case fr.kind == tieredFetcher:
		wait = fr.feed.offsets.holes.storedWait(fr.reqs[0].TP.Topic)
	}
	if fr.suspect {
		fr.hangUp()
	}
	for {
		old := fr.conn != nil
		if !old {
			if err := fr.open(ctx); err != nil {
				return nil, err
			}
		}
		fr.late.Reset(wait + silence)
		sent := time.Now()
		resp, err := fr.send(ctx, wait)
		fr.late.Stop()
		fr.used = time.Now()
		if err == nil {
			// The time that the broker was asked to wait does not make its answer older.
			fr.feed.topics.answers.note(fr.broker.addr, sent.Add(min(wait, fr.used.Sub(sent))))
			return resp, nil
		}
		fr.hangUp()
		if !old || ctx.Err() != nil || wire.IsTimeout(err) {
			return nil, err
		}
	}
}

func (fr *fetcher) send(ctx context.Context, wait time.Duration) ([]wire.PartitionResponse, error) {
	if fr.kind == mainFetcher {
		return fr.session.Fetch(ctx, fr.conn, fr.resp, wait, wire.FetchMaxBytes, fr.reqs)
	}
	return fr.conn.AppendFetch(ctx, fr.resp, wait, wire.FetchMaxBytes, fr.reqs)
}

// failed ends all flights after a request to the broker has failed. The cluster is asked for the
// leaders again, because the broker may not come back.
func (fr *fetcher) failed(ctx context.Context, err error) {
	f, b := fr.feed, fr.broker
	if ctx.Err() != nil {
		return
	}
	f.mu.Lock()
	now := time.Now()
	b.fails++
	b.failure, b.brokenAt = err, now
	b.retryAt = now.Add(readBackoff(b.fails))
	if fr.kind == mainFetcher {
		b.waiting = false
	}
	for _, fl := range fr.flights {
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
