package kafkaio

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/internal/limiter"
	"github.com/tidewire/tidewire/kafkaio/internal/wire"
)

// metadataPoller decides when to ask for metadata and which broker, and retries after failures. It
// knows nothing about what an answer means. At most one request is in flight, and a caller of refresh
// gets the result of a request that began after its call.
type metadataPoller struct {
	client   *Client
	log      zerolog.Logger
	interval time.Duration
	names    []string // the topics to ask for; nil: all
	handle   metadataHandler
	wake     chan struct{} // wakes run because there are waiters; one slot

	mu       sync.Mutex
	closed   bool
	waiters  []chan error // calls of refresh that wait for the next answer
	err      error        // why the last request failed; nil: it succeeded, or there was none
	errSince time.Time    // when the first of the current failures ended

	// Owned by run.
	conn           *wire.Conn
	addr           string        // of the last connection
	dialled        time.Time     // when conn was opened
	last           answerSummary // zero before the first answer
	hasFailed      bool          // the last request has failed, if only on a connection that was closed
	outage         outageLog
	featuresLogged bool // logged that Kafka does not report truncated logs
}

// A metadataRequest says how a request relates to the last successful one.
type metadataRequest struct {
	asked          time.Time
	isSameConn     bool
	followsFailure bool // A request has failed in between, if only because its connection was closed.
	isInformed     bool // The broker knows some topic. The handler sets this.
}

// A metadataHandler processes the answer to a request. It may send follow-up requests on conn. If it
// fails, the whole request counts as failed.
type metadataHandler func(ctx context.Context, conn *wire.Conn, m wire.ClusterMeta, req metadataRequest) (answerSummary, error)

// answerSummary is what the poller must know of an answer to plan the next request.
type answerSummary struct {
	brokers, partitions int
	contradictsEarlier  bool // the answer contradicts earlier ones
	// hasDeletion means that a known topic counts as deleted from this answer on.
	hasDeletion bool
}

const (
	// largeAnswer is the number of partitions above which Kafka is asked half as often. Each takes 26
	// bytes or more, which is most of what an idle node costs. A longer interval is not possible: a node
	// that lacks a new topic for survey.GracePeriod loses its groups.
	largeAnswer = 1000
	// minRefresh is the minimum time between two requests, however often Refresh is called.
	minRefresh = 50 * time.Millisecond
	// metadataTimeout is how long a broker may take to answer.
	metadataTimeout = 3 * time.Second
	// askOneFor is how long the same broker is asked if there are others.
	askOneFor = time.Minute
	// complainEvery is how often the log repeats that Kafka cannot be asked.
	complainEvery = time.Minute
)

func newMetadataPoller(client *Client, interval time.Duration, names []string, handle metadataHandler) *metadataPoller {
	log := client.Config().Log
	return &metadataPoller{
		client:   client,
		log:      log,
		interval: interval,
		names:    names,
		handle:   handle,
		wake:     make(chan struct{}, 1),
		outage:   outageLog{log: log},
	}
}

// run polls until ctx ends. After each successful request it releases the callers of refresh, and then
// calls answered, so that they do not wait for it.
func (p *metadataPoller) run(ctx context.Context, answered func()) {
	defer p.finish()
	wait := time.Duration(0)
	backoff := minRefresh
	for {
		if !p.pause(ctx, wait) {
			return
		}
		waiters := p.removeWaiters()
		p.rotateBroker(len(waiters) > 0)
		err := p.ask(ctx)
		p.mu.Lock()
		if p.err == nil {
			p.errSince = time.Now()
		}
		p.err = err
		p.mu.Unlock()
		for _, w := range waiters {
			w <- err
		}
		if err == nil {
			wait, backoff = p.interval, minRefresh
			if p.last.partitions > largeAnswer {
				wait *= 2
			}
			answered()
			continue
		}
		if ctx.Err() != nil {
			return
		}
		wait, backoff = backoff, min(2*backoff, time.Second)
	}
}

// pause waits for d, or until a refresh is requested, but for at least minRefresh unless d is 0. It
// returns false if ctx has ended.
func (p *metadataPoller) pause(ctx context.Context, d time.Duration) bool {
	sleep := func(d time.Duration, wake <-chan struct{}) bool {
		timer := time.NewTimer(d)
		defer timer.Stop()
		select {
		case <-ctx.Done():
			return false
		case <-timer.C:
		case <-wake:
		}
		return true
	}
	if d == 0 {
		return ctx.Err() == nil
	}
	return sleep(minRefresh, nil) && (d <= minRefresh || sleep(d-minRefresh, p.wake))
}

func (p *metadataPoller) removeWaiters() []chan error {
	p.mu.Lock()
	defer p.mu.Unlock()
	select {
	case <-p.wake: // the callers that sent it are among these waiters
	default:
	}
	w := p.waiters
	p.waiters = nil
	return w
}

