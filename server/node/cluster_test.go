package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/freeport"
	"github.com/tidewire/tidewire/internal/testutil/race"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/internal/wait"
	"github.com/tidewire/tidewire/kafkaio"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/replication"
	"github.com/tidewire/tidewire/server/config"
)

// This file starts whole clusters in this process, with the embedded Kafka or real ones. Each node
// is what one `tidewire` process would be.

// waitTime limits every wait for a condition. It is long because machines are shared. A wait ends
// as soon as its condition holds.
const waitTime = 60 * time.Second

// aKafka is a Kafka that a scenario runs against.
type aKafka struct {
	brokers  []string
	real     *kafkatest.Cluster // nil: the embedded one
	security kafkaio.Security
	// unknownSetting is left out when a topic is created, because this Kafka is too old for it.
	unknownSetting string
}

// eachKafka runs a scenario against the embedded Kafka and, unless -short is set, against real
// ones. TIDEWIRE_TEST_EMBEDDED=off skips the embedded Kafka: use it if another run has it, such as
// the one with the race detector.
func eachKafka(t *testing.T, f func(t *testing.T, k *aKafka)) {
	t.Run("fake", func(t *testing.T) {
		if os.Getenv("TIDEWIRE_TEST_EMBEDDED") == "off" {
			t.Skip("TIDEWIRE_TEST_EMBEDDED=off")
		}
		t.Parallel()
		simnet.Bubble(t, func(t *testing.T) { f(t, &aKafka{brokers: kafkatest.Fake(t).Brokers()}) })
	})
	eachReal(t, f)
}

// eachVersion runs a scenario for each version of Kafka, all at the same time: they mostly wait.
func eachVersion(t *testing.T, f func(t *testing.T, version string)) {
	kafkatest.EachVersion(t, func(t *testing.T, version string) {
		t.Parallel()
		f(t, version)
	})
}

// eachReal runs a scenario against the shared real Kafka of each version.
func eachReal(t *testing.T, f func(t *testing.T, k *aKafka)) {
	eachVersion(t, func(t *testing.T, version string) {
		c := kafkatest.Shared(t, version)
		f(t, &aKafka{brokers: c.Brokers(), real: c})
	})
}

// topic creates a topic with a unique name.
func (k *aKafka) topic(t *testing.T, partitions int, configs map[string]string) string {
	t.Helper()
	name := kafkatest.Topic(t)
	k.create(t, name, partitions, configs)
	return name
}

func (k *aKafka) create(t *testing.T, name string, partitions int, configs map[string]string) {
	t.Helper()
	if k.real != nil {
		configs = maps.Clone(configs)
		delete(configs, k.unknownSetting)
		k.real.CreateTopic(name, partitions, configs)
		return
	}
	if err := kafkatest.Admin(k.brokers).CreateTopic(t.Context(), name, partitions, 1, configs); err != nil {
		t.Fatal(err)
	}
}

func (k *aKafka) client(t *testing.T, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	cl, err := kgo.NewClient(append([]kgo.Opt{kgo.SeedBrokers(k.brokers...), kgo.Dialer(simnet.DialContext)}, opts...)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cl.Close)
	return cl
}

// aCluster is a cluster of nodes in this process.
type aCluster struct {
	t     *testing.T
	kafka *aKafka
	group string
	nodes []*aNode
	net   *simnet.Network // nil: real ports
	// nonvotersMayExit is set if voters may lose entries that a node without a vote has applied.
	nonvotersMayExit bool
	// fourthMayLackVote is set once a storm's change of members was interrupted.
	fourthMayLackVote bool
	// hasRecovered is set once a leader has committed the entry of a recovery.
	hasRecovered atomic.Bool
}

type aNode struct {
	cfg    config.Config
	node   *Node
	cancel context.CancelFunc
	done   chan error
	proc   *simnet.Process // only in a simnet.Bubble
	// wrapDialed changes the connections that the node opens in a simnet.Bubble; it may be nil.
	wrapDialed func(net.Conn) net.Conn
}

// startCluster starts size nodes that expose the topics, and waits until they are ready. change, if
// not nil, may alter each node's configuration first.
func startCluster(t *testing.T, k *aKafka, size int, topics string, change func(*config.Config)) *aCluster {
	t.Helper()
	c := stoppedCluster(t, k, size, topics, change)
	for i := range c.nodes {
		c.start(i)
	}
	c.waitReady()
	return c
}

