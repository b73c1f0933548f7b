package node

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/server/config"

	"github.com/tidewire/tidewire/internal/testutil/race"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// trickle writes records at a steady pace until stop is called, which returns how many it has
// written.
//
// If Kafka answers slowly, the records that have become due are written together. Else a test that
// waits for some number of records would measure the broker's delay on a busy machine.
func trickle(t *testing.T, k *aKafka, topic string, keys int, pace time.Duration) (stop func() int) {
	t.Helper()
	p := kafkatest.NewProducer(t, k.brokers)
	ctx, cancel := context.WithCancel(context.Background())
	if k.real != nil { // a request costs a real Kafka and its readers milliseconds of processor time
		pace *= 5
	}
	n := 0
	var wg sync.WaitGroup
	wg.Go(func() {
		pace := race.Less(pace, 5*pace)
		tick := time.NewTicker(pace)
		defer tick.Stop()
		for last := time.Now(); ctx.Err() == nil; {
			const most = 100 // so that a long outage ends with no flood
			due := make([]*kafkatest.Record, min(max(time.Since(last)/pace, 1), most))
			for i := range due {
				due[i] = &kafkatest.Record{Topic: topic, Key: fmt.Appendf(nil, "key-%d", rand.IntN(keys)), Value: fmt.Appendf(nil, `{"n":%d,"to":["a","b","a"]}`, n+i)}
			}
			last = time.Now()
			p.Produce(due...)
			n += len(due)
			select {
			case <-tick.C:
			case <-ctx.Done():
			}
		}
	})
	stop = sync.OnceValue(func() int { cancel(); wg.Wait(); return n })
	t.Cleanup(func() { stop() })
	return stop
}

// A broker that takes 150 ms for each write does not slow trickle down. When each record waited for
// the one before, 500 of them took more than waitTime, and TestKilledCoordinatorProcess failed.
func TestTrickleKeepsItsPace(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		const pace, slow = 2 * time.Millisecond, 150 * time.Millisecond
		fake := kafkatest.Fake(t)
		fake.ControlKey(int16(kmsg.Produce), func(kmsg.Request) (kmsg.Response, error, bool) {
			fake.SleepControl(func() { time.Sleep(slow) })
			return nil, nil, false
		})
		k := &aKafka{brokers: fake.Brokers()}
		stop := trickle(t, k, k.topic(t, 1, nil), 1, pace)
		time.Sleep(1000 * race.Less(pace, 5*pace))
		if n := stop(); n < 500 {
			t.Errorf("%d records in the time for 1,000", n)
		}
	})
}

// A subscriber is disconnected at random 100 times, and reconnects to another node each time. It
// misses no record and gets none twice.
func TestHundredCutsOnOtherNodes(t *testing.T) {
	t.Parallel()
	eachKafka(t, func(t *testing.T, k *aKafka) {
		topic := k.topic(t, 4, nil)
		c := startCluster(t, k, 3, topic, nil)
		next := func(from int) func(int) string { return func(i int) string { return c.addr(from + i) } }
		all := watch(t, "/"+topic+"/*", 0, next(0))
		one := watch(t, "/"+topic+"/key-3", 0, next(1))
		stop := trickle(t, k, topic, 5, time.Millisecond)
		cut(t, 100, all, one)
		stop()
		checkCuts(t, k, topic, all, one)
	})
}

// cut breaks each watcher's connection this many times, at random moments. Each time it waits until
// the watcher has resumed.
func cut(t *testing.T, times int, watchers ...*watcher) {
	t.Helper()
	for range race.Less(times, times/5) {
		for _, w := range watchers {
			before := w.subscriptions()
			w.cut()
			eventually(t, "resume of "+w.subject, func() bool { return w.subscriptions() > before })
		}
		pause := time.NewTimer(time.Duration(rand.IntN(20)) * time.Millisecond)
		<-pause.C // at random, so that cuts meet every moment of a delivery
	}
}

func checkCuts(t *testing.T, k *aKafka, topic string, all, one *watcher) {
	t.Helper()
	everything, n := expected(t, k, topic, nil)
	ofKey, m := expected(t, k, topic, func(r kafkatest.Record) bool { return "/"+topic+"/"+string(r.Key) == one.subject })
	compare(t, all, everything, n)
	compare(t, one, ofKey, m)
	samePositions(t, all, one)
	for _, w := range []*watcher{all, one} {
		w.mu.Lock()
		if len(w.gaps) > 0 {
			t.Errorf("%s: got a gap although nothing was lost: %+v", w.subject, w.gaps[0])
		}
		w.mu.Unlock()
	}
}

// The same with vectors that are older than the cache. The subscribers get the missed records from
// Kafka, and then new ones, with none missing or repeated in between.
func TestCutsWithVectorsOlderThanTheCache(t *testing.T) {
	t.Parallel()
	eachKafka(t, func(t *testing.T, k *aKafka) {
		topic := k.topic(t, 2, nil)
		c := startCluster(t, k, 3, topic, func(cfg *config.Config) { cfg.CacheBytes = 1 << 20; cfg.CacheTTL = time.Second })
		gate := newGate()
		next := func(from int) func(int) string {
			return func(i int) string { gate.wait(); return c.addr(from + i) }
		}
		all := watch(t, "/"+topic+"/*", 0, next(0))
		one := watch(t, "/"+topic+"/key-1", 0, next(1))
		t.Cleanup(gate.open)
		stop := trickle(t, k, topic, 3, 2*time.Millisecond)
		for round := range race.Less(8, 2) {
			gate.shut()
			subs := []int{all.subscriptions(), one.subscriptions()}
			all.cut()
			one.cut()
			// They stay disconnected until the records that they missed have left the caches of all
			// nodes.
			p := kafkatest.NewProducer(t, k.brokers)
			mark := fmt.Sprintf("mark-%d", round)
			p.Produce(&kafkatest.Record{Topic: topic, Key: []byte("key-1"), Value: []byte(mark)})
			c.waitIngested(topic) // so that a missing record has left the cache, and is not still on its way
			eventually(t, "the cache to forget", func() bool {
				for _, a := range c.nodes {
					for i := range int32(2) {
						if l, ok := a.node.store.Lookup(topic, i); ok && !forgot(l, mark) {
							return false
						}
					}
				}
				return true
			})
			gate.open()
			eventually(t, "both to resume", func() bool { return all.subscriptions() > subs[0] && one.subscriptions() > subs[1] })
		}
		stop()
		checkCuts(t, k, topic, all, one)
	})
}

// gate keeps watchers from connecting while it is shut.
type gate struct {
	mu   sync.Mutex
	cond *sync.Cond
	held bool
}

func newGate() *gate { g := &gate{}; g.cond = sync.NewCond(&g.mu); return g }

func (g *gate) shut() { g.mu.Lock(); g.held = true; g.mu.Unlock() }
func (g *gate) open() { g.mu.Lock(); g.held = false; g.cond.Broadcast(); g.mu.Unlock() }
func (g *gate) wait() {
	g.mu.Lock()
	for g.held {
		g.cond.Wait()
	}
	g.mu.Unlock()
}

// forgot reports whether a value is no longer among a log's records.
func forgot(l *cache.Log, value string) bool {
	for at := l.Bounds().Start; ; {
		c := l.ReadAll(at, 1<<20)
		if bytes.Contains(c.Bytes, []byte(value)) {
			return false
		}
		if c.Behind {
			at = l.Bounds().Start
			continue
		}
		if c.Next <= at {
			return true
		}
		at = c.Next
	}
}
