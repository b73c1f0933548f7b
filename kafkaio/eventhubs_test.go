package kafkaio

import (
	"encoding/base64"
	"encoding/binary"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// fakeEventHubs starts a broker that is recognised as Azure Event Hubs, with the topic a.
func fakeEventHubs(t *testing.T, partitions int32) *kafkatest.FakeCluster {
	v := kversion.V2_8_0()
	v.SetMaxKeyVersion(kmsg.Fetch.Int16(), 6)
	v.SetMaxKeyVersion(kmsg.Metadata.Int16(), 5)
	return kafkatest.Fake(t, kfake.NumBrokers(1), kfake.SeedTopics(partitions, "a"), kfake.MaxVersions(v))
}

// Event Hubs closes the connection at a large request, and may take 20 seconds to answer.
func TestEventHubsGetsSmallRequests(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		const partitions = 16
		k := fakeEventHubs(t, partitions)
		var requests atomic.Int32
		k.ControlKey(int16(kmsg.Produce), func(req kmsg.Request) (kmsg.Response, error, bool) {
			requests.Add(1)
			if size, timeout := len(req.AppendTo(nil)), req.(*kmsg.ProduceRequest).TimeoutMillis; size >= 1_046_528 || timeout < 20_000 {
				t.Errorf("a request of %d bytes with a timeout of %d ms", size, timeout)
			}
			return nil, nil, false
		})
		w := newWriter(t, Config{Brokers: k.Brokers()}, "a")
		var wg sync.WaitGroup
		for p := range int32(partitions) {
			wg.Go(func() {
				if _, err := w.try(tp("a", p), strings.Repeat("x", 400_000), waitTimeout); err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
		if requests.Load() == 0 {
			t.Error("no request was seen")
		}
	})
}

// Event Hubs reports exceeded throughput as a policy violation, so the record is sent again.
func TestEventHubsThrottlesWithPolicyViolation(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		k := fakeEventHubs(t, 1)
		w := newWriter(t, Config{Brokers: k.Brokers()}, "a")
		f := k.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Err: kerr.PolicyViolation, Count: 3})
		w.produce(tp("a", 0), "v")
		if f.Hits() != 3 {
			t.Errorf("%d faults", f.Hits())
		}
		wantValues(t, k.Brokers(), "a", "v")
	})
}

// Event Hubs refuses a commit with over 1,024 bytes of metadata, which a partition has after some
// fifty epochs.
func TestEventHubsGetsShortCommits(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		const epochs = 200
		// The metadata starts with zeros for the topic id, the partitions, a flag and the leader epochs.
		b := binary.AppendUvarint(make([]byte, 16+3), epochs)
		for i := range int64(epochs) {
			b = binary.AppendVarint(binary.AppendVarint(binary.AppendUvarint(b, uint64(1e12+i)), i), 1)
		}
		long := bridge.CommitOffset{TP: tp("a", 0), Offset: epochs, Metadata: "tw1:" + base64.RawURLEncoding.EncodeToString(b)}
		pick := func(k *kafkatest.FakeCluster) string {
			w := startWriter(t, Config{Brokers: k.Brokers()}, "a")
			picked, _ := newCommitter(GroupConfig{Client: w.client}).pick([]bridge.CommitOffset{long})
			return picked[0].Metadata
		}
		if n := len(pick(fakeEventHubs(t, 1))); n > 1024 || n == 0 {
			t.Errorf("Event Hubs gets %d bytes", n)
		}
		if pick(kafkatest.Fake(t, kfake.SeedTopics(1, "a"))) != long.Metadata {
			t.Error("Kafka does not get all epochs")
		}
	})
}
