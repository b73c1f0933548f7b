package state_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/bridge/internal/ledger"
)

// If a record moves to another subject, subscribers get a deletion for the old subject right before the record under
// the new one.
func TestSubscribersLearnWhatLeavesASubject(t *testing.T) {
	k := NewKafka()
	k.Write(Orders0, "o1", `{"c":7}`)
	seen := &deliveredRecords{list: map[bridge.TopicPartition][]bridge.ReplayedRecord{}}
	n := NewRaft().AddNode(t, k, "n1", WithMapping(t, "mine+state=orders:${value.c}/${key}"), func(c *bridge.Config) { c.Start, c.Arriving = bridge.StartPolicy{}, seen.add })
	n.TopicsChanged(TopicMap("orders", 1, 1))
	n.TakeLead()
	if err := n.Ready(Context(t), "mine"); err != nil {
		t.Fatal(err)
	}
	mine := bridge.TopicPartition{Topic: "mine", Partition: 0}
	if got, _ := n.StateOf(t, bridge.StateQuery{TP: mine, Prefix: true}); !slices.Equal(got, []string{`7/o1={"c":7}`}) {
		t.Errorf("the state is %q", got)
	}
	k.Write(Orders0, "o1", `{"c":7,"paid":true}`, `{"c":8}`)
	k.Do(func() {
		k.Part(Orders0).Append(bridge.Record{Key: []byte("o1"), Headers: []bridge.Header{{Key: "secret", Value: []byte("of another")}}})
	})
	n.WantNext(Orders0, 4)
	seen.mu.Lock()
	defer seen.mu.Unlock()
	var got []string
	for _, r := range seen.list[mine] {
		got = append(got, strings.TrimSuffix(fmt.Sprintf("%s=%s %s@%d", r.Key, r.Value, r.Headers, r.Pos.Seqno), "\n"))
	}
	want := []string{`7/o1={"c":7,"paid":true} []@2`, `7/o1= []@3`, `8/o1={"c":8} []@4`, `8/o1= []@5`}
	if !slices.Equal(got, want) {
		t.Errorf("subscribers got\n%q, want\n%q", got, want)
	}
}

// After a topic has grown, a key may have its new records in another partition. Then it is in the
// state of the new partition only.
func TestSubjectsOfATopicThatGrew(t *testing.T) {
	k := NewKafka()
	home := bridge.TopicPartition{Topic: "orders", Partition: 1}
	key := "a/0"
	for i := 1; bridge.PartitionFor([]byte(key), 2) != 1; i++ {
		key = fmt.Sprint("a/", i)
	}
	k.Write(Orders0, key, `{"c":7}`)
	n := NewRaft().AddNode(t, k, "n1", WithMapping(t, "mine+state=orders:by/${value.c}/${key}"))
	n.TopicsChanged(TopicMap("orders", 1, 1))
	n.TakeLead()
	n.WantNext(Orders0, 1)
	time.Sleep(2 * time.Millisecond)
	n.TopicsChanged(TopicMap("orders", 2, 1))
	k.Write(home, key, `{"c":8}`)
	n.WantNext(home, 1)
	// This call returns once the index includes the new partition.
	n.StateOf(t, bridge.StateQuery{TP: bridge.TopicPartition{Topic: "mine", Partition: 1}, Prefix: true})
	if got, _ := n.StateOf(t, bridge.StateQuery{TP: bridge.TopicPartition{Topic: "mine", Partition: 0}, Prefix: true}); len(got) > 0 {
		t.Errorf("the old partition has %q", got)
	}
	if got, _ := n.StateOf(t, bridge.StateQuery{TP: bridge.TopicPartition{Topic: "mine", Partition: 1}, Prefix: true}); !slices.Equal(got, []string{"by/8/" + key + `={"c":8}`}) {
		t.Errorf("the new partition has %q", got)
	}
	k.Do(func() { k.Part(home).Append(bridge.Record{Key: []byte(key)}) })
	n.WantNext(home, 2)
	for p := range int32(2) {
		if got, _ := n.StateOf(t, bridge.StateQuery{TP: bridge.TopicPartition{Topic: "mine", Partition: p}, Prefix: true}); len(got) > 0 {
			t.Errorf("after the deletion partition %d has %q", p, got)
		}
	}
}

