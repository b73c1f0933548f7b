package kafkaio

import (
	"net"
	"strconv"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// A broker that is cut off from the others still says that it leads its partitions, so a node must
// also ask other brokers. Before, it always used the same connection. A node that started with such
// a broker never learned the new leader. One that knew the new leader went back to the old one
// after twenty refreshes, within a second.
func TestTopicsOfABrokerThatLags(t *testing.T) {
	for name, id := range map[string][16]byte{"with ids": {1}, "without": {}} {
		t.Run(name, func(t *testing.T) {
			noLeaks(t)
			k := kafkatest.Fake(t, kfake.NumBrokers(2))
			leaders := [2]int32{0, 1} // as each broker says; the one with the higher epoch is the new one
			epochs := [2]int32{4, 5}
			var asked int32
			k.ControlKey(int16(kmsg.Metadata), func(r kmsg.Request) (kmsg.Response, error, bool) {
				k.KeepControl()
				asked = k.CurrentNode()
				res := r.ResponseKind().(*kmsg.MetadataResponse)
				for i, addr := range k.Brokers() {
					host, port, _ := net.SplitHostPort(addr)
					n, _ := strconv.Atoi(port)
					b := kmsg.NewMetadataResponseBroker()
					b.NodeID, b.Host, b.Port = int32(i), host, int32(n)
					res.Brokers = append(res.Brokers, b)
				}
				p := kmsg.NewMetadataResponseTopicPartition()
				p.Leader, p.LeaderEpoch = leaders[asked], epochs[asked]
				topic := kmsg.NewMetadataResponseTopic()
				topic.Topic, topic.TopicID, topic.Partitions = kmsg.StringPtr("a"), id, []kmsg.MetadataResponseTopicPartition{p}
				res.Topics = append(res.Topics, topic)
				return res, nil, true
			})
			client, err := NewClient(Config{Brokers: k.Brokers()})
			must(t, err)
			defer client.Close()
			sel, err := ParseSelectors("a")
			must(t, err)
			topics := NewTopics(client, TopicsConfig{Expose: sel})
			defer topics.poller.finish()
			ask := func(awaited bool) (epoch int32) {
				t.Helper()
				topics.poller.rotateBroker(awaited)
				must(t, topics.poller.ask(t.Context()))
				addr, epoch, _ := topics.Leader(tp("a", 0))
				if addr != k.Brokers()[epoch-4] {
					t.Fatalf("epoch %d is led by %s", epoch, addr)
				}
				return epoch
			}

			if e := ask(true); e != 4 || asked != 0 { // the first broker is the one that lags behind
				t.Fatalf("epoch %d of broker %d", e, asked)
			}
			topics.poller.dialled = time.Now().Add(-time.Hour)
			if e := ask(false); e != 5 || asked != 1 {
				t.Errorf("epoch %d of broker %d: the other one is not asked", e, asked)
			}
			topics.poller.dialled = time.Now().Add(-time.Hour)
			if e := ask(false); e != 5 || asked != 0 {
				t.Errorf("epoch %d of broker %d: sent back to a former leader", e, asked)
			}
			for i := range 3 * maxOlderAnswers {
				if e := ask(true); e != 5 {
					t.Fatalf("refresh %d: sent back to a former leader", i)
				}
			}
			// If all brokers name the old leader, the cluster was restored from a backup.
			leaders, epochs = [2]int32{0, 0}, [2]int32{4, 4}
			for i := 0; ask(true) != 4; i++ {
				if i > maxOlderAnswers {
					t.Fatal("what all brokers say is not believed")
				}
			}
		})
	}
}
