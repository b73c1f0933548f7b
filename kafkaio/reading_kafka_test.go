package kafkaio

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// This file tests reading from real Apache Kafka, and compares it with what kgo reads. With kfake
// alone, kfake and our code could make the same mistake.

// TestKafkaCodecs: the feed reads a topic whose batches kgo has compressed with every codec.
func TestKafkaCodecs(t *testing.T) {
	t.Parallel()
	kafkatest.EachVersion(t, func(t *testing.T, version string) {
		t.Parallel()
		c := kafkatest.Shared(t, version)
		topic := kafkatest.Topic(t)
		c.CreateTopic(topic, 3, nil)
		r := newRig(t, c.Brokers(), topic)
		for p := range int32(3) {
			r.start(bridge.TopicPartition{Topic: topic, Partition: p}, 0)
		}
		for _, codec := range []kgo.CompressionCodec{
			kgo.NoCompression(), kgo.GzipCompression(), kgo.SnappyCompression(), kgo.Lz4Compression(), kgo.ZstdCompression(),
		} {
			pr := kafkatest.NewManualProducer(t, c.Brokers(), kgo.ProducerBatchCompression(codec))
			for round := range 3 {
				var recs []*kafkatest.Record
				for i := range 60 {
					x := rec(topic, int32(i%3), fmt.Sprint("k", i), strings.Repeat(fmt.Sprint("value ", round), i))
					if i%5 == 0 {
						x.Headers = []kgo.RecordHeader{{Key: "h", Value: []byte(fmt.Sprint(i))}, {Key: "null"}}
					}
					if i%11 == 0 {
						x.Key = nil
					}
					if i%13 == 0 {
						x.Value = nil
					}
					recs = append(recs, x)
				}
				pr.Produce(recs...)
			}
		}
		r.equalToReference(c.Brokers(), topic, 3)
	})
}

// TestKafkaCodecByBroker: the feed reads batches that the broker has compressed itself, with Java's
// framing of snappy for example. The broker has also set their timestamps.
func TestKafkaCodecByBroker(t *testing.T) {
	t.Parallel()
	kafkatest.EachVersion(t, func(t *testing.T, version string) {
		t.Parallel()
		c := kafkatest.Shared(t, version)
		for _, codec := range []string{"gzip", "snappy", "lz4", "zstd"} {
			topic := kafkatest.Topic(t)
			c.CreateTopic(topic, 1, map[string]string{"compression.type": codec, "message.timestamp.type": "LogAppendTime"})
			r := newRig(t, c.Brokers(), topic)
			r.start(bridge.TopicPartition{Topic: topic}, 0)
			pr := kafkatest.NewManualProducer(t, c.Brokers(), kgo.ProducerBatchCompression(kgo.NoCompression()))
			var recs []*kafkatest.Record
			for i := range 300 {
				recs = append(recs, rec(topic, 0, fmt.Sprint("k", i), strings.Repeat("long value ", 50)))
			}
			pr.Produce(recs...)
			r.equalToReference(c.Brokers(), topic, 1)
		}
	})
}

// TestKafkaTransactions: committed, aborted and plain records.
func TestKafkaTransactions(t *testing.T) {
	t.Parallel()
	kafkatest.EachVersion(t, func(t *testing.T, version string) {
		t.Parallel()
		c := kafkatest.Shared(t, version)
		topic := kafkatest.Topic(t)
		c.CreateTopic(topic, 2, nil)
		transactions(t, c.Brokers(), topic, newRig(t, c.Brokers(), topic))
	})
}

