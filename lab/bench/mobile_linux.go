package bench

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/internal/wait"
	"github.com/tidewire/tidewire/lab/bench/shaper"
	"github.com/tidewire/tidewire/lab/rig"
)

// The scenario mobile measures how old a list is on shaped links. README.md has the method.
const (
	priceKeys       = 20
	priceSize       = 120
	priceInterval   = 50 * time.Millisecond
	largeRows       = 10_000
	largeRowSize    = 1000
	publishSize     = 20
	publishInterval = 3 * time.Second
	uploadSize      = 400_000
	// This is no multiple of priceInterval, so that samples fall on all phases of the feed.
	sampleInterval = 93 * time.Millisecond
	// A shaper that is later than this has distorted the figures.
	maxShaperDelay = 200 * time.Millisecond
)

// mobile makes all runs of the scenario. Servers and links are measured side by side, because a
// slow link needs much time and little CPU.
func (b *bench) mobile(ctx context.Context, s *Scenario) (err error) {
	restore, err := b.shareProcessors()
	defer func() { err = errors.Join(err, restore()) }()
	if err != nil {
		return err
	}
	network, err := shaper.Open()
	if err != nil {
		return fmt.Errorf("%w; `make bench SCENARIO=mobile` runs in a new network namespace", err)
	}
	defer func() { err = errors.Join(err, network.Close()) }()
	b.report.Settings["nodes"], b.report.Settings["value"] = "1", fmt.Sprintf("%d bytes", priceSize)
	delete(b.report.Settings, "cache per node")
	m := &mobileBench{b: b, rate: s.Rate, network: network, servers: &mobileServers{b: b}}
	defer m.servers.close()
	err = m.servers.start(ctx)
	for run := 1; run <= b.o.Runs && err == nil; run++ {
		b.o.Progress("%s, run %d of %d", s.Name, run, b.o.Runs)
		err = m.run(ctx, run)
	}
	return errors.Join(m.servers.died(), err)
}

type mobileBench struct {
	b       *bench
	rate    float64
	network *shaper.Network
	servers *mobileServers
	sent    uint64
}

func (m *mobileBench) newPhone(c linkCase, server mobileServer, seed int) (*phone, error) {
	port := server.port
	if c.proxied {
		port = server.proxyPort
	}
	path, err := m.network.Add(c.link, uint64(seed), c.congestion, port)
	return &phone{
		linkCase: c, server: server.name, path: path,
		out: make(chan []byte, phoneQueue), unanswered: map[int]time.Time{},
	}, err
}

// run measures the direct links and then those behind nginx, because two cores cannot carry all at once.
func (m *mobileBench) run(ctx context.Context, run int) error {
	for _, proxied := range []bool{false, true} {
		cases := slices.DeleteFunc(m.b.o.linkCases(), func(c linkCase) bool { return c.proxied != proxied })
		if len(cases) == 0 {
			continue
		}
		if err := m.runCases(ctx, run, cases); err != nil {
			return err
		}
	}
	return nil
}

func (m *mobileBench) runCases(ctx context.Context, run int, cases []linkCase) error {
	var watchers, loaders []*phone
	for _, c := range cases {
		for _, server := range m.servers.list {
			if server.name == ServerCentrifugo && (c.activity == loadList || c.activity == watchStream) {
				continue // It has no list of many channels, and the phone does not speak its event stream.
			}
			p, err := m.newPhone(c, server, run)
			switch {
			case err != nil:
				return err
			case c.activity == loadList:
				loaders = append(loaders, p)
			default:
				watchers = append(watchers, p)
			}
		}
	}
	values, err := m.watchAll(ctx, watchers)
	if err != nil {
		return err
	}
	// A load takes much CPU, so nothing runs beside it.
	for _, p := range loaders {
		v, err := p.load(ctx)
		if err != nil {
			return fmt.Errorf("%s, %s: %w", p.name, p.server, err)
		}
		values = append(values, v)
	}
	for i, p := range slices.Concat(watchers, loaders) {
		m.b.report.Samples = append(m.b.report.Samples, Sample{linkPrefix + p.name, p.server, run, values[i]})
	}
	late := m.network.Late()
	if late > maxShaperDelay {
		m.b.problem("mobile, run %d: the machine was so busy that packets were up to %v late", run, late.Round(time.Millisecond))
	}
	return nil
}

// watchAll produces prices, and returns the values of each phone.
func (m *mobileBench) watchAll(ctx context.Context, phones []*phone) ([]map[string]float64, error) {
	feedCtx, stop := context.WithCancel(ctx)
	var feed errgroup.Group
	feed.Go(func() error { return m.producePrices(feedCtx) })
	values := make([]map[string]float64, len(phones))
	err := m.awaitServers(ctx)
	if err == nil {
		m.network.Late() // Delays during the servers' start affect no figure.
		group, ctx := errgroup.WithContext(ctx)
		for i, p := range phones {
			group.Go(func() (err error) {
				// The phones start in turn, so that their publishes do not come all at once.
				err = mono.Sleep(ctx, publishInterval*time.Duration(i)/time.Duration(len(phones)))
				if err == nil {
					values[i], err = p.watch(ctx, m.b.o.Warmup, m.b.o.Duration)
				}
				return err
			})
		}
		err = group.Wait()
	}
	stop()
	return values, errors.Join(err, feed.Wait())
}