// stoppedCluster returns a cluster whose nodes have not been started.
func stoppedCluster(t *testing.T, k *aKafka, size int, topics string, change func(*config.Config)) *aCluster {
	t.Helper()
	c := &aCluster{t: t, kafka: k, net: simnet.Of(t), group: "tw-" + strconv.FormatUint(rand.Uint64(), 36)}
	selectors, err := kafkaio.ParseSelectors(topics)
	if err != nil {
		t.Fatal(err)
	}
	addrs := c.addresses(size) // fixed, because a node that is restarted must have the same ones
	var peers []replication.Peer
	for i, addr := range addrs[:size] {
		peers = append(peers, replication.Peer{ID: bridge.NodeID(fmt.Sprintf("n%d", i+1)), Addr: addr})
	}
	for i := range size {
		cfg := config.Defaults()
		cfg.NodeID = peers[i].ID
		cfg.Listen, cfg.AdminListen = addrs[size+i], addrs[2*size+i]
		cfg.ClusterListen, cfg.ClusterAdvertise = peers[i].Addr, peers[i].Addr
		if size > 1 {
			cfg.Peers = peers
		}
		cfg.Groups = race.Less(6, 3)
		cfg.DataDir = filepath.Join(t.TempDir(), "data")
		cfg.KafkaBrokers, cfg.Security = k.brokers, k.security
		cfg.Topics, cfg.KafkaGroupID = selectors, c.group
		cfg.CacheBytes = 64 << 20
		if c.net == nil { // in real time the machine may stall, which a node takes for a partition
			cfg.IsolationGrace = waitTime
		}
		cfg.Log = testLog(t, string(cfg.NodeID))
		if change != nil {
			change(&cfg)
		}
		cfg.Log = cfg.Log.Hook(zerolog.HookFunc(func(_ *zerolog.Event, _ zerolog.Level, message string) {
			if strings.HasPrefix(message, "a majority of the voters crashed") {
				c.hasRecovered.Store(true)
			}
		}))
		c.nodes = append(c.nodes, &aNode{cfg: cfg})
	}
	t.Cleanup(func() {
		for i := range c.nodes {
			c.stop(i)
		}
	})
	return c
}

// addresses returns the addresses of all nodes: first those for other nodes, then those for
// clients, then those of the admin ports.
func (c *aCluster) addresses(size int) (out []string) {
	if c.net == nil {
		for _, port := range freePorts(c.t, 3*size) {
			out = append(out, fmt.Sprintf("127.0.0.1:%d", port))
		}
		return out
	}
	for _, port := range []string{":7070", ":8080", ":8081"} {
		for i := range size {
			out = append(out, c.net.Addr(fmt.Sprintf("n%d", i+1))+port)
		}
	}
	return out
}

// start starts node i, or starts it again with the same disk.
func (c *aCluster) start(i int) {
	c.t.Helper()
	a := c.nodes[i]
	if c.net != nil {
		a.proc = c.net.Process(string(a.cfg.NodeID))
		a.cfg.Network = config.Network{Listen: a.proc.Listen, Dial: a.proc.Dial}
		if dial := a.proc.Dial; a.wrapDialed != nil {
			a.cfg.Network.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
				conn, err := dial(ctx, network, addr)
				if err != nil {
					return nil, err
				}
				return a.wrapDialed(conn), nil
			}
		}
		if a.cfg.EdgeSecret.Value() == testEdgeSecret {
			a.cfg.Network.Edges = testEdges()
		}
	}
	n, err := New(a.cfg)
	if err != nil {
		c.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	a.node, a.cancel, a.done = n, cancel, done
	go func() { done <- n.Run(ctx) }()
}

// stop stops node i as SIGTERM would, and waits until it has ended.
func (c *aCluster) stop(i int) {
	c.t.Helper()
	a := c.nodes[i]
	if a.cancel == nil {
		return
	}
	a.cancel()
	select {
	case err := <-a.done:
		c.checkExit(a.cfg.NodeID, err)
	case <-time.After(waitTime):
		c.t.Fatalf("node %s does not stop", a.cfg.NodeID)
	}
	a.cancel = nil
}

func (c *aCluster) checkExit(id bridge.NodeID, err error) {
	c.t.Helper()
	wasAhead := errors.Is(err, replication.ErrPlaceLost) || id == fourthID && c.fourthMayLackVote && errors.Is(err, replication.ErrLogConflict)
	if err != nil && !(c.nonvotersMayExit && wasAhead) {
		c.t.Errorf("node %s: %v", id, err)
	}
}

