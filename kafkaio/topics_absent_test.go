package kafkaio

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/internal/wire"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// A startingBroker answers requests for metadata as one with ZooKeeper does around a restart.
type startingBroker struct {
	isDown, isEmpty atomic.Bool
}

func newStartingBroker(k *kafkatest.FakeCluster) *startingBroker {
	b := &startingBroker{}
	k.ControlKey(int16(kmsg.Metadata), func(req kmsg.Request) (kmsg.Response, error, bool) {
		k.KeepControl()
		if b.isDown.Load() {
			return nil, errors.New("down"), true
		}
		res := metadataOfOneBroker(k, req)
		for _, asked := range req.(*kmsg.MetadataRequest).Topics {
			code := wire.TopicMissing
			if asked.Topic == nil {
				code = kerr.UnknownTopicID.Code
			} else if *asked.Topic == "forbidden" {
				code = wire.TopicHidden
			}
			res.Topics = append(res.Topics, kmsg.MetadataResponseTopic{ErrorCode: code, Topic: asked.Topic, TopicID: asked.TopicID})
		}
		if !b.isEmpty.Load() {
			return nil, nil, false
		}
		return res, nil, true
	})
	return b
}

func (r *rig) wantListed(when, topic string, want bool) {
	r.t.Helper()
	if _, got := r.meta(topic); got != want {
		r.t.Fatalf("%s, the topic is listed: %v", when, got)
	}
}

func TestTopicsSurviveARestartOfKafka(t *testing.T) {
	for name, versions := range map[string]*kversion.Versions{"with ids": kversion.Stable(), "without": kversion.V2_1_0()} {
		for _, selectors := range []string{"a", "/a.*/"} {
			t.Run(fmt.Sprint(name, " ", selectors), func(t *testing.T) {
				simnet.Bubble(t, func(t *testing.T) {
					k := kafkatest.Fake(t, kfake.SeedTopics(2, "a"), kfake.MaxVersions(versions))
					broker := newStartingBroker(k)
					r := newRig(t, k.Brokers(), selectors)
					// The second start fails, and the time until the third does not count.
					for _, succeeds := range []bool{true, false, true} {
						broker.isDown.Store(true)
						time.Sleep(2 * deletedAfterOutage)
						broker.isEmpty.Store(true)
						broker.isDown.Store(false)
						time.Sleep(2 * time.Minute)
						broker.isEmpty.Store(!succeeds)
						time.Sleep(2 * defaultTopicsInterval)
					}
					r.until("the topics", func() bool { return len(r.metas) > 0 })
					if len(r.metas) != 1 || r.logs.Count("correct TIDEWIRE_KAFKA_TOPICS") > 0 {
						t.Errorf("the listener got %+v", r.metas)
					}

					broker.isDown.Store(true)
					time.Sleep(time.Minute)
					must(t, k.DeleteTopic("a"))
					broker.isDown.Store(false)
					time.Sleep(deletedAfterOutage + 3*defaultTopicsInterval)
					r.wantListed("after a deletion during an outage", "a", false)
				})
			})
		}
	}
}

// However often Kafka is asked, only time turns an unknown topic into a deleted one. A misspelt name needs none.
func TestDeletionIsNoticedAfterAWhile(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		k := kafkatest.Fake(t, kfake.SeedTopics(1, "a"))
		r := newRig(t, k.Brokers(), "a,misspelt")
		if _, err := r.topics.TopicID(t.Context(), "misspelt"); !errors.Is(err, bridge.ErrNoTopic) || len(r.topics.Missing()) != 1 {
			t.Errorf("a misspelt topic: %v, missing: %v", err, r.topics.Missing())
		}
		must(t, k.DeleteTopic("a"))
		for began := time.Now(); time.Since(began) < deletedAfter-time.Second; {
			refresh(t, r.topics)
		}
		r.wantListed("at first", "a", true)
		time.Sleep(2 * defaultTopicsInterval)
		r.wantListed("later", "a", false)
		if len(r.topics.Missing()) == 0 {
			t.Error("nothing is missing")
		}
	})
}

// The console says that data flows whenever a deleted topic is neither absent nor missing.
func TestDeletedTopicIsReportedThroughout(t *testing.T) {
	for _, entry := range []string{"a", "/a.*/"} {
		simnet.Bubble(t, func(t *testing.T) {
			k := kafkatest.Fake(t, kfake.SeedTopics(1, "a"))
			r := newRig(t, k.Brokers(), entry)
			refresh(t, r.topics)
			must(t, k.DeleteTopic("a"))
			for len(r.topics.Absent()) == 0 {
				refresh(t, r.topics)
			}
			for len(r.topics.Absent()) > 0 {
				refresh(t, r.topics)
			}
			if len(r.topics.Missing()) != 1 {
				t.Errorf("%s: the topic is no longer absent, and missing are %v", entry, r.topics.Missing())
			}
		})
	}
}

