package node

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/wsedge/protocol/native"
)

// A storm of states has three voters and an edge node, one compacted topic with a mapping, and clients
// that hold its state and move between the nodes. Besides restarts, cuts and compaction it has six
// kinds of trouble: see stateKinds. Of each 16 seeds six have one kind, three all, and the others some.
// In every third seed a user publishes more than a share of the disk, so the files lack records.
//
// Later writes hide errors. So a model judges each client's map at every live, after every GET /state,
// and four times a second while it is live. floorOn says how new it must be. At the end it must be exact.
func TestStormOfStates(t *testing.T) {
	simnet.Seeds(t, 7, func(t *testing.T, seed uint64) { newStateStorm(t, seed).run() })
}

const (
	stateStormTime = 40 * time.Second
	// keepsDeletions is the topic's delete.retention.ms.
	keepsDeletions = 10 * time.Second
	// deliveryTime is how long a record may take from a healthy node's ledger to its client.
	deliveryTime = time.Second
	// noticeTime is how long healthy nodes may take to notice a change that has no record.
	noticeTime = 5 * time.Second
	judgeEvery = 250 * time.Millisecond
	// smallDisk has room for about 7 of the greedy user's records, fewer than she has keys, and for all others.
	smallDisk, greedyBytes = 1 << 20, 64 << 10
)

type stateStorm struct {
	// Set once.
	*aCluster
	t        *testing.T
	fake     *kafkatest.FakeCluster
	kinds    stateKinds
	greedy   bool // a third of the records are one user's, and large
	producer *kafkatest.Producer
	addrs    []string
	began    time.Time

	// Of the goroutine that makes the faults.
	rng      *rand.Rand
	oldFiles [stormVoters][]string // copies of each voter's data directory
	lacking  [stormVoters + 1]lack // by node: what its next start leaves out

	mu       sync.Mutex
	model    shopModel
	clocks   [2]int64  // by how many milliseconds each producer's clock is ahead
	writing  int       // how many calls of write are under way
	batches  []offsets // places at which no batch goes on
	settings shopSettings
	changed  time.Time   // when the first node with these settings got ready; zero: none has yet
	running  []*shopNode // by node: the last that was started
	shoppers []*shopper
	healed   time.Time // when the last fault of the network ends
	calm     []floor   // what was true at each of the last looks, while all was well
	sure     floor     // what each client must have
	read     offsets   // the most that any ledger has had
	lines    []string
	leftOut  bool // a voter with a copy has read records for a list from Kafka

	breaches, resumes, gets int
}

// A shopNode is a node from one start to its end.
type shopNode struct {
	*Node
	name     string
	settings shopSettings
	lacks    lack
	missed   offsets // what the cluster had read when it started
	down     bool
}

// read returns how far the node's ledgers are.
func (n *shopNode) read() (read offsets) {
	if !n.down && n.isUp() {
		for _, p := range n.bridge.PartitionStatuses() {
			if p.Topic == "orders" {
				read[p.Partition] = int64(p.Next)
			}
		}
	}
	return read
}

func newStateStorm(t *testing.T, seed uint64) *stateStorm {
	s := &stateStorm{t: t, fake: kafkatest.Fake(t), kinds: allStateKinds, greedy: seed%3 == 0, rng: rand.New(rand.NewPCG(seed, 2)), began: time.Now()}
	if k := (seed - 1) % 16; k < 6 {
		s.kinds = 1 << k
	} else if k > 8 {
		s.kinds = 1 + stateKinds(s.rng.Uint64N(uint64(allStateKinds)))
	}
	k := &aKafka{brokers: s.fake.Brokers()}
	k.create(t, "orders", shopPartitions, map[string]string{
		"cleanup.policy": "compact,delete", "delete.retention.ms": fmt.Sprint(keepsDeletions.Milliseconds()),
	})
	s.producer, s.model.keys = kafkatest.NewManualProducer(t, k.brokers), map[string]*[shopPartitions][]*sale{}
	for range 8 {
		s.write(s.rng, 10, false)
	}
	groups, cached := []int{1, 2, 2}[s.rng.IntN(3)], []time.Duration{time.Second, time.Hour}[s.rng.IntN(2)]
	s.note("%d Raft groups; records are cached for %v", groups, cached)
	s.aCluster = startCluster(t, k, stormVoters, "orders", func(cfg *config.Config) {
		cfg.Groups, cfg.CacheBytes, cfg.CacheTTL = groups, 16<<20, cached
		if s.greedy {
			cfg.StateDiskBytes = smallDisk
		}
		withEdges(cfg)
		s.configure(cfg)
		lacksNothing.apply(t, cfg)
	})
	s.addEdge("e1")
	s.sure.read = s.model.ends
	for _, a := range s.nodes {
		s.addrs, s.running = append(s.addrs, a.cfg.Listen), append(s.running, &shopNode{Node: a.node, name: string(a.cfg.NodeID)})
	}
	views := []view{
		{subject: "/orders/*"}, {subject: "/mine/*"}, {subject: "/orders/*", open: true}, {subject: "/mine/1/*"},
		{subject: "/orders/1/*"}, {subject: "/mine/2/*", open: true}, {subject: "/orders/0/1"}, {subject: "/mine/0/0/2"},
	}
	for i, v := range slices.Concat(views[:4], views, views[:4]) {
		c := &shopper{s: s, view: v, rng: rand.New(rand.NewPCG(seed, uint64(10+i))), home: -1}
		if i < 4 {
			c.home = (i + int(seed%4)) % len(s.nodes)
		}
		s.shoppers = append(s.shoppers, c)
	}
	return s
}