func (p *metadataPoller) finish() {
	p.disconnect()
	p.mu.Lock()
	p.closed = true
	waiters := p.waiters
	p.waiters = nil
	p.mu.Unlock()
	for _, w := range waiters {
		w <- ErrClosed
	}
}

// refresh wakes run, and waits for the result of its next request.
func (p *metadataPoller) refresh(ctx context.Context) error {
	ch := make(chan error, 1)
	p.mu.Lock()
	if p.closed {
		p.mu.Unlock()
		return ErrClosed
	}
	p.waiters = append(p.waiters, ch)
	p.mu.Unlock()
	select {
	case p.wake <- struct{}{}:
	default:
	}
	select {
	case err := <-ch:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (p *metadataPoller) lastErr() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.err
}

// failingFor returns how long all requests have failed.
func (p *metadataPoller) failingFor() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.err == nil || p.errSince.IsZero() {
		return 0
	}
	return time.Since(p.errSince)
}

// ask sends one request, on the open connection or a new one, and handles the answer.
func (p *metadataPoller) ask(ctx context.Context) error {
	fresh := p.conn == nil
	err := p.askOnce(ctx)
	if err != nil && !fresh && ctx.Err() == nil {
		err = p.askOnce(ctx) // the old connection was broken, which says nothing about the cluster
	}
	p.client.Failures().RecordProbe(p, err)
	switch {
	case err == nil:
		p.outage.succeeded()
	case ctx.Err() == nil:
		p.outage.failed(err)
	}
	return err
}

// errStarting: the answer has no brokers, not even the one that sent it. So the broker does not
// know the cluster yet, and its empty list of topics means nothing.
var errStarting = errors.New("the broker has just started and does not know the cluster yet")

func (p *metadataPoller) askOnce(ctx context.Context) (err error) {
	defer func() {
		p.hasFailed = err != nil
		if err != nil {
			p.disconnect()
		}
	}()
	fresh := p.conn == nil
	if fresh {
		if p.conn, err = p.client.OpenNext(ctx, p.addr); err != nil {
			return err
		}
		p.addr, p.dialled = p.conn.Addr(), time.Now()
		p.logMissingFeatures()
	}
	ctx, cancel := context.WithTimeout(ctx, metadataTimeout)
	defer cancel()
	req := metadataRequest{asked: time.Now(), isSameConn: !fresh, followsFailure: p.hasFailed}
	m, err := p.conn.Metadata(ctx, p.names)
	isFirstAnswer := p.last.brokers == 0
	if fresh && isFirstAnswer && p.client.Config().SASL == nil { // After a first answer, the cause is a broker that stops.
		err = wire.AdviseLogin(err)
	}
	if err == nil && len(m.Brokers) == 0 {
		err = errStarting
	}
	if err != nil {
		return err
	}
	summary, err := p.handle(ctx, p.conn, m, req)
	if err != nil {
		return err
	}
	p.last = summary
	return nil
}

// logMissingFeatures logs, once, which useful features this Kafka lacks.
func (p *metadataPoller) logMissingFeatures() {
	if p.featuresLogged || p.conn.ReportsTruncation() {
		return
	}
	p.featuresLogged = true
	p.log.Warn().Msg("this Kafka does not report truncated logs to readers (Apache Kafka does since 2.8): " +
		"after an unclean leader election, or when a topic is deleted and created again, subscribers may miss records without a gap")
}

// rotateBroker closes the connection so that another broker is asked, if there is one. It does so if
// the last answer contradicts earlier ones, and also from time to time: a partitioned broker continues to return
// outdated metadata, and may be the former leader that we would read from without end. The regular
// change is postponed while callers wait for an answer.
func (p *metadataPoller) rotateBroker(awaited bool) {
	isDue := !awaited && time.Since(p.dialled) > askOneFor
	if (p.last.contradictsEarlier || isDue) && p.last.brokers > 1 {
		p.disconnect()
	}
}

func (p *metadataPoller) disconnect() {
	if p.conn != nil {
		p.conn.Close()
		p.conn = nil
	}
}

// outageLog logs that Kafka cannot be asked: when that starts, when Kafka starts or stops refusing
// our credentials, and every minute. An operator has to fix refused credentials. The poller logs this
// because other parts that need Kafka may be idle at the time.
type outageLog struct {
	log      zerolog.Logger
	throttle limiter.LogThrottle
	failing  bool
	refused  bool // the last failure was that Kafka refused us
}

func (o *outageLog) succeeded() {
	if o.failing {
		o.failing = false
		o.log.Info().Msg("Kafka's metadata can be read again")
	}
}

func (o *outageLog) failed(err error) {
	refused := wire.IsRefused(err)
	if !o.failing || refused != o.refused {
		o.throttle.Reset()
	}
	o.failing, o.refused = true, refused
	if !o.throttle.Allow(complainEvery) {
		return
	}
	if refused {
		o.log.Error().Err(err).Msg("Kafka refuses this node's credentials, trying again")
		return
	}
	o.log.Warn().Err(err).Msg("cannot read Kafka's metadata, trying again")
}
