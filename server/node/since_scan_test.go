package node

import (
	"encoding/json"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/admin"
	"github.com/tidewire/tidewire/server/config"
)

const (
	seededKeys   = 12
	seededRounds = 8
	// Each round of a seededTopic is an hour after the last, and so begins a segment.
	seededSegment = "1800000"
)

// A seededTopic has what misleads Kafka's search by time. Its seed decides the partitioner, the compaction, and all records.
type seededTopic struct {
	t           *testing.T
	kafka       *aKafka
	seed        uint64
	name        string
	random      *rand.Rand
	began       time.Time
	partitions  int32
	isCompacted bool
	written     int
	lastOfKey   map[string]time.Time
}

func newSeededTopic(t *testing.T, k *aKafka, seed uint64) *seededTopic {
	s := &seededTopic{t: t, kafka: k, seed: seed, random: rand.New(rand.NewPCG(seed, 0)), partitions: 2, isCompacted: seed&2 == 0}
	s.began, s.lastOfKey = time.Now().Add(-(seededRounds+1)*time.Hour), map[string]time.Time{}
	settings := map[string]string{"segment.ms": seededSegment, "segment.bytes": "1048576", "message.timestamp.after.max.ms": "9223372036854775807"}
	s.name = k.topic(t, int(s.partitions), settings)
	return s
}

func (s *seededTopic) partitionOf(key string) int32 {
	if s.seed&1 == 1 {
		return int32(crc32.ChecksumIEEE([]byte(key)) % uint32(s.partitions))
	}
	return bridge.PartitionFor([]byte(key), s.partitions)
}

func (s *seededTopic) record(partition int32, key string, at time.Time, padding int) *kafkatest.Record {
	s.written++
	r := &kafkatest.Record{Topic: s.name, Partition: partition, Key: []byte(key), Value: fmt.Append(nil, s.written), Timestamp: at}
	r.Headers = append(r.Headers, kgo.RecordHeader{Key: "padding", Value: []byte(strings.Repeat("x", padding))})
	return r
}

// round returns records whose timestamps are out of order between keys, but not within one.
func (s *seededTopic) round(n int) (records []*kafkatest.Record) {
	for range 30 {
		key := fmt.Sprint("k", s.random.IntN(seededKeys))
		if s.isCompacted && s.random.IntN(2) == 0 { // Compaction leaves these.
			key = fmt.Sprint("once", s.written)
		}
		at := s.began.Add(time.Duration(n)*time.Hour + time.Duration(s.random.Int64N(int64(20*time.Minute))))
		if s.random.IntN(8) == 0 {
			at = at.Add(-2 * time.Hour)
		}
		if !at.After(s.lastOfKey[key]) {
			at = s.lastOfKey[key].Add(time.Second)
		}
		s.lastOfKey[key] = at
		records = append(records, s.record(s.partitionOf(key), key, at, 0))
	}
	return records
}

// writeBeforeStart begins each partition with a segment that blocks Kafka's search, and adds the first rounds.
func (s *seededTopic) writeBeforeStart() {
	plain := kafkatest.NewManualProducer(s.t, s.kafka.brokers, kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.DisableIdempotentWrite())
	for p := range s.partitions {
		first := s.began
		if !s.isCompacted { // Partition 0 loses this record to DeleteRecords, and partition 1 keeps it.
			first = time.Now().Add(720 * time.Hour)
		}
		plain.Produce(s.record(p, "filler", first, 0))
		// No two of these fit into a segment, so the cleaner does not join the emptied one with the next.
		for range 2 {
			plain.Produce(s.record(p, "filler", s.began, 600<<10))
		}
		plain.Produce(s.record(p, "filler", s.began, 0))
	}
	for n := 1; n <= 3; n++ {
		plain.Produce(s.round(n)...)
	}
}