// TestKafkaCompacted: the feed reads a topic from which compaction has removed records, including
// all records of some batches.
func TestKafkaCompacted(t *testing.T) {
	t.Parallel()
	kafkatest.EachVersion(t, func(t *testing.T, version string) {
		t.Parallel()
		c := kafkatest.Shared(t, version)
		topic := kafkatest.Topic(t)
		c.CreateTopic(topic, 1, map[string]string{
			"cleanup.policy": "compact", "segment.bytes": "1048576", "segment.ms": "100", "min.cleanable.dirty.ratio": "0.001",
			"max.compaction.lag.ms": "100", "min.compaction.lag.ms": "0", "delete.retention.ms": "0",
		})
		txn := kafkatest.NewTransactionalProducer(t, c.Brokers(), topic, kgo.RecordPartitioner(kgo.ManualPartitioner()))
		pr := kafkatest.NewManualProducer(t, c.Brokers())
		written := 0
		write := func(i int) {
			pr.Produce(rec(topic, 0, fmt.Sprint("k", i%5), fmt.Sprint("plain ", i)), rec(topic, 0, fmt.Sprint("gone ", i), "x"))
			txn.Commit(rec(topic, 0, fmt.Sprint("k", i%5), fmt.Sprint("committed ", i)))
			txn.Abort(rec(topic, 0, "never", fmt.Sprint("aborted ", i)))
			tomb := rec(topic, 0, fmt.Sprint("gone ", i), "")
			tomb.Value = nil
			pr.Produce(tomb)
			written += 4 // visible ones
		}
		for i := range 20 {
			write(i)
		}
		tp := bridge.TopicPartition{Topic: topic}
		// A segment is rolled by the next write, and only closed segments are cleaned.
		compacted := func() bool {
			return len(kafkatest.ReadCommitted(t, c.Brokers(), topic)) < written/2
		}
		for i := 20; !compacted(); i++ {
			if i == 2000 {
				t.Fatal("Kafka has not compacted the topic")
			}
			write(i)
		}
		r := newRig(t, c.Brokers(), topic)
		end := r.latest(tp)
		r.start(tp, 0)
		r.untilNext(tp, end)
		r.mu.Lock()
		if n := len(r.records(tp)); n == 0 || n > written*3/4 {
			t.Errorf("%d records of %d written: what was read had not been compacted", n, written)
		}
		r.mu.Unlock()
		// Compaction continues between the two reads, so only look for the records that still
		// exist.
		want := describeTheirs(kafkatest.ReadCommitted(t, c.Brokers(), topic))
		r.mu.Lock()
		got := map[string]bool{}
		for _, s := range describeOurs(0, r.records(tp)) {
			got[s] = true
		}
		r.mu.Unlock()
		for _, s := range want {
			if !got[s] {
				t.Errorf("not read: %s", s)
			}
		}
	})
}

// TestKafkaOffsetsAndRange: real Kafka answers as expected for ListOffsets, for offsets before and
// after the log, and for a leader epoch that it has not reached.
func TestKafkaOffsetsAndRange(t *testing.T) {
	t.Parallel()
	kafkatest.EachVersion(t, func(t *testing.T, version string) {
		t.Parallel()
		c := kafkatest.Shared(t, version)
		topic := kafkatest.Topic(t)
		c.CreateTopic(topic, 2, nil)
		offsets(t, c.Brokers(), topic, func(before int64) error { c.DeleteRecords(topic, 1, before); return nil })
		r := newRig(t, c.Brokers(), topic)
		tp := bridge.TopicPartition{Topic: topic, Partition: 1}
		// Kafka says that a transaction has ended before its marker is written.
		waitFor(t, "the marker", func() bool { return r.latest(tp) == 12 })
		for i, at := range []bridge.Offset{1, 13} {
			r.start(tp, at)
			r.until("out of range", func() bool { return len(r.outs) == i+1 })
			// 12: ten records, one aborted, its marker.
			if got, want := r.outs[i], (bridge.OffsetOutOfRangeError{TP: tp, At: at, LogStart: 2, LogEnd: 12}); got != want {
				t.Errorf("%+v, want %+v", got, want)
			}
		}
		if version == "2.1" { // Its fetches cannot have the last leader epoch.
			return
		}
		// If a topic is created again and Kafka has no topic ids, its leader epochs are lower than
		// the one that was read last. Kafka then answers that the offset is out of range, although
		// it is not. The feed must report that the whole log is new.
		id, err := r.topicID(topic)
		must(t, err)
		r.feed.Start(tp, bridge.FeedStart{Topic: id, Next: 5, Leader: 1000})
		r.until("the feed to report where the logs diverge", func() bool { return len(r.parted) == 1 })
		if got, want := r.parted[0], (parted{tp, 5, bridge.NoLeaderEpoch, 2}); got != want {
			t.Errorf("%+v, want %+v", got, want)
		}
	})
}

// TestKafkaTopics: a node notices new topics, added partitions, and a topic that was deleted and
// created again.
func TestKafkaTopics(t *testing.T) {
	t.Parallel()
	kafkatest.EachVersion(t, func(t *testing.T, version string) {
		t.Parallel()
		c := kafkatest.Shared(t, version)
		prefix := kafkatest.Topic(t)
		one, two := prefix+"-1", prefix+"-2"
		c.CreateTopic(one, 2, nil)
		r := newRig(t, c.Brokers(), "/"+strings.ReplaceAll(prefix, ".", `\.`)+"-.*/")
		last := func() map[string]bridge.TopicMeta { return r.metas[len(r.metas)-1] }
		r.until("the first topic", func() bool { return len(r.metas) > 0 })
		r.mu.Lock()
		id := last()[one].ID
		if m := last(); len(m) != 1 || id.IsZero() || m[one].Partitions != 2 || !m[one].Initial {
			t.Errorf("%+v", m)
		}
		r.mu.Unlock()
		c.CreateTopic(two, 1, nil)
		c.AddPartitions(one, 5)
		r.refreshed("a topic and partitions", func() bool {
			return last()[one].Partitions == 5 && last()[two].Partitions == 1 && !last()[two].Initial
		})
		pr := kafkatest.NewManualProducer(t, c.Brokers())
		pr.Produce(rec(one, 4, "k", "v"))
		r.start(bridge.TopicPartition{Topic: one, Partition: 4}, 0)
		r.untilNext(bridge.TopicPartition{Topic: one, Partition: 4}, 1)
		c.DeleteTopic(one)
		c.CreateTopic(one, 1, nil)
		r.refreshed("the topic created again", func() bool {
			m := last()[one]
			return m.ID != id && m.Partitions == 1 && !m.Initial
		})
	})
}

