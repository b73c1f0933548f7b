package node

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/server/survey"
)

// setTopics sets what TIDEWIRE_KAFKA_TOPICS would.
func setTopics(t *testing.T, cfg *config.Config, topics string) {
	t.Helper()
	var err error
	if cfg.Topics, err = kafkaio.ParseSelectors(topics); err != nil {
		t.Fatal(err)
	}
	cfg.Shared = map[string]string{"TIDEWIRE_KAFKA_TOPICS": "digest of " + topics}
}

// gauge returns the sum of a gauge's series.
func gauge(t *testing.T, n *Node, name string) (sum float64) {
	t.Helper()
	families, err := n.metrics.registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		for _, m := range f.GetMetric() {
			if f.GetName() == name {
				sum += m.GetGauge().GetValue()
			}
		}
	}
	return sum
}

// A voter that came back without a topic was given groups, and nobody read that topic's partitions in them.
// All nodes were ready, and none warned. Here the voters lose the topic one by one, and at last only an
// edge node has it.
func TestTopicIsReadUntilTheLastVoterLacksIt(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		k.create(t, "orders", 6, nil)
		k.create(t, "chat", 1, nil)
		c := startCluster(t, k, 3, "orders,chat", func(cfg *config.Config) {
			cfg.Groups = 3
			withEdges(cfg)
			setTopics(t, cfg, "orders,chat")
		})
		edge := c.addEdge("e1").node
		producer := kafkatest.NewManualProducer(t, k.brokers)
		removeFrom := func(i int) {
			c.stop(i)
			setTopics(t, &c.nodes[i].cfg, "chat")
			c.start(i)
			c.waitReady()
			time.Sleep(survey.GracePeriod + 5*time.Second) // groups are spread again within seconds
		}
		for i := range 2 {
			removeFrom(i)
			groups := edge.replication.Groups()
			for p := range int32(6) {
				producer.Produce(&kafkatest.Record{Topic: "orders", Partition: p, Value: []byte("{}")})
			}
			eventually(t, "all partitions to be read", func() bool {
				return gauge(t, edge, "tidewire_cache_records") == float64(6*(i+1))
			})
			time.Sleep(5 * time.Second)
			if now := edge.replication.Groups(); !slices.EqualFunc(groups, now, func(a, b bridge.GroupStatus) bool { return a.Term == b.Term }) {
				t.Errorf("the groups keep moving: %v, then %v", groups, now)
			}
		}
		last := c.nodes[2].node
		status := last.Status()
		if got := fmt.Sprint(status.Differs); got != "[{n1 [TIDEWIRE_KAFKA_TOPICS]} {n2 [TIDEWIRE_KAFKA_TOPICS]}]" || len(status.NotServed) > 0 {
			t.Errorf("differs: %s, not served: %v", got, status.NotServed)
		}
		if text, _ := json.Marshal(status); strings.Contains(string(text), "digest") {
			t.Errorf("the status has a digest: %s", text)
		}
		if got := gauge(t, last, "tidewire_settings_differ"); got != 2 {
			t.Errorf("the metric counts %v voters that differ", got)
		}

		removeFrom(2)
		for _, a := range c.nodes[:3] {
			if s := a.node.Status(); len(s.Differs)+len(s.NotServed) > 0 {
				t.Errorf("%s after the removal: %v %v", s.Node, s.Differs, s.NotServed)
			}
		}
		if led := coordinators(edge.replication.Groups()); strings.Count(led, ":") != 3 {
			t.Errorf("the groups are not spread again: %s", led)
		}
		status = edge.Status()
		if stuck := gauge(t, edge, "tidewire_ingest_stuck_partitions"); stuck != 6 || len(status.NotServed) != 1 || len(status.Differs) != 3 {
			t.Errorf("the edge node has %v stuck partitions: %v %v", stuck, status.NotServed, status.Differs)
		}
	})
}
