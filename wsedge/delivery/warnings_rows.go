package delivery

import (
	"context"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/wsedge/internal/past"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/wsframe"
)

// This file samples the rows of a state, because a quiet table has no cached records to compare a filter with. They come
// from the disk, or from an edge's voter, and never from Kafka.

const (
	// rowSamplesPerSecond limits the samples of a node. Further lists go without one, so a crowd is not slowed down.
	rowSamplesPerSecond = 10
	rowSampleTimeout    = 250 * time.Millisecond
)

// rows returns the payloads of the subject's first rows. It stops as soon as they show no mistake in the filter, which is
// usually after one.
func (s *sampler) rows(op *protocol.Op) (payloads [][]byte) {
	ctx, cancel := context.WithTimeout(s.svc.Crew.Context, rowSampleTimeout)
	defer cancel()
	keys, partitions := s.listKeys(&op.Subject, sampledRecords)
	room := sampledBytes
	for _, k := range keys {
		payload := s.row(ctx, bridge.TopicPartition{Topic: op.Subject.Topic, Partition: partitions[k.Part]}, k.Key)
		room -= len(payload)
		if payload == nil || room < 0 || ctx.Err() != nil {
			break
		}
		payloads = append(payloads, payload)
		if len(op.Filter.Warnings(payloads)) == 0 {
			break
		}
	}
	return payloads
}

// row returns the payload of a key's newest record, or nil if that has no value or cannot be read without Kafka.
func (s *sampler) row(ctx context.Context, tp bridge.TopicPartition, key []byte) (payload []byte) {
	list, err := s.svc.Backend.State(ctx, bridge.StateQuery{TP: tp, Key: key, Most: past.MaxStateKeys, Again: true, Borrow: true})
	if err != nil {
		return nil
	}
	refuseFetch := func(context.Context) error { return bridge.ErrStop }
	err = list.Read(ctx, refuseFetch, func(batch bridge.Replayed) error {
		for _, r := range batch.Records {
			frame := s.svc.Encoder.AppendMsg(nil, tp, r.Record, r.Pos, bridge.Position{}, false)
			if !s.svc.Encoder.IsNull(frame) {
				payload = wsframe.Payload(frame)
			}
		}
		return nil
	})
	if err != nil {
		return nil
	}
	return payload
}