func (m *mobileBench) producePrices(ctx context.Context) error {
	prices := m.servers.prices
	began, before := time.Now(), m.sent
	for mono.Sleep(ctx, priceInterval) == nil {
		for due := before + uint64(time.Since(began).Seconds()*m.rate); m.sent < due; m.sent++ {
			prices.produce(int(m.sent%priceKeys), m.sent)
			if tagged := m.servers.tagged; tagged != nil {
				tagged.produce(int(m.sent%priceKeys), m.sent)
			}
		}
	}
	return prices.err()
}

// awaitServers waits until each server delivers current prices over a fast link.
func (m *mobileBench) awaitServers(ctx context.Context) error {
	ctx, cancel := rig.WithStuckTimeout(ctx)
	defer cancel()
	probe := linkCase{name: "a fast link", link: shaper.Link{Down: 1e9, Up: 1e9}, congestion: "cubic", proxied: m.servers.proxied}
	for _, server := range m.servers.list {
		p, err := m.newPhone(probe, server, 0)
		if err != nil {
			return err
		}
		err = wait.Poll(ctx, func() error {
			attempt, cancel := context.WithTimeout(ctx, 500*time.Millisecond)
			defer cancel()
			ended, died := p.connect(attempt), m.servers.died()
			switch {
			case died != nil:
				return errors.Join(wait.ErrStop, died)
			case time.Since(p.oldest()) > time.Second:
				return fmt.Errorf("%s delivers no current prices: %w", server.name, ended)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// watch shows the prices, and returns the values of the window. Disconnects also count before it.
func (p *phone) watch(ctx context.Context, warmup, window time.Duration) (map[string]float64, error) {
	ctx, stop := context.WithCancel(ctx)
	connection, ctx := errgroup.WithContext(ctx)
	connection.Go(func() error { return p.stayConnected(ctx) })
	began := time.Now()
	p.publishAt = began.Add(publishInterval)
	switch p.activity {
	case watchAndAsk:
		p.publishAt = began
	case watchAndAskLate:
		p.publishAt = began.Add(warmup)
	}
	p.sampleAges(ctx, began, warmup)
	received := p.path.Received()
	p.beginWindow()
	if p.activity == watchBeside {
		connection.Go(func() error { return p.path.Upload(ctx) })
	}
	ages := p.sampleAges(ctx, began, warmup+window)
	interrupted := ctx.Err()
	stop()
	err := errors.Join(connection.Wait(), interrupted)
	if err != nil {
		return nil, fmt.Errorf("%s, %s: %w", p.name, p.server, err)
	}
	values := map[string]float64{
		"age_p50_s": ages.quantile(0.5).Seconds(), "age_p99_s": ages.quantile(0.99).Seconds(),
		"received_kb": float64(p.path.Received()-received) / 1000, "skipped": float64(p.skipped), "disconnects": float64(p.disconnects),
	}
	if changes := float64(p.skipped) + float64(p.records); changes > 0 {
		values["skipped_share"] = 100 * float64(p.skipped) / changes
	}
	// Without this, a server that never answers would have the best figure.
	if len(p.unanswered) > 0 {
		p.onAnswer(slices.Min(slices.Collect(maps.Keys(p.unanswered))))
	}
	if p.firstAnswer > 0 {
		values["first_publish_s"] = p.firstAnswer.Seconds()
	}
	if p.answers.quantile(1) > 0 {
		values["publish_p50_s"], values["publish_max_s"] = p.answers.quantile(0.5).Seconds(), p.answers.quantile(1).Seconds()
	}
	return values, nil
}

func (p *phone) beginWindow() {
	p.mu.Lock()
	p.records, p.skipped, p.answers = 0, 0, histogram{}
	p.mu.Unlock()
	if p.slowsTo != 0 {
		p.path.SetRate(p.slowsTo)
	}
	if p.jumpsTo != 0 {
		p.path.SetRoundTrip(p.jumpsTo)
	}
	if p.activity == watchUpload {
		p.publish(uploadSize)
	}
}

// sampleAges samples the age of the oldest row until a time after began, and publishes meanwhile.
func (p *phone) sampleAges(ctx context.Context, began time.Time, until time.Duration) *histogram {
	ages := new(histogram)
	for mono.Sleep(ctx, sampleInterval) == nil && time.Since(began) < until {
		ages.add(int64(min(time.Since(p.oldest()), time.Since(began))))
		if time.Now().After(p.publishAt) {
			p.publishAt = p.publishAt.Add(publishInterval)
			if p.mayPublish() {
				p.publish(publishSize)
			}
		}
	}
	return ages
}

// load measures the time from the subscription of the large list until it is live.
func (p *phone) load(ctx context.Context) (map[string]float64, error) {
	ctx, cancel := rig.WithStuckTimeout(ctx)
	defer cancel()
	err := p.connect(ctx)
	if !errors.Is(err, errLoaded) || p.records != largeRows {
		return nil, fmt.Errorf("got %d of %d rows: %w", p.records, largeRows, err)
	}
	return map[string]float64{"loaded_s": time.Since(p.subscribed).Seconds(), "received_kb": float64(p.path.Received()) / 1000}, nil
}