// Subscriptions cannot continue with fewer partitions, so the listener must see the deletion.
func TestSmallerTopicEndsAnAbsence(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		k := kafkatest.Fake(t, kfake.SeedTopics(2, "a"))
		r := newRig(t, k.Brokers(), "a")
		must(t, k.DeleteTopic("a"))
		time.Sleep(2*defaultTopicsInterval + time.Second)
		must(t, k.CreateTopic("a", 1, nil))
		time.Sleep(2 * defaultTopicsInterval)
		r.mu.Lock()
		defer r.mu.Unlock()
		if len(r.metas) != 3 || len(r.metas[1]) != 0 || r.metas[2]["a"].Partitions != 1 {
			t.Errorf("the listener got %+v", r.metas)
		}
	})
}

// Without ids, a topic that is created again can only be told from the old one by the deletion in between, or by its size.
func TestTopicWithoutAnIDThatIsCreatedAgain(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		k := kafkatest.Fake(t, kfake.SeedTopics(3, "a"), kfake.MaxVersions(kversion.V2_5_0()))
		r := newRig(t, k.Brokers(), "a")
		must(t, k.DeleteTopic("a"))
		time.Sleep(3 * defaultTopicsInterval)
		r.wantListed("after a deletion at a broker that has not restarted", "a", false)

		for _, partitions := range []int32{2, 1} {
			must(t, k.CreateTopic("a", partitions, nil))
			time.Sleep(4 * defaultTopicsInterval)
			if m, _ := r.meta("a"); m.Partitions != partitions {
				t.Errorf("%d partitions, want %d", m.Partitions, partitions)
			}
			must(t, k.DeleteTopic("a"))
		}
	})
}

// After a failed request or a change of the connection, the deletion is not noticed in time. So the listener must learn
// that the topic may be another.
func TestTopicWithoutAnIDThatIsCreatedAgainDuringAnAbsence(t *testing.T) {
	for name, tc := range map[string]struct {
		topics    []string
		selectors string
		hasOutage bool
	}{
		"after an outage":                    {[]string{"a", "b"}, "a,b", true},
		"after an outage, as the only name":  {[]string{"a", "b"}, "a", true},
		"at another broker, as the only one": {[]string{"a"}, "a", false},
	} {
		t.Run(name, func(t *testing.T) {
			simnet.Bubble(t, func(t *testing.T) {
				k := kafkatest.Fake(t, kfake.NumBrokers(2), kfake.SeedTopics(1, tc.topics...), kfake.MaxVersions(kversion.V2_5_0()))
				broker := newStartingBroker(k)
				r := newRig(t, k.Brokers(), tc.selectors)
				broker.isDown.Store(tc.hasOutage)
				time.Sleep(askOneFor - time.Second)
				if !tc.hasOutage {
					refresh(t, r.topics)
					time.Sleep(time.Second) // The next request is the first after askOneFor, and goes to another broker.
				}
				must(t, k.DeleteTopic("a"))
				broker.isDown.Store(false)
				time.Sleep(4 * defaultTopicsInterval)
				before, isListed := r.meta("a")
				must(t, k.CreateTopic("a", 1, nil))
				time.Sleep(2 * defaultTopicsInterval)
				after, _ := r.meta("a")
				if !isListed || !before.ReappearedAt.IsZero() || after.ReappearedAt.IsZero() {
					t.Errorf("the topic was %+v, and is %+v", before, after)
				}
			})
		})
	}
}

// A topic that the first answer lacks would later count as new, and be read from its first record.
func TestNodeThatStartsTogetherWithKafka(t *testing.T) {
	for name, tc := range map[string]struct {
		usesZooKeeper bool
		emptyFor      time.Duration
		selectors     string
		wantWait      time.Duration
	}{
		"a name":               {true, 10 * time.Second, "a", 10 * time.Second},
		"a pattern":            {true, 10 * time.Second, "/a.*/", 10 * time.Second},
		"a forbidden name too": {true, 10 * time.Second, "a,forbidden", 10 * time.Second},
		"a misspelt name":      {true, 0, "b", 0},
		"an empty Kafka":       {true, time.Hour, "a", deletedAfter},
		"an empty KRaft node":  {false, time.Hour, "a", 0},
	} {
		t.Run(name, func(t *testing.T) {
			simnet.Bubble(t, func(t *testing.T) {
				k := kafkatest.Fake(t, kfake.SeedTopics(1, "a"))
				if tc.usesZooKeeper {
					advertiseZooKeeper(t, k)
				}
				broker := newStartingBroker(k)
				broker.isEmpty.Store(tc.emptyFor > 0)
				defer time.AfterFunc(tc.emptyFor, func() { broker.isEmpty.Store(false) }).Stop()
				began := time.Now()
				r := newRig(t, k.Brokers(), tc.selectors)
				r.until("the topics", func() bool { return len(r.metas) > 0 })
				if waited := time.Since(began); waited < tc.wantWait || waited > tc.wantWait+2*time.Second {
					t.Errorf("the first list came after %v", waited)
				}
				if m, _ := r.meta("a"); m.Initial != (tc.wantWait == tc.emptyFor && tc.emptyFor > 0) {
					t.Errorf("the first list has %+v", m)
				}
			})
		})
	}
}

