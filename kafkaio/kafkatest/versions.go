package kafkatest

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

// FakeOfEach runs f with kfake clusters that support the same requests as four Kafkas: the oldest
// that Tidewire supports, Redpanda, Azure Event Hubs, and the newest.
func FakeOfEach(t *testing.T, f func(t *testing.T, c *FakeCluster), opts ...kfake.Opt) {
	for _, b := range []struct {
		name     string
		versions *kversion.Versions
	}{
		{"Kafka 2.1", kversion.V2_1_0()},
		{"Redpanda 24.2", redpanda242()},
		{"Event Hubs", eventHubs()},
		{"newest", kversion.Stable()},
	} {
		t.Run(b.name, func(t *testing.T) {
			f(t, Fake(t, append([]kfake.Opt{kfake.MaxVersions(b.versions)}, opts...)...))
		})
	}
}

// redpanda242 returns the versions that Redpanda 24.2 supports, for the requests that matter here.
// Later releases add little.
func redpanda242() *kversion.Versions {
	v := &kversion.Versions{}
	for key, newest := range map[kmsg.Key]int16{
		kmsg.Produce: 7, kmsg.Fetch: 11, kmsg.ListOffsets: 4, kmsg.Metadata: 7, kmsg.OffsetCommit: 8, kmsg.OffsetFetch: 7,
		kmsg.FindCoordinator: 3, kmsg.JoinGroup: 6, kmsg.Heartbeat: 4, kmsg.LeaveGroup: 4, kmsg.SyncGroup: 4,
		kmsg.DescribeGroups: 5, kmsg.ListGroups: 4, kmsg.SASLHandshake: 1, kmsg.ApiVersions: 3, kmsg.CreateTopics: 6,
		kmsg.DeleteTopics: 5, kmsg.DeleteRecords: 2, kmsg.CreatePartitions: 3,
		kmsg.AddPartitionsToTxn: 3, kmsg.AddOffsetsToTxn: 1, kmsg.EndTxn: 3, kmsg.TxnOffsetCommit: 3,
		kmsg.InitProducerID: 3, kmsg.OffsetForLeaderEpoch: 4, kmsg.DescribeConfigs: 4, kmsg.SASLAuthenticate: 2,
	} {
		v.SetMaxKeyVersion(key.Int16(), newest)
	}
	return v
}

// eventHubs returns the versions in which Azure Event Hubs is behind Kafka 2.8.
func eventHubs() *kversion.Versions {
	v := kversion.V2_8_0()
	for key, newest := range map[kmsg.Key]int16{kmsg.Produce: 7, kmsg.Fetch: 6, kmsg.Metadata: 5, kmsg.OffsetForLeaderEpoch: 0} {
		v.SetMaxKeyVersion(key.Int16(), newest)
	}
	return v
}
