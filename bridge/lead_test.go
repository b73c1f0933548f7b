package bridge_test

import (
	"bytes"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/replica"
)

func TestCoordinatorReadsAndStampsOnEveryNode(t *testing.T) {
	k, r := NewKafka(), NewRaft()
	k.Write(Orders0, "", "a", "b")
	n1, n2 := r.AddNode(t, k, "n1"), r.AddNode(t, k, "n2")
	for _, n := range []*Node{n1, n2} {
		n.TopicsChanged(TopicMap("orders", 1, 1))
	}
	n1.TakeLead()
	k.Write(Orders0, "", "c")
	for _, n := range []*Node{n1, n2} {
		n.WantShown(Orders0, "a@1,1", "b@1,2", "c@1,3")
	}
	// Another coordinator continues from the ledger's next offset, in a new epoch that starts with
	// its first record.
	n2.TakeLead()
	k.Write(Orders0, "", "d")
	n1.WantNext(Orders0, 4)
	n1.TakeLead()
	k.Write(Orders0, "", "e")
	for _, n := range []*Node{n1, n2} {
		n.WantShown(Orders0, "a@1,1", "b@1,2", "c@1,3", "d@2,1", "e@3,1")
	}
	if got := n2.Feed.StartsOf(Orders0); !slices.Equal(got, []bridge.Offset{3}) {
		t.Errorf("the second coordinator read from %v, want from 3 alone", got)
	}
	if c := n1.Commits(); len(c) != 1 || c[0].Offset != 5 || len(n2.Commits()) != 0 {
		t.Errorf("commits %v on the coordinator, %v on the other", c, n2.Commits())
	}
	Eventually(t, func() bool { return n1.Feed.Idle(Orders0) }, func() string { return "Done was not called for a Fetched" })
	s := n1.PartitionStatuses()
	if len(s) != 1 || s[0].Coordinator != "n1" || s[0].Epoch != 3 || s[0].Seqno != 1 || s[0].Next != 5 || s[0].Lag != 0 {
		t.Errorf("status %+v", s)
	}
	// Without a new coordinator, the last one keeps committing, because it may have been the last
	// node.
	n1.Depose()
	if c := n1.Commits(); len(c) != 1 || c[0].Offset != 5 {
		t.Errorf("commits %v on the last coordinator", c)
	}
	n2.TakeLead()
	if c := n1.Commits(); len(c) != 0 {
		t.Errorf("commits %v on a former coordinator", c)
	}
}

// Proposals fail in every possible way, many times: no record is lost or repeated.
func TestProposalsThatFail(t *testing.T) {
	k, r := NewKafka(), NewRaft()
	n := r.AddNode(t, k, "n1", func(c *bridge.Config) {})
	n.Feed.Limit = 2
	var batches atomic.Int64
	r.Refuse = func(_ bridge.GroupID, ops []ledger.Op) (fail, commit bool) {
		if _, ok := ops[0].(*ledger.BatchOp); !ok {
			return false, true
		}
		switch batches.Add(1) % 4 {
		case 1:
			return true, false
		case 2:
			return true, true // the leader got an error, but the entry was committed
		}
		return false, true
	}
	n.TopicsChanged(TopicMap("orders", 1, 1))
	n.TakeLead()
	var want []string
	for i := range 40 {
		k.Write(Orders0, "", fmt.Sprint(i))
		want = append(want, fmt.Sprintf("%d@1,%d", i, i+1))
	}
	n.WantShown(Orders0, want...)
	if batches.Load() < 8 {
		t.Fatalf("only %d batches were proposed", batches.Load())
	}
}

// The ledger refuses a batch that does not follow it, and the coordinator reads again.
func TestRefusedBatchIsReadAgain(t *testing.T) {
	k, r := NewKafka(), NewRaft()
	n := r.AddNode(t, k, "n1")
	n.TopicsChanged(TopicMap("orders", 1, 1))
	n.TakeLead()
	k.Write(Orders0, "", "a")
	n.WantShown(Orders0, "a@1,1")
	Eventually(t, func() bool { return n.Feed.Idle(Orders0) }, func() string { return "not idle" })
	// The Feed skips ahead of the ledger without the coordinator.
	n.Feed.Locked(func() { n.Feed.Runs[Orders0].Next = 3 })
	k.Write(Orders0, "", "b", "c", "d")
	n.WantShown(Orders0, "a@1,1", "b@1,2", "c@1,3", "d@1,4")
	if got := n.Feed.StartsOf(Orders0); !slices.Equal(got, []bridge.Offset{0, 1}) {
		t.Errorf("read from %v", got)
	}
}

