package node

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kversion"

	tidewire "github.com/tidewire/tidewire/clients/go"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// A cluster that lost all its disks adopts the epochs from the metadata of the group's commits.
// Clients resume without lost or repeated records, even if they have records from after the last
// commit.
func TestEveryDiskLost(t *testing.T) {
	t.Parallel()
	eachKafka(t, func(t *testing.T, k *aKafka) {
		const partitions = 4
		topic := k.topic(t, partitions, nil)
		c := startCluster(t, k, 3, topic, nil)
		g := newGate()
		next := func(from int) func(int) string { return func(i int) string { g.wait(); return c.addr(from + i) } }
		all := watch(t, "/"+topic+"/*", 0, next(0))
		one := watch(t, "/"+topic+"/key-3", 0, next(1))
		t.Cleanup(g.open)
		cl := k.client(t, kgo.MaxVersions(kversion.V2_8_0())) // later versions name topics by id

		old, _ := c.commitsBehind(t, cl, topic, partitions, all, func(i int, half string) { produce(t, k, topic, 20, 100, half) })
		g.shut()
		former := c.epochs(topic)
		for i := range c.nodes {
			c.stop(i)
		}
		storeCommits(t, cl, c.group, old)
		for _, a := range c.nodes {
			if err := os.RemoveAll(a.cfg.DataDir); err != nil {
				t.Fatal(err)
			}
		}
		produce(t, k, topic, 20, 100, "while dead")

		for i := range c.nodes {
			c.start(i)
		}
		c.waitReady()
		subs := []int{all.subscriptions(), one.subscriptions()}
		g.open()
		eventually(t, "both to resume", func() bool { return all.subscriptions() > subs[0] && one.subscriptions() > subs[1] })
		produce(t, k, topic, 20, 100, "reborn")
		checkCuts(t, k, topic, all, one)
		for p, e := range c.epochs(topic) {
			if e <= former[p] {
				t.Errorf("partition %d is in epoch %d, and was in %d", p, e, former[p])
			}
		}
	})
}

// Clients repeat their publishes after all disks were lost. Some were written after the last
// commit, and other producers have written more records since than the window of message ids holds.
// Each repeat is acknowledged as a duplicate and not written again, and subscribers get it once.
func TestPublishesRepeatedAfterEveryDiskLost(t *testing.T) {
	eachKafka(t, func(t *testing.T, k *aKafka) {
		const partitions = 4
		topic := k.topic(t, partitions, nil)
		c := startCluster(t, k, 3, topic, openForPublishing(t, topic))
		g := newGate()
		w := watch(t, "/"+topic+"/*", 0, func(i int) string { g.wait(); return c.addr(i) })
		t.Cleanup(g.open)
		cl := k.client(t, kgo.MaxVersions(kversion.V2_8_0())) // later versions name topics by id
		publish := func(who string) map[int][]tidewire.Acked {
			t.Helper()
			ctx, cancel := context.WithTimeout(t.Context(), waitTime)
			defer cancel()
			acks, err := c.publishAll(ctx, 0, topic, who, 100, 16)
			if err != nil {
				t.Fatal(err)
			}
			return acks
		}
		first := map[string]map[int][]tidewire.Acked{}
		old, sent := c.commitsBehind(t, cl, topic, partitions, w, func(i int, half string) {
			who := fmt.Sprint(half, i)
			first[who] = publish(who)
		})
		g.shut()
		for i := range c.nodes {
			c.stop(i)
		}
		storeCommits(t, cl, c.group, old) // the commits of nodes that were killed
		for _, a := range c.nodes {
			if err := os.RemoveAll(a.cfg.DataDir); err != nil {
				t.Fatal(err)
			}
		}
		produce(t, k, topic, 20, 2*1024*partitions, "while dead")
		want, n := expected(t, k, topic, firstOfEach())
		_, all := expected(t, k, topic, nil)
		if n != sent+2*1024*partitions {
			t.Errorf("%d messages in Kafka", n)
		}
		for i := range c.nodes {
			c.start(i)
		}
		for who, acks := range first {
			for m, list := range acks {
				a := c.publishAgain(t, topic, who, m)
				if !a.Duplicate || a.Offset != list[0].Offset && n == all || a.Partition != list[0].Partition {
					t.Fatalf("%s %d was acknowledged at offset %d of partition %d, and the repeat: %+v", who, m, list[0].Offset, list[0].Partition, a)
				}
			}
		}
		g.open()
		c.waitReady()
		compare(t, w, want, n)
		if _, now := expected(t, k, topic, nil); now != all {
			t.Errorf("%d records in Kafka, and then %d", all, now)
		}
	})
}

