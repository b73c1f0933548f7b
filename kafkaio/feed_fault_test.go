package kafkaio

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/internal/wire"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// fetchAnswer builds the response to a fetch. For each requested partition, answer returns the
// error code and the record batches.
func fetchAnswer(req *kmsg.FetchRequest, answer func(topic string, p kmsg.FetchRequestTopicPartition) (code int16, raw []byte)) *kmsg.FetchResponse {
	res := req.ResponseKind().(*kmsg.FetchResponse)
	for _, t := range req.Topics {
		rt := kmsg.NewFetchResponseTopic()
		rt.Topic, rt.TopicID = t.Topic, t.TopicID
		for _, p := range t.Partitions {
			rp := kmsg.NewFetchResponseTopicPartition()
			rp.Partition = p.Partition
			rp.ErrorCode, rp.RecordBatches = answer(t.Topic, p)
			rp.HighWatermark, rp.LastStableOffset = 1000, 1000
			if len(rp.RecordBatches) == 0 && rp.ErrorCode == 0 {
				rp.HighWatermark, rp.LastStableOffset = p.FetchOffset, p.FetchOffset
			}
			rt.Partitions = append(rt.Partitions, rp)
		}
		res.Topics = append(res.Topics, rt)
	}
	return res
}

// TestFeedMalformed: if a batch is broken, the feed logs this once and fetches the batch again.
// Meanwhile it delivers the records before it and reads other partitions. If Kafka soon returns the
// batch intact, no record is left out.
func TestFeedMalformed(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		c := kafkatest.Fake(t, kfake.SeedTopics(2, "broken"))
		good, bad := newBatch(0, "before").bytes(), newBatch(1, "bad").bytes()
		bad[len(bad)-1] ^= 1
		mended := newBatch(1, "mended").bytes()
		const lastTry = 5 // after which the batch would be skipped
		var tries atomic.Int32
		var other atomic.Int64 // records of partition 1
		c.ControlKey(int16(kmsg.Fetch), func(req kmsg.Request) (kmsg.Response, error, bool) {
			c.KeepControl()
			return fetchAnswer(req.(*kmsg.FetchRequest), func(_ string, p kmsg.FetchRequestTopicPartition) (int16, []byte) {
				switch {
				case p.Partition == 1:
					if n := other.Load(); p.FetchOffset < n {
						return 0, newBatch(p.FetchOffset, "x").bytes()
					}
					return 0, nil
				case p.FetchOffset == 0:
					return 0, append(append([]byte(nil), good...), bad...)
				case p.FetchOffset == 1 && tries.Add(1) < lastTry:
					return 0, bad
				case p.FetchOffset == 1:
					return 0, mended
				}
				return 0, nil
			}), nil, true
		})
		r := newRig(t, c.Brokers(), "broken")
		tp, fine := bridge.TopicPartition{Topic: "broken"}, bridge.TopicPartition{Topic: "broken", Partition: 1}
		r.start(tp, 0)
		r.start(fine, 0)
		r.untilNext(tp, 1)
		deadline := time.Now().Add(waitTimeout)
		for i := int64(1); tries.Load() < lastTry; i++ {
			if time.Now().After(deadline) {
				t.Fatal("the broken batch is not tried again")
			}
			other.Store(i)
			r.untilNext(fine, bridge.Offset(i))
		}
		mismatch := []string{"checksum mismatch", `"topic":"broken"`, `"partition":0`, "offset 1"}
		r.untilLogged(mismatch...)
		if n := r.logs.Count(mismatch...); n != 1 {
			t.Errorf("the broken batch was logged %d times", n)
		}
		r.untilNext(tp, 2)
		r.mu.Lock()
		if got := fmt.Sprint(values(r.records(tp))); got != "[0:before 1:mended]" {
			t.Error(got)
		}
		r.mu.Unlock()
		if n := r.logs.Count("can be read again", `"partition":0`); n != 1 {
			t.Errorf("the recovery was logged %d times", n)
		}
	})
}

