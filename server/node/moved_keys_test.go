package node

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
)

// awayKey is in partition 1 of 4, 2 of 5, 5 of 6, and 1 of 8.
const awayKey = "k1"

// An absence is a cluster whose topic of four partitions changes while the clients of awayKey are disconnected.
type absence struct {
	t       *testing.T
	k       *aKafka
	topic   string
	written int
}

func (a *absence) write(key string, partition int32) {
	a.written++
	value := fmt.Append(nil, a.written)
	kafkatest.NewManualProducer(a.t, a.k.brokers).Produce(&kafkatest.Record{Topic: a.topic, Partition: partition,
		Key: []byte(key), Value: value, Headers: []kgo.RecordHeader{{Key: recordID, Value: value}}})
}

// grow adds partitions. A producer uses them at once, before the cluster has asked Kafka for its topics again.
func (a *absence) grow(size int32) {
	if err := kafkatest.Admin(a.k.brokers).AddPartitions(a.t.Context(), a.topic, int(size)); err != nil {
		a.t.Fatal(err)
	}
	for i := range 30 {
		key := fmt.Sprint("k", i)
		a.write(key, bridge.PartitionFor([]byte(key), size))
	}
}

// A key moves while its clients are away, and its records leave the cache. A node that has seen the move sends them
// from Kafka. A node that has started since reports a gap, but only if the topic has keys that its known sizes do not
// explain.
func TestResumeAfterAKeyHasMoved(t *testing.T) {
	t.Parallel()
	switchPartitioner := func(a *absence) { a.write(awayKey, 3) }
	for name, tc := range map[string]struct {
		change       func(*absence)
		anyAfterward bool
		wantGap      bool
	}{
		"another partitioner":         {change: switchPartitioner, wantGap: true},
		"another partitioner and any": {change: switchPartitioner, anyAfterward: true, wantGap: true},
		"grown twice":                 {change: func(a *absence) { a.grow(5); a.grow(8) }, wantGap: true},
		"grown, then another partitioner": {wantGap: true, change: func(a *absence) {
			a.grow(8)
			time.Sleep(time.Minute)
			switchPartitioner(a)
		}},
		"another partitioner, then grown": {change: func(a *absence) { switchPartitioner(a); a.grow(8) }, wantGap: true},
		"grown to a multiple":             {change: func(a *absence) { a.grow(8) }},
		"grown by half":                   {change: func(a *absence) { a.grow(6) }},
		"grown in steps that the cluster sees": {change: func(a *absence) {
			a.grow(5)
			time.Sleep(time.Minute)
			a.grow(8)
		}},
		"only any": {change: func(a *absence) { a.write(awayKey, 1) }, anyAfterward: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			simnet.Bubble(t, func(t *testing.T) { resumeAfterAbsence(t, tc.change, tc.anyAfterward, tc.wantGap) })
		})
	}
}

func resumeAfterAbsence(t *testing.T, change func(*absence), anyAfterward, wantGap bool) {
	k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
	a := &absence{t: t, k: k, topic: k.topic(t, 4, nil)}
	c := startCluster(t, k, 3, a.topic, func(cfg *config.Config) {
		withEdges(cfg)
		cfg.Centrifuge, cfg.CacheTTL = true, time.Second
	})
	c.addEdge("e1")
	back := make(chan struct{})
	returnTo := func(node int) func(int) string {
		return func(attempt int) string {
			if attempt == 0 {
				return c.addr(0)
			}
			<-back
			return c.addr(node)
		}
	}
	subject := "/" + a.topic + "/" + awayKey
	exact := []*watcher{watch(t, subject, 0, returnTo(0)), watch(t, subject, 0, returnTo(3)), watchSSE(t, subject, returnTo(0))}
	sdk, late := watchSDK(t, subject, returnTo(0)), watch(t, subject, 0, returnTo(4))
	a.write(awayKey, 1)
	for _, w := range slices.Concat(exact, []*watcher{sdk, late}) {
		eventually(t, "the first record", func() bool { return w.count() == 1 })
		w.cut()
	}
	if anyAfterward {
		for i, n := range c.nodes {
			c.stop(i)
			n.cfg.AnyPartition = true
			c.start(i)
			c.waitReady()
		}
	}
	change(a)
	time.Sleep(time.Minute)
	c.waitIngested(a.topic)
	c.addEdge("e2")
	c.waitEvicted(a.topic)
	close(back)

	isAwayKey := func(r kafkatest.Record) bool { return string(r.Key) == awayKey }
	all, n := expected(t, k, a.topic, isAwayKey)
	checkSDK(t, k, sdk, a.topic, isAwayKey)
	if wantGap {
		eventually(t, "the gap", func() bool { return len(late.gapList()) > 0 })
	} else {
		exact = append(exact, late)
	}
	for _, w := range exact {
		compare(t, w, all, n)
		if gaps := w.gapList(); len(gaps) > 0 {
			t.Errorf("a client that has missed nothing got the gaps %+v", gaps)
		}
	}
}