// kill ends node i as SIGKILL does; only in a simnet.Bubble. The node keeps the disk that it has at
// this moment. Its goroutines run for a while longer, on the old folder.
func (c *aCluster) kill(i int) {
	c.t.Helper()
	a := c.nodes[i]
	a.proc.Kill()
	synctest.Wait() // until no goroutine writes to the disk
	image := c.image(a.cfg.DataDir)
	a.cancel()
	id, done := a.cfg.NodeID, a.done
	c.t.Cleanup(func() { c.checkExit(id, <-done) })
	a.cfg.DataDir, a.cancel = image, nil
}

// image copies a node's folder. Nothing may write to it meanwhile, so call synctest.Wait first.
func (c *aCluster) image(dir string) string {
	c.t.Helper()
	if dir == "" { // an edge node has none
		return dir
	}
	to := filepath.Join(c.t.TempDir(), "data")
	if _, err := os.Stat(dir); err != nil {
		return to // the node has not created it yet
	}
	if err := os.CopyFS(to, os.DirFS(dir)); err != nil {
		c.t.Fatal(err)
	}
	return to
}

func (c *aCluster) waitReady() {
	c.t.Helper()
	for _, a := range c.nodes {
		if a.cancel == nil {
			continue
		}
		select {
		case <-a.node.Ready():
		case err := <-a.done:
			c.t.Fatalf("node %s: %v", a.cfg.NodeID, err)
		case <-time.After(waitTime):
			c.t.Fatalf("node %s is not ready: %v", a.cfg.NodeID, a.node.notReady())
		}
		// A node gets ready after ten seconds even if partitions have not started, which may happen
		// on a busy machine. Records that the test writes then could be skipped.
		eventually(c.t, "all partitions to start", func() bool { unbegun, _ := a.node.bridge.Unbegun(); return unbegun == 0 })
	}
}

// addr returns the client address of node i. After the last node it starts again with the first.
func (c *aCluster) addr(i int) string { return c.nodes[i%len(c.nodes)].cfg.Listen }

// eventually waits for a condition.
var eventually = wait.Within(waitTime)

func freePorts(t *testing.T, n int) []int {
	t.Helper()
	ports, err := freeport.Take(n)
	if err != nil {
		t.Fatal(err)
	}
	return ports
}

// testLog logs to the test's output if TIDEWIRE_TEST_LOG names a level. The test always fails if a
// log line has the same field twice.
func testLog(t *testing.T, node string) zerolog.Logger {
	out := io.Discard
	level, err := zerolog.ParseLevel(os.Getenv("TIDEWIRE_TEST_LOG"))
	if err != nil || os.Getenv("TIDEWIRE_TEST_LOG") == "" {
		level = zerolog.InfoLevel
	} else {
		out = zerolog.NewConsoleWriter(func(w *zerolog.ConsoleWriter) {
			w.Out, w.NoColor, w.TimeFormat = os.Stderr, true, "15:04:05.000"
		})
	}
	lines := &logLines{out: out}
	t.Cleanup(func() { // runs after the nodes have stopped: their cleanup is registered later
		lines.mu.Lock()
		defer lines.mu.Unlock()
		for _, line := range lines.twice {
			t.Errorf("a log line has a field twice: %s", line)
		}
	})
	return zerolog.New(lines).Level(level).With().Timestamp().Str("node", node).Logger()
}

// waitIngested waits until every node has read what is in a topic now. It counts records to know
// the offsets, so the topic must not have transactions.
func (c *aCluster) waitIngested(topic string) {
	c.t.Helper()
	ends := map[int32]bridge.Offset{}
	for _, r := range kafkatest.ReadCommitted(c.t, c.kafka.brokers, topic) {
		ends[r.Partition] = bridge.Offset(r.Offset) + 1
	}
	for _, a := range c.nodes {
		eventually(c.t, string(a.cfg.NodeID)+" to take in "+topic, func() bool {
			have := map[int32]bridge.Offset{}
			for _, p := range a.node.bridge.PartitionStatuses() {
				if p.Topic == topic {
					have[p.Partition] = p.Next
				}
			}
			for partition, end := range ends {
				if have[partition] < end {
					return false
				}
			}
			return true
		})
	}
}
