package kafkaio

import (
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/segmentio/kafka-go/sasl/plain"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// When a node starts thousands of partitions, all of them ask for offsets at once. This must take
// few requests and connections, because Amazon MSK accepts only 20 new connections a second.
// Before, each partition had its own connection and request.
func TestManyOffsetsAreFewRequests(t *testing.T) {
	const parts = 2_000
	c := kafkatest.Fake(t, kfake.SeedTopics(parts, "t"))
	var requests, connections atomic.Int64
	c.ControlKey(int16(kmsg.ListOffsets), func(kmsg.Request) (kmsg.Response, error, bool) {
		c.KeepControl()
		requests.Add(1)
		return nil, nil, false
	})
	r := newRig(t, c.Brokers(), "t")
	c.ControlKey(int16(kmsg.ApiVersions), func(kmsg.Request) (kmsg.Response, error, bool) {
		c.KeepControl()
		connections.Add(1)
		return nil, nil, false
	})
	var wg sync.WaitGroup
	for i := range parts {
		tp := bridge.TopicPartition{Topic: "t", Partition: int32(i)}
		wg.Go(func() {
			if at, err := r.offsets.Latest(t.Context(), tp); err != nil || at != 0 {
				t.Errorf("%v ends at %d, %v", tp, at, err)
			}
			if at, _, err := r.offsets.RecordAtTime(t.Context(), tp, time.Now()); err != nil || at >= 0 {
				t.Errorf("%v at this time: %d, %v", tp, at, err)
			}
			if _, end, err := r.offsets.EpochEnd(t.Context(), tp, 0); err != nil || end != 0 {
				t.Errorf("the first epoch of %v ends at %d, %v", tp, end, err)
			}
		})
	}
	wg.Wait()
	if n := requests.Load(); n > parts/4 {
		t.Errorf("%d requests for offsets of %d partitions", n, parts)
	}
	if n := connections.Load(); n > 40 {
		t.Errorf("%d connections for offsets", n)
	}
}

// A broker that takes no more connections is asked again, although it answers as for wrong
// credentials.
func TestBusyBrokerIsAskedAgain(t *testing.T) {
	k := kafkatest.Fake(t, kfake.EnableSASL(), kfake.Superuser("PLAIN", "u", "p"))
	k.ControlKey(int16(kmsg.SASLAuthenticate), func(req kmsg.Request) (kmsg.Response, error, bool) {
		res := req.ResponseKind().(*kmsg.SASLAuthenticateResponse)
		res.ErrorCode, res.ErrorMessage = 58, kmsg.StringPtr("[74909301-1b7d]: Too many connects")
		return res, nil, true
	})
	client, err := NewClient(Config{Brokers: k.Brokers(), SASL: plain.Mechanism{Username: "u", Password: "p"}, DialTimeout: waitTimeout})
	must(t, err)
	defer client.Close()
	if _, err := client.DialAny(t.Context()); err == nil || !retriable(err) {
		t.Errorf("error %v", err)
	}
}

// Permissions outlast an outage of Kafka, but not a refusal, so callers must be able to tell the two apart.
func TestEndSaysThatTheTopicMayNotBeRead(t *testing.T) {
	k := kafkatest.Fake(t, kfake.SeedTopics(1, "t"))
	r := newRig(t, k.Brokers(), "t")
	k.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.ListOffsets, kmsg.OffsetForLeaderEpoch}, Err: kerr.TopicAuthorizationFailed, Count: -1})
	if _, err := r.offsets.End(t.Context(), bridge.TopicPartition{Topic: "t"}); !errors.Is(err, port.ErrMayNotRead) {
		t.Errorf("error %v", err)
	}
}