func TestRecordsLostInKafka(t *testing.T) {
	k, r := NewKafka(), NewRaft()
	n := r.AddNode(t, k, "n1")
	n.TopicsChanged(TopicMap("orders", 1, 1))
	n.TakeLead()
	k.Write(Orders0, "", "a", "b", "c")
	n.WantNext(Orders0, 3)
	k.Truncate(Orders0, 1)
	n.WantNext(Orders0, 1)
	k.Write(Orders0, "", "x")
	n.WantShown(Orders0, "a@1,1", "b@1,2", "c@1,3", "GAP:truncated@2,0", "x@2,1")
	// Kafka deletes records while the coordinator cannot read.
	k.Do(func() { k.Away = true })
	k.Write(Orders0, "", "y", "z")
	k.Evict(Orders0, 9)
	k.Do(func() { k.Away = false })
	n.WantNext(Orders0, 9)
	k.Write(Orders0, "", "w")
	n.WantShown(Orders0, "a@1,1", "b@1,2", "c@1,3", "GAP:truncated@2,0", "x@2,1", "GAP:evicted@3,0", "w@3,1")
}

func TestTopicCreatedAgain(t *testing.T) {
	k, r := NewKafka(), NewRaft()
	n := r.AddNode(t, k, "n1")
	n.TopicsChanged(TopicMap("orders", 1, 1))
	n.TakeLead()
	k.Write(Orders0, "", "a", "b", "c")
	n.WantNext(Orders0, 3)
	n.TopicsChanged(map[string]bridge.TopicMeta{})
	if s := n.PartitionStatuses(); len(s) > 0 {
		t.Errorf("the status shows a topic that is gone: %+v", s)
	}
	Eventually(t, func() bool { return k.Fetched(n, Orders0) < 0 }, func() string { return "it still reads a topic that is gone" })
	k.Do(func() { k.Parts[Orders0] = new(KafkaPartition) })
	k.Write(Orders0, "", "A", "B", "C", "D", "E") // more than before: offset 3 exists again
	n.TopicsChanged(TopicMap("orders", 1, 2))
	n.WantShown(Orders0, "a@1,1", "b@1,2", "c@1,3", "GAP:truncated@2,0", "A@2,1", "B@2,2", "C@2,3", "D@2,4", "E@2,5")
	// The same while the partition is being read. The new id shows that the topic is new, before a
	// fetch fails.
	k.Do(func() { k.Away, k.Parts[Orders0] = true, new(KafkaPartition) })
	n.TopicsChanged(TopicMap("orders", 1, 3))
	k.Do(func() { k.Away = false })
	n.WantNext(Orders0, 0)
	k.Write(Orders0, "", "1")
	Eventually(t, func() bool {
		s := n.Shown(Orders0)
		return len(s) > 1 && slices.Equal(s[len(s)-2:], []string{"GAP:truncated@3,0", "1@3,1"})
	}, func() string { return fmt.Sprint(n.Shown(Orders0)) })
}

