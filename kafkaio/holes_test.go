package kafkaio

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// tailless is a broker that sends nothing for some offsets of the topic "t", although its log goes
// on. Use it in virtual time.
type tailless struct {
	*kafkatest.FakeCluster
	log      atomic.Pointer[stored]
	stable   atomic.Int64     // the last stable offset; an open transaction follows
	throttle atomic.Int32     // milliseconds
	asked    [80]atomic.Int32 // by partition
}

// newTailless has the records a and b at offsets 0 and 1 of each partition, and logs that end at 4.
// settings are those of the topic; nil: the broker refuses to show them.
func newTailless(t *testing.T, partitions int32, settings map[string]string) *tailless {
	b := &tailless{FakeCluster: kafkatest.Fake(t, kfake.SeedTopics(partitions, "t"))}
	b.log.Store(&stored{{2, newBatch(0, "a", "b").bytes()}})
	b.stable.Store(4)
	b.ControlKey(int16(kmsg.Fetch), func(k kmsg.Request) (kmsg.Response, error, bool) {
		b.KeepControl()
		req, sent := k.(*kmsg.FetchRequest), 0
		res := fetchAnswer(req, func(_ string, p kmsg.FetchRequestTopicPartition) (int16, []byte) {
			b.asked[p.Partition].Add(1)
			raw := b.log.Load().from(p.FetchOffset)
			sent += len(raw)
			return 0, raw
		})
		res.ThrottleMillis = b.throttle.Load()
		for _, topic := range res.Topics {
			for i := range topic.Partitions {
				topic.Partitions[i].LastStableOffset, topic.Partitions[i].HighWatermark = b.stable.Load(), 100
			}
		}
		if sent == 0 {
			b.SleepControl(func() { time.Sleep(time.Duration(req.MaxWaitMillis) * time.Millisecond) })
		}
		return res, nil, true
	})
	b.ControlKey(int16(kmsg.DescribeConfigs), func(req kmsg.Request) (kmsg.Response, error, bool) {
		b.KeepControl()
		r := kmsg.DescribeConfigsResponseResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "t"}
		if settings == nil {
			r.ErrorCode = int16(kafka.TopicAuthorizationFailed)
		}
		for _, name := range req.(*kmsg.DescribeConfigsRequest).Resources[0].ConfigNames {
			if value, ok := settings[name]; ok {
				r.Configs = append(r.Configs, kmsg.DescribeConfigsResponseResourceConfig{Name: name, Value: &value})
			}
		}
		res := req.ResponseKind().(*kmsg.DescribeConfigsResponse)
		res.Resources = append(res.Resources, r)
		return res, nil, true
	})
	t.Cleanup(func() { time.Sleep(storedWait) }) // for the fetches that still wait
	return b
}

// add makes the broker send one more record.
func (b *tailless) add(at int64, value string) {
	log := append(*b.log.Load(), stored{{at + 1, newBatch(at, value).bytes()}}...)
	b.log.Store(&log)
	b.stable.Store(max(b.stable.Load(), at+1))
}

var compactedHere = map[string]string{"cleanup.policy": "compact", "redpanda.remote.read": "false"}

// replayed returns the records of [0, 4) of the topic's first partition.
func replayed(ctx context.Context, r *Replayer) (string, error) {
	var records []bridge.Record
	err := r.Replay(ctx, bridge.ReplayRange{TP: tp("t", 0), To: 4}, func(f bridge.Fetched) error {
		records = append(records, f.Records...)
		return nil
	})
	return fmt.Sprint(values(records)), err
}

// If compaction has removed the last records of a log, the feed continues at the last stable offset.
// Before, it waited for them until somebody wrote again, and the node was not ready.
func TestFeedPassesARemovedTail(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		const partitions = 20
		b := newTailless(t, partitions, compactedHere)
		r := newRig(t, b.Brokers(), "t")
		begun := time.Now()
		for p := range int32(partitions) {
			r.start(tp("t", p), 0)
		}
		for p := range int32(partitions) {
			r.untilNext(tp("t", p), 4)
		}
		if took := time.Since(begun); took > 4*holeConfirmTime {
			t.Errorf("%d partitions took %v", partitions, took)
		}
		b.add(4, "c")
		r.untilNext(tp("t", 0), 5)
		r.mu.Lock()
		defer r.mu.Unlock()
		if got := fmt.Sprint(values(r.records(tp("t", 0)))); got != "[0:a 1:b 4:c]" || r.next(tp("t", 0)) != 5 {
			t.Errorf("%s up to %d", got, r.next(tp("t", 0)))
		}
		if r.logs.Count("has removed the last records") != partitions || r.logs.Count(`"warn"`) != 0 {
			t.Error("want one line for each partition, and no warning")
		}
	})
}

