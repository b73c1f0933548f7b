package node

import (
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/admin"
)

// In this storm the cluster loses its Kafka and moves to a mirror, while nodes are killed and cut off. The seed also
// chooses how good the mirror is, and how the operator restarts the nodes.
func TestStormOfFailovers(t *testing.T) {
	simnet.Seeds(t, 5, func(t *testing.T, seed uint64) {
		first := kafkatest.Fake(t, kfake.ClusterID("first"))
		s := &failoverStorm{failoverRun: startFailoverRun(t, &aKafka{brokers: first.Brokers()}), rng: rand.New(rand.NewPCG(seed, 2))}
		s.losesDisks = seed%5 == 0
		s.hasOwnTimestamps = seed%5 == 1
		s.translates = s.losesDisks || s.rng.IntN(2) == 0
		s.run(first)
	})
}

type failoverStorm struct {
	*failoverRun
	rng *rand.Rand

	losesDisks       bool // the voters lose their disks with the first Kafka
	hasOwnTimestamps bool // the mirror stamps records when it gets them
	translates       bool // the consumer group's offsets are mirrored
}

func (s *failoverStorm) upTo(d time.Duration) time.Duration {
	return time.Duration(s.rng.Int64N(int64(d)))
}

// fault kills, stops or isolates one node, and starts it again.
func (s *failoverStorm) fault() {
	i := s.rng.IntN(len(s.nodes))
	switch s.rng.IntN(3) {
	case 0:
		s.kill(i)
	case 1:
		s.stop(i)
	default:
		s.net.Isolate(string(s.nodes[i].cfg.NodeID), s.upTo(3*time.Second))
	}
	time.Sleep(s.upTo(2 * time.Second))
	if s.nodes[i].cancel == nil {
		s.start(i)
	}
	time.Sleep(s.upTo(2 * time.Second))
}

func (s *failoverStorm) run(first *kafkatest.FakeCluster) {
	t := s.t
	time.Sleep(2 * time.Second)
	s.readers["offline"].goOffline()
	for range 2 {
		s.fault()
	}
	// MirrorMaker has read these commits a while before the end.
	commits := fetchCommits(t, s.kafka.client(t), s.group)
	s.readers["behind"].goOffline()
	s.losesAnswers.Store(true)
	time.Sleep(2 * time.Second)

	// Kafka takes the last publishes, but the nodes do not learn of it.
	const silence = time.Second
	for _, a := range s.nodes {
		s.net.Hold("broker1", string(a.cfg.NodeID), time.Hour)
	}
	time.Sleep(silence)
	s.stopLoad()
	content := map[string][]kafkatest.Record{}
	for topic := range failoverTopics {
		content[topic] = kafkatest.ReadCommitted(t, s.kafka.brokers, topic)
	}
	lostAt := time.Now()
	first.Close()
	mirror := s.startMirror()
	uncommitted := 0
	for _, r := range content[failoverEvents] {
		if r.Offset >= commits[failoverEvents][r.Partition].At {
			uncommitted++
		}
	}
	lag := s.upTo(2*time.Second) * time.Duration(s.rng.IntN(2))
	s.fillMirror(mirror, content, lostAt.Add(-lag), commits)
	time.Sleep(s.upTo(12 * time.Second))
	s.startLoad(mirror)

	movedAt := s.operate(mirror)
	s.fault()
	result := s.finish(mirror, movedAt)
	t.Logf("lag %v, disks lost %v, own timestamps %v, translated offsets %v: %+v", lag, s.losesDisks, s.hasOwnTimestamps, s.translates, result)

	for name, duplicates := range result.duplicates {
		// The stream has 45 records a second.
		switch {
		case s.losesDisks && name != "current" && name != "current, of a mapping":
			// Without the disks, nothing says where positions from before the translated commit are.
		case result.past[name] > 0:
			t.Errorf("subscriber %q gets %d records from before the cluster's start", name, result.past[name])
		case s.losesDisks && duplicates > uncommitted, !s.losesDisks && !s.hasOwnTimestamps && duplicates > 2*45:
			t.Errorf("subscriber %q gets %d records twice", name, duplicates)
		}
	}
}

