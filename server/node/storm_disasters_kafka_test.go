package node

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// This file plays the backend and MirrorMaker for TestStormOfDisasters.

const (
	disasterEvents = "events" // a stream
	disasterOrders = "orders" // a compacted topic
	// disasterPast is how many records each partition has before the cluster starts. Their values have pastWord.
	disasterPast = 40
	pastWord     = "past"
	disasterPace = 130 * time.Millisecond
)

var disasterPartitions = []bridge.TopicPartition{{Topic: disasterEvents}, {Topic: disasterEvents, Partition: 1}, {Topic: disasterOrders}}

// A disasterRecord has a value that only its copies share.
type disasterRecord struct {
	key, value string
	time       time.Time
}

// A disasterKafka is a Kafka with a copy of its logs, in which a record's index is its offset.
type disasterKafka struct {
	*aKafka
	id       string
	fake     *kafkatest.FakeCluster
	producer *kafkatest.Producer
	logs     map[bridge.TopicPartition][]disasterRecord
}

func (s *disasterStorm) startKafka(id string) *disasterKafka {
	s.kafkas++
	fake := kafkatest.Fake(s.t, kfake.ClusterID(id))
	return &disasterKafka{
		aKafka: &aKafka{brokers: fake.Brokers()}, id: id, fake: fake,
		producer: kafkatest.NewManualProducer(s.t, fake.Brokers()), logs: map[bridge.TopicPartition][]disasterRecord{},
	}
}

func disasterPartitionsOf(topic string) []bridge.TopicPartition {
	return slices.DeleteFunc(slices.Clone(disasterPartitions), func(tp bridge.TopicPartition) bool { return tp.Topic != topic })
}

func (s *disasterStorm) createTopic(topic string) {
	var configs map[string]string
	if topic == disasterOrders {
		configs = map[string]string{"cleanup.policy": "compact"}
	}
	partitions := disasterPartitionsOf(topic)
	s.current.create(s.t, topic, len(partitions), configs)
	for _, tp := range partitions {
		s.current.logs[tp] = nil
	}
}

func (k *disasterKafka) append(tp bridge.TopicPartition, records ...disasterRecord) {
	var batch []*kafkatest.Record
	for _, r := range records {
		batch = append(batch, &kafkatest.Record{Topic: tp.Topic, Partition: tp.Partition, Key: []byte(r.key), Value: []byte(r.value), Timestamp: r.time})
	}
	k.producer.Produce(batch...)
	k.logs[tp] = append(k.logs[tp], records...)
}

// holdFetches keeps records from the nodes, except for those that end the fetches which Kafka has already accepted.
func (k *disasterKafka) holdFetches() (release func()) {
	released := make(chan struct{})
	k.fake.ControlKey(kmsg.Fetch.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
		select {
		case <-released:
			k.fake.DropControl()
		default:
			k.fake.SleepControl(func() { <-released })
		}
		return nil, nil, false
	})
	return func() { close(released) }
}

// newRecord uses so many keys that a list seldom hides a missed record behind a newer one.
func (s *disasterStorm) newRecord(word string, at time.Time) disasterRecord {
	s.written++
	return disasterRecord{key: fmt.Sprint("k", s.written%61), value: fmt.Sprintf(`"%s %d"`, word, s.written), time: at}
}

// write appends a record to each partition that the current Kafka has.
func (s *disasterStorm) write(word string, at time.Time) {
	for _, tp := range disasterPartitions {
		_, exists := s.current.logs[tp]
		if exists {
			s.current.append(tp, s.newRecord(word, at))
		}
	}
}

// pass lets the backend write for about a duration.
func (s *disasterStorm) pass(d time.Duration) {
	for range 1 + d/disasterPace {
		s.write("event", time.Now())
		time.Sleep(disasterPace)
	}
}

// markPassed notes that all subscribers continue after what the stream has now.
func (s *disasterStorm) markPassed() {
	for _, tp := range disasterPartitionsOf(disasterEvents) {
		for _, r := range s.current.logs[tp] {
			s.passed[r.value] = true
		}
	}
}

// mirrorFlaws says how a mirror differs from its source.
type mirrorFlaws struct {
	lag        int    // lag is how many of each partition's last records it lacks.
	lacks      string // lacks is a topic that it gets only after the failover.
	beginsLate bool   // beginsLate means that it lacks older records, even such that the cluster has read.
	repeats    bool   // repeats means that MirrorMaker has sent records again.
	ownBefore  bool   // ownBefore means that a backend wrote to it before MirrorMaker started.
	ownBetween bool   // ownBetween means that a backend wrote to it while MirrorMaker ran.
}

func (s *disasterStorm) chooseFlaws() (f mirrorFlaws) {
	if s.oneIn(2) {
		f.lag = 1 + s.rng.IntN(6)
	}
	if s.oneIn(3) {
		return f
	}
	f.beginsLate, f.repeats, f.ownBefore, f.ownBetween = s.oneIn(4), s.oneIn(3), s.oneIn(5), s.oneIn(2)
	if s.oneIn(5) {
		f.lacks = disasterPartitions[s.rng.IntN(len(disasterPartitions))].Topic
	}
	return f
}