// TestFeedLargeBatch: if a broker cuts a batch off at the partition's byte limit, the feed asks
// again with a higher limit.
func TestFeedLargeBatch(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		c := kafkatest.Fake(t, kfake.SeedTopics(1, "large"))
		large := newBatch(0, string(make([]byte, 5*wire.FetchPartitionBytes))).bytes()
		c.ControlKey(int16(kmsg.Fetch), func(req kmsg.Request) (kmsg.Response, error, bool) {
			c.KeepControl()
			return fetchAnswer(req.(*kmsg.FetchRequest), func(_ string, p kmsg.FetchRequestTopicPartition) (int16, []byte) {
				if p.FetchOffset > 0 {
					return 0, nil
				}
				return 0, large[:min(len(large), int(p.PartitionMaxBytes))]
			}), nil, true
		})
		r := newRig(t, c.Brokers(), "large")
		tp := bridge.TopicPartition{Topic: "large"}
		r.start(tp, 0)
		r.untilNext(tp, 1)
	})
}

// TestFeedEmptyBatch: the feed continues after a batch that compaction has emptied, and does not
// fetch it again.
func TestFeedEmptyBatch(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		c := kafkatest.Fake(t, kfake.SeedTopics(1, "empty"))
		empty := newBatch(0)
		empty.LastOffsetDelta = 9
		var asked atomic.Int32
		c.ControlKey(int16(kmsg.Fetch), func(req kmsg.Request) (kmsg.Response, error, bool) {
			c.KeepControl()
			return fetchAnswer(req.(*kmsg.FetchRequest), func(_ string, p kmsg.FetchRequestTopicPartition) (int16, []byte) {
				switch p.FetchOffset {
				case 0:
					asked.Add(1)
					return 0, empty.bytes()
				case 10:
					return 0, newBatch(10, "x").bytes()
				}
				return 0, nil
			}), nil, true
		})
		r := newRig(t, c.Brokers(), "empty")
		tp := bridge.TopicPartition{Topic: "empty"}
		r.start(tp, 0)
		r.untilNext(tp, 11)
		if n := asked.Load(); n != 1 {
			t.Errorf("the empty batch was fetched %d times", n)
		}
	})
}

// TestFeedErrors: the feed continues after every error that Kafka may return for a partition.
func TestFeedErrors(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		c := kafkatest.Fake(t, kfake.SeedTopics(1, "errors"))
		codes := []int16{-1, 2, 3, 5, 6, 9, 29, 56, 74, 75, 76, 78, 100, 103, 999}
		var turn atomic.Int32
		c.ControlKey(int16(kmsg.Fetch), func(req kmsg.Request) (kmsg.Response, error, bool) {
			c.KeepControl()
			return fetchAnswer(req.(*kmsg.FetchRequest), func(_ string, p kmsg.FetchRequestTopicPartition) (int16, []byte) {
				i := int(turn.Load())
				if p.FetchOffset > int64(i) || i > len(codes) {
					return 0, nil
				}
				// Return a record after each error code, because the feed waits longer after errors
				// in a row.
				if i < len(codes) && codes[i] != 0 {
					code := codes[i]
					codes[i] = 0
					return code, nil
				}
				turn.Add(1)
				return 0, newBatch(p.FetchOffset, "x").bytes()
			}), nil, true
		})
		r := newRig(t, c.Brokers(), "errors")
		tp := bridge.TopicPartition{Topic: "errors"}
		r.start(tp, 0)
		r.untilNext(tp, bridge.Offset(len(codes)))
	})
}

