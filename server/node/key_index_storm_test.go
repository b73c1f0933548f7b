package node

import (
	"fmt"
	"math/rand/v2"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/admin"
	"github.com/tidewire/tidewire/server/config"
)

// The index of n1 merges its files, that of n2 also evicts them, and n3 has none. The edge may follow any voter.
const indexedVoters, evictingVoter, scanningVoter, stormEdge = 2, 1, 2, 3

type replayStorm struct {
	*rooms
	t       *testing.T
	r       *rand.Rand
	c       *aCluster
	txn     *kafkatest.Producer
	vectors map[string][]string // These are the vectors that each subject has had.
	steps   []string
	isSlow  atomic.Bool // Kafka delays its fetches, so that a crowd's readers overlap.
}

// What clients get from whole nodes must not depend on the index of keys: a resume from any earlier vector gives the
// records, positions and gaps of a node that scans, and the pages before the newest vector give that node's records.
// A crowd of subscriptions gets the same, although its readers change between their own fetches and shared scans.
// TestStormOfSkips in package bridge has the faults that the embedded Kafka lacks.
func TestStormOfReplays(t *testing.T) {
	t.Parallel()
	simnet.Seeds(t, 2, func(t *testing.T, seed uint64) {
		fake := kafkatest.Fake(t, kfake.SleepOutOfOrder())
		s := &replayStorm{t: t, r: rand.New(rand.NewPCG(seed, 0)), vectors: map[string][]string{}}
		s.rooms = &rooms{aKafka: &aKafka{brokers: fake.Brokers()}, fake: fake, partitions: 2}
		fake.ControlKey(int16(kmsg.Fetch), func(kmsg.Request) (kmsg.Response, error, bool) {
			fake.KeepControl()
			if s.isSlow.Load() {
				fake.SleepControl(func() { time.Sleep(100 * time.Millisecond) })
			}
			return nil, nil, false
		})
		s.create(t, "t", 2, map[string]string{"cleanup.policy": "compact,delete"})
		s.newProducers()
		s.write()
		s.c = startCluster(t, s.aKafka, 3, "t", func(cfg *config.Config) {
			withEdges(cfg)
			withInbox(t, cfg)
			cfg.CacheTTL, cfg.Limits.Since, cfg.NoKeyIndex = 5*time.Second, 24*time.Hour, cfg.NodeID == "n3"
			cfg.KeyIndexFileEntries = 40
			if cfg.NodeID == "n2" {
				cfg.KeyIndexBytes = 8 << 10
			}
		})
		s.c.addEdge("e1")
		for i := 0; i < 12 && !t.Failed(); i++ {
			s.write()
			hasCrowd, since := i%6 == 5, time.Now().UnixMilli()
			if hasCrowd {
				s.writeLargeBatches()
			}
			s.c.waitIngested("t")
			s.c.waitEvicted("t", "inbox")
			s.breakSomething()
			s.c.waitIngested("t")
			time.Sleep(time.Minute) // The nodes keep their last fetches for some seconds, and fill their caches after a start.
			s.write()
			s.c.waitIngested("t")
			for _, subject := range []string{"/t/u1/0", "/t/u2/*", "/inbox/3"} {
				s.check(subject)
			}
			if hasCrowd {
				s.checkCrowd(since)
			}
		}
		if s.c.nodes[0].metric("tidewire_replay_indexed_bytes_total")+s.c.nodes[1].metric("tidewire_replay_indexed_bytes_total")+
			s.c.nodes[stormEdge].metric("tidewire_replay_indexed_bytes_total") == 0 {
			t.Error("no replay has used the index")
		}
		if t.Failed() {
			t.Log(strings.Join(s.steps, "; "))
		}
	})
}

// newProducers replaces the producers, which would otherwise not know added partitions.
func (s *replayStorm) newProducers() {
	s.producer = kafkatest.NewManualProducer(s.t, s.brokers, kgo.ProducerBatchCompression(kgo.NoCompression()))
	s.txn = kafkatest.NewTransactionalProducer(s.t, s.brokers, fmt.Sprint("txn", len(s.steps)), kgo.RecordPartitioner(kgo.ManualPartitioner()))
}

