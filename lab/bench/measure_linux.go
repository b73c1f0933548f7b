package bench

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/internal/mono"
)

// measure runs a scenario on a server, and returns its values by server. Some scenarios also return
// those of a plain consumer.
func (b *bench) measure(ctx context.Context, s *Scenario, server string) (_ map[string]map[string]float64, err error) {
	if b.o.Local && s.together {
		restore, err2 := b.shareProcessors()
		if restore != nil {
			defer func() { err = errors.Join(err, restore()) }()
		}
		if err2 != nil {
			return nil, err2
		}
	}
	if s.kind == kindCrowd && server == ServerCentrifugo {
		return b.crowdAtCentrifugo(ctx, s)
	}
	switch s.kind {
	case kindIngest:
		return b.ingest(ctx, s)
	case kindState:
		return b.state(ctx, s, server)
	case kindMemory:
		return b.memory(ctx, s, server)
	case kindLists:
		return b.listCosts(ctx, s, server)
	case kindListsAndWrites:
		return b.listsBesideWrites(ctx, s, server)
	case kindWake:
		return b.wake(ctx, s, server)
	case kindNight:
		return b.night(ctx, s)
	case kindMembers:
		return b.members(ctx, s)
	case kindPeer:
		return b.peer(ctx, s, server)
	case kindReplicated:
		return b.replicated(ctx, s, server)
	case kindFleet:
		return b.fleet(ctx, s, server)
	case kindCrowd:
		switch {
		case s.dayRecords > 0:
			return b.replays(ctx, s, server)
		case s.asks != asksKey:
			return b.mixed(ctx, s, server)
		case s.slowLists:
			return b.slowLists(ctx, s, server)
		}
		return b.handshakes(ctx, s, server)
	case kindPresence:
		return b.presence(ctx, s)
	}
	sys, err := b.start(ctx, s, server)
	if err != nil {
		return nil, err
	}
	defer sys.close()
	load, err := newLoad(b.o.Threads)
	if err != nil {
		return nil, err
	}
	defer func() { _ = load.Close() }()
	m := &measurement{b: b, s: s, server: server, sys: sys, load: load}
	switch s.kind {
	case kindLatency:
		return m.latency(ctx)
	case kindFilter:
		return m.filters(ctx)
	}
	var values map[string]float64
	switch s.kind {
	case kindIdle:
		values, err = m.idle(ctx)
	case kindStorm:
		values, err = m.storm(ctx)
	case kindDead:
		values, err = m.dead(ctx)
	case kindEdges:
		values, err = m.edges(ctx)
	default:
		values, err = m.steady(ctx)
	}
	if died := sys.died(); died != nil {
		return nil, errors.Join(died, err)
	}
	return map[string]map[string]float64{server: values}, err
}

func (b *bench) start(ctx context.Context, s *Scenario, server string) (system, error) {
	keys := b.keysOf(s)
	switch {
	case server == ServerFloor:
		return b.startFloor(keys)
	case server == ServerCentrifugo:
		return b.newContender(ctx, s, server, walls{})
	case b.o.Local:
		w, err := b.wallsOf(server)
		if err != nil {
			return nil, err
		}
		w.quotes = s.quotes
		return b.startTidewire(ctx, keys, w)
	default:
		return b.joinTidewire(ctx, keys)
	}
}

// measurement is a scenario that runs on one server.
type measurement struct {
	b      *bench
	s      *Scenario
	server string
	sys    system
	load   *Load
	sent   uint64 // number of messages since the clients connected
	n      int    // number of clients that read
}

// mark has the state at the start of a window.
type mark struct {
	at    time.Time
	use   usage
	known bool
	sent  uint64
	count counters
	cores coreMeter
}

// window returns the length of a window. The scenario filter has one for each kind of filter.
func (m *measurement) window() time.Duration {
	if m.s.kind == kindFilter {
		return m.b.o.Duration / 2
	}
	return m.b.o.Duration
}

// begin starts a window.
func (m *measurement) begin() (mark, error) {
	use, known, err := m.sys.usage()
	if t, ok := m.sys.(*tidewire); ok && t.cluster != nil && m.s.kind != kindIdle {
		m.b.prof.start(m.b, m.s.Name+strings.TrimPrefix(m.server, ServerTidewire), t.cluster.List[0].Admin, m.window())
	}
	w := m.load.collect()
	return mark{time.Now(), use, known, m.sent, w.count, m.b.meterCores()}, err
}