func TestFirstAnswerWaitsForASlowStartOfKafka(t *testing.T) {
	for name, tc := range map[string]struct {
		wasRead           bool
		downFor, emptyFor time.Duration
		wantInitial       bool
	}{
		"Kafka is down in between":       {false, time.Minute, 15 * time.Second, true},
		"the topic was read":             {true, 0, 2 * time.Minute, true},
		"the topic was read and is gone": {true, 0, deletedAfterOutage + time.Minute, false},
	} {
		t.Run(name, func(t *testing.T) {
			simnet.Bubble(t, func(t *testing.T) {
				k := kafkatest.Fake(t, kfake.SeedTopics(1, "a"))
				advertiseZooKeeper(t, k)
				broker := newStartingBroker(k)
				broker.isEmpty.Store(true)
				selectors, err := ParseSelectors("a")
				must(t, err)
				topics := NewTopics(clientOf(t, k), TopicsConfig{Expose: selectors,
					WasRead: func(string) (bridge.TopicID, bool) { return bridge.TopicID{}, tc.wasRead }})
				ctx, stop := context.WithCancel(t.Context())
				var running sync.WaitGroup
				running.Go(func() { topics.Run(ctx) })
				time.Sleep(5 * time.Second)
				broker.isDown.Store(true)
				time.Sleep(tc.downFor)
				broker.isDown.Store(false)
				time.Sleep(tc.emptyFor)
				broker.isEmpty.Store(false)
				time.Sleep(2 * defaultTopicsInterval)
				stop()
				running.Wait()
				if m := topics.reported["a"]; m.Partitions != 1 || m.Initial != tc.wantInitial {
					t.Errorf("the topic is %+v", m)
				}
			})
		})
	}
}

func TestCheckOfAnEmptyKafkaWithZooKeeper(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		k := kafkatest.Fake(t)
		advertiseZooKeeper(t, k)
		selectors, err := ParseSelectors("a")
		must(t, err)
		_, found := Check(t.Context(), clientOf(t, k), CheckConfig{Expose: selectors})
		if len(found) != 1 || found[0].Where != "topic a" {
			t.Errorf("the findings are %+v", found)
		}
	})
}

func clientOf(t *testing.T, k *kafkatest.FakeCluster) *Client {
	client, err := NewClient(Config{Brokers: k.Brokers(), DialNet: simnet.DialContext})
	must(t, err)
	t.Cleanup(func() { _ = client.Close() })
	return client
}

// advertiseZooKeeper adds a request of ZooKeeper's controller to those that a broker supports.
func advertiseZooKeeper(t *testing.T, k *kafkatest.FakeCluster) {
	client := kafkatest.NewProducer(t, k.Brokers()).Client
	supported, err := kmsg.NewPtrApiVersionsRequest().RequestWith(t.Context(), client)
	must(t, err)
	client.Close()
	k.ControlKey(int16(kmsg.ApiVersions), func(req kmsg.Request) (kmsg.Response, error, bool) {
		k.KeepControl()
		res := req.ResponseKind().(*kmsg.ApiVersionsResponse)
		res.ApiKeys = append([]kmsg.ApiVersionsResponseApiKey{{ApiKey: int16(kmsg.UpdateMetadata)}}, supported.ApiKeys...)
		return res, nil, true
	})
}

// Without its commit, a partition would start at the end of its log.
func TestUnknownPartitionMayHaveACommit(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		k := kafkatest.Fake(t, kfake.SeedTopics(1, "a"))
		k.ControlKey(int16(kmsg.OffsetFetch), func(req kmsg.Request) (kmsg.Response, error, bool) {
			res := req.ResponseKind().(*kmsg.OffsetFetchResponse)
			res.Topics = []kmsg.OffsetFetchResponseTopic{{Topic: "a", Partitions: []kmsg.OffsetFetchResponseTopicPartition{{Offset: -1, ErrorCode: wire.TopicMissing}}}}
			return res, nil, true
		})
		commits := newCommitter(GroupConfig{Client: newRig(t, k.Brokers(), "a").client, GroupID: "g"})
		defer commits.close()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if got, err := commits.fetch(ctx, []bridge.TopicPartition{tp("a", 0)}); err == nil {
			t.Errorf("the commits are %v", got)
		}
	})
}