func (s *replayStorm) write() {
	for range 1 + s.r.IntN(8) {
		var batch []*kafkatest.Record
		for range 1 + s.r.IntN(20) {
			batch = append(batch, s.randomRecord())
		}
		[]func(...*kafkatest.Record){s.producer.Produce, s.producer.Produce, s.txn.Commit, s.txn.Abort}[s.r.IntN(4)](batch...)
		time.Sleep(time.Millisecond)
	}
}

func (s *replayStorm) randomRecord() *kafkatest.Record {
	key := fmt.Sprintf("u%d/%d", s.r.IntN(12), s.r.IntN(2))
	return s.record(key, fmt.Sprintf(`{"to":[%d,%d],"kind":%d}`, s.r.IntN(10), 10+s.r.IntN(3), s.r.IntN(3)))
}

// writeLargeBatches writes batches for which the own fetches of a few readers cost as much as a scan.
func (s *replayStorm) writeLargeBatches() {
	for range 20 {
		large := &kafkatest.Record{Topic: "t", Key: fmt.Append(nil, s.r.Int()), Timestamp: time.Now()}
		large.Partition = bridge.PartitionFor(large.Key, s.partitions)
		large.Value = fmt.Appendf(nil, `{"text":"%s"}`, strings.Repeat("x", 80_000))
		batch := []*kafkatest.Record{large}
		for range 24 {
			batch = append(batch, s.randomRecord())
		}
		s.producer.Produce(batch...)
		time.Sleep(time.Millisecond)
	}
}

func (s *replayStorm) breakSomething() {
	voter, kafka := s.r.IntN(indexedVoters), kafkatest.Admin(s.brokers)
	restart := func(change func()) func() error {
		return func() error {
			s.c.kill(voter)
			change()
			s.c.start(voter)
			s.c.waitReady()
			return nil
		}
	}
	faults := []struct {
		name string
		do   func() error
	}{
		{"a kill", restart(func() {})},
		{"a lost disk", restart(func() { s.c.emptyDisk(voter) })},
		{"damaged files", restart(func() {
			names, _ := filepath.Glob(filepath.Join(s.c.nodes[voter].cfg.DataDir, "key-index", "*.*"))
			for _, name := range names {
				_ = os.Truncate(name, s.r.Int64N(2000))
			}
		})},
		{"compaction", func() error {
			// The embedded Kafka still lists an aborted transaction whose marker it has removed. Every consumer would then
			// drop the producer's later transactions, so those get another producer id.
			s.fake.Compact()
			s.newProducers()
			return nil
		}},
		{"retention", func() error {
			ends, _ := kafka.End(s.t.Context(), "t")
			p := s.r.Int32N(s.partitions)
			return kafka.DeleteRecords(s.t.Context(), "t", p, ends[p])
		}},
		{"growth", func() error {
			s.partitions++
			defer s.newProducers()
			return kafka.AddPartitions(s.t.Context(), "t", int(s.partitions))
		}},
		{"a seek", func() error {
			return s.c.nodes[voter].change("/admin/seek", admin.KafkaChange{Topic: "t", To: time.Now().Add(-2 * time.Minute).Format(time.RFC3339Nano)})
		}},
	}
	fault := faults[s.r.IntN(len(faults))]
	s.steps = append(s.steps, fault.name)
	if err := fault.do(); err != nil {
		s.t.Fatalf("%s: %v", fault.name, err)
	}
}

// byPosition describes records without prev, which only the cache knows.
func byPosition(msgs []*frame) string {
	var lines []string
	for _, m := range byPartition(msgs) {
		lines = append(lines, fmt.Sprint(m.Subject, m.Pos, string(m.Data)))
	}
	return strings.Join(lines, " ")
}

