package node

import (
	"cmp"
	"fmt"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/secret"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/rig"
	"github.com/tidewire/tidewire/replication/peertls"
	"github.com/tidewire/tidewire/server/config"
)

const testEdgeSecret = "fedcba9876543210fedcba9876543210"

var testEdges = sync.OnceValue(func() peertls.Security {
	out, err := peertls.FromEdgeSecret(secret.Of(testEdgeSecret), zerolog.Nop())
	if err != nil {
		panic(err)
	}
	return out
})

func withEdges(cfg *config.Config) { cfg.EdgeSecret = secret.Of(testEdgeSecret) }

// addEdge adds an edge node to the cluster, and waits until it is ready.
func (c *aCluster) addEdge(name string) *aNode {
	c.t.Helper()
	cfg := c.nodes[0].cfg
	cfg.NodeID, cfg.Edge, cfg.DataDir = bridge.NodeID(name), true, "/dev/null/an edge has none"
	cfg.Peers = cfg.Peers[:min(2, len(cfg.Peers))] // the edge node learns of the third from them
	cfg.Log = testLog(c.t, name)
	if c.net != nil {
		ip := c.net.Addr(name)
		cfg.Listen, cfg.AdminListen = ip+":8080", ip+":8081"
	} else {
		ports := freePorts(c.t, 2)
		cfg.Listen, cfg.AdminListen = fmt.Sprintf("127.0.0.1:%d", ports[0]), fmt.Sprintf("127.0.0.1:%d", ports[1])
	}
	c.nodes = append(c.nodes, &aNode{cfg: cfg})
	c.start(len(c.nodes) - 1)
	c.waitReady()
	return c.nodes[len(c.nodes)-1]
}

// Subscribers are disconnected at random 100 times, and reconnect to voters and edge nodes in turn.
// They get every record once, at the same position.
func TestHundredCutsAmongVotersAndEdges(t *testing.T) {
	t.Parallel()
	eachKafka(t, func(t *testing.T, k *aKafka) {
		topic := k.topic(t, 4, nil)
		c := startCluster(t, k, 3, topic, withEdges)
		p := kafkatest.NewProducer(t, k.brokers)
		for i := range 50 { // records from before the edge nodes, which fill their caches with them
			p.Produce(&kafkatest.Record{Topic: topic, Key: fmt.Appendf(nil, "key-%d", i%5), Value: fmt.Appendf(nil, `{"before":%d}`, i)})
		}
		c.waitIngested(topic)
		c.addEdge("e1")
		c.addEdge("e2")
		next := func(from int) func(int) string { return func(i int) string { return c.addr(from + i) } }
		all := watch(t, "/"+topic+"/*", -1, next(3))
		one := watch(t, "/"+topic+"/key-3", -1, next(4))
		stop := trickle(t, k, topic, 5, time.Millisecond)
		cut(t, 100, all, one)
		stop()
		checkCuts(t, k, topic, all, one)
	})
}

// A publish or a revocation through an edge node takes effect on all nodes, and a revocation
// through a voter takes effect on the edge node.
func TestEdgePublishesAndRevokes(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		topic := k.topic(t, 6, nil)
		open := openForPublishing(t, topic)
		c := startCluster(t, k, 3, topic, func(cfg *config.Config) { withEdges(cfg); open(cfg) })
		e := c.addEdge("e1")
		if _, err := c.publishAll(t.Context(), 3, topic, "edge", 60, 10); err != nil {
			t.Fatal(err)
		}
		all, n := expected(t, k, topic, firstOfEach())
		if n != 60 {
			t.Errorf("%d records in Kafka", n)
		}
		for i := range c.nodes {
			compare(t, watch(t, "/"+topic+"/*", -1, func(int) string { return c.addr(i) }), all, n)
		}
		now := time.Now()
		for i, by := range []*aNode{e, c.nodes[0]} {
			subject := fmt.Sprintf("user-%d", i)
			r := bridge.Revocation{By: bridge.BySubject, Value: subject, At: now.UnixMilli(), Until: now.Add(time.Hour).UnixMilli()}
			eventually(t, "the revocation of "+subject, func() bool { return by.node.bridge.Revoke(t.Context(), r) == nil })
			for _, a := range c.nodes {
				eventually(t, fmt.Sprintf("%s to know of the revocation", a.cfg.NodeID), func() bool {
					return a.node.bridge.Revoked(bridge.Token{Subject: subject, IssuedAt: now})
				})
			}
		}
		eventually(t, "the edge node to say which voter it follows", func() bool { s := e.node.Status(); return s.Role == "edge" && s.Source != "" })
		eventually(t, "a voter to list the three voters", func() bool { return len(c.nodes[0].node.ClusterStatus(t.Context()).Nodes) == 3 })
	})
}

