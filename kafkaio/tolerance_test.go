package kafkaio

import (
	"bytes"
	"context"
	"encoding/binary"
	"io"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// A rewrite changes a broker's answer.
type rewrite func(kmsg.Request, kmsg.Response)

// rewritingConn applies a rewrite to the answers to Fetch, ListOffsets and Metadata. Each of these
// requests is one write.
type rewritingConn struct {
	net.Conn
	change rewrite
	asked  kmsg.Request
	answer bytes.Buffer
}

func (c *rewritingConn) Write(b []byte) (int, error) {
	key := kmsg.Key(binary.BigEndian.Uint16(b[4:]))
	if key == kmsg.Fetch || key == kmsg.ListOffsets || key == kmsg.Metadata {
		c.asked = key.Request()
		c.asked.SetVersion(int16(binary.BigEndian.Uint16(b[6:])))
		body := b[14+binary.BigEndian.Uint16(b[12:]):] // It follows the client id.
		if c.asked.IsFlexible() {
			body = body[1:]
		}
		err := c.asked.ReadFrom(body)
		if err != nil {
			return 0, err
		}
	}
	return c.Conn.Write(b)
}

func (c *rewritingConn) Read(b []byte) (int, error) {
	if c.answer.Len() > 0 {
		return c.answer.Read(b)
	}
	if c.asked == nil {
		return c.Conn.Read(b)
	}
	var size uint32
	err := binary.Read(c.Conn, binary.BigEndian, &size)
	if err != nil {
		return 0, err
	}
	frame, res, header := make([]byte, size), c.asked.ResponseKind(), 4
	if res.IsFlexible() {
		header++
	}
	_, err = io.ReadFull(c.Conn, frame)
	if err == nil {
		err = res.ReadFrom(frame[header:])
	}
	if err != nil {
		return 0, err
	}
	c.change(c.asked, res)
	c.asked, frame = nil, res.AppendTo(slices.Clone(frame[:header]))
	c.answer.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(frame))), frame...))
	return c.answer.Read(b)
}

func rewritten(brokers []string, change rewrite) Config {
	return Config{Brokers: brokers, DialNet: func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := simnet.DialContext(ctx, network, addr)
		return &rewritingConn{Conn: conn, change: change}, err
	}}
}

type fetchedPartition = kmsg.FetchResponseTopicPartition

func eachFetchedTopic(change func(*kmsg.FetchRequest, *kmsg.FetchResponseTopic)) rewrite {
	return func(req kmsg.Request, res kmsg.Response) {
		fetched, ok := res.(*kmsg.FetchResponse)
		for i := 0; ok && i < len(fetched.Topics); i++ {
			change(req.(*kmsg.FetchRequest), &fetched.Topics[i])
		}
	}
}

func eachFetchedPartition(change func(*fetchedPartition)) rewrite {
	return eachFetchedTopic(func(_ *kmsg.FetchRequest, t *kmsg.FetchResponseTopic) {
		for i := range t.Partitions {
			change(&t.Partitions[i])
		}
	})
}

func everyOtherOffset(change func(*kmsg.ListOffsetsResponseTopic)) rewrite {
	var answers atomic.Int32
	return func(_ kmsg.Request, res kmsg.Response) {
		listed, ok := res.(*kmsg.ListOffsetsResponse)
		if ok && answers.Add(1)%2 == 1 {
			change(&listed.Topics[0])
		}
	}
}

// Other brokers answer in ways that Apache Kafka does not. A node reads all records nevertheless, and is
// quiet when it is idle.
func TestUnusualAnswers(t *testing.T) {
	for name, change := range map[string]rewrite{
		"a session omits new partitions": eachFetchedTopic(func(req *kmsg.FetchRequest, t *kmsg.FetchResponseTopic) {
			t.Partitions = slices.DeleteFunc(t.Partitions, func(p fetchedPartition) bool { return req.SessionEpoch > 0 && len(p.RecordBatches) == 0 })
		}),
		"another order, and another partition": eachFetchedTopic(func(_ *kmsg.FetchRequest, t *kmsg.FetchResponseTopic) {
			t.Partitions = append(t.Partitions, fetchedPartition{Partition: 99, ErrorCode: kerr.InvalidRequest.Code})
			slices.Reverse(t.Partitions)
		}),
		"no offsets":               eachFetchedPartition(func(p *fetchedPartition) { p.HighWatermark, p.LastStableOffset, p.LogStartOffset = -1, -1, -1 }),
		"no last stable offset":    eachFetchedPartition(func(p *fetchedPartition) { p.LastStableOffset = -1 }),
		"a low last stable offset": eachFetchedPartition(func(p *fetchedPartition) { p.LastStableOffset-- }),
		"an empty diverging epoch": eachFetchedPartition(func(p *fetchedPartition) { p.UnknownTags.Set(0, append(bytes.Repeat([]byte{0xff}, 12), 0)) }),
		"an omitted end":           everyOtherOffset(func(t *kmsg.ListOffsetsResponseTopic) { t.Partitions = nil }),
		"an unknown end":           everyOtherOffset(func(t *kmsg.ListOffsetsResponseTopic) { t.Partitions[0].Offset = -1 }),
		"an unknown server error":  everyOtherOffset(func(t *kmsg.ListOffsetsResponseTopic) { t.Partitions[0].ErrorCode = kerr.UnknownServerError.Code }),
	} {
		t.Run(name, func(t *testing.T) {
			simnet.Bubble(t, func(t *testing.T) { readsQuietly(t, change) })
		})
	}
}

