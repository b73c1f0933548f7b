package node

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/admin"
	"github.com/tidewire/tidewire/server/config"
)

func (w *watcher) hasGap(reason string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.ContainsFunc(w.gaps, func(f frame) bool { return f.Gap == reason || f.Reason == reason })
}

func TestSeekBackInTime(t *testing.T) {
	t.Parallel()
	eachKafka(t, func(t *testing.T, k *aKafka) {
		topic := k.topic(t, 4, nil)
		c := startCluster(t, k, 3, topic, openForPublishing(t, topic))
		w := watch(t, "/"+topic+"/*", 0, c.addr)
		producer := kafkatest.NewManualProducer(t, k.brokers)
		then := time.Now().Add(-time.Hour)
		for partition := range int32(4) {
			producer.Produce(
				&kafkatest.Record{Topic: topic, Partition: partition, Value: []byte(`"older"`), Key: []byte("k"), Timestamp: then.Add(-time.Minute)},
				&kafkatest.Record{Topic: topic, Partition: partition, Value: []byte(`"newer"`), Key: []byte("k"), Timestamp: then.Add(time.Minute)})
		}
		if _, err := c.publishAll(t.Context(), 0, topic, "anna", 1, 1); err != nil {
			t.Fatal(err)
		}
		eventually(t, "the records", func() bool { return w.count() == 9 })
		c.waitIngested(topic)

		plans, failure := c.nodes[1].changeWithPlans("/admin/seek", admin.KafkaChange{Topic: topic, To: "earliest", DryRun: true})
		if plans[topic].Duplicates != 9 || plans[topic].Skipped != 0 || failure != "" {
			t.Errorf("a dry run says %+v, %q", plans, failure)
		}
		if err := c.nodes[1].change("/admin/seek", admin.KafkaChange{Topic: topic, To: then.Format(time.RFC3339)}); err != nil {
			t.Fatal(err)
		}
		acks, err := c.publishAll(t.Context(), 0, topic, "anna", 1, 1)
		if err != nil || !acks[0][0].Duplicate {
			t.Errorf("a publish that is repeated after the seek: %+v, %v", acks, err)
		}
		eventually(t, "the newer records again", func() bool { return w.count() >= 14 })
		want := slices.Concat(slices.Repeat([]string{"newer"}, 8), slices.Repeat([]string{"older"}, 4), slices.Repeat([]string{`{"who":"anna","m":0}`}, 2))
		if _, problems := w.snapshot(); !slices.Equal(w.texts(), want) || !w.hasGap(bridge.ReasonSeek) || len(problems) > 0 {
			t.Errorf("the subscriber has %v, the gaps %+v, and the problems %v", w.texts(), w.gaps, problems)
		}

		for request, want := range map[admin.KafkaChange]string{
			{Topic: "nothing", To: "latest"}:                                   "does not read a topic",
			{Topic: topic, To: "yesterday"}:                                    "neither latest",
			{Topic: topic, To: time.Now().Add(time.Hour).Format(time.RFC3339)}: "in the future",
		} {
			if err := c.nodes[0].change("/admin/seek", request); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%+v: %v", request, err)
			}
		}
	})
}

// holdFetches keeps records from the nodes, as if they were far behind, until release is called.
func holdFetches(fake *kafkatest.FakeCluster) (release func()) {
	released := make(chan struct{})
	fake.ControlKey(kmsg.Fetch.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
		fake.SleepControl(func() { <-released })
		return nil, nil, false
	})
	time.Sleep(time.Minute) // The fetches that Kafka has already accepted end.
	return func() { close(released) }
}

// After a seek backwards, the ledger lacks the message ids of the newest records until it has read them again.
func TestPublishIsNotWrittenAgainWhileASeekCatchesUp(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		fake := kafkatest.Fake(t, kfake.SeedTopics(1, "t"))
		c := startCluster(t, &aKafka{brokers: fake.Brokers()}, 1, "t", openForPublishing(t, "t"))
		if _, err := c.publishAll(t.Context(), 0, "t", "anna", 1, 1); err != nil {
			t.Fatal(err)
		}
		caughtUp := holdFetches(fake)
		if err := c.nodes[0].change("/admin/seek", admin.KafkaChange{Topic: "t", To: "earliest"}); err != nil {
			t.Error(err)
		}
		time.AfterFunc(2*time.Second, caughtUp)
		if _, err := c.publishAll(t.Context(), 0, "t", "anna", 1, 1); err != nil {
			t.Fatal(err)
		}
		if n := len(kafkatest.ReadCommitted(t, fake.Brokers(), "t")); n != 1 {
			t.Errorf("Kafka has the publish %d times", n)
		}
	})
}

func TestSeekSkipsABacklogButListsHaveIt(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		fake := kafkatest.Fake(t)
		k := &aKafka{brokers: fake.Brokers()}
		k.create(t, "t", 6, map[string]string{"cleanup.policy": "compact"})
		c := startCluster(t, k, 3, "t", nil)
		producer := kafkatest.NewProducer(t, k.brokers)
		state := map[string]string{}
		write := func(word string) {
			for i := range 12 {
				key, value := fmt.Sprint(word, i), `"`+word+`"`
				producer.Produce(&kafkatest.Record{Topic: "t", Key: []byte(key), Value: []byte(value)})
				state["/t/"+key] = value
			}
		}
		w := watch(t, "/t/*", 0, c.addr)
		list := holdState(t, "/t/*", c.addr)
		write("good")
		c.waitIngested("t")

		caughtUp := holdFetches(fake)
		write("bad")
		plans, failure := c.nodes[0].changeWithPlans("/admin/seek", admin.KafkaChange{Topic: "t", To: "latest"})
		caughtUp()
		if failure != "" || plans["t"].Skipped != 12 || plans["t"].Duplicates != 0 {
			t.Fatalf("%+v, %q", plans, failure)
		}
		for i := range c.nodes { // The seek must also be what a node finds on its disk.
			c.restartWith(i, k)
			c.waitReady()
		}
		write("fresh")
		eventually(t, "the fresh records", func() bool { return w.count() >= 24 })
		want := slices.Concat(slices.Repeat([]string{"fresh"}, 12), slices.Repeat([]string{"good"}, 12))
		if !slices.Equal(w.texts(), want) || !w.hasGap(bridge.ReasonSeek) {
			t.Errorf("the subscriber has %v, and the gaps %+v", w.texts(), w.gaps)
		}
		list.await(state)
	})
}

func TestResetOfTheConsumerGroupIsReported(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k := &aKafka{brokers: kafkatest.Fake(t, kfake.SeedTopics(6, "t")).Brokers()}
		lines := &logLines{out: io.Discard}
		c := stoppedCluster(t, k, 1, "t", func(cfg *config.Config) { cfg.Log = zerolog.New(lines) })
		startAfterReset := func(offset int64) (warnings int) {
			c.stop(0)
			writeToEachPartition(t, k, "a")
			writeToEachPartition(t, k, "b")
			reset := kadm.OffsetResponses{"t": {0: {Offset: kadm.Offset{Topic: "t", At: offset, LeaderEpoch: -1}}}}
			storeCommits(t, k.client(t), c.group, reset)
			c.start(0)
			c.waitReady()
			time.Sleep(5 * time.Second)
			return lines.count("tidectl seek")
		}
		if n := startAfterReset(1); n != 0 {
			t.Errorf("%d warnings, although a new cluster starts at the group's offset", n)
		}
		if n := startAfterReset(4); n != 1 {
			t.Errorf("%d warnings of a reset to the end of the log", n)
		}
	})
}
