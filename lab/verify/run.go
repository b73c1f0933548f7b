package verify

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	tidewire "github.com/tidewire/tidewire/clients/go"

	"github.com/tidewire/tidewire/internal/mono"
)

// Driver puts load on a cluster and records what happens. Call Run once. Any goroutine may call the
// other methods while it runs.
type Driver struct {
	o        Options
	run      string // part of every id, so that several runs can use the same topic
	began    time.Time
	counters counters
	bursts   atomic.Int64
	writes   writes
	loading  chan struct{} // closed when all subscriptions exist and the load starts
	failed   chan error    // one slot: the error that ends the run

	mu          sync.Mutex
	recorders   []*recorder
	publishers  []*publisher
	outages     []Outage
	compactions []Compaction
	removed     []Removal
	forgot      []time.Duration

	keys   [][]byte // keys of the records
	states *Driver  // the Driver for the topic with state; nil: there is none

	// Shared strings. All subscribers use the map for each record, so it must not make them wait
	// for each other.
	strings sync.Map

	sharedMids sharedMids
}

// Errors of Run, in addition to ErrOptions.
var (
	// ErrNotSubscribed: the cluster did not accept all subscriptions at the start.
	ErrNotSubscribed = errors.New("not all subscriptions could be made")
	// ErrNotExposed: the nodes do not serve a topic, or accept no publishes to it.
	ErrNotExposed = errors.New("not exposed")
	// ErrRefused: the cluster refused an operation, and would refuse it again.
	ErrRefused = errors.New("refused")
)

// New checks the options. Its error is ErrOptions.
func New(o Options) (*Driver, error) {
	o, err := o.withDefaults()
	if err != nil {
		return nil, err
	}
	d := &Driver{o: o, run: o.RunID, began: time.Now(), loading: make(chan struct{}),
		failed: make(chan error, 1), keys: keys}
	d.states = d.statesOf()
	return d, nil
}

// Seed returns the seed of the random choices.
func (d *Driver) Seed() uint64 { return d.o.Seed }

// Now returns the time since the start of the history.
func (d *Driver) Now() time.Duration { return time.Since(d.began) }

// Counters returns what the run has done so far.
func (d *Driver) Counters() Counters { return d.counters.read() }

// Loading returns a channel that is closed when all subscriptions exist and the load starts.
func (d *Driver) Loading() <-chan struct{} { return d.loading }

// intern returns a shared copy of a string, to save memory.
func (d *Driver) intern(s string) string {
	kept, ok := d.strings.Load(s)
	if !ok {
		kept, _ = d.strings.LoadOrStore(s, s)
	}
	return kept.(string)
}

// fail ends the run with an error.
func (d *Driver) fail(err error) {
	select {
	case d.failed <- err:
	default:
	}
}

// rng returns the random numbers for one part of the driver.
func (d *Driver) rng(part uint64) *rand.Rand { return rand.New(rand.NewPCG(d.o.Seed, part)) }

// subscribeTime limits how long all subscriptions may take at the start. The cluster needs some
// time to find a new topic.
const subscribeTime = time.Minute

// exposeTime is how long the nodes may refuse a topic that existed before the run.
const exposeTime = 10 * time.Second