// end ends a window, and returns what was delivered and how much that cost.
func (m *measurement) end(from mark) (map[string]float64, *window, error) {
	w := m.load.collect()
	took := time.Since(from.at)
	use, known, err := m.sys.usage()
	if err != nil {
		return nil, nil, err
	}
	c := w.count.sub(from.count)
	if c.messages == 0 {
		return nil, nil, errNothing
	}
	v := map[string]float64{
		"rate":   float64(c.messages) / took.Seconds(),
		"closed": float64(c.closed), "load_us": micros(w.cpu) / float64(c.messages), "per_read": float64(c.messages) / float64(max(1, c.reads)),
		"load_busy": 100 * (w.cpu + w.wait).Seconds() / (took.Seconds() * float64(m.b.o.Threads)),
	}
	if m.s.quotes {
		v["bytes"] = float64(c.bytes) / float64(c.messages)
	}
	if server, rest, known := from.cores.elapsed(); known {
		v["busy_server"] = server.percent()
		if !slices.Equal(m.b.o.ServerCPUs, m.b.o.LoadCPUs) {
			v["busy_rest"] = rest.percent()
		}
	}
	if known && from.known {
		cpu := use.cpu - from.use.cpu
		v["cpu_us"] = micros(cpu) / float64(c.messages)
		v["cores"] = cpu.Seconds() / took.Seconds()
		v["rss_mb"] = float64(use.rss) / 1e6
		if m.s.kind == kindEdges {
			v["written_mb_s"] = float64(use.written-from.use.written) / 1e6 / took.Seconds()
		}
		if p := use.pauses.since(from.use.pauses); len(p) > 0 {
			v["gc_pauses"], v["gc_p999_ms"], v["gc_max_ms"] = p[len(p)-1].count, millisAtMost(p, 0.999), millisAtMost(p, 1)
		}
	}
	// A saturated server has long queues, so its latencies say nothing.
	if m.s.kind != kindSaturated {
		latencies(v, "", &w.groups[0])
		from.cores.note(v, "")
	}
	if neg := w.groups[0].neg; neg > 0 {
		m.b.problem("%s: %d messages arrived before the time at which they were made: the clocks of the machines differ, and latencies are wrong by that difference", m.s.Name, neg)
	}
	m.b.prof.wait()
	return v, w, nil
}

// errNothing means that no message arrived in a window. The machine stood still, or the server does
// not work.
var errNothing = errors.New("nothing was delivered")

func latencies(v map[string]float64, prefix string, h *histogram) {
	v[prefix+"p50_ms"], v[prefix+"p99_ms"] = millis(h.quantile(0.5)), millis(h.quantile(0.99))
	if prefix == "" {
		v["p999_ms"], v["max_ms"] = millis(h.quantile(0.999)), millis(time.Duration(h.max))
	}
}

func millis(d time.Duration) float64 { return float64(d.Nanoseconds()) / 1e6 }
func micros(d time.Duration) float64 { return float64(d.Nanoseconds()) / 1e3 }

// openWait limits how long clients may take to connect and subscribe.
const openWait = 2 * time.Minute

func (m *measurement) open(ctx context.Context, clients []client) error {
	ctx, cancel := context.WithTimeoutCause(ctx, openWait, fmt.Errorf("they took longer than %v", openWait))
	defer cancel()
	m.n += len(clients)
	err := m.load.open(ctx, clients)
	if agreed := m.load.agreed(); agreed != "" {
		m.b.report.Settings["TLS of the clients"] = agreed
	}
	return err
}

const (
	// drainIdle is how long no message may arrive before the missing ones count as lost.
	// On a machine that stalls, an election may delay them for many seconds.
	drainIdle = time.Minute
	// drainWait limits how long the last messages may take. With 1,000 messages per second the
	// floor is late by most of a window, because it writes each message separately.
	drainWait = 2 * time.Minute
)

// drain waits until want messages have arrived, and adds the missing and repeated ones to v.
func (m *measurement) drain(ctx context.Context, v map[string]float64, want int64) error {
	return m.drainOf(ctx, v, want, func(c counters) int64 { return c.messages })
}

func (m *measurement) drainOf(ctx context.Context, v map[string]float64, want int64, have func(counters) int64) error {
	ctx, cancel := context.WithTimeout(ctx, drainWait)
	defer cancel()
	if err := m.sys.awaitSent(ctx); err != nil {
		return err
	}
	last, at := int64(-1), time.Now()
	err := m.load.until(ctx, func(c counters) (bool, string) {
		got := have(c)
		if got != last {
			last, at = got, time.Now()
		}
		return got-c.repeated >= want || time.Since(at) > drainIdle, fmt.Sprintf("%d of %d messages came", got, want)
	})
	if err != nil {
		return err
	}
	c := m.load.counters()
	// c.missing only includes messages after which others of the same key arrived. The difference
	// of the totals also includes missing ones at the end.
	v["missing"] = float64(max(c.missing, want-(have(c)-c.repeated)))
	v["repeated"] = float64(c.repeated)
	if c.foreign > 0 {
		m.b.problem("%s: another program wrote %d records to the topic, and the figures include them", m.s.Name, c.foreign)
	}
	return nil
}

