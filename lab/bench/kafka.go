package bench

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// producer writes the messages of a feed to a topic. Each is an uncompressed record, which all
// in-sync replicas acknowledge. Records are sent at once, unless newProducer gets a linger time.
type producer struct {
	cl      *kgo.Client
	topic   string
	size    int
	form    *written // how values are encoded; nil: JSON
	quotes  bool     // values look like quotes of prices
	orders  bool     // The values are those of the scenarios night-….
	placed  bool     // values have fields for filters
	field   string   // one more field for JSON values, as "name":value; empty: none
	changes *changes // makes keys and values; nil: the fields above do
	keys    [][]byte
	failed  atomic.Pointer[error]

	namesChannel bool // Each record repeats its key in channelHeader, because Centrifugo ignores keys.
}

const channelHeader = "channel"

// adminWait limits the time of an administrative request.
const adminWait = 30 * time.Second

func newProducer(brokers []string, opts []kgo.Opt, topic string, size int, linger time.Duration) (*producer, error) {
	cl, err := kgo.NewClient(append([]kgo.Opt{
		kgo.SeedBrokers(brokers...), kgo.ClientID("tidewire-bench"),
		// Partitions by murmur2, like Kafka's own clients.
		kgo.RecordPartitioner(kgo.StickyKeyPartitioner(nil)),
		kgo.ProducerLinger(linger), kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.MaxBufferedRecords(100_000), kgo.RecordDeliveryTimeout(adminWait),
	}, opts...)...)
	if err != nil {
		return nil, fmt.Errorf("client of Kafka: %w", err)
	}
	return &producer{cl: cl, topic: topic, size: size}, nil
}

// produce writes a record without waiting for the answer, unless 100,000 records already wait for
// theirs.
func (p *producer) produce(key int, count uint64) {
	now := time.Now().UnixNano()
	if p.changes != nil {
		p.write(p.changes.record(key, count, now))
		return
	}
	var value []byte
	switch {
	case p.form != nil:
		value = p.form.value(now, count, p.size)
	case p.orders:
		value = nightOrders.value(now, count, customerID(key))
	case p.placed:
		value = appendPlaced(make([]byte, 0, p.size), now, count, p.size)
	default:
		value = appendValue(make([]byte, 0, p.size), now, count, p.size)
	}
	if p.quotes {
		fillQuote(value, uint64(now))
	}
	if p.field != "" {
		value = append(value[:len(value)-1], ","+p.field+"}"...)
	}
	p.write(p.keys[key], value)
}

// write is like produce, for any record.
func (p *producer) write(key, value []byte) { p.writeRecord(&kgo.Record{Key: key, Value: value}) }

func (p *producer) writeRecord(r *kgo.Record) {
	r.Topic = p.topic
	if p.namesChannel {
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: channelHeader, Value: r.Key})
	}
	p.cl.Produce(context.Background(), r, func(_ *kgo.Record, err error) {
		if err != nil {
			p.failed.CompareAndSwap(nil, &err)
		}
	})
}

// flush waits until all records are acknowledged.
func (p *producer) flush(ctx context.Context) error {
	if err := p.cl.Flush(ctx); err != nil {
		return fmt.Errorf("write to Kafka: %w", err)
	}
	return p.err()
}

func (p *producer) err() error {
	if err := p.failed.Load(); err != nil {
		return fmt.Errorf("write to Kafka: %w", *err)
	}
	return nil
}

// createTopic creates a topic if it is missing, and returns how many partitions it has. If create
// is false, a missing topic is an error.
func createTopic(ctx context.Context, cl *kgo.Client, topic string, partitions int, create bool) (int, error) {
	ctx, cancel := context.WithTimeout(ctx, adminWait)
	defer cancel()
	if create {
		_, err := kadm.NewClient(cl).CreateTopic(ctx, int32(partitions), -1, nil, topic)
		if err != nil && !errors.Is(err, kerr.TopicAlreadyExists) {
			return 0, fmt.Errorf("create topic %s: %w", topic, err)
		}
	}
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for {
		t := kmsg.NewMetadataRequestTopic()
		t.Topic = kmsg.StringPtr(topic)
		req := kmsg.NewPtrMetadataRequest()
		req.Topics = append(req.Topics, t)
		resp, err := req.RequestWith(ctx, cl)
		if err == nil && len(resp.Topics) == 1 {
			led := 0
			for _, p := range resp.Topics[0].Partitions {
				if p.ErrorCode == 0 && p.Leader >= 0 {
					led++
				}
			}
			if err = kerr.ErrorForCode(resp.Topics[0].ErrorCode); err == nil && led > 0 && led == len(resp.Topics[0].Partitions) {
				return led, nil
			} else if errors.Is(err, kerr.UnknownTopicOrPartition) && !create {
				return 0, fmt.Errorf("there is no topic %s: create it, or have it created with -create", topic)
			}
		}
		select {
		case <-ctx.Done():
			return 0, fmt.Errorf("topic %s: %w: %w", topic, ctx.Err(), err)
		case <-tick.C:
		}
	}
}

// deleteTopic deletes a topic of the bench to free disk space. It ignores errors.
func deleteTopic(ctx context.Context, cl *kgo.Client, topic string) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), adminWait)
	defer cancel()
	_, _ = kadm.NewClient(cl).DeleteTopic(ctx, topic)
}