// TestKafkaRestart: the only broker is killed and started, and then stopped and started. The feed
// and replays continue. Of the records that are written meanwhile, none is lost or written twice,
// and no caller gets an error.
func TestKafkaRestart(t *testing.T) { kafkatest.EachVersion(t, kafkaRestart) }

func kafkaRestart(t *testing.T, version string) {
	c := kafkatest.Start(t, kafkatest.Options{Version: version})
	c.CreateTopic("written", 3, nil)
	w := newWriter(t, Config{Brokers: c.Brokers()}, "written")
	c.CreateTopic("restart", 2, nil)
	r := newRig(t, c.Brokers(), "restart")
	for p := range int32(2) {
		r.start(bridge.TopicPartition{Topic: "restart", Partition: p}, 0)
	}
	rp := newReplayer(t, r)
	write := func(i int) {
		pr := kafkatest.NewManualProducer(t, c.Brokers())
		for p := range int32(2) {
			pr.Produce(rec("restart", p, "k", fmt.Sprint(i)))
		}
		for p := range int32(2) {
			r.untilNext(bridge.TopicPartition{Topic: "restart", Partition: p}, bridge.Offset(i+1))
		}
	}
	write(0)
	s := w.stream("written", 3)
	for i, end := range []func(int){c.KillBroker, c.StopBroker} {
		s.more(100)
		end(0)
		s.slowly(func() {
			c.StartBroker(0)
			write(i + 1)
		})
	}
	s.more(100)
	s.check(c.Brokers())
	n := 0
	must(t, rp.Replay(t.Context(), bridge.ReplayRange{TP: bridge.TopicPartition{Topic: "restart"}, To: 3}, func(f bridge.Fetched) error {
		n += len(f.Records)
		return nil
	}))
	if n != 3 {
		t.Errorf("%d records replayed", n)
	}
	r.equalToReference(c.Brokers(), "restart", 2)
	// After Kafka was restored from a backup, leader epochs are also lower than the one that was
	// read last. Only the records of the current epoch count as new then.
	tp := bridge.TopicPartition{Topic: "restart"}
	id, err := r.topicID("restart")
	must(t, err)
	r.feed.Start(tp, bridge.FeedStart{Topic: id, Next: 3, Leader: 1000})
	r.until("the feed to report where the logs diverge", func() bool { return len(r.parted) == 1 })
	if got := r.parted[0]; got.at != 3 || got.leader < 0 || got.end != 2 {
		t.Errorf("%+v", got)
	}
}

// TestKafkaFailover: one of three brokers is killed while it leads partitions. The feed continues
// with the new leader. So does a writer, and none of its records is lost or written twice.
func TestKafkaFailover(t *testing.T) {
	c := kafkatest.Start(t, kafkatest.Options{Brokers: 3})
	c.CreateTopic("written", 3, nil)
	w := newWriter(t, Config{Brokers: c.Brokers()}, "written")
	c.CreateTopic("failover", 3, nil)
	r := newRig(t, c.Brokers(), "failover")
	pr := kafkatest.NewManualProducer(t, c.Brokers())
	write := func(i int) {
		for p := range int32(3) {
			pr.Produce(rec("failover", p, "k", fmt.Sprint(i)))
		}
		for p := range int32(3) {
			r.untilNext(bridge.TopicPartition{Topic: "failover", Partition: p}, bridge.Offset(i+1))
		}
	}
	for p := range int32(3) {
		r.start(bridge.TopicPartition{Topic: "failover", Partition: p}, 0)
	}
	write(0)
	leader := c.Leader("written", 0) // each broker leads a partition of each topic
	read := slices.IndexFunc([]int{0, 1, 2}, func(p int) bool { return c.Leader("failover", p) == leader })
	if read < 0 {
		t.Fatalf("broker %d leads no partition that is read", leader)
	}
	s := w.stream("written", 3)
	s.more(100)
	c.KillBroker(leader)
	s.more(100)
	s.slowly(func() {
		write(1)
		if c.Leader("failover", read) == leader {
			t.Errorf("broker %d is still the leader", leader)
		}
		c.StartBroker(leader)
		write(2)
	})
	s.more(100)
	s.check(c.Brokers())
	r.equalToReference(c.Brokers(), "failover", 3)
}