func (s *stateStorm) configure(cfg *config.Config) {
	field := map[bool]string{false: "customer", true: "shop"}[s.settings.byShop]
	m, err := bridge.ParseMapping("mine+state=orders:${value." + field + "}/${key}")
	if err != nil {
		s.t.Fatal(err)
	}
	if cfg.Mappings, cfg.Formats = []*bridge.Mapping{m}, nil; s.settings.text {
		cfg.Formats = map[string]native.Format{"orders": native.FormatText, "mine": native.FormatText}
	}
}

func (s *stateStorm) run() {
	var all, busy sync.WaitGroup
	ctx, end := context.WithCancel(context.Background())
	working, rest := context.WithCancel(ctx)
	defer func() { end(); rest(); busy.Wait(); all.Wait(); s.report() }()
	for _, c := range s.shoppers {
		all.Go(func() { c.run(ctx) })
	}
	all.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(judgeEvery) {
			s.look()
		}
	})
	rng := rand.New(rand.NewPCG(s.rng.Uint64(), 3))
	busy.Go(func() {
		for ; working.Err() == nil; time.Sleep(time.Duration(1+rng.IntN(800)) * time.Millisecond) {
			s.write(rng, 1+rng.IntN(4), false)
			s.cutSome(rng)
		}
	})
	s.makeFaults()
	rest()
	busy.Wait()
	// Those that were connected must be right without help, and then all again when they have resumed.
	for range 2 {
		eventually(s.t, "all clients to be live and sure of everything", func() bool {
			time.Sleep(judgeEvery)
			s.mu.Lock()
			defer s.mu.Unlock()
			return s.sure == floor{s.model.ends, s.model.starts} && !slices.ContainsFunc(s.shoppers, func(c *shopper) bool { return !c.live })
		})
		s.mu.Lock()
		for _, c := range s.shoppers {
			c.mixed = false
			c.judge("at the end", s.sure)
			c.cut()
		}
		s.mu.Unlock()
	}
}

func (s *stateStorm) report() {
	lives := 0
	for _, c := range s.shoppers {
		lives += c.lives
		if s.t.Failed() && s.breaches == 0 {
			c.tell("")
		}
	}
	// A node that always gave the whole state would be right too.
	if s.kinds == twoPartitioners && s.resumes < lives/10 {
		s.t.Error("too few clients could resume")
	}
	if s.greedy && !s.leftOut {
		s.t.Error("the user's share was never full")
	}
	if s.t.Failed() || testing.Verbose() {
		s.t.Logf("%d breaches in %d lives, %d resumes and %d GETs; records up to %v\n%s", s.breaches, lives, s.resumes, s.gets, s.model.ends, strings.Join(s.lines, "\n"))
	}
}

