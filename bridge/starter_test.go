package bridge_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/internal/testutil/printed"
	"github.com/tidewire/tidewire/internal/testutil/race"
)

// askedStore counts requests for the group's commits.
type askedStore struct {
	*Kafka
	questions, partitions atomic.Int64
}

func (s *askedStore) Committed(ctx context.Context, tps []bridge.TopicPartition) (map[bridge.TopicPartition]bridge.CommitOffset, error) {
	s.questions.Add(1)
	s.partitions.Add(int64(len(tps)))
	return s.Kafka.Committed(ctx, tps)
}

// Thousands of partitions that start at once share their requests and warnings. Each used to ask
// for the commits of its whole topic, so that 10,000 took over a minute, and each logged a warning
// while Kafka did not answer.
func TestManyPartitionsStartTogether(t *testing.T) {
	parts := race.Less[int32](2_000, 400)
	k := NewKafka()
	k.Do(func() { k.Away = true })
	store := &askedStore{Kafka: k}
	logs := &printed.Text{}
	n := NewRaft().AddNode(t, k, "n1", func(c *bridge.Config) { c.Committed, c.Log = store, zerolog.New(logs) })
	n.TopicsChanged(TopicMap("orders", parts, 1))
	n.TakeLead()
	const warning = "cannot start to read partitions yet"
	Eventually(t, func() bool { return strings.Contains(logs.String(), warning) }, func() string { return "there is no warning" })
	k.Do(func() { k.Away = false })
	Eventually(t, func() bool { unbegun, _ := n.Unbegun(); return unbegun == 0 }, func() string {
		unbegun, all := n.Unbegun()
		return fmt.Sprintf("%d of %d partitions have not started", unbegun, all)
	})
	if got := strings.Count(logs.String(), warning); got > 3 {
		t.Errorf("%d warnings for one reason", got)
	}
	if q, p := store.questions.Load(), store.partitions.Load(); q > int64(parts)/10 {
		t.Errorf("%d requests for the commits of %d partitions; there are %d partitions", q, p, parts)
	}
}

// A node that restarts applies its Raft log again, which must not report an old loss as a new one.
func TestLostRecordsAreReportedOnce(t *testing.T) {
	k, r, logs := NewKafka(), NewRaft(), &printed.Text{}
	logged := func(c *bridge.Config) { c.Log = zerolog.New(logs) }
	n := r.AddNode(t, k, "n1", logged)
	n.TopicsChanged(TopicMap("orders", 1, 1))
	n.TakeLead()
	k.Write(Orders0, "", "a", "b")
	n.WantNext(Orders0, 2)
	k.Evict(Orders0, 9)
	const warning = "records lost in Kafka"
	Eventually(t, func() bool { return logs.Count(warning) > 0 }, logs.String)

	later := r.AddNode(t, k, "n2", logged)
	later.TopicsChanged(TopicMap("orders", 1, 1))
	k.Write(Orders0, "", "c")
	later.WantNext(Orders0, 10)
	if got := logs.Count(warning); got != 1 {
		t.Errorf("%d warnings for one loss: %s", got, logs)
	}
}
