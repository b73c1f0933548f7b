package kafkaio

import (
	"context"
	"testing"
	"time"

	"github.com/rs/zerolog"
	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/printed"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// TestGroupStrangers: if another Tidewire cluster uses the same consumer group, a node may never be
// assigned its partitions. Then it logs one warning that names the other cluster's node, even if
// both nodes have the same id. Nodes of its own cluster cause no warning.
func TestGroupStrangers(t *testing.T) {
	for _, tc := range []struct {
		name     string
		other    bridge.NodeID // leads the group
		members  []bridge.NodeID
		stranger string
	}{
		{"another name", "staging", []bridge.NodeID{"n1"}, `"strangers":["staging at 127.0.0.1`},
		{"the same name", "n1", []bridge.NodeID{"n1"}, `"strangers":["n1 at 127.0.0.1`},
		{"one cluster", "n2", []bridge.NodeID{"n1", "n2"}, ""},
	} {
		t.Run(tc.name, func(t *testing.T) {
			k := kafkatest.Fake(t, kfake.SeedTopics(1, "t"), kfake.GroupMinSessionTimeout(time.Second))
			logs := &printed.Text{}
			join := func(node bridge.NodeID) {
				client, err := NewClient(Config{Brokers: k.Brokers()})
				must(t, err)
				g, err := NewGroup(GroupConfig{
					Client: client, GroupID: "shared", Node: node, Log: zerolog.New(logs),
					SessionTimeout: time.Second, HeartbeatInterval: 100 * time.Millisecond, RejoinAfter: 300 * time.Millisecond,
					// Each node believes that it coordinates the partition.
					Coordinator: func(bridge.TopicPartition) (bridge.NodeID, bool) { return node, true },
					Members:     func() []bridge.NodeID { return tc.members },
				})
				must(t, err)
				t.Cleanup(func() {
					ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
					defer cancel()
					_ = g.Close(ctx)
					_ = client.Close()
				})
				g.SetTopics(map[string]int32{"t": 1})
				waitFor(t, string(node)+" to join", func() bool { _, ok := g.Assigned(); return ok })
			}
			join(tc.other)
			join("n1")
			const again, warning = "joining the consumer group again", "TIDEWIRE_KAFKA_GROUP_ID"
			if tc.stranger != "" {
				waitFor(t, "the warning", func() bool { return logs.Count(`"warn"`, `"consumer_group":"shared"`, tc.stranger, warning) > 0 })
			}
			before := logs.Count(again)
			waitFor(t, "the node to join again, twice", func() bool { return logs.Count(again) >= before+2 })
			// Each node warns at most once. Usually only one of them does, because the group's
			// leader gets its partition. But if the machine stood still for longer than a session,
			// the other node may lead.
			if n := logs.Count(warning); n > 2*min(1, len(tc.stranger)) {
				t.Errorf("%d warnings", n)
			}
		})
	}
}
