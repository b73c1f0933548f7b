package replica_test

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/bridge/internal/ledger"
)

var byCustomer = bridge.TopicPartition{Topic: "by-customer", Partition: 0}

// A mapped topic has the same positions, epochs and gaps on all nodes, also on one that joins
// later, and on one whose configuration gets the mapping later.
func TestMappedTopic(t *testing.T) {
	k, r := NewKafka(), NewRaft()
	with := WithMapping(t, "by-customer=orders:${value.c}/${key}")
	order := func(c int) string { return fmt.Sprintf(`{"c":%d}`, c) }
	k.Write(Orders0, "o1", order(1), "none", order(2))
	n1, n2 := r.AddNode(t, k, "n1", with), r.AddNode(t, k, "n2")
	for _, n := range []*Node{n1, n2} {
		n.TopicsChanged(TopicMap("orders", 1, 1))
	}
	n1.TakeLead()
	want := []string{"by-customer/1/o1@1,1", "by-customer/2/o1@1,3"}
	n1.WantShown(byCustomer, want...)
	n1.WantShown(Orders0, "orders/o1@1,1", "orders/o1@1,2", "orders/o1@1,3")
	// The coordinator learns that the records are applied only after they are shown, and counts them as lag until then.
	Eventually(t, func() bool {
		n1.Lag(1, Orders0, 7)
		return !slices.ContainsFunc(n1.PartitionStatuses(), func(s bridge.PartitionStatus) bool { return s.Lag != 7 })
	}, func() string { return fmt.Sprintf("%+v: want the lag of the source topic", n1.PartitionStatuses()) })
	if v, ok := n1.Topic("by-customer"); !ok || v.Publish || !v.Exposed || !v.Scattered || v.Partitions != 1 {
		t.Errorf("%+v %v", v, ok)
	}
	if _, ok := n2.Topic("by-customer"); ok {
		t.Error("a node without the mapping knows the mapped topic")
	}

	n2.TakeLead() // a new epoch, by a coordinator without mappings
	k.Write(Orders0, "o2", order(3))
	want = append(want, "by-customer/3/o2@2,1")
	n1.WantShown(byCustomer, want...)
	k.Truncate(Orders0, 1)
	n1.WantShownLast(byCustomer, "GAP:truncated@3,0")
	k.Write(Orders0, "o3", order(4))
	n1.WantShownLast(byCustomer, "GAP:truncated@3,0", "by-customer/4/o3@3,1")

	fresh := r.HeldNode(t, k, "n3", with)
	fresh.Join(n2.TakeSnapshot())
	fresh.WantShown(byCustomer, "by-customer/4/o3@3,1")
	k.Write(Orders0, "o4", order(5))
	fresh.WantShown(byCustomer, "by-customer/4/o3@3,1", "by-customer/5/o4@3,2")

	// A client that was disconnected for a long time gets its records from Kafka, with the same
	// keys.
	got, err := fresh.Resolve(Context(t), byCustomer, At(1, 0))
	if err != nil || got.Verdict != bridge.FromKafka && got.Verdict != bridge.Lost {
		t.Errorf("%+v %v", got, err)
	}
	var shown []string
	err = fresh.Replay(Context(t), byCustomer, 0, bridge.FetchOptions{}, func(run bridge.Replayed) error {
		for _, r := range run.Records {
			shown = append(shown, fmt.Sprintf("%s@%d,%d", r.Key, r.Pos.Epoch, r.Pos.Seqno))
		}
		if len(shown) == 3 {
			return bridge.ErrStop
		}
		return nil
	})
	if all := strings.Join(shown, " "); err != nil || all != "1/o1@1,1 4/o3@3,1 5/o4@3,2" {
		t.Errorf("%s %v", all, err)
	}
	if n := len(n1.Commits()) + len(n2.Commits()); n != 1 {
		t.Errorf("%d partitions have commits in Kafka, want only that of the source topic", n)
	}
}

// A topic in Kafka that has the name of a mapping is not read. Otherwise two partitions would write
// to the same log.
func TestMappingWithTheNameOfATopic(t *testing.T) {
	k, r := NewKafka(), NewRaft()
	k.Write(Orders0, "o1", `{"c":1}`)
	k.Write(byCustomer, "x", "y")
	n := r.AddNode(t, k, "n1", WithMapping(t, "by-customer=orders:${value.c}"))
	topics := TopicMap("orders", 1, 1)
	topics["by-customer"] = bridge.TopicMeta{ID: bridge.TopicID{2}, Partitions: 1, Exposed: true, Publish: true, Initial: true}
	n.TopicsChanged(topics)
	n.TakeLead()
	n.WantShown(byCustomer, "by-customer/1@1,1")
	if _, followed := n.Replica.ListedTopics()["by-customer"]; followed {
		t.Error("the coordinator reads a topic that nobody can subscribe to")
	}
	if _, err := n.Publish(Context(t), bridge.PublishRequest{Topic: "by-customer"}); err != bridge.ErrNotExposed {
		t.Errorf("a publish to it: %v", err)
	}
}

// Keys can come from values that are decoded with a schema.
func TestMappingOfValuesWithSchemas(t *testing.T) {
	k, r, f := NewKafka(), NewRaft(), NewSchemaRegistry(`{"c":7}`)
	k.Write(Orders0, "o1", Written(1, ""))
	f.Plain = true
	n := r.AddNode(t, k, "n1", WithSchemas(f), WithMapping(t, "by-customer=orders:${value.c}"))
	n.TopicsChanged(TopicMap("orders", 1, 1))
	n.TakeLead()
	n.WantShown(byCustomer, "by-customer/7@1,1")
}

