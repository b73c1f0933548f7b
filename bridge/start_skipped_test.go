package bridge_test

import (
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
)

// A node reports TIDEWIRE_KAFKA_START=earliest if it has no effect, because the cluster has already
// started with the latest records or the consumer group was used before. No message used to say so.
func TestStartThatComesTooLate(t *testing.T) {
	earliest := func(c *bridge.Config) { c.Start = bridge.StartPolicy{Earliest: true} }
	k, r := NewKafka(), NewRaft()
	k.Write(Orders0, "", "a", "b", "c")
	n := r.AddNode(t, k, "n1", func(c *bridge.Config) { c.Start = bridge.StartPolicy{} })
	n.TopicsChanged(TopicMap("orders", 1, 1))
	n.TakeLead()
	n.WantNext(Orders0, 3)
	if got := n.Skipped(t.Context()); len(got) != 0 {
		t.Errorf("the policy is latest, but %+v is reported as skipped", got)
	}
	snapshot := n.TakeSnapshot()
	n.Depose()
	for name, start := range map[string]Option{"earliest": earliest, "an age": func(c *bridge.Config) { c.Start = bridge.StartPolicy{Age: time.Hour} }} {
		again := NewRaft().AddNode(t, k, "n1", start)
		if err := again.Restore(0, snapshot, nil); err != nil {
			t.Fatal(err)
		}
		again.TopicsChanged(TopicMap("orders", 1, 1))
		if got := again.Skipped(t.Context()); len(got) != 1 || got[0] != (bridge.Skipped{Orders0, 3, 0}) {
			t.Errorf("%s: %+v", name, got)
		}
	}
	// A partition that has started at its first record is not reported. Neither is one whose first
	// records Kafka has deleted since.
	k.Do(func() { clear(k.Commits) })
	first := NewRaft().AddNode(t, k, "n1", earliest)
	first.TopicsChanged(TopicMap("orders", 1, 1))
	first.TakeLead()
	first.WantNext(Orders0, 3)
	k.Evict(Orders0, 2)
	if got := first.Skipped(t.Context()); len(got) != 0 {
		t.Errorf("%+v", got)
	}
}