func (s *replayStorm) check(subject string) {
	t, node := s.t, []int{0, 1, stormEdge}[s.r.IntN(3)]
	head, all := getHistory(t, s.c.addr(scanningVoter), url.Values{"subject": {subject}, "since": {"0"}})
	s.vectors[subject] = append(s.vectors[subject], head.Get("Tidewire-Vector"))
	for _, query := range []url.Values{{"since": {"0"}}, {"resume": {s.vectors[subject][s.r.IntN(len(s.vectors[subject]))]}}} {
		query.Set("subject", subject)
		wantHead, want := getHistory(t, s.c.addr(scanningVoter), query)
		gotHead, got := getHistory(t, s.c.addr(node), query)
		hasGap, hadGap := gotHead.Get("Tidewire-Since-Limited") != "", wantHead.Get("Tidewire-Since-Limited") != ""
		if byPosition(got) != byPosition(want) || hasGap != hadGap {
			t.Errorf("node %d, %v:\n got %s %v\nwant %s %v", node, query, byPosition(got), gotHead, byPosition(want), wantHead)
		}
	}
	if strings.HasSuffix(subject, "*") {
		return
	}
	limit := fmt.Sprint(1 + s.r.IntN(10))
	node = s.r.IntN(indexedVoters)
	head, got := getHistory(t, s.c.addr(node), url.Values{"subject": {subject}, "last": {limit}})
	for range 1000 {
		isEvicted := node == evictingVoter && head.Get("Tidewire-Last-Limited") == "no_index"
		if head.Get("Tidewire-More") != "true" && !isEvicted {
			break
		}
		node = (node + 1) % indexedVoters
		var page []*frame
		head, page = getHistory(t, s.c.addr(node), url.Values{"subject": {subject}, "limit": {limit}, "before": {head.Get("Tidewire-Before")}})
		got = slices.Concat(page, got)
	}
	if byPosition(got) != byPosition(all) {
		t.Errorf("the pages of %s:\n got %s %v\nwant %s", subject, byPosition(got), head, byPosition(all))
	}
}

// checkCrowd starts subscriptions on one node within a few round trips. Many have the same subject but another filter.
func (s *replayStorm) checkCrowd(since int64) {
	t, node := s.t, []int{0, 1, stormEdge}[s.r.IntN(3)]
	time.Sleep(10 * time.Second) // The node drops what it has fetched for the other checks.
	var checks []func()
	for range 32 {
		subject := []string{"/t/u%d/0", "/t/u%d/", "/t/u%d/*", "/t/u%d/*", "/inbox/%d", "/inbox/%d"}[s.r.IntN(6)]
		subject = fmt.Sprintf(subject, s.r.IntN(12))
		filter := []string{"kind=0", "kind=1", "kind>0", "kind<9"}[s.r.IntN(4)]
		_, want := getHistory(t, s.c.addr(scanningVoter), url.Values{"subject": {subject}, "since": {fmt.Sprint(since)}, "filter": {filter}, "limit": {"1000"}})
		k, delay := dial(t, s.c.addr(node)), time.Duration(s.r.IntN(120))*time.Millisecond
		defer k.c.CloseNow()
		checks = append(checks, func() {
			time.Sleep(delay)
			k.raw(fmt.Sprintf(`{"op":"sub","id":1,"subject":%q,"since":%d,"filter":%q}`, subject, since, filter))
			var got []*frame
			for f := k.next(); f.Op != "live" && f.Op != "error"; f = k.next() {
				if f.Op == "msg" {
					got = append(got, f)
				}
			}
			if byPosition(got) != byPosition(want) {
				t.Errorf("node %d, %s with %s in a crowd:\n got %s\nwant %s", node, subject, filter, byPosition(got), byPosition(want))
			}
		})
	}
	s.isSlow.Store(true)
	defer s.isSlow.Store(false)
	var crowd sync.WaitGroup
	for _, check := range checks {
		crowd.Go(check)
	}
	crowd.Wait()
}