// If a value cannot be decoded, its new keys are unknown. Every client that may have missed the
// record gets a gap, in the right order, from the cache and from Kafka. A mapping that does not use
// the value is not affected.
func TestMappedTopicReportsUndecodedValues(t *testing.T) {
	k, r, f := NewKafka(), NewRaft(), NewSchemaRegistry(`{"c":7}`)
	f.Plain = true
	k.Write(Orders0, "o1", Written(1, ""), Written(9, ""), Written(1, ""), Written(9, ""), Written(9, ""), Written(1, ""), `{"c":8}`, "", `{}`)
	byKey, err := bridge.ParseMapping("by-key=orders:all/${key}")
	if err != nil {
		t.Fatal(err)
	}
	n := r.AddNode(t, k, "n1", WithSchemas(f), WithMapping(t, "by-customer=orders:${value.c}"), func(c *bridge.Config) { c.Mappings = append(c.Mappings, byKey) })
	n.TopicsChanged(TopicMap("orders", 1, 1))
	n.TakeLead()
	want := []string{
		"by-customer/7@1,1", "GAP:unreadable@1,2", "by-customer/7@1,3", "GAP:unreadable@1,5", "by-customer/7@1,6",
		"by-customer/8@1,7",
	}
	n.WantShown(byCustomer, want...)
	other := bridge.TopicPartition{Topic: "by-key"} // it gets the records after the first mapping
	Eventually(t, func() bool { return len(n.Shown(other)) == 9 }, func() string { return fmt.Sprintf("%q", n.Shown(other)) })
	var got []string
	err = n.Replay(Context(t), byCustomer, 0, bridge.FetchOptions{}, func(run bridge.Replayed) error {
		if run.Gap != "" {
			got = append(got, fmt.Sprintf("GAP:%s@%d,%d", run.Gap, run.At.Epoch, run.At.Seqno))
		}
		for _, r := range run.Records {
			got = append(got, fmt.Sprintf("by-customer/%s@%d,%d", r.Key, r.Pos.Epoch, r.Pos.Seqno))
		}
		if run.At == At(1, 9) {
			return bridge.ErrStop
		}
		return nil
	})
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("from Kafka: %q %v", got, err)
	}
}

// One node gets a mapping with the name of a topic that the cluster has read for a long time, as
// during a restart of all nodes. The cluster keeps the state of the topic, and its records do not
// mix with those of the mapping.
func TestMappingTakesTheNameOfATopicThatIsRead(t *testing.T) {
	k, r := NewKafka(), NewRaft()
	k.Write(Orders0, "o1", `{"c":1}`)
	k.Write(byCustomer, "x", "y")
	topics := TopicMap("orders", 1, 1)
	topics["by-customer"] = bridge.TopicMeta{ID: bridge.TopicID{2}, Partitions: 1, Exposed: true, Initial: true}
	with := WithMapping(t, "by-customer=orders:${value.c}")
	n1, n2 := r.AddNode(t, k, "n1"), r.AddNode(t, k, "n2", with)
	for _, n := range []*Node{n1, n2} {
		n.TopicsChanged(topics)
	}
	n1.TakeLead()
	n1.WantNext(byCustomer, 1)
	k.Write(Orders0, "o1", `{"c":2}`)
	k.Write(byCustomer, "x", "z")
	n1.WantNext(byCustomer, 2)
	want := []string{"by-customer/1@1,1", "by-customer/2@1,2"}
	n2.WantShown(byCustomer, want...)
	if !bytes.Equal(n1.TakeSnapshot(), n2.TakeSnapshot()) {
		t.Error("the nodes have different states")
	}
	fresh := r.HeldNode(t, k, "n3", with)
	fresh.Join(n1.TakeSnapshot())
	fresh.WantShown(byCustomer, want...)
	if !bytes.Equal(n1.TakeSnapshot(), fresh.TakeSnapshot()) {
		t.Error("a node that joins later has another state")
	}
}

// A mapping applies a batch after its source. A read of the source in between must not make the node forget the batch's
// acknowledgements, or a read of the mapping would not wait for them.
func TestBatchIsAppliedEverywhereOnceItsMappingsHaveIt(t *testing.T) {
	k, r := NewKafka(), NewRaft()
	k.Write(Orders0, "o1", `{"c":1}`)
	n := r.AddNode(t, k, "n1", WithMapping(t, "by-customer=orders:${value.c}/${key}"))
	n.TopicsChanged(TopicMap("orders", 1, 1))
	n.TakeLead()
	n.WantShown(byCustomer, "by-customer/1/o1@1,1")
	source, mapped := n.Replica.StartedPartition(Orders0), n.Replica.StartedPartition(byCustomer)
	batch := &ledger.BatchOp{TP: Orders0, From: 1, Next: 2}
	source.ApplyAlone(batch)
	if source.Applied() != 2 || source.AppliedEverywhere() != 1 {
		t.Errorf("the source has reached %d, and all have reached %d", source.Applied(), source.AppliedEverywhere())
	}
	mapped.ApplyAlone(batch)
	if got := source.AppliedEverywhere(); got != 2 {
		t.Errorf("with the mapping, all have reached %d", got)
	}
}