// Kafka has given the topic an id only after the ledger started, as after an upgrade. Then the
// topic is created again. The ledger used not to notice that, and continued at offset 3.
func TestTopicCreatedAgainAfterItGotAnID(t *testing.T) {
	for _, seen := range []bool{true, false} { // whether the deletion was noticed
		k, r := NewKafka(), NewRaft()
		n := r.AddNode(t, k, "n1")
		n.TopicsChanged(TopicMap("orders", 1, 0))
		n.TakeLead()
		k.Write(Orders0, "", "a", "b", "c")
		n.WantNext(Orders0, 3)
		n.TopicsChanged(TopicMap("orders", 1, 1))
		Eventually(t, func() bool { return len(n.Feed.StartsOf(Orders0)) == 2 }, func() string { return "the partition is still read by its name" })
		k.Do(func() { k.Away = true })
		if seen {
			n.TopicsChanged(map[string]bridge.TopicMeta{})
		} else {
			n.TopicsChanged(TopicMap("orders", 1, 2))
		}
		Eventually(t, func() bool { return k.Fetched(n, Orders0) < 0 }, func() string { return "it still reads a topic that is gone" })
		k.Do(func() { k.Away, k.Parts[Orders0] = false, new(KafkaPartition) })
		k.Write(Orders0, "", "A", "B", "C", "D", "E")
		n.TopicsChanged(TopicMap("orders", 1, 2))
		n.WantShown(Orders0, "a@1,1", "b@1,2", "c@1,3", "GAP:truncated@2,0", "A@2,1", "B@2,2", "C@2,3", "D@2,4", "E@2,5")
	}
}

// A topic is created again, and the coordinator continues to read it before it knows the new id, so
// reading fails first. The coordinator asks for the id, and waits for the description of the new
// topic.
//
// It used to treat the end of the new log as that of a truncated one. The records there were shown
// in one epoch, and again in the next one when the id was known.
func TestTopicCreatedAgainFoundByTheFeed(t *testing.T) {
	k, r := NewKafka(), NewRaft()
	n := r.AddNode(t, k, "n1", func(c *bridge.Config) { c.TopicIDs = k })
	k.Do(func() { k.IDs["orders"] = bridge.TopicID{1} })
	n.TopicsChanged(TopicMap("orders", 1, 1))
	n.TakeLead()
	k.Write(Orders0, "", "a", "b", "c")
	n.WantNext(Orders0, 3)
	asked := make(chan struct{}, 100)
	k.Do(func() {
		k.IDs["orders"] = bridge.TopicID{2}
		k.Asked = func() {
			select {
			case asked <- struct{}{}:
			default: // more requests than the test needs
			}
		}
		k.Parts[Orders0] = new(KafkaPartition)
		k.Part(Orders0).Append(bridge.Record{Value: []byte("A")})
	})
	<-asked
	<-asked
	k.Write(Orders0, "", "B")
	n.TopicsChanged(TopicMap("orders", 1, 2))
	n.WantShown(Orders0, "a@1,1", "b@1,2", "c@1,3", "GAP:truncated@2,0", "A@2,1", "B@2,2")
	k.Truncate(Orders0, 1) // the same topic: its id shows at once that it is not new
	n.WantNext(Orders0, 1)
	k.Write(Orders0, "", "C")
	n.WantShown(Orders0, "a@1,1", "b@1,2", "c@1,3", "GAP:truncated@2,0", "A@2,1", "B@2,2", "GAP:truncated@3,0", "C@3,1")
}

// A topic is created again, and another node becomes its coordinator before it knows the new id.
//
// That coordinator used to assume that the ledger already had the new topic. It reset the
// partition, and again when it knew the id, so the records there were shown twice.
func TestTopicCreatedAgainBetweenCoordinators(t *testing.T) {
	k, r := NewKafka(), NewRaft()
	ids := func(c *bridge.Config) { c.TopicIDs = k }
	n1, n2 := r.AddNode(t, k, "n1", ids), r.AddNode(t, k, "n2", ids)
	k.Do(func() { k.IDs["orders"] = bridge.TopicID{1} })
	n1.TopicsChanged(TopicMap("orders", 1, 1))
	n2.TopicsChanged(TopicMap("orders", 1, 1))
	n1.TakeLead()
	k.Write(Orders0, "", "a")
	n1.WantNext(Orders0, 1)
	n1.TopicsChanged(map[string]bridge.TopicMeta{})
	Eventually(t, func() bool { return k.Fetched(n1, Orders0) < 0 }, func() string { return "it still reads a topic that is gone" })
	k.Do(func() { k.IDs["orders"], k.Parts[Orders0] = bridge.TopicID{2}, new(KafkaPartition) })
	k.Write(Orders0, "", "A", "B")
	n1.TopicsChanged(TopicMap("orders", 1, 2))
	n1.WantShown(Orders0, "a@1,1", "GAP:truncated@2,0", "A@2,1", "B@2,2")

	asked := make(chan struct{})
	k.Do(func() { k.Asked = sync.OnceFunc(func() { close(asked) }) })
	n2.TakeLead()
	select {
	case <-asked:
	case <-Context(t).Done():
		t.Fatalf("the new coordinator does not ask for the id of the topic, and shows %q", n2.Shown(Orders0))
	}
	n2.TopicsChanged(TopicMap("orders", 1, 2))
	k.Write(Orders0, "", "C")
	n1.WantShown(Orders0, "a@1,1", "GAP:truncated@2,0", "A@2,1", "B@2,2", "C@3,1")
}