// TestFeedSilentBroker: if a broker never answers a fetch and another one has become the
// partition's leader, the feed reads from the new leader at once. Before, it did not look for a new
// leader until the request timed out.
func TestFeedSilentBroker(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		c := kafkatest.Fake(t, kfake.NumBrokers(2), kfake.SeedTopics(1, "silent"))
		must(t, c.MoveTopicPartition("silent", 0, 0))
		hang, taken := make(chan struct{}), make(chan struct{}, 1)
		c.ControlKey(int16(kmsg.Fetch), func(kmsg.Request) (kmsg.Response, error, bool) {
			c.KeepControl()
			if c.CurrentNode() != 0 {
				return nil, nil, false
			}
			select {
			case taken <- struct{}{}:
			default:
			}
			c.SleepControl(func() { <-hang })
			return nil, nil, false
		})
		r := newRig(t, c.Brokers(), "silent", sought)
		t.Cleanup(func() { close(hang) })
		tp := bridge.TopicPartition{Topic: "silent"}
		r.start(tp, 0)
		<-taken
		must(t, c.MoveTopicPartition("silent", 0, 1))
		kafkatest.NewManualProducer(t, c.Brokers()).Produce(rec("silent", 0, "k", "v"))
		r.untilNext(tp, 1)
		if r.logs.Count("cannot fetch from the broker") != 0 {
			t.Error("the feed waited until the fetch from the silent broker failed")
		}
	})
}

// TestFeedStuck: Stuck returns the partitions that cannot be read, for as long as that lasts:
// because a log is damaged on the broker's disk, a right is missing, or a broker is down. Before,
// there was only one line in the log.
func TestFeedStuck(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		c := kafkatest.Fake(t, kfake.NumBrokers(1), kfake.SeedTopics(3, "damaged"), kfake.SeedTopics(1, "fine"), kfake.SeedTopics(1, "secret"))
		var broken, silent atomic.Bool
		broken.Store(true)
		c.ControlKey(int16(kmsg.Fetch), func(req kmsg.Request) (kmsg.Response, error, bool) {
			c.KeepControl()
			if silent.Load() {
				return nil, errors.New("the broker is down"), true
			}
			return fetchAnswer(req.(*kmsg.FetchRequest), func(topic string, p kmsg.FetchRequestTopicPartition) (int16, []byte) {
				switch {
				case broken.Load() && topic == "damaged" && p.Partition > 0:
					return kerr.CorruptMessage.Code, nil
				case broken.Load() && topic == "secret":
					return kerr.TopicAuthorizationFailed.Code, nil
				case p.FetchOffset == 0:
					return 0, newBatch(0, "x").bytes()
				}
				return 0, nil
			}), nil, true
		})
		r := newRig(t, c.Brokers(), "damaged,fine,secret")
		all := []bridge.TopicPartition{{Topic: "damaged"}, {Topic: "damaged", Partition: 1}, {Topic: "damaged", Partition: 2}, {Topic: "fine"}, {Topic: "secret"}}
		for _, tp := range all { // without an id, so that requests have the names
			r.feed.Start(tp, bridge.FeedStart{Leader: bridge.NoLeaderEpoch})
		}
		stuck := func(partitions int, want ...string) {
			t.Helper()
			waitFor(t, fmt.Sprintf("Stuck to return %d partitions: %q", partitions, want), func() bool {
				n, topics := r.feed.Stuck()
				return n == partitions && slices.EqualFunc(topics, want, func(is bridge.NotServed, want string) bool {
					return strings.HasPrefix(is.Message, want)
				})
			})
		}
		stuck(3, "partition 1 of topic damaged, and 1 more, cannot be read, from offset 0 on: "+kafka.InvalidMessage.Error(),
			"partition 0 of topic secret cannot be read, from offset 0 on: "+kafka.TopicAuthorizationFailed.Error())
		broken.Store(false)
		for _, tp := range all {
			r.untilNext(tp, 1)
		}
		stuck(0)
		silent.Store(true)
		stuck(5, "partition 0 of topic damaged, and 2 more, cannot be read, from offset 1 on: ", "partition 0 of topic fine cannot", "partition 0 of topic secret cannot")
		silent.Store(false)
		stuck(0)
	})
}
