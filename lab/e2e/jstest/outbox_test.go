package jstest

import (
	"encoding/json"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// A lost answer and 1,100 publishes of others used to give two copies.
func TestOutboxWritesOnce(t *testing.T) {
	dir := install(t)
	const topic = "chat"
	kafka := kafkatest.Fake(t, kfake.SeedTopics(1, topic))
	args, err := json.Marshal(map[string]any{"nodes": startNodes(t, kafka.Brokers(), topic, topic), "topic": topic})
	if err != nil {
		t.Fatal(err)
	}
	var seen struct {
		Written, Lost int
		Errors        []string
	}
	if err := json.NewDecoder(start(t, dir, "outbox.js", string(args)).out).Decode(&seen); err != nil {
		t.Fatal(err)
	}
	if seen.Written != 1 || seen.Lost != 1 || len(seen.Errors) > 0 {
		t.Errorf("%+v", seen)
	}
}
