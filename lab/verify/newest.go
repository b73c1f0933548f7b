package verify

import (
	"context"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/internal/wait"
)

// AwaitNewest waits until all partitions deliver on all nodes that are up, or until ctx ends. Each
// watcher on such a node must get, from each partition, a record that Kafka acknowledged after the
// call. The load must be running, and the topics must have Options.Partitions partitions.
func (d *Driver) AwaitNewest(ctx context.Context) error {
	old := len(d.writes.snapshot())
	watchers := d.watchers()
	partitions := d.loadedPartitions()
	return wait.Poll(ctx, func() error {
		fresh := d.writes.snapshot()[old:]
		served := map[string]bool{} // by topic
		for _, w := range watchers {
			// One without a subscription may be trying frozen nodes, which only the repair ends.
			node, subscribed := w.recorder.subscribedAt()
			if !subscribed || d.isDown(node) {
				continue
			}
			delivering := w.partitionsOf(fresh)
			for _, index := range partitions {
				if p := (Partition{w.topic, index}); !delivering[p] {
					return fmt.Errorf("a subscriber on %s has got no new record of %v; the producers have tried %d new records in all", node, p, len(fresh))
				}
			}
			served[w.topic] = true
		}
		for _, topic := range d.o.Topics {
			if !served[topic] {
				return fmt.Errorf("no node that is up has a subscriber of %s", topic)
			}
		}
		return nil
	})
}

// A watcher is a subscriber that follows a whole topic at full speed, and stays on its node.
type watcher struct {
	recorder *recorder
	topic    string
	read     int             // how many of its events have been looked at
	got      map[string]bool // ids of the records that it has got since the wait began
}

func (d *Driver) watchers() []*watcher {
	d.mu.Lock()
	recorders := slices.Clone(d.recorders)
	d.mu.Unlock()
	var all []*watcher
	for _, r := range recorders {
		s := r.snapshot()
		topic := topicOf(s.Subject)
		if r.pinned && !s.Slow && !s.Left && s.Subject == "/"+topic+"/*" {
			all = append(all, &watcher{recorder: r, topic: topic, read: len(s.Events), got: map[string]bool{}})
		}
	}
	return all
}

// partitionsOf returns the partitions from which the watcher has got one of these writes.
func (w *watcher) partitionsOf(writes []Write) map[Partition]bool {
	events := w.recorder.snapshot().Events
	for _, e := range events[w.read:] {
		if e.Kind == Msg {
			w.got[e.ID] = true
		}
	}
	w.read = len(events)
	partitions := map[Partition]bool{}
	for _, write := range writes {
		if write.Outcome == Committed && w.got[write.ID] {
			partitions[write.Partition] = true
		}
	}
	return partitions
}

// loadedPartitions returns the partitions to which the keys of the load belong. Any others get
// records only by chance.
func (d *Driver) loadedPartitions() []int32 {
	partitioner := kgo.StickyKeyPartitioner(nil).ForTopic("")
	var all []int32
	for _, key := range d.keys {
		if key != nil {
			all = append(all, int32(partitioner.Partition(&kgo.Record{Key: key}, d.o.Partitions)))
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// subscribedAt returns the node on which the subscriber has its subscription now.
func (r *recorder) subscribedAt() (node string, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.on {
		return "", false
	}
	return r.conn.node, true
}

// isDown reports whether a node has an outage that has not ended.
func (d *Driver) isDown(node string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.ContainsFunc(d.outages, func(a Outage) bool { return a.Node == node && a.To == 0 })
}

// AwaitPublishes waits until each publisher has an acknowledgement for something that it sent after
// the call, or until ctx ends. The load must be running, with a rate above zero for each publisher.
func (d *Driver) AwaitPublishes(ctx context.Context) error {
	called := d.Now()
	acked := func(p Publish) bool {
		return slices.ContainsFunc(p.Attempts, func(a Attempt) bool { return a.Outcome == Acked && a.Sent > called })
	}
	d.mu.Lock()
	publishers := slices.Clone(d.publishers)
	d.mu.Unlock()
	return wait.Poll(ctx, func() error {
		for _, p := range publishers {
			if !slices.ContainsFunc(p.snapshot(), acked) {
				return fmt.Errorf("the publisher %s has got no new acknowledgement", p.name)
			}
		}
		return nil
	})
}
