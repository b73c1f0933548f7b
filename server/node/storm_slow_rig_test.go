package node

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/auth"
)

const (
	// maxLiveAge is the promise of I11.
	maxLiveAge = 15 * time.Second
	rigTickets = 24
)

// A readerRig has three voters, an edge node, a topic of tickets and its readers. It checks the age of each live list
// four times a second. Readers need a membership for the mappings of team 1, and their tokens allow the rest.
type readerRig struct {
	// Set once.
	*aCluster
	producer *kafkatest.Producer
	addrs    []string
	began    time.Time
	running  sync.WaitGroup

	mu      sync.Mutex
	model   ticketModel
	readers []*slowReader
	counts  map[string]int
	lines   []string
	healed  time.Time // when an isolated node has caught up with its cluster
}

func newReaderRig(t *testing.T, cacheTTL, isolationGrace time.Duration) *readerRig {
	k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
	k.create(t, "tickets", deskPartitions, compacted)
	k.create(t, "members", deskPartitions, compacted)
	g := &readerRig{producer: kafkatest.NewManualProducer(t, k.brokers), began: time.Now(), counts: map[string]int{}}
	g.model.byKey = map[string][]*ticketVersion{}
	rng := rand.New(rand.NewPCG(1, 1))
	g.write(rng, rng.Perm(rigTickets)...)
	g.aCluster = presenceCluster(t, k, stormVoters, func(cfg *config.Config) {
		cfg.Groups, cfg.CacheBytes, cfg.CacheTTL, cfg.IsolationGrace = 1, 16<<20, cacheTTL, isolationGrace
		configureTickets(t, cfg)
	})
	g.addEdge("e1")
	for _, a := range g.nodes {
		g.addrs = append(g.addrs, a.cfg.Listen)
	}
	g.running.Go(func() {
		for mono.Sleep(t.Context(), judgeEvery) == nil {
			g.checkAges()
		}
	})
	t.Cleanup(func() {
		g.running.Wait()
		t.Logf("%s%v\n%s", g.stamp(), g.counts, strings.Join(g.lines, "\n"))
	})
	return g
}

func configureTickets(t *testing.T, cfg *config.Config) {
	withTokens(cfg)
	withEdges(cfg)
	cfg.Compression = wsedge.CompressAll
	cfg.Topics, _ = cfg.Topics.With("tickets")
	cfg.Topics, _ = cfg.Topics.With("members")
	var rules []*auth.Rule
	for _, text := range []string{"queue+state=tickets:${team}/${key}", "ranked+state=tickets:${team}/${priority[desc]}/${key}"} {
		mapping, err := bridge.ParseMapping(text)
		if err != nil {
			t.Fatal(err)
		}
		name, _, _ := strings.Cut(text, "+")
		rule, err := auth.ParseRule("/" + name + "/{team}/* if /members/${sub}/{team}")
		if err != nil {
			t.Fatal(err)
		}
		cfg.Mappings, rules = append(cfg.Mappings, mapping), append(rules, rule)
	}
	cfg.Auth.Rules = auth.NewRules(rules, nil)
}

// addReader connects a reader to the next node, on a fast link. Nothing may be written until it is live.
func (g *readerRig) addReader(r *slowReader, views ...ticketView) {
	g.mu.Lock()
	r.rig, r.name, r.node = g, fmt.Sprint("reader", len(g.readers)), len(g.readers)%len(g.addrs)
	r.link.Set(fastRate, 0)
	for _, v := range views {
		r.subs = append(r.subs, &slowSub{ticketView: v, got: g.model.ends()})
	}
	g.readers = append(g.readers, r)
	g.mu.Unlock()
	g.producer.Produce(row("members", r.name+"/1", "{}"))
	g.running.Go(func() { r.run(g.t.Context()) })
}

// write changes tickets. Each value has about a kilobyte, so that few records fill a link.
func (g *readerRig) write(rng *rand.Rand, tickets ...int) {
	var records []*kafkatest.Record
	var versions []*ticketVersion
	g.mu.Lock()
	for _, ticket := range tickets {
		v := &ticketVersion{
			key: fmt.Sprintf("%02d", ticket), team: 1 + ticket%2, priority: pick(rng, []int{9, 12, 99}),
			isOpen: rng.IntN(2) == 0, isDeleted: rng.IntN(10) == 0,
		}
		if rng.IntN(8) == 0 {
			v.team = 3 - v.team
		}
		r := row("tickets", v.key, "")
		v.partition = r.Partition
		g.model.add(v)
		if !v.isDeleted {
			text := make([]byte, 900)
			for i := range text {
				text[i] = 'a' + byte(rng.IntN(26))
			}
			r.Value = fmt.Appendf(nil, `{"n":%d,"team":%d,"priority":%d,"open":%t,"text":"%s"}`, v.id, v.team, v.priority, v.isOpen, text)
		}
		records, versions = append(records, r), append(versions, v)
	}
	g.mu.Unlock()
	g.producer.Produce(records...)
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, v := range versions {
		v.ackedAt = time.Now()
	}
}

