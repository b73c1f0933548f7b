package node

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/console"
	"github.com/tidewire/tidewire/server/health"
)

// Here Kafka hangs instead of refusing connections. The outages last long enough, in virtual time, for every part of
// every node to report its own symptom.
func TestHealthThroughLongOutages(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		c := startCluster(t, k, 3, k.topic(t, 4, map[string]string{"cleanup.policy": "compact"}), withEdges)
		edge := c.addEdge("e1")
		expect := func(after time.Duration, level health.Level, titles string, lag int64) {
			t.Helper()
			time.Sleep(after)
			for _, n := range []*aNode{c.nodes[0], edge} {
				_, body := n.ask("/status?view=console")
				var s console.Status
				err := json.Unmarshal([]byte(body), &s)
				if err != nil {
					t.Fatal(err)
				}
				got := ""
				for _, p := range s.Health.Problems {
					got += p.Title
				}
				if s.Health.Level != level || got != titles || s.Topics.Shown[0].Lag != lag {
					t.Errorf("%s: want %s %q and lag %d, got %+v and %+v", n.cfg.NodeID, level, titles, lag, s.Health, s.Topics.Shown)
				}
			}
		}
		expectLagSeries := func(want int) {
			t.Helper()
			got := 0
			for _, n := range c.nodes {
				_, metrics := n.ask("/metrics")
				got += strings.Count(metrics, "tidewire_ingest_lag_offsets{")
			}
			if got != want {
				t.Errorf("the lag has %d series, want %d", got, want)
			}
		}
		expect(15*time.Second, health.OK, "", 0)
		edges := 0
		for _, n := range c.nodes {
			edges += n.node.Status().Edges
		}
		if edges != 1 {
			t.Errorf("the voters report %d edges", edges)
		}
		c.net.Isolate("broker1", time.Minute)
		expect(20*time.Second, health.Down, "Kafka is unreachable", -1)
		expect(35*time.Second, health.Down, "Kafka is unreachable", -1)
		expectLagSeries(0)
		expect(40*time.Second, health.OK, "", 0)
		expectLagSeries(4)
		c.stop(2)
		expect(20*time.Second, health.Degraded, "n3 is unreachable", 0)
		c.stop(1)
		expect(30*time.Second, health.Down, "n2 and n3 are unreachable", -1)
	})
}