// A topic gets more partitions. The first ones started according to the policy, the new one starts
// at its first record, and the records of one key may be in two partitions from then on.
func TestTopicGrows(t *testing.T) {
	k, r := NewKafka(), NewRaft()
	orders1 := bridge.TopicPartition{Topic: "orders", Partition: 1}
	k.Write(Orders0, "", "before")
	n := r.AddNode(t, k, "n1", func(c *bridge.Config) { c.Start = bridge.StartPolicy{} })
	n.TopicsChanged(TopicMap("orders", 1, 1))
	n.TakeLead()
	n.WantNext(Orders0, 1)
	if v, ok := n.Topic("orders"); !ok || v.Scattered || v.Partitions != 1 {
		t.Fatalf("view %+v %v", v, ok)
	}
	k.Write(orders1, "", "first")
	n.TopicsChanged(TopicMap("orders", 2, 1))
	n.WantShown(orders1, "first@1,1")
	k.Write(Orders0, "", "after")
	n.WantShown(Orders0, "after@1,1")
	Eventually(t, func() bool { v, _ := n.Topic("orders"); return v.Scattered && v.Partitions == 2 },
		func() string { return "growth did not scatter the topic" })
	// Kafka deletes the first records of another added partition before the cluster has read them.
	// Clients get a gap.
	orders2 := bridge.TopicPartition{Topic: "orders", Partition: 2}
	k.Write(orders2, "", "deleted", "kept")
	k.Evict(orders2, 1)
	n.TopicsChanged(TopicMap("orders", 3, 1))
	n.WantShown(orders2, "GAP:evicted@2,0", "kept@2,1")
	// A topic that is created while the cluster runs is read from its first record.
	k.Write(bridge.TopicPartition{Topic: "new", Partition: 0}, "", "n")
	topics := TopicMap("orders", 3, 1)
	topics["new"] = bridge.TopicMeta{ID: bridge.TopicID{7}, Partitions: 1, Exposed: true}
	n.TopicsChanged(topics)
	n.WantShown(bridge.TopicPartition{Topic: "new", Partition: 0}, "n@1,1")
}

func TestStartPolicies(t *testing.T) {
	now := time.Now()
	for _, tc := range []struct {
		policy string
		want   []string
	}{
		{"earliest", []string{"old@1,1", "young@1,2"}},
		{"10m", []string{"young@1,1"}},
		{"latest", nil},
	} {
		k, r := NewKafka(), NewRaft()
		k.Do(func() {
			k.Part(Orders0).Append(bridge.Record{Value: []byte("old"), Timestamp: now.Add(-time.Hour).UnixMilli()})
			k.Part(Orders0).Append(bridge.Record{Value: []byte("young"), Timestamp: now.Add(-time.Minute).UnixMilli()})
		})
		policy, err := bridge.ParseStart(tc.policy)
		if err != nil || policy.String() != map[string]string{"10m": "10m0s"}[tc.policy] && policy.String() != tc.policy {
			t.Fatalf("%q: %v %v", tc.policy, policy, err)
		}
		n := r.AddNode(t, k, "n1", func(c *bridge.Config) { c.Start = policy })
		n.TopicsChanged(TopicMap("orders", 1, 1))
		n.TakeLead()
		n.WantNext(Orders0, 2)
		n.WantShown(Orders0, tc.want...)
	}
	for _, bad := range []string{"", "now", "-1m", "0s"} {
		if _, err := bridge.ParseStart(bad); err == nil {
			t.Errorf("%q is accepted", bad)
		}
	}
}