// Run puts load on a cluster until the duration in the options is over or ctx ends. Then it waits
// until the subscribers have everything that is in Kafka, and returns the history. If Kafka cannot
// be read at the end, it returns an error with an incomplete history, in which Settled is false.
// Call it only once.
func (d *Driver) Run(ctx context.Context) (History, error) {
	o := &d.o
	before, err := d.prepare(ctx)
	if err != nil {
		return History{}, err
	}
	// Three contexts: load ends first, for what produces new load; then finishing, for publishes
	// without an answer; and at last recording, for the subscribers.
	load, endLoad := context.WithCancel(ctx)
	defer endLoad()
	finishing, endFinishing := context.WithCancel(context.Background())
	defer endFinishing()
	recording, endRecording := context.WithCancel(context.Background())
	defer endRecording()
	var loaders, recorders sync.WaitGroup
	defer func() { endRecording(); recorders.Wait() }()
	defer func() { endLoad(); endFinishing(); loaders.Wait() }()

	d.subscribers(func(r *recorder) { recorders.Go(func() { r.run(recording) }) })
	o.Progress("waiting for %d subscriptions at %v", len(d.recorders), o.Nodes)
	if err := d.awaitSubscriptions(ctx); err != nil {
		return History{}, err
	}
	if d.states != nil {
		if err := d.states.follow(load, recording, &loaders, &recorders); err != nil {
			return History{}, err
		}
	}
	o.Progress("load for %s: %d records/s to Kafka, %d publishes/s, seed %d", o.Duration, o.Rate, o.PublishRate, o.Seed)
	close(d.loading)
	tx := min(max(0, o.TxnRate), max(0, o.Rate))
	if o.Rate > tx {
		loaders.Go(func() { d.produce(load, "w", o.Rate-tx, d.rng(1)) })
	}
	if tx > 0 {
		loaders.Go(func() { d.transact(load, "t", tx, d.rng(2)) })
	}
	transport := &http.Transport{DialContext: o.Dial, TLSClientConfig: o.TLS}
	defer transport.CloseIdleConnections()
	var nodes []string
	for _, addr := range o.Nodes {
		nodes = append(nodes, o.url(addr))
	}
	for i := range max(0, o.Publishers) {
		p := &publisher{d: d, name: fmt.Sprintf("p%d", i), rng: d.rng(100 + uint64(i)), node: i}
		if i == 1 {
			// A run ends when all publishes have an answer, so the library must not wait as long as
			// in an app.
			cfg := tidewire.Config{Nodes: nodes, Token: o.Token, HTTPClient: &http.Client{Transport: transport}, BackoffMax: 2 * time.Second}
			if p.lib, err = tidewire.New(cfg); err != nil {
				return History{}, fmt.Errorf("%w: %w", ErrOptions, err)
			}
			defer func() { _ = p.lib.Close() }() // no publish is running then
		}
		d.mu.Lock()
		d.publishers = append(d.publishers, p)
		d.mu.Unlock()
		rate := o.PublishRate / o.Publishers
		if i < o.PublishRate%o.Publishers {
			rate++
		}
		if rate > 0 {
			loaders.Go(func() { p.run(load, finishing, rate) })
		}
	}
	if o.CutEvery > 0 {
		var roamers []*recorder
		// Later, d.recorders also has the subscribers that request a history.
		for _, r := range d.recorders {
			if !r.pinned {
				roamers = append(roamers, r)
			}
		}
		loaders.Go(func() { d.cutAtRandom(load, roamers, d.rng(3)) })
	}
	for i := range max(0, o.Histories) {
		for _, topic := range o.Topics {
			loaders.Go(func() { d.histories(load, topic, i) })
		}
	}
	timer := time.NewTimer(o.Duration)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
		o.Progress("interrupted: checking what was recorded so far")
	case err = <-d.failed:
		return History{}, err
	}

	// Settle limits the time for everything below, unless records still arrive. Publishes may use half of it to get
	// their answers.
	deadline := time.Now().Add(o.Settle)
	o.Progress("the load has ended: waiting until every subscriber has the last records, or none has arrived for %s", o.Settle)
	endLoad()
	giveUp := time.AfterFunc(o.Settle/2, endFinishing)
	loaders.Wait()
	giveUp.Stop()
	d.mu.Lock()
	for _, r := range d.recorders {
		if r.pace != nil {
			r.pace.rate.Store(0)
		}
	}
	d.mu.Unlock()
	h, err := d.awaitDelivery(before, deadline)
	endRecording()
	recorders.Wait()
	d.collect(&h)
	return h, err
}

// prepare creates the topics if the options say so, and returns their state.
func (d *Driver) prepare(ctx context.Context) (map[string]*topicState, error) {
	ctx, cancel := context.WithTimeout(ctx, subscribeTime)
	defer cancel()
	cl, err := d.kafkaClient()
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrOptions, err)
	}
	defer cl.Close()
	if d.o.Create {
		// Kafka must not delete anything by itself.
		err := d.createTopics(ctx, cl, map[string]string{"retention.ms": "-1"})
		if err == nil && d.states != nil {
			err = d.states.createTopics(ctx, cl, Compacted)
		}
		if err != nil {
			return nil, err
		}
	}
	before := map[string]*topicState{}
	for _, topic := range d.o.Topics {
		for {
			if before[topic], err = readState(ctx, cl, topic); err == nil {
				break
			}
			if !d.o.Create && errors.Is(err, kerr.UnknownTopicOrPartition) {
				return nil, fmt.Errorf("no topic %s in Kafka: create it, or use -create", topic)
			}
			_ = mono.Sleep(ctx, 200*time.Millisecond) // a new topic may not have leaders yet
			if ctx.Err() != nil {
				return nil, err
			}
		}
	}
	return before, nil
}

