package kafkaio

import (
	"net"
	"strconv"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// metadataOfOneBroker returns an answer without topics from a cluster of one broker.
func metadataOfOneBroker(k *kafkatest.FakeCluster, req kmsg.Request) *kmsg.MetadataResponse {
	res := req.ResponseKind().(*kmsg.MetadataResponse)
	host, port, _ := net.SplitHostPort(k.Brokers()[0])
	number, _ := strconv.Atoi(port)
	res.Brokers = []kmsg.MetadataResponseBroker{{Host: host, Port: int32(number)}}
	return res
}

// During a reassignment, the metadata of Kafka 2.1 to 2.3 has an outdated leader epoch, for which the leader refuses
// every request (KAFKA-9212).
func TestOutdatedEpochOfOldMetadataIsIgnored(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		k := kafkatest.Fake(t, kfake.NumBrokers(1), kfake.SeedTopics(1, "a"), kfake.MaxVersions(kversion.V2_3_0()))
		kafkatest.NewManualProducer(t, k.Brokers()).Produce(rec("a", 0, "k", "v"))
		must(t, k.MoveTopicPartition("a", 0, 0)) // This raises the epoch.
		k.ControlKey(int16(kmsg.Metadata), func(req kmsg.Request) (kmsg.Response, error, bool) {
			k.KeepControl()
			res := metadataOfOneBroker(k, req)
			res.Topics = []kmsg.MetadataResponseTopic{{Topic: new("a"), Partitions: []kmsg.MetadataResponseTopicPartition{{LeaderEpoch: 0}}}}
			return res, nil, true
		})
		epochEnds := k.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetForLeaderEpoch}, Observe: true, Count: -1})
		r := newRig(t, k.Brokers(), "a")
		if end, err := r.offsets.End(t.Context(), tp("a", 0)); end != 1 || err != nil {
			t.Fatalf("the log ends at %d: %v", end, err)
		}
		if epochEnds.Hits() == 0 {
			t.Error("the end of the log is only the high watermark")
		}
		r.start(tp("a", 0), 0)
		r.untilNext(tp("a", 0), 1)
	})
}

// A former leader that is cut off still names itself. Its epoch shows that, even if it is not fit for requests.
func TestEpochOfOldMetadataStillOrdersAnswers(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		k := kafkatest.Fake(t, kfake.NumBrokers(1), kfake.SeedTopics(1, "a"), kfake.MaxVersions(kversion.V2_3_0()))
		must(t, k.MoveTopicPartition("a", 0, 0)) // This raises the epoch.
		r := newRig(t, k.Brokers(), "a", sought)
		k.ControlKey(int16(kmsg.Metadata), func(req kmsg.Request) (kmsg.Response, error, bool) {
			k.KeepControl()
			res := metadataOfOneBroker(k, req)
			former := res.Brokers[0]
			former.NodeID, former.Port = 1, former.Port+1
			res.Brokers = append(res.Brokers, former)
			res.Topics = []kmsg.MetadataResponseTopic{{Topic: new("a"), Partitions: []kmsg.MetadataResponseTopicPartition{{Leader: 1, LeaderEpoch: 0}}}}
			return res, nil, true
		})
		refresh(t, r.topics)
		addr, epoch, _ := r.topics.Leader(tp("a", 0))
		if addr != k.Brokers()[0] || epoch != -1 {
			t.Errorf("the leader is %s with the epoch %d", addr, epoch)
		}
	})
}
