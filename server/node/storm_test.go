package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/verify"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/wsedge/protocol/native"
)

// A storm is a cluster with its Kafka and its clients in virtual time, and faults that a seed
// chooses (storm_faults_test.go). Package verify judges whether the clients got what they were
// promised.
//
// A seed chooses the faults and the records. But goroutines run in another order each time, and some
// faults depend on the cluster's state. So run a seed that failed several times. A bug that a seed
// finds gets a test of its own.
//
// With an odd seed the cache is short, so resumes come from Kafka, and crowds replay an archive (storm_replays_test.go).
//
// `make storm SEEDS=1-1000` runs other seeds than these.
func TestStorm(t *testing.T) {
	simnet.Seeds(t, 3, func(t *testing.T, seed uint64) { newStorm(t, seed, seed%2 == 1).run() })
}

const (
	stormTime       = 20 * time.Second
	stormBrokers    = 3
	stormTopic      = "t"
	stormPartitions = 4   // at first
	stormState      = "c" // a compacted topic, whose state clients hold
	// stormRecoveryTimeout is the time after the last fault within which the last record must arrive.
	stormRecoveryTimeout = 15 * time.Second
)

type storm struct {
	*aCluster
	t      *testing.T
	fake   *kafkatest.FakeCluster
	driver *verify.Driver
	rng    *rand.Rand
	faults []func(*storm)
	lines  []string // the faults, and when they happened

	partitions int  // of the topic
	recreated  bool // the topic
	emptied    bool // all disks were lost
	loses      bool // disks and records may be lost
	fourth     fourthVoter
	stopping   []chan struct{} // by node: closed when it has stopped; nil: it was not told to stop
	copies     []string        // of the disks of all voters
	revoked    []bridge.Token  // the revocations that the cluster has confirmed
	registry   stormRegistry
	streams    []*watcher   // for streams that package verify does not check; none if records may be lost
	sdks       []*watcher   // the same, over Centrifugo's protocol
	decoded    *watcher     // the same, for stormSchemas
	crowd      *replayCrowd // nil: there is none
}

const stormVoters = 3

func newStorm(t *testing.T, seed uint64, hasCrowds bool) *storm {
	mapping, err := bridge.ParseMapping("made=" + stormTopic + ":all/${key}")
	if err != nil {
		t.Fatal(err)
	}
	fake := kafkatest.Fake(t, kfake.NumBrokers(stormBrokers), kfake.SeedTopics(stormPartitions, stormTopic), kfake.SeedTopics(1, stormSchemas))
	s := &storm{t: t, fake: fake, faults: stormFaults, partitions: stormPartitions, rng: rand.New(rand.NewPCG(seed, 1))}
	s.registry.from = map[int]time.Time{}
	registry := serveRegistry(t, &s.registry)
	k := &aKafka{brokers: fake.Brokers()}
	k.create(t, stormState, 2, map[string]string{"cleanup.policy": "compact"})
	topics := stormTopic + "," + stormState + "," + stormSchemas
	if hasCrowds {
		k.create(t, archiveTopic, 1, nil)
		topics += "," + archiveTopic
	}
	s.aCluster = startCluster(t, k, stormVoters, topics, func(cfg *config.Config) {
		cfg.Groups, cfg.CacheBytes = 4, 16<<20
		if hasCrowds {
			cfg.CacheTTL = crowdCacheTTL
		}
		cfg.PublishTopics, _ = kafkaio.ParseSelectors(stormTopic)
		cfg.Mappings, cfg.Centrifuge = []*bridge.Mapping{mapping}, true
		cfg.Registry, cfg.Formats = registry, map[string]native.Format{stormSchemas: native.FormatSchema}
		withEdges(cfg)
	})
	if seed%2 == 0 {
		s.addEdge("e1")
	}
	s.stopping = make([]chan struct{}, len(s.nodes))
	o := verify.Options{
		Brokers: fake.Brokers(), Kafka: []kgo.Opt{kgo.Dialer(simnet.DialContext)}, Dial: simnet.DialContext,
		Topics: []string{stormTopic}, State: stormState, Duration: stormTime, Settle: 2 * time.Minute, Seed: seed, CutEvery: time.Second,
		Rate: 60, TxnRate: 20, PublishRate: 20, Publishers: 3, KeySubs: 2, Roamers: 3, SlowSubs: 1, Histories: 1,
		ReuseMids: true, RunID: fmt.Sprint("seed", seed),
	}
	s.loses = seed%3 != 0
	// The embedded Kafka removes markers of aborted transactions when it compacts, but still lists
	// those transactions. Readers then drop committed records.
	o.StatePlain = s.loses
	for _, a := range s.nodes {
		o.Nodes = append(o.Nodes, a.cfg.Listen)
	}
	if hasCrowds {
		s.crowd = newReplayCrowd(t, fake, seed, o.Nodes)
		s.crowd.mayLose = s.loses
	}
	if s.driver, err = verify.New(o); err != nil {
		t.Fatal(err)
	}
	if !s.loses {
		next := func(i int) string { return o.Nodes[i%len(o.Nodes)] }
		s.streams = []*watcher{watchSSE(t, "/"+stormTopic+"/*", next), watch(t, "/made/*", 0, next)}
		s.sdks = []*watcher{watchSDK(t, "0:/"+stormTopic+"/*", next), watchSDK(t, "/"+stormTopic+"/k1", next)}
		s.decoded = watch(t, "/"+stormSchemas+"/*", 0, next)
	}
	return s
}

