package node

import (
	"fmt"
	"math"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// A quietTopic has four old records with one timestamp in each partition. Its broker cannot name the newest record.
type quietTopic struct {
	*chart
	fetches atomic.Int32 // Those at the end of a log do not count.
}

// newQuietTopic returns a topic whose fetches take some time, and bring nothing from the offset removedFrom on.
func newQuietTopic(t *testing.T, partitions int, delay time.Duration, removedFrom int64) *quietTopic {
	const end = 4
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(kmsg.ListOffsets.Int16(), 6)
	fake := kafkatest.Fake(t, kfake.NumBrokers(1), kfake.MaxVersions(versions))
	q := &quietTopic{chart: &chart{&aKafka{brokers: fake.Brokers()}, fake, kafkatest.NewManualProducer(t, fake.Brokers()), time.Now().Add(-100 * time.Minute)}}
	q.create(t, "t", partitions, map[string]string{"cleanup.policy": "compact,delete"})
	var records []*kafkatest.Record
	for i := range end * partitions {
		records = append(records, &kafkatest.Record{Topic: "t", Partition: int32(i / end), Key: fmt.Append(nil, i), Value: []byte("0"), Timestamp: q.began})
	}
	q.producer.Produce(records...)
	fake.ControlKey(kmsg.Fetch.Int16(), func(request kmsg.Request) (kmsg.Response, error, bool) {
		fake.KeepControl()
		fetch := request.(*kmsg.FetchRequest)
		if len(fetch.Topics) == 0 || fetch.Topics[0].Partitions[0].FetchOffset >= end {
			return nil, nil, false
		}
		q.fetches.Add(1)
		fake.SleepControl(func() { time.Sleep(delay) })
		if p := &fetch.Topics[0].Partitions[0]; p.FetchOffset >= removedFrom {
			p.FetchOffset = end
		}
		return nil, nil, false
	})
	t.Cleanup(func() { time.Sleep(time.Minute) }) // Fetches may still be waiting, and must end before the broker.
	return q
}

// blockSearches makes the broker find no record by its time, as after compaction has emptied the first segment.
func (q *quietTopic) blockSearches() {
	q.fake.ControlKey(kmsg.ListOffsets.Int16(), func(request kmsg.Request) (kmsg.Response, error, bool) {
		q.fake.KeepControl()
		if p := &request.(*kmsg.ListOffsetsRequest).Topics[0].Partitions[0]; p.Timestamp >= 0 {
			p.Timestamp = math.MaxInt64
		}
		return nil, nil, false
	})
}

func TestSinceReadsAQuietPartitionOnce(t *testing.T) {
	t.Parallel()
	for name, topic := range map[string]struct {
		partitions  int
		delay       time.Duration
		removedFrom int64
		isBlocked   bool
	}{
		"more fetches than one lookup has time for":  {partitions: 40, delay: 400 * time.Millisecond, removedFrom: 4},
		"the last records are removed":               {partitions: 2, removedFrom: 2},
		"all records are removed":                    {partitions: 2},
		"the first segments are deleted and emptied": {partitions: 1, removedFrom: 4, isBlocked: true},
	} {
		t.Run(name, func(t *testing.T) {
			simnet.Bubble(t, func(t *testing.T) {
				q := newQuietTopic(t, topic.partitions, topic.delay, topic.removedFrom)
				if topic.isBlocked {
					kafkatest.At(t, q.brokers).DeleteRecords("t", 0, 1)
					q.blockSearches()
				}
				c := startCluster(t, q.aKafka, 1, "t", nil)
				for i, since := range []string{"1h", "1h", "30m", "90m"} {
					q.fetches.Store(0)
					// The helpers for subs and histories would try again after unavailable.
					k := dial(t, c.addr(0))
					k.raw(fmt.Sprintf(`{"op":"sub","id":1,"subject":"/t/*","since":%q}`, since))
					f := k.want("subbed")
					k.want("live")
					if f.SinceLimited != "" || (q.fetches.Load() > 0) != (i == 0) {
						t.Errorf("request %d: %+v after %d fetches", i, f, q.fetches.Load())
					}
					time.Sleep(3 * time.Second) // The answer itself expires.
				}
			})
		})
	}
}
