package node

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
)

// Three voters and an edge have more records than fit unpacked, from one busy topic beside an empty one. They are
// restarted in turn, each as soon as the last is ready, while records arrive and a client follows a key. With an equal
// share for each partition, they got back only a small part of their records.
func TestRollingRestartKeepsTheCache(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		const budget = 2 << 20
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		k.create(t, "orders", 3, nil)
		k.create(t, "quiet", 12, nil)
		var reachLogged atomic.Int64
		var hasFilled sync.Map
		c := startCluster(t, k, 3, "orders,quiet", func(cfg *config.Config) {
			withEdges(cfg)
			cfg.Groups, cfg.CacheBytes, cfg.CacheTTL = 2, budget, 6*time.Hour
			cfg.SnapshotEntries = 4 // Otherwise the voters would get all records from their Raft logs.
			cfg.Log = cfg.Log.Hook(zerolog.HookFunc(func(_ *zerolog.Event, _ zerolog.Level, message string) {
				if message == "cache restored" {
					reachLogged.Add(1)
				} else if message == "cache filled" {
					hasFilled.Store(cfg.NodeID, true)
				}
			}))
		})
		c.addEdge("e1")
		producer := kafkatest.NewProducer(t, k.brokers)
		order := func(key string) *kafkatest.Record {
			value := fmt.Appendf(nil, `{"id":"%016x%016x","status":"shipped","items":[%s{}]}`,
				rand.Uint64(), rand.Uint64(), strings.Repeat(`{"name":"a thing","price":12.5,"count":1},`, 9))
			return &kafkatest.Record{Topic: "orders", Key: []byte(key), Value: value}
		}
		// The first wave overflows the cache, and each later one takes the room that packing has freed.
		for _, wave := range []int{4500, 2200, 1600, 1200} {
			var records []*kafkatest.Record
			for range wave {
				records = append(records, order(fmt.Sprint("customer-", rand.IntN(500))))
			}
			producer.Produce(records...)
			time.Sleep(65 * time.Second) // In virtual time, the wave gets old enough to be packed.
		}
		var had []int64
		for _, a := range c.nodes {
			stats := a.node.store.Stats()
			if stats.Evicted == 0 || stats.Records*int64(len(order("").Value)) < budget*3/2 {
				t.Fatalf("the cache of %s has too few packed records: %+v", a.cfg.NodeID, stats)
			}
			had = append(had, stats.Records)
		}

		follower := watch(t, "/orders/followed", 0, c.addr)
		var written atomic.Int64
		var load sync.WaitGroup
		ctx, endLoad := context.WithCancel(t.Context())
		defer load.Wait()
		defer endLoad()
		load.Go(func() {
			for mono.Sleep(ctx, 100*time.Millisecond) == nil {
				if err := producer.Client.ProduceSync(t.Context(), order("followed")).FirstErr(); err != nil {
					t.Error(err)
				}
				written.Add(1)
			}
		})
		reachLogged.Store(0)
		hasFilled.Clear()
		for i := range c.nodes {
			c.stop(i)
			c.start(i)
			c.waitReady()
		}
		for i, a := range c.nodes {
			eventually(t, "the fill to end", func() bool { return a.node.Status().Cache.Filling == 0 })
			if _, ok := hasFilled.Load(a.cfg.NodeID); !ok && i < 3 {
				t.Errorf("%s has not filled its cache", a.cfg.NodeID)
			}
			got := a.node.Status().Cache
			if got.Records < had[i]*9/10 || got.ReachSeconds == nil || *got.ReachSeconds < 2*60 {
				t.Errorf("%s had %d records, and has %+v", a.cfg.NodeID, had[i], got)
				continue
			}
			t.Logf("%s had %d records, and has %d, which reach back %d s", a.cfg.NodeID, had[i], got.Records, *got.ReachSeconds)
		}
		endLoad()
		load.Wait()
		eventually(t, "the client to get all records", func() bool { return int64(follower.count()) == written.Load() })
		eventually(t, "the voters to log how far their caches reach", func() bool { return reachLogged.Load() >= 3 })
	})
}
