package node

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	tidewire "github.com/tidewire/tidewire/clients/go"
	"github.com/tidewire/tidewire/internal/testutil/race"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/internal/wait"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// A coordinator is killed under load. Subscribers of the others get further records in a new epoch,
// none lost or repeated. Those of the killed node resume on another one, over WebSocket,
// Server-Sent Events and with the client library. Then the node starts again with its disk.
func TestKilledCoordinator(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		topic := k.topic(t, 6, nil)
		c := startCluster(t, k, 3, topic, nil)
		coordinates := func(i int) bool {
			return slices.ContainsFunc(c.nodes[1].node.Status().Groups, func(g bridge.GroupStatus) bool { return g.Leader == c.nodes[i].cfg.NodeID })
		}
		var watchers, streams []*watcher
		for i := range c.nodes {
			// Each watcher starts at its own node, and tries the next one when that is dead.
			addrs := func(n int) string { return c.nodes[(i+n)%3].cfg.Listen }
			watchers = append(watchers, watch(t, "/"+topic+"/*", 0, addrs), watch(t, "/"+topic+"/key-2", 0, addrs))
			streams = append(streams, watchSSE(t, "/"+topic+"/*", addrs))
		}
		app, err := tidewire.New(tidewire.Config{
			Nodes: []string{c.nodes[0].cfg.Listen, c.nodes[1].cfg.Listen}, InOrder: true, HTTPClient: http.DefaultClient,
		})
		if err != nil {
			t.Fatal(err)
		}
		defer app.Close()
		sub, err := app.Subscribe(t.Context(), "/"+topic+"/*", tidewire.SubOptions{})
		if err != nil {
			t.Fatal(err)
		}
		records := make(chan int, 1)
		seen := map[string]int{}
		reading, stopReading := context.WithCancel(context.Background())
		go func() {
			n := 0
			for item, err := range sub.All(reading) {
				if r, ok := item.(*tidewire.Record); err == nil && ok {
					seen[string(r.Value())]++
					n++
				}
			}
			records <- n
		}()
		stop := trickle(t, k, topic, keysForAll(6), 2*time.Millisecond)
		eventually(t, "records to flow", func() bool {
			return min(watchers[0].count(), watchers[2].count(), streams[0].count()) > race.Less(200, 40)
		})

		var epochs map[int32]uint64
		eventually(t, "the node that is to die to coordinate a partition", func() bool {
			epochs = coordinated(c.nodes[0].node.Status(), topic)
			return len(epochs) > 0
		})
		c.kill(0)
		awaitSuccessors(t, watchers[2], epochs, race.Less(500, 100))
		if n := watchers[2].subscriptions(); n != 1 {
			t.Errorf("a subscriber of a living node was disconnected: %d subscriptions", n)
		}
		c.start(0) // with its disk
		c.waitReady()
		eventually(t, "leaderships to return", func() bool { return coordinates(0) })
		back := watch(t, "/"+topic+"/*", -1, func(int) string { return c.nodes[0].cfg.Listen })
		stop()
		all, n := expected(t, k, topic, nil)
		one, m := expected(t, k, topic, keyIs("key-2"))
		for i, w := range watchers {
			if i%2 == 0 {
				compare(t, w, all, n)
			} else {
				compare(t, w, one, m)
			}
		}
		for _, w := range streams {
			compare(t, w, all, n)
		}
		compare(t, back, all, n)
		samePositions(t, append(append(watchers, back), streams...)...)
		time.Sleep(time.Second)
		stopReading()
		if got := <-records; got != n || len(seen) != n {
			t.Errorf("the client library gave %d records, %d different ones, of %d", got, len(seen), n)
		}
	})
}

// keysForAll returns how many keys trickle needs to write to each of a topic's partitions.
func keysForAll(partitions int32) (keys int) {
	for reached := map[int32]bool{}; len(reached) < int(partitions); keys++ {
		reached[bridge.PartitionFor(fmt.Appendf(nil, "key-%d", keys), partitions)] = true
	}
	return keys
}

// coordinated returns the epochs of the partitions of a topic that a node coordinates.
func coordinated(s bridge.NodeStatus, topic string) map[int32]uint64 {
	epochs := map[int32]uint64{}
	for _, p := range s.Partitions {
		if p.Topic == topic && p.Coordinator == s.Node {
			epochs[p.Partition] = uint64(p.Epoch)
		}
	}
	return epochs
}

// awaitSuccessors waits until w has got some more records, among them one of a later epoch for each
// partition in epochs.
func awaitSuccessors(t *testing.T, w *watcher, epochs map[int32]uint64, more int) {
	t.Helper()
	before, waiting := w.count(), maps.Clone(epochs)
	wait.Until(t, waitTime, func() bool {
		w.mu.Lock()
		defer w.mu.Unlock()
		maps.DeleteFunc(waiting, func(p int32, epoch uint64) bool { return w.vector[p].Epoch > epoch })
		return len(waiting) == 0 && len(w.records) > before+more
	}, func() string {
		return fmt.Sprintf("%d of %d further records came; partitions without a new epoch: %v", w.count()-before, more, waiting)
	})
}
