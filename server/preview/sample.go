package preview

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/kafkaio"
)

// The budget of one topic's sample.
const (
	sampleRecords = 1000
	sampleBytes   = 32 << 20
	sampleTime    = 30 * time.Second
	// samplePartitions is from how many partitions with records it comes.
	samplePartitions = 10
)

// A sampler reads from Kafka without a group.
type sampler struct {
	offsets  port.Offsets
	replayer port.Replayer
	listed   chan map[string]bridge.TopicMeta
	close    func()
}

func newSampler(ctx context.Context, client *kafkaio.Client, expose kafkaio.Selectors) *sampler {
	listed := make(chan map[string]bridge.TopicMeta, 1)
	topics := kafkaio.NewTopics(client, kafkaio.TopicsConfig{Expose: expose, Listener: func(all map[string]bridge.TopicMeta) {
		select {
		case listed <- all:
		default:
		}
	}})
	offsets := kafkaio.NewOffsets(client, topics)
	replayer := kafkaio.NewReplayer(client, topics, offsets)
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() { topics.Run(ctx) })
	return &sampler{offsets, replayer, listed, func() {
		replayer.Close()
		offsets.Close()
		cancel()
		running.Wait()
	}}
}

func (s *sampler) list(ctx context.Context) (map[string]bridge.TopicMeta, error) {
	ctx, cancel := context.WithTimeout(ctx, sampleTime)
	defer cancel()
	select {
	case topics := <-s.listed:
		return topics, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// read returns the oldest and the newest records of some partitions: a connector's snapshot may differ from
// its changes. With an error it returns what it has.
func (s *sampler) read(ctx context.Context, topic string, partitions int32) (sample []bridge.Fetched, _ error) {
	ctx, cancel := context.WithTimeout(ctx, sampleTime)
	defer cancel()
	logs, err := s.logs(ctx, topic, partitions)
	if err != nil {
		return nil, err
	}
	parts := 2 * len(logs)
	for _, log := range logs {
		oldest, newest := log, log
		newest.From = max(log.From, log.To-port.Offset(sampleRecords/parts))
		oldest.To = newest.From
		for _, r := range []port.ReplayRange{oldest, newest} {
			records, err := s.first(ctx, r, sampleRecords/parts, sampleBytes/parts)
			sample = append(sample, bridge.Fetched{TP: r.TP, Records: records})
			if err != nil {
				return sample, err
			}
		}
	}
	return sample, nil
}

// logs returns the offsets of the first partitions that are not empty.
func (s *sampler) logs(ctx context.Context, topic string, partitions int32) (logs []port.ReplayRange, _ error) {
	for p := int32(0); p < partitions && len(logs) < samplePartitions; p++ {
		tp := bridge.TopicPartition{Topic: topic, Partition: p}
		from, err := s.offsets.Earliest(ctx, tp)
		if err != nil {
			return nil, err
		}
		to, err := s.offsets.Latest(ctx, tp)
		if err != nil {
			return nil, err
		}
		if from < to {
			logs = append(logs, port.ReplayRange{TP: tp, From: from, To: to, Impatient: true})
		}
	}
	return logs, nil
}

// first returns the first records of a range, up to a count or a size.
func (s *sampler) first(ctx context.Context, r port.ReplayRange, count, bytes int) (records []bridge.Record, _ error) {
	if r.From >= r.To {
		return nil, nil
	}
	err := s.replayer.Replay(ctx, r, func(f bridge.Fetched) error {
		if f.Unreadable != nil {
			return fmt.Errorf("offset %d of %v: %w", f.From, f.TP, f.Unreadable)
		}
		for _, record := range f.Records {
			records = append(records, record)
			bytes -= len(record.Key) + len(record.Value)
			if len(records) == count || bytes < 0 {
				return port.ErrStop
			}
		}
		return nil
	})
	if errors.Is(err, port.ErrStop) {
		err = nil
	}
	return records, err
}