// startMirror starts a Kafka on a host of its own.
func (s *failoverStorm) startMirror() *aKafka {
	mirror, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.ClusterID("mirror"), kfake.ListenFn(func(network, _ string) (net.Listener, error) {
		return s.net.Process("mirror").Listen(network, ":9092")
	}))
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(mirror.Close)
	return &aKafka{brokers: mirror.ListenAddrs()}
}

// fillMirror writes what MirrorMaker has copied until a time. It began late, and sent some records again after restarts.
func (s *failoverStorm) fillMirror(mirror *aKafka, content map[string][]kafkatest.Record, until time.Time, commits kadm.OffsetResponses) {
	createFailoverTopics(s.t, mirror, nil)
	producer := kafkatest.NewManualProducer(s.t, mirror.brokers)
	for _, topic := range []string{failoverEvents, failoverOrders} {
		for partition := range int32(failoverTopics[topic]) {
			source := slices.DeleteFunc(slices.Clone(content[topic]), func(r kafkatest.Record) bool {
				return r.Partition != partition || r.Timestamp.After(until) || strings.HasPrefix(string(r.Value), `"past`) && r.Offset < 100
			})
			commit, isCommitted := commits[topic][partition]
			committed := commit.At
			commit.At = 0
			var copies []*kafkatest.Record
			for i, r := range source {
				again := 0
				if s.rng.IntN(100) == 0 {
					again = min(i, s.rng.IntN(10))
				}
				for _, r := range source[i-again : i+1] {
					if s.hasOwnTimestamps {
						// The mirror's clock is behind by a multiple of the backend's pace, so other records get the same times.
						r.Timestamp = r.Timestamp.Add(-2 * time.Second)
					}
					copies = append(copies, &kafkatest.Record{Topic: topic, Partition: partition, Key: r.Key, Value: r.Value, Headers: r.Headers, Timestamp: r.Timestamp})
				}
				if r.Offset < committed {
					commit.At = int64(len(copies))
				}
			}
			producer.Produce(copies...)
			if isCommitted {
				commits[topic][partition] = commit
			}
		}
	}
	if s.translates {
		storeCommits(s.t, mirror.client(s.t), s.group, commits)
	}
	s.mirrored = kafkatest.ReadCommitted(s.t, mirror.brokers, failoverEvents)
}

// operate does what docs/failover.md says, in one of the ways that it allows. It returns when the cluster could first
// use the mirror.
func (s *failoverStorm) operate(mirror *aKafka) (movedAt time.Time) {
	order := s.rng.Perm(len(s.nodes))
	if s.losesDisks {
		for _, i := range order {
			s.kill(i)
			if !s.nodes[i].cfg.Edge {
				s.emptyDisk(i)
			}
		}
		movedAt = time.Now()
		for _, i := range order {
			s.restartWith(i, mirror)
		}
		return movedAt
	}

	// The command comes when at least one voter has the new addresses.
	voter := s.rng.IntN(3)
	order = slices.Insert(slices.DeleteFunc(order, func(i int) bool { return i == voter }), 0, voter)
	early := 1 + s.rng.IntN(len(order))
	for _, i := range order[:early] {
		if s.rng.IntN(2) == 0 {
			s.kill(i)
		}
		s.restartWith(i, mirror)
	}
	s.nodes[voter].awaitRefusal(s.t, "mirror")
	movedAt = time.Now()
	done := make(chan error, 1)
	go func() { done <- s.nodes[voter].change("/admin/failover", admin.KafkaChange{To: "mirror"}) }()
	if s.rng.IntN(2) == 0 { // The node dies in the middle, so the operator runs the command again.
		time.Sleep(s.upTo(1500 * time.Millisecond))
		s.kill(voter)
		<-done
		s.start(voter)
		eventually(s.t, "the node to reach the mirror again", func() bool {
			return s.nodes[voter].node.isUp() && s.nodes[voter].node.kafkaGate.Report().Reached != ""
		})
		done <- s.nodes[voter].change("/admin/failover", admin.KafkaChange{To: "mirror"})
	}
	if err := <-done; err != nil {
		s.t.Fatalf("the failover: %v", err)
	}
	for _, i := range order[early:] {
		time.Sleep(s.upTo(2 * time.Second))
		s.restartWith(i, mirror)
	}
	return movedAt
}