// A replay passes the hole too. Only the first one has to wait.
func TestReplayPassesARemovedTail(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		b := newTailless(t, 1, compactedHere)
		replayer := newReplayer(t, newRig(t, b.Brokers(), "t"))
		for _, limit := range []time.Duration{2 * holeConfirmTime, 2 * replayWait} {
			ctx, cancel := context.WithTimeout(t.Context(), limit)
			if got, err := replayed(ctx, replayer); got != "[0:a 1:b]" || err != nil {
				t.Errorf("within %v: %s, %v", limit, got, err)
			}
			cancel()
			time.Sleep(time.Hour)
		}
	})
}

// Records that only cannot be read yet are never skipped. The log says what the node waits for.
func TestLateRecordsAreNoHole(t *testing.T) {
	for name, c := range map[string]struct {
		settings map[string]string
		throttle int32
		growing  bool
		late     time.Duration
		logged   string
	}{
		"not compacted":    {settings: map[string]string{"cleanup.policy": "delete"}, late: 5 * time.Minute, logged: "not compacted"},
		"tiered storage":   {settings: map[string]string{"cleanup.policy": "compact", "redpanda.remote.read": "true"}, late: 5 * time.Minute, logged: "tiered storage"},
		"hidden settings":  {late: 5 * time.Minute, logged: "DescribeConfigs"},
		"a quota":          {settings: compactedHere, throttle: 200, late: 5 * time.Minute},
		"a log that grows": {settings: compactedHere, growing: true, late: 5 * time.Minute},
		"a short while":    {settings: compactedHere, late: holeConfirmTime},
	} {
		t.Run(name, func(t *testing.T) {
			simnet.Bubble(t, func(t *testing.T) {
				b := newTailless(t, 1, c.settings)
				b.throttle.Store(c.throttle)
				r := newRig(t, b.Brokers(), "t")
				replayer, done := newReplayer(t, r), make(chan string, 1)
				go func() {
					got, err := replayed(t.Context(), replayer)
					done <- fmt.Sprint(got, " ", err)
				}()
				r.start(tp("t", 0), 0)
				for range c.late / time.Second {
					time.Sleep(time.Second)
					if c.growing {
						b.stable.Add(1)
					}
				}
				b.add(3, "late")
				r.untilNext(tp("t", 0), 4)
				const want = "[0:a 1:b 3:late]"
				if got := <-done; got != want+" <nil>" {
					t.Errorf("the replay brought %s", got)
				}
				r.mu.Lock()
				defer r.mu.Unlock()
				if got := fmt.Sprint(values(r.records(tp("t", 0)))); got != want {
					t.Errorf("the feed brought %s", got)
				}
				if n := r.logs.Count("still waiting", c.logged); (n > 0) != (c.logged != "") || n > int(c.late/complainEvery) {
					t.Errorf("%d warnings", n)
				}
			})
		})
	}
}

// Empty answers prove a hole only if no records came between them.
func TestRecordsEndTheSuspicionOfAHole(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		b := newTailless(t, 1, compactedHere)
		replayer, short := newReplayer(t, newRig(t, b.Brokers(), "t")), b.log.Load()
		for range 3 {
			b.log.Store(short)
			ctx, cancel := context.WithTimeout(t.Context(), holeConfirmTime)
			if got, err := replayed(ctx, replayer); !errors.Is(err, context.DeadlineExceeded) {
				t.Fatalf("%s, %v", got, err)
			}
			cancel()
			b.add(3, "late")
			if got, err := replayed(t.Context(), replayer); got != "[0:a 1:b 3:late]" || err != nil {
				t.Fatalf("%s, %v", got, err)
			}
		}
	})
}

