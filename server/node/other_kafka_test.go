package node

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/admin"
	"github.com/tidewire/tidewire/server/kafkaid"
)

// twoKafkas returns two clusters with the topic "t". The second one has a record in each partition.
func twoKafkas(t *testing.T) (own, other *aKafka) {
	own = &aKafka{brokers: kafkatest.Fake(t, kfake.ClusterID("own"), kfake.SeedTopics(6, "t")).Brokers()}
	other = &aKafka{brokers: kafkatest.Fake(t, kfake.ClusterID("other"), kfake.SeedTopics(6, "t")).Brokers()}
	writeToEachPartition(t, other, "other")
	return own, other
}

func writeToEachPartition(t *testing.T, k *aKafka, word string) {
	producer := kafkatest.NewManualProducer(t, k.brokers)
	for partition := range int32(6) {
		producer.Produce(&kafkatest.Record{Topic: "t", Partition: partition, Key: []byte("k"), Value: fmt.Appendf(nil, `"%s"`, word)})
	}
}

// texts returns the values that a watcher has received, sorted.
func (w *watcher) texts() (texts []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, r := range w.records {
		texts = append(texts, strings.Trim(r.text, `"`))
	}
	slices.Sort(texts)
	return texts
}

func TestNodeWithAnotherKafkaReadsAndWritesNothingThere(t *testing.T) {
	t.Parallel()
	const voter, edge = 2, 3
	for name, c := range map[string]struct {
		node      int
		emptyDisk bool
	}{"voter": {voter, false}, "voter with an empty disk": {voter, true}, "edge": {edge, false}} {
		t.Run(name, func(t *testing.T) {
			simnet.Bubble(t, func(t *testing.T) {
				own, other := twoKafkas(t)
				cluster := startCluster(t, own, 3, "t", withEdges)
				cluster.addEdge("e1")
				w := watch(t, "/t/*", 0, func(int) string { return cluster.addr(0) })

				cluster.stop(c.node)
				if c.emptyDisk {
					cluster.emptyDisk(c.node)
				}
				cluster.restartWith(c.node, other)
				cluster.nodes[c.node].awaitRefusal(t, "other")
				time.Sleep(20 * time.Second) // A voter would get its groups back in this time.
				writeToEachPartition(t, own, "own")
				eventually(t, "the records of the cluster's own Kafka", func() bool { return w.count() >= 6 })
				if got := w.texts(); !slices.Equal(got, slices.Repeat([]string{"own"}, 6)) {
					t.Errorf("the subscriber has %v", got)
				}
				if groups, err := kadm.NewClient(other.client(t)).ListGroups(t.Context()); err != nil || len(groups) > 0 {
					t.Errorf("the other Kafka has the consumer groups %v, %v", groups, err)
				}
				if got := cluster.nodes[c.node].node.Status().KafkaCluster; got != "own" {
					t.Errorf("the node belongs to %q", got)
				}

				cluster.restartWith(c.node, own)
				cluster.waitReady()
			})
		})
	}
}

func TestCheckRefusesAnotherKafka(t *testing.T) {
	t.Parallel()
	own, other := twoKafkas(t)
	c := startCluster(t, own, 1, "t", nil)
	for _, k := range []*aKafka{own, other} {
		cfg := c.nodes[0].cfg
		cfg.KafkaBrokers = k.brokers
		var said strings.Builder
		missing, _, err := CheckKafka(t.Context(), &cfg, &said)
		if err != nil || missing != (k == other) || missing != strings.Contains(said.String(), "another Kafka cluster") {
			t.Errorf("missing %v, %v: %s", missing, err, &said)
		}
		if missing && !strings.Contains(said.String(), "use an empty TIDEWIRE_DATA_DIR") {
			t.Errorf("no remedy for a user who has only tried the demo's Kafka before: %s", &said)
		}
	}
}

func TestMajorityChoosesTheKafkaOfANewCluster(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		own, other := twoKafkas(t)
		c := stoppedCluster(t, own, 3, "t", nil)
		c.restartWith(0, other)
		time.Sleep(3 * time.Second)
		c.start(1)
		c.start(2)
		c.nodes[0].awaitRefusal(t, "other")
		for _, a := range c.nodes[1:] {
			eventually(t, "the others to be ready", func() bool { code, _ := a.ask("/readyz"); return code == http.StatusOK })
		}
	})
}

func TestFailoverNamesTopicsThatTheMirrorLacks(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		own, other := twoKafkas(t)
		own.create(t, "forgotten", 1, nil)
		c := startCluster(t, own, 1, "t,forgotten", nil)
		c.restartWith(0, other)
		c.nodes[0].awaitRefusal(t, "other")
		err := c.nodes[0].change("/admin/failover", admin.KafkaChange{To: "other", Force: true})
		if err != nil {
			t.Fatal(err)
		}
		if err := c.nodes[0].change("/admin/failover", admin.KafkaChange{To: "other"}); err == nil || !strings.Contains(err.Error(), `[\"forgotten\"]`) {
			t.Fatal(err)
		}
		other.create(t, "forgotten", 1, nil)
		eventually(t, "the topic to move", func() bool { return c.nodes[0].change("/admin/failover", admin.KafkaChange{To: "other"}) == nil })

		// A second operator has given the command to another node at the same time.
		if err := c.nodes[0].node.kafkaGate.FailOver(kafkaid.Binding{ID: "other"}, time.Now()); err != nil {
			t.Fatal(err)
		}
		eventually(t, "the partitions to follow the later command", func() bool { return len(c.nodes[0].node.bridge.Unmoved()) == 0 })
	})
}

// In a planned move the first Kafka stays up. A node that still has its addresses must stop using it.
func TestNodeLeavesTheFormerKafkaAtAFailover(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		own, other := twoKafkas(t)
		c := startCluster(t, own, 3, "t", openForPublishing(t, "t"))
		if err := c.nodes[0].change("/admin/failover", admin.KafkaChange{To: "other"}); err == nil || !strings.Contains(err.Error(), "first restart it") {
			t.Fatalf("a failover to a Kafka that the node does not reach: %v", err)
		}
		if err := c.nodes[0].change("/admin/failover", admin.KafkaChange{To: "own"}); err != nil || c.nodes[0].node.kafkaGate.Report().Binding.Failover != 0 {
			t.Fatalf("a failover to the cluster's own Kafka must change nothing: %v", err)
		}

		c.restartWith(0, other)
		c.nodes[0].awaitRefusal(t, "other")
		if err := c.nodes[0].change("/admin/failover", admin.KafkaChange{To: "other"}); err != nil {
			t.Fatal(err)
		}
		if _, body := c.nodes[1].ask("/readyz"); !strings.Contains(body, "restart the node") {
			t.Errorf("a node with the former addresses says: %s", body)
		}
		w := watch(t, "/t/*", 0, func(int) string { return c.addr(0) })
		writeToEachPartition(t, own, "former")
		if _, err := c.publishAll(t.Context(), 1, "t", "anna", 10, 1); err != nil {
			t.Fatal(err)
		}
		eventually(t, "the publishes", func() bool { return strings.Count(strings.Join(w.texts(), ""), "anna") == 10 })
		if n := len(kafkatest.ReadCommitted(t, own.brokers, "t")); n != 6 || slices.Contains(w.texts(), "former") {
			t.Errorf("the former Kafka has %d records, and the subscriber has %v", n, w.texts())
		}
	})
}
