package state_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
)

// A list takes as much memory as its keys, so long keys count more against its limit.
func TestLongKeysCountMore(t *testing.T) {
	k, tp := NewKafka(), bridge.TopicPartition{Topic: "orders", Partition: 0}
	for i := range 3 {
		k.Write(tp, fmt.Sprint(i, strings.Repeat("x", 10*256)), "1")
	}
	n := NewRaft().AddNode(t, k, "n1", withState)
	n.TopicsChanged(TopicMap("orders", 1, 1))
	n.TakeLead()
	n.WantNext(tp, 3)
	for most, want := range map[int]error{32: bridge.ErrTooManyKeys, 33: nil} {
		if _, err := n.State(Context(t), bridge.StateQuery{TP: tp, Prefix: true, Most: most}); err != want {
			t.Errorf("at most %d: %v, want %v", most, err, want)
		}
	}
}
