package follow

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/replication/peerpb"
)

const (
	// MaxCopies is how many partitions a voter sends from its cache at a time, because its own
	// clients come first. A single edge node asks for that many.
	MaxCopies = 4
	// copyWait is how long an edge node waits for its turn. After that it can read the records from
	// Kafka.
	copyWait = 2 * time.Second
)

// Cached is Bridge.LocalCached.
type Cached func(ctx context.Context, tp bridge.TopicPartition, to bridge.Position, emit func(bridge.CachedRun) error) error

// Cache implements peerpb.FollowServer.
func (s *Source) Cache(r *peerpb.CacheRequest, out grpc.ServerStreamingServer[peerpb.CachePart]) error {
	select {
	case s.copies <- struct{}{}:
		defer func() { <-s.copies }()
	case <-out.Context().Done():
		return out.Context().Err()
	case <-time.After(copyWait):
		return status.Error(codes.ResourceExhausted, "it is sending its cache to other edge nodes")
	}
	to := bridge.Position{Epoch: cache.Epoch(r.Epoch), Seqno: cache.Seqno(r.Seqno)}
	err := s.cached(out.Context(), bridge.TopicPartition{Topic: r.Topic, Partition: r.Partition}, to, func(run bridge.CachedRun) error {
		part := &peerpb.CachePart{Settings: run.Settings, Arrived: run.Arrived, Epoch: uint64(run.Before.Epoch), Seqno: uint64(run.Before.Seqno), Records: make([]*peerpb.CacheRecord, len(run.Records))}
		for i, r := range run.Records {
			part.Records[i] = &peerpb.CacheRecord{Epoch: uint64(r.Pos.Epoch), Seqno: uint64(r.Pos.Seqno), Timestamp: r.Timestamp, Key: r.Key, Content: run.Kept[i]}
		}
		return out.Send(part)
	})
	if errors.Is(err, bridge.ErrNotCached) {
		return status.Error(codes.NotFound, err.Error())
	}
	return err
}

// Cached implements bridge.Peers.
func (f *Follower) Cached(ctx context.Context, tp bridge.TopicPartition, to bridge.Position, emit func(bridge.CachedRun) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// The followed voter's last state may be outdated, because this process may have been paused.
	followed := f.source.Load()
	for _, v := range f.cfg.Voters() {
		if followed == nil || v.ID != followed.id {
			continue
		}
		parts, err := peerpb.NewFollowClient(v.Conn).Cache(ctx, &peerpb.CacheRequest{
			Topic: tp.Topic, Partition: tp.Partition, Epoch: uint64(to.Epoch), Seqno: uint64(to.Seqno)})
		for err == nil {
			var part *peerpb.CachePart
			if part, err = parts.Recv(); err != nil {
				break
			}
			var run bridge.CachedRun
			if run, err = runOf(part); err == nil {
				err = emit(run)
			}
		}
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case status.Code(err) == codes.ResourceExhausted:
			return fmt.Errorf("%w: %s", bridge.ErrNoCopies, status.Convert(err).Message())
		}
		return err
	}
	return bridge.ErrNotCached
}

// runOf converts a part, and returns an error if no cache can have such records.
func runOf(part *peerpb.CachePart) (bridge.CachedRun, error) {
	run := bridge.CachedRun{Settings: part.Settings, Arrived: part.Arrived, Before: bridge.Position{Epoch: cache.Epoch(part.Epoch), Seqno: cache.Seqno(part.Seqno)}}
	last := run.Before
	for _, r := range part.Records {
		at := cache.Record{Key: r.Key, Pos: bridge.Position{Epoch: cache.Epoch(r.Epoch), Seqno: cache.Seqno(r.Seqno)}, Timestamp: r.Timestamp}
		if !at.Pos.After(last) || len(r.Content) == 0 {
			return run, fmt.Errorf("the copied cache is malformed: invalid record at %v (previous position %v, %d bytes)", at.Pos, last, len(r.Content))
		}
		last = at.Pos
		run.Records, run.Kept = append(run.Records, at), append(run.Kept, r.Content)
	}
	return run, nil
}