// A source key without a subject stays in a mapping's index only as a tombstone, and is evicted like one.
func TestKeysWithoutSubjectsLeaveTheIndex(t *testing.T) {
	k := NewKafka()
	k.Do(func() {
		for i := range 100 {
			k.Part(Orders0).Append(bridge.Record{Key: fmt.Append(nil, i), Value: []byte(`{}`)})
		}
	})
	k.Write(Orders0, "o1", `{"c":7}`)
	n := NewRaft().AddNode(t, k, "n1", WithMapping(t, "mine+state=orders:${value.c}/${key}"), func(c *bridge.Config) { c.Start = bridge.StartPolicy{} })
	n.TopicsChanged(TopicMap("orders", 1, 1))
	n.TakeLead()
	if err := n.Ready(Context(t), "mine"); err != nil {
		t.Fatal(err)
	}
	if first, second := serviceOf(n).EvictTombstones("mine"), serviceOf(n).EvictTombstones("mine"); first != 100 || second != 0 {
		t.Errorf("the index had %d keys without a subject, and then %d", first, second)
	}
}

// A blockingReplayer can block the replays of one partition.
type blockingReplayer struct {
	bridge.Replayer
	tp   bridge.TopicPartition
	gate atomic.Pointer[chan struct{}]
	held atomic.Int32 // held counts the replays that reached the gate.
}

func (h *blockingReplayer) hold() (release func()) {
	gate := make(chan struct{})
	h.gate.Store(&gate)
	return sync.OnceFunc(func() { close(gate) })
}

func (h *blockingReplayer) Replay(ctx context.Context, r bridge.ReplayRange, emit func(bridge.Fetched) error) error {
	if gate := h.gate.Load(); gate != nil && r.TP == h.tp {
		h.held.Add(1)
		select {
		case <-*gate:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return h.Replayer.Replay(ctx, r, emit)
}

// An index is disabled for its size, and then rebuilt. The new index must get the next record, whether that arrives
// during the build or after it.
func TestIndexThatIsBuiltAgainMissesNothing(t *testing.T) {
	for name, built := range map[string]bool{"while it is built": false, "after it is built": true} {
		t.Run(name, func(t *testing.T) {
			k, mine := NewKafka(), bridge.TopicPartition{Topic: "mine", Partition: 0}
			k.Write(Orders0, "o1", `{"c":7}`)
			kafka := &blockingReplayer{Replayer: k, tp: Orders0}
			n := NewRaft().AddNode(t, k, "n1", WithMapping(t, "mine+state=orders:${value.c}/${key}"), func(c *bridge.Config) { c.Start, c.Replayer = bridge.StartPolicy{}, kafka })
			n.TopicsChanged(TopicMap("orders", 1, 1))
			n.TakeLead()
			if err := n.Ready(Context(t), "mine"); err != nil {
				t.Fatal(err)
			}
			serviceOf(n).DisableState("mine")
			release := kafka.hold()
			serviceOf(n).EnableState("mine") // The next policy check would do this if there were enough memory.
			serviceOf(n).Changed()
			p := n.Replica.StartedPartition(mine)
			Eventually(t, func() bool { return kafka.held.Load() > 0 }, func() string { return "no new index" })
			if built {
				release()
				n.StateOf(t, bridge.StateQuery{TP: mine, Prefix: true})
			}
			k.Write(Orders0, "o1", `{"c":8}`)
			Eventually(t, func() (got bool) { p.View(func(l *ledger.Ledger) { got = p.Scale.Kafka(l.Next()) == 2 }); return got }, func() string { return "no record" })
			release()
			if got, _ := n.StateOf(t, bridge.StateQuery{TP: mine, Prefix: true}); !slices.Equal(got, []string{`8/o1={"c":8}`}) {
				t.Errorf("the state is %q", got)
			}
		})
	}
}