// A cluster that lost every disk adopts the epochs from the group's commits: positions stay valid
// and continue to rise.
func TestEpochsFromCommits(t *testing.T) {
	k, r := NewKafka(), NewRaft()
	n := r.AddNode(t, k, "n1")
	n.TopicsChanged(TopicMap("orders", 1, 1))
	n.TakeLead()
	k.Write(Orders0, "", "a", "b")
	n.WantNext(Orders0, 2)
	n.TakeLead()
	k.Write(Orders0, "", "c")
	n.WantNext(Orders0, 3)
	k.Commit(n)
	n.Depose()

	k.Write(Orders0, "", "d")
	n2 := reborn(t, k, 1)
	// Older records come from Kafka, with positions from the adopted epochs.
	n2.WantShown(Orders0, "a@1,1", "b@1,2", "c@2,1", "d@2,2")
	k.Write(Orders0, "", "e")
	n2.WantShown(Orders0, "a@1,1", "b@1,2", "c@2,1", "d@2,2", "e@21000,1")
	n2.Depose() // otherwise it would continue to commit

	for _, meta := range []string{"", "tw1:!", "someone else's"} { // the offset alone still counts
		k.Do(func() { k.Commits[Orders0] = bridge.CommitOffset{TP: Orders0, Offset: 2, Metadata: meta} })
		n3 := NewRaft().AddNode(t, k, "n1", func(c *bridge.Config) { c.Start = bridge.StartPolicy{} })
		n3.TopicsChanged(TopicMap("orders", 1, 1))
		n3.TakeLead()
		n3.WantShown(Orders0, "c@1,1", "d@1,2", "e@1,3")
	}
}

// If a key is not in the partition where murmur2 puts it, the topic is marked as scattered on every
// node before the record is shown.
func TestKeyInAnotherPartition(t *testing.T) {
	k, r := NewKafka(), NewRaft()
	n1, n2 := r.AddNode(t, k, "n1"), r.AddNode(t, k, "n2")
	for _, n := range []*Node{n1, n2} {
		n.TopicsChanged(TopicMap("orders", 4, 1))
	}
	key := []byte("k0")
	for i := 0; bridge.PartitionFor(key, 4) != 2; i++ {
		key = fmt.Appendf(nil, "k%d", i)
	}
	home, away := bridge.TopicPartition{Topic: "orders", Partition: 2}, bridge.TopicPartition{Topic: "orders", Partition: 3}
	n1.TakeLead()
	k.Write(home, string(key), "home")
	k.Write(away, "", "no key") // may be in any partition
	n2.WantShown(home, "home@1,1")
	n2.WantShown(away, "no key@1,1")
	if v, _ := n2.Topic("orders"); v.Scattered {
		t.Fatal("the topic is scattered although every key is in the right partition")
	}
	k.Write(away, string(key), "away")
	n2.WantShown(away, "no key@1,1", "away@1,2")
	for _, n := range []*Node{n1, n2} {
		if v, _ := n.Topic("orders"); !v.Scattered {
			t.Errorf("node %s shows the record, but does not know that the topic is scattered", n.ID)
		}
	}
	// A third node learns it from the snapshot.
	b := n1.TakeSnapshot()
	n3 := NewRaft().AddNode(t, k, "n3")
	n3.TopicsChanged(TopicMap("orders", 4, 1))
	if err := n3.Restore(0, b, nil); err != nil {
		t.Fatal(err)
	}
	if v, _ := n3.Topic("orders"); !v.Scattered {
		t.Error("the node does not know it after a restore")
	}
	if !bytes.Equal(b, n3.TakeSnapshot()) {
		t.Error("the restored group's snapshot differs")
	}
}

