package kafkaio

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// TestThrottled: if a broker's answer has no records but says how long to wait, that is no error,
// and the node sends no fetch for that time. Before, the node logged an error and asked again at
// once. The broker did not read that, because it had muted the connection, and the node gave the
// connection up after ten seconds.
func TestThrottled(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		const quota, throttles = 150 * time.Millisecond, 3
		c := kafkatest.Fake(t, kfake.NumBrokers(1), kfake.SeedTopics(1, "quota"))
		pr := kafkatest.NewManualProducer(t, c.Brokers())
		pr.Produce(rec("quota", 0, "k", "v"))
		var mu sync.Mutex
		var left, early int
		var until time.Time
		c.ControlKey(int16(kmsg.Fetch), func(req kmsg.Request) (kmsg.Response, error, bool) {
			c.KeepControl()
			mu.Lock()
			defer mu.Unlock()
			if time.Now().Before(until) {
				early++
			}
			if left == 0 {
				return nil, nil, false
			}
			left--
			until = time.Now().Add(quota)
			res := req.ResponseKind().(*kmsg.FetchResponse)
			res.ThrottleMillis = int32(quota / time.Millisecond)
			return res, nil, true
		})
		var told time.Duration
		r := newRigWith(t, Config{Brokers: c.Brokers(), Throttled: func(d time.Duration) {
			mu.Lock()
			defer mu.Unlock()
			told += d
		}}, "quota")
		rp := newReplayer(t, r)
		tp := bridge.TopicPartition{Topic: "quota"}
		replay := func() {
			t.Helper()
			must(t, rp.Replay(t.Context(), bridge.ReplayRange{TP: tp, To: 1}, func(bridge.Fetched) error { return nil }))
		}
		reset := func() {
			mu.Lock()
			defer mu.Unlock()
			left, early, told, until = throttles, 0, 0, time.Time{}
		}
		check := func(who string) {
			t.Helper()
			mu.Lock()
			defer mu.Unlock()
			if left > 0 || early > 0 || told != throttles*quota {
				t.Errorf("%s: %d answers are left, %d requests came too early, %v were counted", who, left, early, told)
			}
		}
		reset()
		replay()
		check("a replay")
		r.start(tp, 0)
		r.untilNext(tp, 1)
		reset()
		for deadline := time.Now().Add(waitTimeout); ; time.Sleep(time.Millisecond) {
			mu.Lock()
			done := left == 0
			mu.Unlock()
			if done {
				break
			}
			if time.Now().After(deadline) {
				t.Fatal("the feed does not fetch any more")
			}
		}
		pr.Produce(rec("quota", 0, "k", "v"))
		r.untilNext(tp, 2)
		check("the feed")
		if n := r.logs.Count(`"level":"warn"`); n != 0 {
			t.Errorf("%d warnings", n)
		}
	})
}

// A quota that was far too low for a moment gives a throttle of hours. Once it is corrected, the node must read again
// without a restart.
func TestAThrottleOfHoursEndsWithItsQuota(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		c := kafkatest.Fake(t, kfake.NumBrokers(1), kfake.SeedTopics(1, "quota"))
		kafkatest.NewManualProducer(t, c.Brokers()).Produce(rec("quota", 0, "k", "v"))
		corrected := time.Now().Add(10 * time.Second)
		c.ControlKey(int16(kmsg.Fetch), func(req kmsg.Request) (kmsg.Response, error, bool) {
			c.KeepControl()
			res := req.ResponseKind().(*kmsg.FetchResponse)
			res.ThrottleMillis = int32(12 * time.Hour / time.Millisecond)
			return res, nil, time.Now().Before(corrected)
		})
		r, tp := newRig(t, c.Brokers(), "quota"), bridge.TopicPartition{Topic: "quota"}
		r.start(tp, 0)
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		defer cancel()
		must(t, newReplayer(t, r).Replay(ctx, bridge.ReplayRange{TP: tp, To: 1}, func(bridge.Fetched) error { return nil }))
		r.untilNext(tp, 1)
	})
}

// TestProduceThrottled: the same goes for publishes. Before, the next publish went to a connection
// that the broker did not read. It was given up after three seconds, and nobody knew whether it was
// written.
func TestProduceThrottled(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		const quota = 150 * time.Millisecond
		c := kafkatest.Fake(t, kfake.NumBrokers(1), kfake.SeedTopics(1, "quota"))
		var mu sync.Mutex
		var until time.Time
		early, offset := 0, int64(0)
		c.ControlKey(int16(kmsg.Produce), func(k kmsg.Request) (kmsg.Response, error, bool) {
			c.KeepControl()
			mu.Lock()
			defer mu.Unlock()
			if time.Now().Before(until) {
				early++
			}
			until = time.Now().Add(quota)
			req := k.(*kmsg.ProduceRequest)
			res := req.ResponseKind().(*kmsg.ProduceResponse)
			res.ThrottleMillis = int32(quota / time.Millisecond)
			for _, topic := range req.Topics {
				rt := kmsg.NewProduceResponseTopic()
				rt.Topic, rt.TopicID = topic.Topic, topic.TopicID
				for _, p := range topic.Partitions {
					rp := kmsg.NewProduceResponseTopicPartition()
					rp.Partition, rp.BaseOffset = p.Partition, offset
					offset++
					rt.Partitions = append(rt.Partitions, rp)
				}
				res.Topics = append(res.Topics, rt)
			}
			return res, nil, true
		})
		var told time.Duration // guarded by mu
		w := newWriter(t, Config{Brokers: c.Brokers(), Throttled: func(d time.Duration) {
			mu.Lock()
			defer mu.Unlock()
			told += d
		}}, "quota")
		for range 3 {
			w.produce(bridge.TopicPartition{Topic: "quota"}, "v")
		}
		mu.Lock()
		defer mu.Unlock()
		if early > 0 || told != 3*quota || offset != 3 {
			t.Errorf("%d requests came too early, %v were counted, %d batches written", early, told, offset)
		}
	})
}