// writeAfterStart adds a partition, and ends with transactions and deletions.
func (s *seededTopic) writeAfterStart() {
	kafkatest.NewManualProducer(s.t, s.kafka.brokers).Produce(s.round(4)...)
	s.partitions++
	s.kafka.real.AddPartitions(s.name, int(s.partitions))
	plain := kafkatest.NewManualProducer(s.t, s.kafka.brokers)
	for n := 5; n < seededRounds; n++ {
		plain.Produce(s.round(n)...)
	}
	txn := kafkatest.NewTransactionalProducer(s.t, s.kafka.brokers, s.name, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	txn.Commit(s.round(seededRounds)...)
	txn.Abort(s.round(seededRounds)...)
	if s.isCompacted {
		s.kafka.real.SetTopicConfig(s.name, map[string]string{"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.001"})
	} else {
		s.kafka.real.DeleteRecords(s.name, 0, 1)
	}
}

// awaitBlocked waits until Kafka's own search finds nothing in partition 0, so that the test shows what it is meant to.
func (s *seededTopic) awaitBlocked() {
	kafka := kadm.NewClient(s.kafka.client(s.t))
	eventually(s.t, "Kafka's search to fail", func() bool {
		found, err := kafka.ListOffsetsAfterMilli(s.t.Context(), s.began.Add(time.Hour).UnixMilli(), s.name)
		return err == nil && found.Error() == nil && found[s.name][0].Timestamp < 0
	})
}

// scanFrom returns what a full scan says about a time: in each partition the records from the first one that is new
// enough, and not from the future.
func scanFrom(all []kafkatest.Record, since int64) (records []kafkatest.Record) {
	hasBegun := map[int32]bool{}
	for _, r := range all {
		hasBegun[r.Partition] = hasBegun[r.Partition] || r.Timestamp.UnixMilli() >= since && r.Timestamp.Before(time.Now())
		if hasBegun[r.Partition] {
			records = append(records, r)
		}
	}
	return records
}

func valuesOf(records []kafkatest.Record) string {
	var out []string
	for _, r := range records {
		out = append(out, string(r.Value))
	}
	return strings.Join(out, " ")
}

// pages reads a history in pages.
func (s *seededTopic) pages(c *aCluster, subject string, since int64) (all []*frame) {
	query := url.Values{"subject": {subject}, "since": {fmt.Sprint(since)}, "limit": {"50"}}
	for {
		var res *http.Response
		var body []byte
		eventually(s.t, "a history", func() bool {
			res, body = httpDo(s.t, c, http.MethodGet, "/history?"+query.Encode(), nil, nil)
			return res.StatusCode != http.StatusServiceUnavailable
		})
		var page []*frame
		if json.Unmarshal(body, &page) != nil || res.Header.Get("Tidewire-Since-Limited") != "" {
			s.t.Fatalf("seed %d, %v: %v %.200s", s.seed, query, res.Header, body)
		}
		all = append(all, page...)
		if res.Header.Get("Tidewire-More") == "" {
			return all
		}
		query.Set("resume", res.Header.Get("Tidewire-Vector"))
	}
}

// compare returns how the node's answers for a time differ from a full scan, or "".
func (s *seededTopic) compare(c *aCluster, all []kafkatest.Record, since int64, key string) string {
	whole := scanFrom(all, since)
	ofKey := slices.DeleteFunc(slices.Clone(whole), func(r kafkatest.Record) bool { return string(r.Key) != key })
	slices.SortFunc(ofKey, func(a, b kafkatest.Record) int { return a.Timestamp.Compare(b.Timestamp) })
	for subject, want := range map[string]string{"/" + s.name + "/*": valuesOf(whole), "/" + s.name + "/" + key: valuesOf(ofKey)} {
		client := dial(s.t, c.addr(0))
		subbed := client.sub(subject, fmt.Sprintf(`,"since":%d`, since))
		msgs, paged := client.backlog(subject), s.pages(c, subject, since)
		_ = client.c.CloseNow()
		if strings.HasSuffix(subject, "*") {
			msgs, paged = byPartition(msgs), byPartition(paged)
		}
		if values(msgs) != want || values(paged) != want || subbed.SinceLimited != "" {
			return fmt.Sprintf("%s since %d: %+v\n  sub %s\npages %s\n want %s", subject, since, subbed, values(msgs), values(paged), want)
		}
	}
	return ""
}

func (s *seededTopic) scan() []kafkatest.Record {
	all := kafkatest.ReadCommitted(s.t, s.kafka.brokers, s.name)
	slices.SortStableFunc(all, func(a, b kafkatest.Record) int { return int(a.Partition - b.Partition) })
	return all
}

func (s *seededTopic) check(c *aCluster) {
	all := s.scan()
	for range 12 {
		r := all[s.random.IntN(len(all))]
		since := min(r.Timestamp.UnixMilli()+s.random.Int64N(2), s.began.Add(seededRounds*time.Hour).UnixMilli())
		since = max(since, s.began.Add(time.Minute).UnixMilli())
		key := fmt.Sprint("k", s.random.IntN(seededKeys))
		for {
			difference := s.compare(c, all, since, key)
			if difference == "" {
				break
			}
			// The cleaner may still be at work, and it only removes records.
			before := len(all)
			all = s.scan()
			if len(all) == before {
				s.t.Fatalf("seed %d: %s", s.seed, difference)
			}
		}
	}
}

// checkStarts checks the offsets at which a seek and a new cluster would start.
func (s *seededTopic) checkStarts(c, late *aCluster, since time.Time) {
	eventually(s.t, "the cluster with an age to serve the same records", func() bool {
		client := dial(s.t, late.addr(0))
		defer client.c.CloseNow()
		client.sub("/"+s.name+"/*", `,"resume":[[0,0,0],[1,0,0],[2,0,0]]`)
		return values(backlogByPartition(client)) == valuesOf(scanFrom(s.scan(), since.UnixMilli()))
	})
	for to, from := range map[string]int64{since.Format(time.RFC3339Nano): since.UnixMilli(), "earliest": 0} {
		plans, failure := c.nodes[0].changeWithPlans("/admin/seek", admin.KafkaChange{Topic: s.name, To: to, DryRun: true})
		if failure != "" || plans[s.name].Duplicates < int64(len(scanFrom(s.scan(), from))) {
			s.t.Errorf("seed %d: a seek to %s has the plan %+v %s", s.seed, to, plans, failure)
		}
	}
}

func TestSinceEqualsAFullScan(t *testing.T) {
	t.Parallel()
	eachReal(t, func(t *testing.T, k *aKafka) {
		var topics []*seededTopic
		var names []string
		for seed := range uint64(4) {
			s := newSeededTopic(t, k, seed)
			s.writeBeforeStart()
			topics, names = append(topics, s), append(names, s.name)
		}
		c := startCluster(t, k, 1, strings.Join(names, ","), func(cfg *config.Config) { shortCache(cfg); cfg.Limits.Since = 24 * time.Hour })
		for _, s := range topics {
			s.writeAfterStart()
		}
		for _, s := range topics {
			s.awaitBlocked()
			c.waitIngested(s.name)
		}
		c.waitEvicted(names...)
		// No record has a timestamp near this time, so it does not matter how long the cluster takes to start.
		since := topics[0].began.Add(2*time.Hour + 40*time.Minute)
		late := startCluster(t, k, 1, strings.Join(names, ","), func(cfg *config.Config) { cfg.Start.Age = time.Since(since) })
		for _, s := range topics {
			s.check(c)
			s.checkStarts(c, late, since)
		}
	})
}