// A Fetched that is too large for one entry becomes several. They are all applied, in order.
func TestLargeFetchedIsSplit(t *testing.T) {
	k, r := NewKafka(), NewRaft()
	n := r.AddNode(t, k, "n1")
	big := bytes.Repeat([]byte("x"), 1000)
	var want []string
	k.Do(func() {
		for i := range 900 {
			if i%10 == 9 {
				k.Part(Orders0).End++ // a hole
			}
			o := k.Part(Orders0).Append(bridge.Record{Value: big})
			want = append(want, fmt.Sprintf("%s@1,%d", big, o+1))
		}
		o := k.Part(Orders0).Append(bridge.Record{Value: bytes.Repeat(big, 400)}) // over the limit on its own
		want = append(want, fmt.Sprintf("%s@1,%d", bytes.Repeat(big, 400), o+1))
		k.Part(Orders0).End += 5 // a hole at the end
	})
	n.TopicsChanged(TopicMap("orders", 1, 1))
	n.TakeLead()
	n.WantNext(Orders0, 900+90+1+5)
	if got := n.Shown(Orders0); !slices.Equal(got, want) {
		t.Fatalf("%d records shown, want %d", len(got), len(want))
	}
	Eventually(t, func() bool { return n.Feed.Idle(Orders0) }, func() string { return "Done was not called for the Fetched" })
	sizes := r.Entries(0)
	if len(sizes) < 5 {
		t.Fatalf("entries of %v bytes", sizes)
	}
	over := 0
	for _, s := range sizes {
		if s > ledger.MaxEntryBytes {
			over++
		}
	}
	if over != 1 {
		t.Errorf("%d entries over %d bytes, want only the one with the large record: %v", over, ledger.MaxEntryBytes, sizes)
	}
}

func TestMalformedEntryIsAppliedByNobody(t *testing.T) {
	r := NewRaft()
	n := r.AddNode(t, NewKafka(), "n1")
	good := EncodeOps([]ledger.Op{&ledger.StartOp{TP: Orders0, Partitions: 1, First: 5}})
	if _, ok := n.Apply(0, 1, 1, append(good, 77), time.Now()).(*bridge.MalformedEntryError); !ok {
		t.Error("a malformed entry is accepted")
	}
	if n.Replica.StartedPartition(Orders0) != nil {
		t.Error("a malformed entry is applied in part")
	}
	res, _ := n.Apply(0, 1, 2, EncodeOps([]ledger.Op{&ledger.BatchOp{TP: Orders0, From: 5, Next: 6}}), time.Now()).([]replica.OpResult)
	if len(res) != 1 || !res[0].Refused {
		t.Errorf("a batch before the start: %+v", res)
	}
	for _, b := range [][]byte{nil, {9}, {1, 5}} {
		if n.Restore(0, b, nil) == nil {
			t.Errorf("snapshot %v is accepted", b)
		}
	}
}

func TestTopicView(t *testing.T) {
	n := NewRaft().AddNode(t, NewKafka(), "n1", func(c *bridge.Config) { c.AnyPartitioner = true })
	n.TopicsChanged(map[string]bridge.TopicMeta{
		"in": {Partitions: 3, Exposed: true}, "out": {Partitions: 2, Publish: true}, "neither": {Partitions: 1},
	})
	for name, want := range map[string]bridge.TopicView{
		"in":  {Partitions: 3, Exposed: true, Scattered: true},
		"out": {Partitions: 2, Publish: true, Scattered: true},
	} {
		if v, ok := n.Topic(name); !ok || v != want {
			t.Errorf("%s: %+v %v", name, v, ok)
		}
	}
	for _, name := range []string{"neither", "unknown"} {
		if v, ok := n.Topic(name); ok {
			t.Errorf("%s: %+v", name, v)
		}
	}
}

// Many partitions over many groups: each is in exactly one group, and consecutive ones are in
// different groups.
func TestGroupOf(t *testing.T) {
	for p := range int32(20) {
		a, b := bridge.GroupOf(bridge.TopicPartition{Topic: "t", Partition: p}, 6), bridge.GroupOf(bridge.TopicPartition{Topic: "t", Partition: p + 1}, 6)
		if a >= 6 || b != (a+1)%6 {
			t.Fatalf("partition %d in group %d, %d in %d", p, a, p+1, b)
		}
	}
}