// The removed records may be of a later leader epoch than those before them. With the earlier one,
// Kafka would take the next fetch for one from a truncated log.
func TestHoleHasTheLeaderEpochOfItsEnd(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		b := newTailless(t, 1, compactedHere)
		for range 20 { // each raises the leader epoch
			must(t, b.MoveTopicPartition("t", 0, 0))
		}
		ends := []struct {
			epoch int32
			end   int64
		}{{7, 2}, {9, 3}, {12, 4}, {15, 4}} // newBatch has epoch 7
		b.ControlKey(int16(kmsg.OffsetForLeaderEpoch), func(req kmsg.Request) (kmsg.Response, error, bool) {
			b.KeepControl()
			p := kmsg.NewOffsetForLeaderEpochResponseTopicPartition()
			for _, e := range ends {
				if e.epoch <= req.(*kmsg.OffsetForLeaderEpochRequest).Topics[0].Partitions[0].LeaderEpoch {
					p.LeaderEpoch, p.EndOffset = e.epoch, e.end
				}
			}
			res := req.ResponseKind().(*kmsg.OffsetForLeaderEpochResponse)
			res.Topics = []kmsg.OffsetForLeaderEpochResponseTopic{{Topic: "t", Partitions: []kmsg.OffsetForLeaderEpochResponseTopicPartition{p}}}
			return res, nil, true
		})
		r := newRig(t, b.Brokers(), "t")
		r.start(tp("t", 0), 0)
		r.untilNext(tp("t", 0), 4)
		r.mu.Lock()
		defer r.mu.Unlock()
		if got := r.got[tp("t", 0)]; len(got) != 2 || got[1].Leader != 12 {
			t.Errorf("%+v", got)
		}
	})
}

// Partitions that cannot be passed take turns. The third used to wait for the first two for ever.
func TestRemovedTailsStopNoOtherPartition(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		b := newTailless(t, 5, nil)
		r := newRig(t, b.Brokers(), "t")
		for p := range int32(5) {
			r.start(tp("t", p), 0)
		}
		time.Sleep(time.Minute)
		for p := range int32(5) {
			b.asked[p].Store(0)
		}
		time.Sleep(time.Minute)
		for p := range int32(5) {
			if b.asked[p].Load() == 0 {
				t.Errorf("partition %d is not asked any more", p)
			}
		}
	})
}

// The empty answers of a partition stay in a row, however long the others take between them.
func TestManyRemovedTailsAreReported(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		const partitions = 80 // a round takes longer than holeGap
		r := newRig(t, newTailless(t, partitions, nil).Brokers(), "t")
		for p := range int32(partitions) {
			r.start(tp("t", p), 0)
		}
		time.Sleep((holeAnswers + 1) * partitions * storedWait)
		if r.logs.Count("still waiting", "DescribeConfigs") == 0 {
			t.Error("no warning")
		}
	})
}

// A replay says when it gets nothing, and passes the hole however seldom its caller lets it ask.
func TestReplayThatSeldomGetsItsTurn(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		b, dry := newTailless(t, 1, compactedHere), 0
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		what := bridge.ReplayRange{TP: tp("t", 0), To: 4, Dry: func() { dry++ }, Before: func(context.Context) error { time.Sleep(2 * holeMemory); return nil }}
		if err := newReplayer(t, newRig(t, b.Brokers(), "t")).Replay(ctx, what, func(bridge.Fetched) error { return nil }); err != nil || dry != holeAnswers-1 {
			t.Errorf("%v, after %d fetches without records", err, dry)
		}
	})
}

// Two short whiles without records, long apart, prove no hole. Holes that were passed take no turns, so they
// do not make the whiles count for longer.
func TestOldEmptyAnswersProveNoHole(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		const partitions = 20
		r := newRig(t, newTailless(t, partitions, compactedHere).Brokers(), "t")
		for p := int32(1); p < partitions; p++ {
			r.start(tp("t", p), 0)
		}
		time.Sleep(time.Minute)
		replayer := newReplayer(t, r)
		for range 2 {
			ctx, cancel := context.WithTimeout(t.Context(), holeConfirmTime)
			if got, err := replayed(ctx, replayer); !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("%s, %v", got, err)
			}
			cancel()
			time.Sleep(holeGap + 2*storedWait)
		}
	})
}

func TestTrustsEmptyOnlyWhereCompactionRemovesATail(t *testing.T) {
	for name, settings := range map[string]map[string]string{
		"compacted": compactedHere, "not compacted": {"cleanup.policy": "delete"}, "hidden settings": nil,
		"tiered storage": {"cleanup.policy": "compact", "redpanda.remote.read": "true"},
	} {
		simnet.Bubble(t, func(t *testing.T) {
			replayer := newReplayer(t, newRig(t, newTailless(t, 1, settings).Brokers(), "t"))
			limit := time.Minute
			if name == "compacted" {
				limit = time.Second
			}
			ctx, cancel := context.WithTimeout(t.Context(), limit)
			defer cancel()
			err := replayer.Replay(ctx, bridge.ReplayRange{TP: tp("t", 0), To: 4, TrustsEmpty: true}, func(bridge.Fetched) error { return nil })
			if (err == nil) != (name == "compacted") {
				t.Errorf("%s: %v", name, err)
			}
		})
	}
}