// write writes n records at one time. The keys with high numbers change seldom.
func (s *stateStorm) write(rng *rand.Rand, n int, deletions bool) {
	var records []*kafkatest.Record
	s.mu.Lock()
	if s.writing++; s.writing == 1 {
		s.batches = append(s.batches, s.model.ends)
	}
	for range n {
		r := &sale{key: fmt.Sprintf("%d/%d", rng.IntN(3), rng.IntN(1+rng.IntN(12))), customer: rng.IntN(3), shop: rng.IntN(3)}
		r.deleted, r.open = deletions || rng.IntN(4) == 0, rng.IntN(3) > 0
		producer := rng.IntN(2)
		if s.kinds&twoPartitioners == 0 {
			producer = 0
		}
		r.partition, r.time = partitioners[producer](r.key), time.Now().UnixMilli()+s.clocks[producer]
		s.model.add(r)
		record := &kafkatest.Record{Topic: "orders", Partition: int32(r.partition), Key: []byte(r.key), Timestamp: time.UnixMilli(r.time)}
		if s.greedy && rng.IntN(3) == 0 {
			record.Headers = []kgo.RecordHeader{{Key: bridge.HeaderUser, Value: []byte("eve")}, {Key: "photo", Value: bytes.Repeat([]byte("x"), greedyBytes)}}
		}
		if records = append(records, record); !r.deleted {
			record.Value = []byte(r.value)
		}
	}
	// The producer keeps the order of these calls, so the model knows the offsets.
	var written sync.WaitGroup
	for _, r := range records {
		written.Add(1)
		s.producer.Client.Produce(context.Background(), r, func(_ *kafkatest.Record, err error) {
			defer written.Done()
			if err != nil {
				s.t.Error(err)
			}
		})
	}
	s.mu.Unlock()
	written.Wait()
	s.mu.Lock()
	s.writing--
	s.mu.Unlock()
}

func (s *stateStorm) cutSome(rng *rand.Rand) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.shoppers {
		if c.home < 0 && rng.IntN(6) == 0 {
			c.cut()
		}
	}
}

// floorOn returns what a state from a node must have: what its ledgers have now, what the cluster had
// when the node started, and what every client must have. A node that is cut off knows no more.
func (s *stateStorm) floorOn(n *shopNode) floor {
	return floor{s.sure.read.max(n.missed).max(n.read()), s.sure.starts}
}

// mayBeUnaware reports whether a node may not know yet that other nodes have newer settings.
func (s *stateStorm) mayBeUnaware(n *shopNode) bool {
	return n.settings != s.settings && (s.changed.IsZero() || time.Since(s.changed) < noticeTime)
}

// look raises what each client must have, if all has been well for long enough, and judges those that
// are live.
func (s *stateStorm) look() {
	s.mu.Lock()
	defer s.mu.Unlock()
	well, least := time.Now().After(s.healed), s.model.ends
	for _, n := range s.running {
		read := n.read()
		if n.lacks == lacksTopic { // it does not say how far it is, and gives no client a record
			read = s.read
		}
		well, least, s.read = well && !n.down && n.notReady() == nil, least.min(read), s.read.max(read)
		s.lookAtCopy(n)
	}
	if !well || len(s.calm) > 0 && least.max(s.calm[len(s.calm)-1].read) != least {
		s.calm = nil
	}
	if well {
		s.calm = append(s.calm, floor{s.model.ends, s.model.starts})
	}
	if i := len(s.calm) - 2 - int(deliveryTime/judgeEvery); i >= 0 {
		s.sure.read = s.calm[i].read
	}
	if i := len(s.calm) - 1 - int(noticeTime/judgeEvery); i >= 0 {
		s.sure.starts = s.calm[i].starts
	}
	for _, c := range s.shoppers {
		if c.live {
			c.judge("while live", floor{c.floor.read.max(s.sure.read), s.sure.starts})
		}
	}
}

// lookAtCopy checks that the greedy user does not cost a voter its copy.
func (s *stateStorm) lookAtCopy(n *shopNode) {
	if !s.greedy || n.down || !n.isUp() || n.bridge.StateDisk() == 0 {
		return
	}
	for _, t := range n.bridge.StateTopics() {
		if strings.Contains(t.NoCopy, "a larger disk") && !s.t.Failed() {
			s.t.Errorf("%s%s has no copy: %s", s.stamp(), n.name, t.NoCopy)
		}
	}
	_, fetched := n.bridge.StatesServed()
	s.leftOut = s.leftOut || fetched > 0
}

func (s *stateStorm) stamp() string { return fmt.Sprintf("%7.3f ", time.Since(s.began).Seconds()) }

func (s *stateStorm) note(format string, args ...any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lines = append(s.lines, s.stamp()+fmt.Sprintf(format, args...))
}
