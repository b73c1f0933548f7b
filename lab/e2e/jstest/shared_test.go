package jstest

import (
	"encoding/json"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// Overlapping subscriptions of one client share one subscription on the node, and one connection.
// None of them misses a record or gets one twice, though subscriptions come and go while records
// arrive.
func TestOverlappingSubscriptionsShareAConnection(t *testing.T) {
	dir := install(t)
	const topic = "prices"
	kafka := kafkatest.Fake(t, kfake.SeedTopics(3, topic))
	nodes := startNodes(t, kafka.Brokers(), topic, "")
	produce(t, kafka.Brokers(), topic)
	args, err := json.Marshal(map[string]any{"nodes": nodes, "topic": topic, "step": 7, "rounds": 60, "enough": 1000})
	if err != nil {
		t.Fatal(err)
	}
	var seen struct {
		Wrong, Behind               []string
		Messages, Connections, Cuts int
	}
	if err := json.NewDecoder(start(t, dir, "shared.js", string(args)).out).Decode(&seen); err != nil {
		t.Fatal(err)
	}
	if len(seen.Wrong)+len(seen.Behind) > 0 || seen.Messages < 1000 {
		t.Errorf("%+v", seen)
	}
	if seen.Cuts == 0 || seen.Connections > seen.Cuts+1 {
		t.Errorf("%d connections with %d cuts", seen.Connections, seen.Cuts)
	}
}
