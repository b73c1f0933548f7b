package console

import (
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/server/health"
)

// manyPartitions returns the status of three nodes, of which n1 coordinates all partitions. next
// returns the next offset of partition i.
func manyPartitions(parts int, epoch bridge.Epoch, next func(i int) bridge.Offset) health.Cluster {
	var s health.Cluster
	for n := 1; n <= 3; n++ {
		node := bridge.NodeStatus{Node: bridge.NodeID(fmt.Sprint("n", n))}
		for i := range parts {
			p := bridge.PartitionStatus{Topic: fmt.Sprintf("topic-%03d", i/10), Partition: int32(i % 10), Coordinator: "n1", Epoch: epoch, Seqno: 5, Next: next(i), Lag: -1}
			if n == 1 {
				p.Lag = int64(i)
			}
			node.Partitions = append(node.Partitions, p)
		}
		s.Nodes = append(s.Nodes, node)
	}
	return s
}

// The console gets only the partitions that it shows. It used to get the whole status each second:
// 5 MB with 10,000 partitions.
func TestConsoleGetsWhatItShows(t *testing.T) {
	const parts = 10_000
	v := View{KafkaTopics: func() map[string]bridge.TopicMeta { return nil }}
	now := time.Now()
	v.update(manyPartitions(parts, 7, func(int) bridge.Offset { return 100 }), now)
	first := v.status("", "name")
	if p := first.Partitions; p.All != parts || p.Found != parts || len(p.Shown) != maxPartitions || p.LargestLag != parts-1 || p.Epochs != 0 ||
		p.Shown[0].Topic != "topic-000" || p.Shown[0].Rate != nil || p.Shown[0].Lag != 0 {
		t.Errorf("%+v", p)
	}
	if first.Now != now.UnixMilli() || len(first.Nodes) != 3 || first.Nodes[0].Partitions != nil {
		t.Errorf("%d nodes, with %d partitions", len(first.Nodes), len(first.Nodes[0].Partitions))
	}
	b, err := json.Marshal(first)
	if err != nil || len(b) > 64<<10 {
		t.Errorf("%d bytes, %v", len(b), err)
	}
	v.update(manyPartitions(parts, 8, func(i int) bridge.Offset { return bridge.Offset(100 + 2*i) }), now.Add(2*time.Second))
	for order, want := range map[string]string{"name": "topic-000/0", "lag": "topic-999/9", "rate": "topic-999/9"} {
		p := v.status("", order).Partitions
		if at := fmt.Sprintf("%s/%d", p.Shown[0].Topic, p.Shown[0].Partition); at != want {
			t.Errorf("by %s %s is first, want %s", order, at, want)
		}
		if p.Epochs != parts || p.LastEpoch == "" {
			t.Errorf("%d new epochs, the last in %q", p.Epochs, p.LastEpoch)
		}
	}
	if p := v.status("topic-99", "rate").Partitions; p.Found != 100 || p.Shown[0].Rate == nil || *p.Shown[0].Rate != parts-1 {
		t.Errorf("%+v", p)
	}
}

func onePartition(next bridge.Offset, lag int64) health.Cluster {
	partitions := []bridge.PartitionStatus{{Topic: "a", Next: next, Lag: lag}, {Topic: "no-longer-configured", Lag: -1}}
	return health.Cluster{Nodes: []bridge.NodeStatus{{Node: "n1", Ready: true, Partitions: partitions}}}
}

func onlyTopicA() map[string]bridge.TopicMeta {
	return map[string]bridge.TopicMeta{"a": {Partitions: 1, Exposed: true}, "publish-only": {Partitions: 1, Publish: true}}
}

func TestUnstartedPartitionsAreUnknownAndComeFirst(t *testing.T) {
	for topic, unknown := range map[string]int{"a": 2, "z": 3} {
		inKafka := onlyTopicA()
		inKafka[topic] = bridge.TopicMeta{Partitions: 3, Exposed: true}
		v := View{KafkaTopics: func() map[string]bridge.TopicMeta { return inKafka }}
		v.update(onePartition(5, 0), time.Now())
		s := v.status("", "")
		first := s.Topics.Shown[0]
		if first.Topic != topic || first.Partitions != 3 || s.Ingest.UnknownLag != unknown || s.Health.Level != health.Degraded {
			t.Errorf("%s: %+v", topic, s)
		}
	}
}