func readsQuietly(t *testing.T, change rewrite) {
	const partitions, idleSeconds = 3, 40
	c := kafkatest.Fake(t, kfake.SeedTopics(partitions, "t"))
	r := newRigWith(t, rewritten(c.Brokers(), change), "t", func(_ *TopicsConfig, fc *FeedConfig) { fc.HeldBack = time.Second })
	producer := kafkatest.NewManualProducer(t, c.Brokers())
	for p := range int32(partitions) {
		producer.Produce(rec("t", p, "k", "before"))
		r.start(tp("t", p), 0)
		time.Sleep(1100 * time.Millisecond)
	}
	fetches := c.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Fetch}, Observe: true, Count: -1, TopLevel: true})
	time.Sleep(idleSeconds * time.Second)
	stuck, _ := r.feed.Stuck()
	if fetches.Hits() < idleSeconds || fetches.Hits() > 2*idleSeconds+5 || stuck > 0 {
		t.Errorf("%d fetches in %d idle seconds, and %d stuck partitions", fetches.Hits(), idleSeconds, stuck)
	}
	replayer := NewReplayer(r.client, r.topics, r.offsets)
	defer replayer.Close()
	for p := range int32(partitions) {
		producer.Produce(rec("t", p, "k", "after"))
		r.untilNext(tp("t", p), 2)
		replayed := 0
		must(t, replayer.Replay(t.Context(), bridge.ReplayRange{TP: tp("t", p), To: 2, Impatient: true}, func(f bridge.Fetched) error {
			replayed += len(f.Records)
			return nil
		}))
		_, err := r.offsets.SkipUncommitted(t.Context(), tp("t", p), 0, 2)
		must(t, err)
		end := r.latest(tp("t", p))
		if replayed != 2 || end != 2 {
			t.Errorf("%d records were replayed, and the log ends at %d", replayed, end)
		}
	}
	if r.logs.Count(`"level":"warn"`) > 0 {
		t.Error("the node has warned")
	}
}

// A leader without an epoch is not taken for one with an older epoch.
func TestLeaderWithoutEpoch(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		c := kafkatest.Fake(t, kfake.NumBrokers(2), kfake.SeedTopics(1, "t"))
		must(t, c.MoveTopicPartition("t", 0, 0))
		r := newRigWith(t, rewritten(c.Brokers(), func(_ kmsg.Request, res kmsg.Response) {
			m, ok := res.(*kmsg.MetadataResponse)
			if ok && m.Topics[0].Partitions[0].Leader == 1 {
				m.Topics[0].Partitions[0].LeaderEpoch = -1
			}
		}), "t")
		must(t, c.MoveTopicPartition("t", 0, 1))
		refresh(t, r.topics)
		addr, _, _ := r.topics.Leader(tp("t", 0))
		if addr != c.Brokers()[1] {
			t.Errorf("the leader is %s, want the second of %v", addr, c.Brokers())
		}
	})
}

// A cluster id may show that the broker is Event Hubs, or be a placeholder.
func TestSpecialClusterIDs(t *testing.T) {
	const azure = "shop.servicebus.windows.net"
	for id, want := range map[string]string{azure: azure, "redpanda.initializing": "", "redpanda.1": "redpanda.1"} {
		simnet.Bubble(t, func(t *testing.T) {
			c := kafkatest.Fake(t, kfake.ClusterID(id), kfake.SeedTopics(1, "t"))
			var admitted atomic.Value
			r := newRigWith(t, Config{Brokers: c.Brokers(), Admit: func(_ context.Context, id string) error {
				admitted.Store(id)
				return nil
			}}, "t")
			r.latest(tp("t", 0)) // A further connection must not change the result.
			if admitted.Load() != want || r.client.IsEventHubs() != (id == azure) {
				t.Errorf("%s: admitted as %q, Event Hubs: %v", id, admitted.Load(), r.client.IsEventHubs())
			}
		})
	}
}