// The voter that an edge node follows is killed, and the next one is suspended, under load.
// Subscribers of the edge node keep their connections and get every record once.
func TestEdgeWhoseVoterIsKilled(t *testing.T) {
	t.Parallel()
	k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
	topic := k.topic(t, 6, nil)
	nodes := startProcesses(t, k, topic)
	edge := startEdge(t, nodes)
	w := watch(t, "/"+topic+"/*", 0, func(int) string { return edge.List[0].Client })
	stop := trickle(t, k, topic, 8, 2*time.Millisecond)
	for _, how := range []struct {
		signal syscall.Signal
		within time.Duration
	}{{syscall.SIGKILL, 200 * time.Millisecond}, {syscall.SIGSTOP, 1500 * time.Millisecond}} {
		before := w.count()
		eventually(t, "records to flow", func() bool { return w.count() > before+200 })
		var source bridge.NodeID
		i := -1
		eventually(t, "the edge to follow a voter", func() bool {
			source = edge.status(0).Source
			i = nodes.Index(string(source))
			return i >= 0
		})
		nodes.List[i].Proc.Signal(how.signal)
		begun := time.Now()
		eventually(t, "another voter to be followed", func() bool { s := edge.status(0).Source; return s != "" && s != source })
		t.Logf("%v: another voter after %v (%v on an idle machine)", how.signal, time.Since(begun), how.within)
		before = w.count()
		eventually(t, "more records", func() bool { return w.count() > before+200 })
		if how.signal == syscall.SIGKILL {
			<-nodes.List[i].Proc.Exited
			nodes.start()
		} else {
			nodes.Thaw(i)
		}
	}
	stop()
	all, n := expected(t, k, topic, nil)
	compare(t, w, all, n)
	if n := w.subscriptions(); n != 1 {
		t.Errorf("%d subscriptions: the subscriber was disconnected", n)
	}
}

// startEdge starts the process of an edge node that follows these voters.
func startEdge(t *testing.T, voters processes) processes {
	t.Helper()
	edges, err := rig.Edges(voters.Nodes, 1)
	if err != nil {
		t.Fatal(err)
	}
	edges.List[0].Env = []string{"TIDEWIRE_DATA_DIR=/dev/null/none"} // it must need no disk
	return ownProcesses(t, edges)
}

// All voters lose their disks while an edge node runs. Its process starts over by itself, with the
// state of the new cluster. Subscribers get every record once. If Kafka has no commits, the new
// cluster starts with the latest records, and subscribers get a gap.
func TestEdgeNodeStartsOverWithTheCluster(t *testing.T) {
	t.Run("stopped", func(t *testing.T) {
		t.Parallel()
		k, topic, w := loseDisks(t, syscall.SIGTERM) // a node that stops commits the last positions
		all, n := expected(t, k, topic, nil)
		compare(t, w, all, n)
	})
	t.Run("killed before anything was committed", func(t *testing.T) {
		t.Parallel()
		k, topic, w := loseDisks(t, syscall.SIGKILL, "TIDEWIRE_KAFKA_GROUP_ID=another") // a group without commits
		all, _ := expected(t, k, topic, nil)
		eventually(t, "the last records", func() bool {
			records, _ := w.snapshot()
			for p, values := range all {
				if have := records[p]; len(have) == 0 || have[len(have)-1].text != values[len(values)-1] {
					return false
				}
			}
			return true
		})
		if gaps := w.gapList(); len(gaps) == 0 || cmp.Or(gaps[0].Gap, gaps[0].Reason) != bridge.ReasonUnknownEpoch {
			t.Errorf("gaps %+v", gaps)
		}
		records, problems := w.snapshot()
		for p, values := range all { // only one run of records may be missing
			had, same := records[p], 0
			for same < len(had) && had[same].text == values[same] {
				same++
			}
			rest := had[same:]
			if !slices.EqualFunc(rest, values[len(values)-len(rest):], func(r got, v string) bool { return r.text == v }) {
				problems = append(problems, fmt.Sprintf("partition %d differs from Kafka after its first %d records", p, same))
			}
		}
		if len(problems) > 0 {
			t.Error(problems)
		}
	})
}

// loseDisks stops all voters, and starts them with empty disks and these additional variables,
// while a subscriber is connected to an edge node. It returns when the subscriber gets records
// again. Nothing writes any more then.
func loseDisks(t *testing.T, how syscall.Signal, more ...string) (*aKafka, string, *watcher) {
	k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
	topic := k.topic(t, 2, nil)
	nodes := startProcesses(t, k, topic)
	edge := startEdge(t, nodes)
	w := watch(t, "/"+topic+"/*", 0, func(int) string { return edge.List[0].Client })
	stop := trickle(t, k, topic, 3, 2*time.Millisecond)
	eventually(t, "records to flow", func() bool { return w.count() > 100 })
	for _, n := range nodes.List {
		n.Proc.Signal(how)
		<-n.Proc.Exited
		n.Dir, n.Env = t.TempDir(), more
	}
	nodes.start()
	eventually(t, "the edge to follow a voter again", func() bool { return edge.ready(0) && edge.status(0).Source != "" })
	before := w.count()
	eventually(t, "records to flow again", func() bool { return w.count() > before+100 })
	stop()
	return k, topic, w
}