func TestUnknownFiguresAreNotZero(t *testing.T) {
	v := View{KafkaTopics: onlyTopicA}
	now := time.Now()
	v.update(onePartition(5, 0), now)
	v.update(onePartition(5, -1), now.Add(time.Second))
	s := v.status("", "")
	a := s.Topics.Shown[0]
	if a.Lag != -1 || a.UnknownLag != 1 || a.Rate != nil || s.Partitions.LargestLag != -1 || s.Health.Level != health.Down {
		t.Errorf("%+v", s)
	}
}

// The cluster reads 1,000 records a second, and stays behind by a constant time.
func TestLaggingDependsOnTimeAndDoesNotFlap(t *testing.T) {
	for _, secondsBehind := range []int64{0, 2, 8, 20, 100} {
		v := View{KafkaTopics: onlyTopicA}
		start := time.Now()
		for second := range 300 {
			elapsed := time.Duration(second) * time.Second
			v.update(onePartition(bridge.Offset(1000*second), 1000*secondsBehind), start.Add(elapsed))
			s := v.status("", "")
			want := secondsBehind > 2 && elapsed >= health.MaxBehind
			if s.Topics.Shown[0].IsLagging != want || (s.Health.Level != health.OK) != want {
				t.Fatalf("%d s behind, after %v: %+v", secondsBehind, elapsed, s.Health)
			}
		}
	}
}

func TestBusyTopicDoesNotLagAfterItsOffsetsStartAgain(t *testing.T) {
	v := View{KafkaTopics: onlyTopicA}
	start := time.Now()
	v.update(onePartition(1e9, 10), start)
	for second := 1; second <= 10; second++ {
		v.update(onePartition(bridge.Offset(1000*second), 10), start.Add(time.Duration(second)*time.Second))
	}
	if v.health.Level != health.OK {
		t.Errorf("%+v", v.health)
	}
}

func TestBusiestTopicsComeFirstAndDoNotSwapEachSecond(t *testing.T) {
	v := View{KafkaTopics: func() map[string]bridge.TopicMeta { return nil }}
	now := time.Now()
	var next [3]bridge.Offset
	firstAfter := func(records [3]bridge.Offset) string {
		for i := range next {
			next[i] += records[i]
		}
		now = now.Add(time.Second)
		status := manyPartitions(30, 1, func(i int) bridge.Offset { return next[i/10] })
		for i := range status.Nodes[0].Partitions {
			status.Nodes[0].Partitions[i].Lag = 0
		}
		v.update(status, now)
		return v.topics[0].Topic
	}
	firstAfter([3]bridge.Offset{})
	if got := firstAfter([3]bridge.Offset{0, 5, 9}); got != "topic-002" {
		t.Errorf("%s is first as soon as there are rates", got)
	}
	for elapsed := time.Second; elapsed <= rankEvery; elapsed += time.Second {
		got := firstAfter([3]bridge.Offset{0, 9, 5})
		if (got == "topic-001") != (elapsed == rankEvery) {
			t.Errorf("%s is first after %v", got, elapsed)
		}
	}
}

func TestAProblemLastsOnlyAsLongAsItWasSeen(t *testing.T) {
	var clock problemClock
	now := time.Now()
	for i, step := range []struct {
		after   time.Duration
		key     string
		seconds int64
	}{
		{0, "a", 0}, {10 * time.Second, "a", 10}, {10 * time.Second, "a", 20},
		{time.Second, "b", 0}, {time.Second, "a", 0}, {time.Hour, "a", 0},
	} {
		now = now.Add(step.after)
		got := clock.observe(health.Cluster{}, []health.Problem{{Key: step.key}}, now)[step.key]
		if got != (Duration{Seconds: step.seconds, IsLowerBound: true}) {
			t.Errorf("step %d: %+v", i, got)
		}
	}
}