// subscribers starts the subscribers that stay until the end.
func (d *Driver) subscribers(start func(r *recorder)) {
	o := &d.o
	n := uint64(1000)
	add := func(s Subscriber, home int, pinned bool, pace *throttle) *recorder {
		n++
		r := &recorder{d: d, sub: s, home: home, pinned: pinned, pace: pace, begun: make(chan struct{}), rng: d.rng(n)}
		d.mu.Lock()
		d.recorders = append(d.recorders, r)
		d.mu.Unlock()
		return r
	}
	rng := d.rng(4)
	for _, topic := range o.Topics {
		name := func(kind string, i int) string { return fmt.Sprintf("%s-%d of %s", kind, i, topic) }
		all, someKey := "/"+topic+"/*", func() string { return subjectOf(topic, keys[rng.IntN(len(keys)-1)]) }
		for i := range o.Nodes {
			start(add(Subscriber{Name: name("all", i), Subject: all}, i, true, nil))
		}
		for i := range max(0, o.KeySubs) {
			start(add(Subscriber{Name: name("key", i), Subject: someKey()}, i, true, nil))
		}
		for i := range max(0, o.Crowd) {
			r := add(Subscriber{Name: name("crowd", i), Subject: someKey()}, 0, true, nil)
			r.crowd = true
			start(r)
		}
		start(add(Subscriber{Name: name("prefix", 0), Subject: "/" + topic + "/a/*"}, rng.IntN(len(o.Nodes)), true, nil))
		start(add(Subscriber{Name: name("null", 0), Subject: "/" + topic}, rng.IntN(len(o.Nodes)), true, nil))
		for i := range max(0, o.Roamers) {
			subject := all
			if i%2 == 1 || i >= manyRoamers {
				subject = someKey()
			}
			start(add(Subscriber{Name: name("roamer", i), Subject: subject}, i, false, nil))
		}
		for i := range max(0, o.SlowSubs) {
			pace := &throttle{}
			pace.rate.Store(int64(o.SlowRate))
			start(add(Subscriber{Name: name("slow", i), Subject: all, Slow: true}, i, true, pace))
		}
	}
}

// manyRoamers is how many roamers may follow a whole topic. More of them follow one key each,
// because a subscriber of a whole topic costs as much as thirty of those.
const manyRoamers = 50

func (d *Driver) awaitSubscriptions(ctx context.Context) error {
	timeout := subscribeTime - time.Second // so that this more precise error comes first
	if !d.o.Create {                       // the nodes know existing topics soon, or never
		timeout = exposeTime
	}
	unexposed := time.NewTimer(timeout)
	defer unexposed.Stop()
	timer := time.NewTimer(subscribeTime)
	defer timer.Stop()
	for i := 0; i < len(d.recorders); i++ {
		r := d.recorders[i]
		select {
		case <-r.begun:
		case <-unexposed.C:
			if topic, ok := r.notExposed(); ok {
				return fmt.Errorf("topic %s is %w: add it to TIDEWIRE_KAFKA_TOPICS and TIDEWIRE_KAFKA_PUBLISH_TOPICS of the nodes", topic, ErrNotExposed)
			}
			i-- // any other error may be temporary: wait for the same subscriber again
		case err := <-d.failed:
			return err
		case <-ctx.Done():
			return ctx.Err()
		case <-timer.C:
			why := "no node was reached"
			s := r.snapshot()
			if n := len(s.Events); n > 0 && s.Events[n-1].Detail != nil {
				why = s.Events[n-1].Message
			}
			return fmt.Errorf("%w: %d of %d after %s; %s: %s", ErrNotSubscribed, i, len(d.recorders), subscribeTime, s.Subject, why)
		}
	}
	return nil
}

// cutAtRandom cuts the connections of random roamers.
func (d *Driver) cutAtRandom(ctx context.Context, roamers []*recorder, rng *rand.Rand) {
	if len(roamers) == 0 {
		return
	}
	for ctx.Err() == nil {
		_ = mono.Sleep(ctx, d.o.CutEvery/2+time.Duration(rng.Int64N(int64(d.o.CutEvery))))
		roamers[rng.IntN(len(roamers))].cut()
	}
}