// run lets the clients work while faults happen, and then checks what they got.
func (s *storm) run() {
	var history verify.History
	ended := make(chan error, 1)
	go func() {
		var err error
		history, err = s.driver.Run(context.Background())
		ended <- err
	}()
	select {
	case <-s.driver.Loading():
	case err := <-ended:
		s.t.Fatal(err)
	}
	finishCrowd := func() {}
	if s.crowd != nil {
		finishCrowd = s.crowd.start()
	}
	over, written := make(chan struct{}), make(chan struct{})
	go func() { s.writeSchemas(over); close(written) }()
	for n, end := 1, time.Now().Add(stormTime); time.Now().Before(end); n++ {
		if s.pause(1500 * time.Millisecond); n%4 == 0 {
			s.compact()
		}
		s.restartExited()
		s.fault()
	}
	s.mend()
	close(over)
	calm := s.driver.Now()
	for s.nonvotersMayExit && len(ended) == 0 {
		time.Sleep(100 * time.Millisecond)
		s.restartExited()
	}
	if err := <-ended; err != nil || !history.Settled {
		s.t.Errorf("the clients did not get everything within two minutes: %v", err)
	}
	if late := s.driver.Now() - calm; late > stormRecoveryTimeout {
		s.t.Errorf("the last record came %v after the last fault: %s", late, latest(history))
	}
	s.judge(history)
	finishCrowd()
	s.finishMembers()
	<-written
	s.checkStreams()
	s.checkRevocations()
}

// latest returns the last record that a client got, and when it was published.
func latest(h verify.History) (out string) {
	last := time.Duration(0)
	for _, sub := range h.Subscribers {
		for _, e := range sub.Events {
			if e.Kind == verify.Msg && e.Time > last {
				last, out = e.Time, fmt.Sprintf("%s to %s at %v", e.ID, sub.Name, e.Time)
			}
		}
	}
	for _, p := range h.Publishes {
		if strings.HasPrefix(out, p.ID+" ") {
			out += fmt.Sprintf(", published by %+v", p.Attempts)
		}
	}
	return out
}

func (s *storm) checkStreams() {
	for i, w := range s.streams {
		first := firstOfEach()
		all, n := expected(s.t, s.kafka, stormTopic, func(r kafkatest.Record) bool { return first(r) && (i == 0 || r.Key != nil) })
		compare(s.t, w, all, n)
	}
	for i, w := range s.sdks {
		first := firstOfEach()
		checkSDK(s.t, s.kafka, w, stormTopic, func(r kafkatest.Record) bool {
			return first(r) && (i == 0 && r.Partition == 0 || i == 1 && string(r.Key) == "k1")
		})
	}
	if s.decoded != nil {
		s.checkSchemas(s.decoded)
	}
}

// checkRevocations checks that every node knows the confirmed revocations.
func (s *storm) checkRevocations() {
	for _, a := range s.nodes {
		for _, token := range s.revoked {
			eventually(s.t, fmt.Sprintf("%s to know that %s is revoked", a.cfg.NodeID, token.Subject), func() bool {
				s.restartExited()
				return a.node.bridge.Revoked(token)
			})
		}
	}
}

func (s *storm) judge(h verify.History) {
	r := verify.Judge(h)
	for _, b := range r.Breaches[:min(len(r.Breaches), 12)] {
		s.t.Error(b)
	}
	for _, p := range h.Publishes {
		for _, a := range p.Attempts {
			retry := a.Code == "unavailable" || a.Code == "rate_limited" || a.Code == "bad_subject" && s.recreated
			// The library's repeats name their earlier attempts, whose records Kafka may have removed.
			untraceable := a.Code == "uncertain" && s.loses
			if a.Outcome == verify.Refused && !retry && !untraceable {
				s.t.Errorf("a publish to %s was refused for good at %v: %s %s", a.Node, a.Answered, a.Code, a.Message)
			}
		}
	}
	if s.t.Failed() || testing.Verbose() {
		s.t.Logf("%d records, %d delivered, %d resumes, %d of %d publishes acked\n%s",
			r.Records, r.Delivered, r.Resumes, r.Acked, r.Published, strings.Join(s.lines, "\n"))
	}
	if len(r.Breaches) > 0 {
		s.tell(h, r.Breaches[0].Subscriber)
		s.saveHistory(h)
	}
}

// saveHistory writes the history to a file that outlasts the test, because the next run of the seed may pass.
func (s *storm) saveHistory(h verify.History) {
	f, err := os.CreateTemp("", "tidewire-storm-*.json")
	if err == nil {
		err = errors.Join(json.NewEncoder(f).Encode(h), f.Close())
	}
	if err != nil {
		s.t.Errorf("save the history: %v", err)
		return
	}
	s.t.Logf("check this run again with: go run ./cmd/tidectl verify -judge %s", f.Name())
}

// tell logs what a subscriber got besides records.
func (s *storm) tell(h verify.History, subscriber string) {
	for _, sub := range slices.Concat(h.Subscribers, h.State.Subscribers) {
		last := map[int32]verify.Pos{}
		for _, e := range sub.Events {
			switch {
			case sub.Name != subscriber || e.Kind == verify.Live && !sub.State:
			case e.Kind == verify.Msg:
				last[e.Partition] = e.Pos
			default:
				s.t.Logf("%s at %v: %s %+v; before it %v", sub.Name, e.Time, e.Kind, e.Detail, last)
			}
		}
	}
}

func (s *storm) note(format string, args ...any) {
	s.lines = append(s.lines, fmt.Sprintf("%7.3f ", s.driver.Now().Seconds())+fmt.Sprintf(format, args...))
}

func (s *storm) pause(most time.Duration) { time.Sleep(s.upTo(most)) }

// upTo returns a duration below d, which the seed chooses.
func (s *storm) upTo(d time.Duration) time.Duration { return time.Duration(s.rng.Int64N(int64(d))) }
