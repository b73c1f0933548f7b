// Package auditlog writes the audit log of wsedge/audit to a Kafka topic. It is here because wsedge and kafkaio
// do not import each other.
package auditlog

import (
	"bytes"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/kafkaio"
)

// Topic is an audit.Sink. Each line is a record with the node's name as its key, so that a
// node's lines stay in order. It has its own producer, so that the audit log and the clients'
// publishes do not wait for each other.
type Topic struct {
	name, node string
	producer   *kafkaio.Producer
	partitions atomic.Int32
	found      chan struct{} // closed when Kafka has listed the topic
	stop       context.CancelFunc
	running    sync.WaitGroup
}

// OpenTopic returns the sink for the lines of a node. The topic need not exist yet.
func OpenTopic(client *kafkaio.Client, name string, node bridge.NodeID, log zerolog.Logger) (*Topic, error) {
	selected, err := kafkaio.ParseSelectors(name)
	if err != nil {
		return nil, err
	}
	t := &Topic{name: name, node: string(node), found: make(chan struct{})}
	var once sync.Once
	topics := kafkaio.NewTopics(client, kafkaio.TopicsConfig{Publish: selected, Setting: "TIDEWIRE_AUDIT", Listener: func(topics map[string]bridge.TopicMeta) {
		t.partitions.Store(topics[name].Partitions)
		if topics[name].Partitions > 0 {
			once.Do(func() { close(t.found) })
		}
	}})
	if t.producer, err = kafkaio.NewProducer(kafkaio.ProducerConfig{Client: client, Leaders: topics, Log: log}); err != nil {
		return nil, err
	}
	var ctx context.Context
	ctx, t.stop = context.WithCancel(context.Background())
	t.running.Go(func() { topics.Run(ctx) })
	return t, nil
}

const (
	// Batch is how many lines are sent to Kafka at a time.
	Batch = 1000
	// auditTimeout is how long Kafka may take to acknowledge them. Those that it has not
	// acknowledged are then sent again.
	auditTimeout = 10 * time.Second
)

var errNoAuditTopic = errors.New("no such topic in Kafka, or Kafka cannot be reached")

// Write implements audit.Sink.
func (t *Topic) Write(ctx context.Context, lines []byte) (int, error) {
	ctx, cancel := context.WithTimeout(ctx, auditTimeout)
	defer cancel()
	select {
	case <-t.found:
	case <-ctx.Done():
	}
	partitions := t.partitions.Load()
	if partitions < 1 {
		return 0, errNoAuditTopic
	}
	key := []byte(t.node)
	var records []bridge.Record
	for line := range bytes.Lines(lines) {
		if len(records) == Batch {
			break
		}
		// This must be a copy: an unacknowledged record may still be sent when lines has other
		// content.
		records = append(records, bridge.Record{Key: key, Value: bytes.Clone(line[:len(line)-1])})
	}
	written, err := t.producer.ProduceAll(ctx, bridge.TopicPartition{Topic: t.name, Partition: bridge.PartitionFor(key, partitions)}, records)
	n := 0
	for _, r := range records[:written] {
		n += len(r.Value) + 1
	}
	return n, err
}

// Close implements audit.Sink.
func (t *Topic) Close() error {
	t.stop()
	err := t.producer.Close()
	t.running.Wait()
	return err
}