// repeat calls step about once a second, until stop is called.
func (g *readerRig) repeat(rng *rand.Rand, step func(*rand.Rand)) (stop func()) {
	ctx, cancel := context.WithCancel(g.t.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		for mono.Sleep(ctx, time.Duration(rng.IntN(1800))*time.Millisecond) == nil {
			step(rng)
		}
	})
	return func() {
		cancel()
		wg.Wait()
	}
}

// loseKafka cuts nodes off from Kafka. The producer still reaches it.
func (g *readerRig) loseKafka(d time.Duration, nodes ...*aNode) {
	for _, a := range nodes {
		g.note("%s cannot reach Kafka for %v", a.cfg.NodeID, d)
		g.net.Hold(string(a.cfg.NodeID), "broker1", d)
		g.net.Hold("broker1", string(a.cfg.NodeID), d)
	}
}

func (g *readerRig) checkAges() {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, r := range g.readers {
		now := time.Now()
		// A client cannot notice a delay before it has a deadline, which is a limit of I11. Its lists must then have been
		// current when the node sent what the client is waiting for.
		sentAt, hasBacklog := r.link.Progress()
		if hasBacklog && !r.beats.isBusy() {
			now = sentAt
		}
		if r.beats.isLate() {
			g.counts["late"]++
		}
		for _, sub := range r.subs {
			if sub.isPlain || sub.subject == presenceList || !r.isLive(sub) {
				continue
			}
			g.counts["live"]++
			missing := g.model.missingChange(sub.ticketView, sub.shown, now.Add(-maxLiveAge-sub.conflate))
			if missing != "" {
				r.fail("%+v is live, but %s", sub.ticketView, missing)
			}
		}
	}
}

// awaitCurrent waits until all subscriptions are live and have exactly what Kafka has.
func (g *readerRig) awaitCurrent(within time.Duration) {
	for end := time.Now().Add(within); ; {
		time.Sleep(time.Second)
		present := map[string]int{}
		for _, r := range kafkatest.ReadCommitted(g.t, g.kafka.brokers, "presence") {
			present["/presence/"+string(r.Key)] = 0
			if r.Value == nil {
				delete(present, "/presence/"+string(r.Key))
			}
		}
		g.mu.Lock()
		r, wrong := g.firstDifference(present)
		if r != nil && time.Now().After(end) {
			r.fail("after %v, %s", within, wrong)
		}
		g.mu.Unlock()
		if r == nil || g.t.Failed() {
			return
		}
	}
}

func (g *readerRig) firstDifference(present map[string]int) (*slowReader, string) {
	for _, r := range g.readers {
		_, isPresent := present[r.heldKey]
		if r.holds && !(r.isHeld && isPresent) {
			return r, "its key is not held"
		}
		for _, sub := range r.subs {
			wrong := ""
			switch {
			case !r.isLive(sub):
				wrong = "it is not live"
			case sub.isPlain:
				if sub.got != g.model.ends() {
					wrong = fmt.Sprintf("it has %v records of %v", sub.got, g.model.ends())
				}
			case sub.subject == presenceList:
				if !maps.Equal(sub.shown, present) {
					wrong = fmt.Sprintf("it has %v, want %v", sub.shown, present)
				}
			default:
				wrong = g.model.missingChange(sub.ticketView, sub.shown, time.Now())
			}
			if wrong != "" {
				return r, fmt.Sprintf("%+v: %s", sub.ticketView, wrong)
			}
		}
	}
	return nil, ""
}

func (g *readerRig) count(what string) int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.counts[what]
}

func (g *readerRig) stamp() string { return fmt.Sprintf("%7.3f ", time.Since(g.began).Seconds()) }

func (g *readerRig) note(format string, args ...any) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.lines = append(g.lines, g.stamp()+fmt.Sprintf(format, args...))
}
