package node

import (
	"context"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/server/config"
)

// consumer joins a consumer group as an ordinary member, which polls and commits. records returns
// how many records it got.
func consumer(t *testing.T, k *aKafka, group, topic string) (records func() int) {
	t.Helper()
	cl, err := kgo.NewClient(kgo.SeedBrokers(k.brokers...), kgo.Dialer(simnet.DialContext), kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var mu sync.Mutex
	n := 0
	var wg sync.WaitGroup
	wg.Go(func() {
		for ctx.Err() == nil {
			f := cl.PollFetches(ctx)
			mu.Lock()
			n += f.NumRecords()
			mu.Unlock()
		}
	})
	t.Cleanup(func() {
		cancel()
		wg.Wait()
		cl.Close()
	})
	return func() int { mu.Lock(); defer mu.Unlock(); return n }
}

// An ordinary consumer in the cluster's group, whether it joins before the nodes or after them,
// does not affect the cluster. The group shows who reads, but the nodes do not read through it.
func TestOtherConsumerInTheGroup(t *testing.T) {
	t.Parallel()
	for _, first := range []bool{true, false} {
		name := "after the nodes"
		if first {
			name = "before the nodes"
		}
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			eachKafka(t, func(t *testing.T, k *aKafka) {
				topic := k.topic(t, 4, nil)
				group := "stranger-" + topic
				if first {
					read := consumer(t, k, group, topic)
					produce(t, k, topic, 10, 20, "early")
					eventually(t, "the other consumer to be a member", func() bool { return read() >= 20 })
				}
				c := startCluster(t, k, 3, topic, func(cfg *config.Config) { cfg.KafkaGroupID = group })
				c.waitIngested(topic) // the nodes start at the last commit of the other consumer, which may be before its last record
				all := watch(t, "/"+topic+"/*", -1, func(i int) string { return c.addr(i) })
				eventually(t, "what is cached", func() bool { return all.isLive() })
				start := all.count()
				produce(t, k, topic, 10, 100, "a")
				eventually(t, "the records", func() bool { return all.count() == start+100 })
				if !first {
					consumer(t, k, group, topic)
				}
				for range 5 {
					produce(t, k, topic, 10, 100, "b")
				}
				eventually(t, "the records, with the other consumer in the group", func() bool { return all.count() >= start+600 })
				if got := all.count(); got != start+600 {
					t.Errorf("%d records, want %d", got, start+600)
				}
				if problems := all.problemList(); len(problems) > 0 {
					t.Error(problems[0])
				}
			})
		})
	}
}