// historyStay is about how long a subscriber stays that requests a history.
const historyStay = 2 * time.Second

// histories runs subscribers that request a history, one after the other.
func (d *Driver) histories(ctx context.Context, topic string, slot int) {
	rng := d.rng(2000 + uint64(slot))
	for i := 0; ctx.Err() == nil; i++ {
		subject := "/" + topic + "/*"
		if i%2 == 1 {
			subject = subjectOf(topic, keys[rng.IntN(len(keys))])
		}
		r := &recorder{d: d, home: rng.IntN(len(d.o.Nodes)), pinned: true, begun: make(chan struct{}), rng: d.rng(rng.Uint64()),
			sub: Subscriber{Name: fmt.Sprintf("history-%d-%d of %s", slot, i, topic), Subject: subject, History: []int{-1, 1, 10, 100}[rng.IntN(4)], Left: true}}
		d.mu.Lock()
		d.recorders = append(d.recorders, r)
		d.mu.Unlock()
		stay, cancel := context.WithTimeout(ctx, historyStay/2+time.Duration(rng.Int64N(int64(historyStay))))
		r.run(stay)
		cancel()
	}
}

// awaitDelivery reads the topics from Kafka and waits until every subscriber has all their records,
// or until the deadline. After that it goes on until no record has arrived for Options.Settle, because a record that
// waits behind others is not lost.
func (d *Driver) awaitDelivery(before map[string]*topicState, deadline time.Time) (History, error) {
	var h History
	for !h.Settled || time.Now().Before(deadline) || d.Now()-h.lastArrival() < d.o.Settle {
		// Read Kafka first: then the subscribers should have all these records a moment later.
		after, records, state, err := d.readAll()
		if err != nil {
			d.collect(&h)
			if !h.Settled {
				return h, err
			}
			// The earlier read still says what the subscribers must get.
			if Judge(h).Pending == 0 {
				return h, nil
			}
			time.Sleep(minPollPause)
			continue
		}
		changed := len(records) != len(h.Kafka)
		h.Kafka, h.Settled = records, true
		d.mu.Lock()
		h.Removed = append([]Removal(nil), d.removed...)
		h.Forgot = slices.Clone(d.forgot)
		d.mu.Unlock()
		d.collect(&h)
		if d.states != nil {
			h.State.Kafka, h.State.Settled = state, true
		}
		h.Removed = append(h.Removed, inferRemovals(before, after, &h, h.Removed)...)
		begun := time.Now()
		missing := Judge(h).Pending
		if missing == 0 && !changed {
			return h, nil
		}
		if missing > 0 {
			d.o.Progress("%d records are still missing", missing)
		}
		time.Sleep(max(minPollPause, 3*time.Since(begun)))
		d.collect(&h)
	}
	d.o.Progress("some subscribers lack the last records, and none has arrived for %s", d.o.Settle)
	return h, nil
}

// minPollPause is the shortest pause between two checks of what the subscribers lack.
const minPollPause = 200 * time.Millisecond

// readAll reads the topics from Kafka, and that with state if there is one.
func (d *Driver) readAll() (after map[string]*topicState, records, state []Record, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), d.o.Settle)
	defer cancel()
	after, records, err = d.readBack(ctx)
	if err == nil && d.states != nil {
		_, state, err = d.states.readBack(ctx)
	}
	return after, records, state, err
}

// collect copies everything that was recorded so far into h.
func (d *Driver) collect(h *History) {
	h.Version, h.Began, h.Limits = HistoryVersion, d.began, d.o.Limits
	h.Written = d.writes.snapshot()
	d.mu.Lock()
	recorders, publishers := slices.Clone(d.recorders), slices.Clone(d.publishers)
	h.Outages, h.Compactions = slices.Clone(d.outages), slices.Clone(d.compactions)
	d.mu.Unlock()
	h.Subscribers, h.Publishes = nil, nil
	for _, r := range recorders {
		h.Subscribers = append(h.Subscribers, r.snapshot())
	}
	for _, p := range publishers {
		h.Publishes = append(h.Publishes, p.snapshot()...)
	}
	h.End = d.Now()
	if d.states != nil {
		if h.State == nil {
			h.State = &History{}
		}
		d.states.collect(h.State)
		h.State.Outages = h.Outages
	}
}