// replaceKafka makes a mirror the current Kafka. commits are those that MirrorMaker has last read in the source.
func (s *disasterStorm) replaceKafka(f mirrorFlaws, commits kadm.OffsetResponses) {
	source := s.current
	if s.former != nil && s.oneIn(2) {
		s.failBack()
		return
	}
	id := fmt.Sprint("kafka-", s.kafkas+1)
	if s.oneIn(4) { // This is either the source's id, or a failback to a Kafka that was rebuilt.
		id = "kafka-1"
	}
	if id == source.id { // A missing topic would look like one that was deleted.
		f.lacks = ""
	}
	isSourceLost, translates := s.oneIn(2), s.oneIn(2)
	s.note("%s is mirrored to %s: %+v; source lost: %v, commits translated: %v", source.id, id, f, isSourceLost, translates)
	s.isIrregular = s.isIrregular || f != mirrorFlaws{lag: f.lag}
	s.current, s.former = s.startKafka(id), source
	if isSourceLost {
		source.fake.Close()
	}
	// The source would have records before a subscriber's position that the subscriber could never get.
	if isSourceLost || f.beginsLate {
		s.former = nil
	}
	for _, topic := range []string{disasterEvents, disasterOrders} {
		if topic != f.lacks {
			s.mirrorTopic(source, topic, f)
		}
	}
	if translates {
		delete(commits, f.lacks)
		s.translateCommits(source, commits)
	}
}

// failBack returns to the former Kafka, which still has its topics and commits, and the records that were not mirrored.
func (s *disasterStorm) failBack() {
	source := s.current
	s.note("%s is mirrored back to %s", source.id, s.former.id)
	s.current, s.former, s.isIrregular = s.former, nil, true
	for _, tp := range disasterPartitions {
		isThere := func(r disasterRecord) bool { return slices.Contains(s.current.logs[tp], r) }
		s.current.append(tp, slices.DeleteFunc(slices.Clone(source.logs[tp]), isThere)...)
	}
}

// mirrorTopic creates a topic in the current Kafka, and fills it.
func (s *disasterStorm) mirrorTopic(source *disasterKafka, topic string, f mirrorFlaws) {
	s.createTopic(topic)
	rng := rand.New(rand.NewPCG(s.seed, s.rng.Uint64()))
	for _, tp := range disasterPartitionsOf(topic) {
		log := slices.Clone(source.logs[tp])
		log = log[:max(0, len(log)-f.lag)]
		// Retention has removed some of the oldest records, so even a flawless mirror has other offsets.
		for range 3 {
			if topic == disasterEvents && len(log) > 0 && time.Since(log[0].time) > 50*time.Minute {
				log = log[1:]
			}
		}
		if f.beginsLate {
			log = log[len(log)-rng.IntN(len(log)/2+1):]
		}
		if f.repeats {
			at := len(log) - rng.IntN(len(log)/2+1)
			log = slices.Insert(log, at, slices.Clone(log[max(0, at-1-rng.IntN(5)):at])...)
		}
		if f.ownBetween {
			log = s.insertOwn(rng, s.insertOwn(rng, log))
		}
		if f.ownBefore {
			log = slices.Insert(log, 0, s.earlyOwn(rng))
		}
		s.current.append(tp, log...)
	}
}

// insertOwn inserts a record anywhere after the first one that subscribers are owed. Its timestamp is older than those
// around it, fits between them, or is newer.
func (s *disasterStorm) insertOwn(rng *rand.Rand, log []disasterRecord) []disasterRecord {
	owed := 0
	for owed < len(log) && !s.passed[log[len(log)-1-owed].value] {
		owed++
	}
	if owed == 0 {
		return append(log, s.newRecord("own, last", time.Now()))
	}
	at := len(log) - rng.IntN(owed)
	record := s.newRecord("own", log[at-1].time.Add(time.Millisecond))
	switch rng.IntN(3) {
	case 0:
		record = s.newRecord("own, older", time.Now().Add(-30*time.Minute))
	case 1:
		record = s.newRecord("own, newer", time.Now())
	}
	return slices.Insert(log, at, record)
}

// earlyOwn returns a record for the start of a log. There only its timestamp can show that it is no part of the past.
func (s *disasterStorm) earlyOwn(rng *rand.Rand) disasterRecord {
	if rng.IntN(2) == 0 {
		return s.newRecord("own, first", time.Now())
	}
	record := s.newRecord(pastWord, time.Now().Add(-2*time.Hour))
	s.passed[record.value] = true
	return record
}

// translateCommits commits, for each partition, the offset after the last consumed record that the mirror has.
func (s *disasterStorm) translateCommits(source *disasterKafka, commits kadm.OffsetResponses) {
	for _, tp := range disasterPartitions {
		commit, isCommitted := commits[tp.Topic][tp.Partition]
		if !isCommitted {
			continue
		}
		consumed := source.logs[tp][:commit.At]
		commit.At = 0
		for i := len(consumed) - 1; i >= 0 && commit.At == 0; i-- {
			commit.At = int64(slices.Index(s.current.logs[tp], consumed[i]) + 1)
		}
		commits[tp.Topic][tp.Partition] = commit
	}
	storeCommits(s.t, s.current.producer.Client, s.group, commits)
}