// publishAgain repeats a publish of publishAll until a node acknowledges it.
func (c *aCluster) publishAgain(t *testing.T, topic, who string, m int) (a frame) {
	t.Helper()
	eventually(t, "a publish to be acknowledged", func() bool {
		w, err := dialWire(t.Context(), c.addr(m))
		if err != nil {
			return false // the node is still starting
		}
		defer w.close()
		f, err := w.ask(t.Context(), 1, map[string]any{
			"op": "pub", "subject": fmt.Sprintf("/%s/%s-%d", topic, who, m%50),
			"data": json.RawMessage(fmt.Sprintf(`{"who":%q,"m":%d}`, who, m)), "mid": fmt.Sprintf("%s-%d", who, m),
		})
		if err != nil || f.Op != "acked" {
			return false // unavailable until the coordinator has restored the message ids
		}
		a = *f
		return true
	})
	return a
}

// commitsBehind returns commits that lack the last hundred records: Kafka would have them if the
// nodes had been killed then. It calls write, which writes a hundred records each time, until the
// epochs are the same before and after the last call. It also returns how many records w got.
func (c *aCluster) commitsBehind(t *testing.T, cl *kgo.Client, topic string, partitions int32, w *watcher, write func(i int, half string)) (old kadm.OffsetResponses, sent int) {
	t.Helper()
	for i := 0; ; i++ {
		write(i, "a")
		sent += 100
		// The commits must have the current epochs. If a coordinator opens another one after them,
		// the next cluster cannot know it.
		eventually(t, "commits of all that was written", func() bool {
			old = fetchCommits(t, cl, c.group)
			n := committed(old)
			return n >= sent && n == len(kafkatest.ReadCommitted(t, c.kafka.brokers, topic)) // Kafka may have a publish twice
		})
		before := c.epochs(topic)
		write(i, "b")
		sent += 100
		eventually(t, "the records", func() bool { return w.count() == sent })
		if after := c.epochs(topic); after == before {
			return old, sent
		} else if i == 20 {
			t.Fatalf("the coordinators do not settle: epochs %v, then %v", before, after)
		}
	}
}

// epochs returns the newest epoch of each partition that any node knows. All nodes must be up.
func (c *aCluster) epochs(topic string) (epochs [4]uint64) {
	for _, n := range c.nodes { // some may be behind
		for _, p := range n.node.bridge.PartitionStatuses() {
			if p.Topic == topic {
				epochs[p.Partition] = max(epochs[p.Partition], uint64(p.Epoch))
			}
		}
	}
	return epochs
}

func fetchCommits(t *testing.T, cl *kgo.Client, group string) kadm.OffsetResponses {
	t.Helper()
	res, err := kadm.NewClient(cl).FetchOffsets(t.Context(), group)
	if err != nil {
		t.Fatal(err)
	}
	return res
}

// committed returns how many records are before the commits that have epochs. The topic must not
// have transactions.
func committed(res kadm.OffsetResponses) (records int) {
	res.Each(func(p kadm.OffsetResponse) {
		if p.Err == nil && p.At > 0 && p.Metadata != "" {
			records += int(p.At)
		}
	})
	return records
}

// storeCommits writes commits of a group without members.
func storeCommits(t *testing.T, cl *kgo.Client, group string, old kadm.OffsetResponses) {
	t.Helper()
	eventually(t, "the group to accept commits of the test", func() bool { // only when its members are gone
		return kadm.NewClient(cl).CommitAllOffsets(t.Context(), group, old.Offsets()) == nil
	})
}