// steady sends messages at a fixed rate, or as fast as possible.
func (m *measurement) steady(ctx context.Context) (map[string]float64, error) {
	n, keys := m.b.clientsOf(m.s), m.b.keysOf(m.s)
	clients := m.sys.clients(n)
	if t, ok := m.sys.(*tidewire); ok && m.s.all {
		keys = 1 // every client gets every message
		for i := range clients {
			clients[i].subject, clients[i].several = "/"+t.topic+"/*", true
		}
	}
	if err := m.open(ctx, clients); err != nil {
		return nil, err
	}
	if f, ok := m.sys.(*piped); ok && m.s.kind == kindSaturated {
		return m.flood(ctx, f)
	}
	flow := m.pace
	if m.s.kind == kindSaturated {
		flow = m.saturate
	}
	if err := flow(ctx, m.b.o.Warmup); err != nil {
		return nil, err
	}
	from, err := m.begin()
	if err != nil {
		return nil, err
	}
	if err := flow(ctx, m.b.o.Duration); err != nil {
		return nil, err
	}
	v, w, err := m.end(from)
	if err != nil {
		return nil, err
	}
	if m.s.forms != nil {
		m.keptUp(v, expected(m.sent, n, keys)-expected(from.sent, n, keys), w.count.messages-from.count.messages)
	}
	return v, m.drain(ctx, v, expected(m.sent, n, keys))
}

const (
	// busyLoad is the highest percentage of time in which the load may be busy. Above it, the load
	// itself causes part of the latency.
	busyLoad = 90
	// keptUpShare is the share of the messages sent in a window that must also arrive in it.
	keptUpShare = 0.97
)

// keptUp reports a problem if the load or the server was too slow for the messages in a window.
// With TLS the load needs much more time.
func (m *measurement) keptUp(v map[string]float64, sent, came int64) {
	if v["load_busy"] > busyLoad {
		m.b.problem("%s, %s: the load did not keep up: it was busy, or waited for a core, more than %d%% of the time. So it caused part of the latency, "+
			"and the server needed less CPU time, because it had to wake no clients", m.s.Name, m.server, busyLoad)
	}
	if float64(came) < keptUpShare*float64(sent) {
		m.b.problem("%s, %s: the load or the server did not keep up: only %.0f%% of a window's messages arrived within that window",
			m.s.Name, m.server, 100*float64(came)/float64(sent))
	}
}

// flood makes the floor write as much as the sockets accept. Its messages have no counts then, so
// none can be found missing.
func (m *measurement) flood(ctx context.Context, f *piped) (map[string]float64, error) {
	all := m.b.o.Warmup + m.b.o.Duration + time.Second
	if err := f.flood(all); err != nil {
		return nil, err
	}
	if err := mono.Sleep(ctx, m.b.o.Warmup); err != nil {
		return nil, err
	}
	from, err := m.begin()
	if err != nil {
		return nil, err
	}
	if err := mono.Sleep(ctx, m.b.o.Duration); err != nil {
		return nil, err
	}
	v, _, err := m.end(from)
	return v, err
}

// tickEvery is the time between two batches of messages. It is the same for all servers.
const tickEvery = time.Millisecond

// pace sends messages at the scenario's rate for some time.
func (m *measurement) pace(ctx context.Context, d time.Duration) error {
	return m.paceAt(ctx, m.b.rateOf(m.s), d)
}

// paceAt is pace with a rate, in messages a second.
func (m *measurement) paceAt(ctx context.Context, rate float64, d time.Duration) error {
	began, first := time.Now(), m.sent
	tick := time.NewTicker(tickEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
		}
		gone := time.Since(began)
		if due := int(min(gone, d).Seconds()*rate) - int(m.sent-first); due > 0 {
			if err := m.send(due); err != nil {
				return err
			}
		}
		if gone >= d {
			return nil
		}
	}
}

func (m *measurement) send(n int) error {
	if err := m.sys.died(); err != nil {
		return err
	}
	m.sent += uint64(n)
	return m.sys.send(n)
}

const (
	// outstanding is how many messages a client may be behind in the saturated scenario.
	outstanding = 512
	// burst is how many messages are sent at once in that scenario.
	burst = 128
)

// saturate sends messages as fast as the clients read them, for some time.
func (m *measurement) saturate(ctx context.Context, d time.Duration) error {
	end := time.Now().Add(d)
	tick := time.NewTicker(tickEvery)
	defer tick.Stop()
	// Closed clients do not get their messages. So if no message arrives for a second, stop waiting
	// for the missing ones.
	var forgiven, last int64
	moved := time.Now()
	for time.Now().Before(end) {
		c := m.load.counters()
		if c.messages != last {
			last, moved = c.messages, time.Now()
		}
		behind := int64(m.sent)*int64(m.n) - c.messages - forgiven
		if behind > 0 && time.Since(moved) > time.Second {
			forgiven += behind
			behind = 0
		}
		if behind/int64(m.n) <= outstanding-burst {
			if err := m.send(burst); err != nil {
				return err
			}
			continue
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
		}
	}
	return nil
}
