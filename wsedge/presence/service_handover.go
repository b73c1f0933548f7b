package presence

import (
	"context"
	"errors"
	"time"

	"github.com/tidewire/tidewire/bridge"
)

// This file adds the clock and the calls to Kafka to handover.go.

// tickInterval is the resolution of grace periods, and of the delays of replacements.
const tickInterval = time.Second

// ErrReplaced is passed to Holder.HoldRefused if another connection of the same user has replaced the key.
var ErrReplaced = errors.New("another connection has replaced the key")

// ReleaseAfter deletes a key after a grace period, in which its client can connect again and replace it. If the
// Service is closed earlier, the key stays until other nodes find this one dead.
func (s *Service) ReleaseAfter(key string, grace time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.local.releaseAfter(key, int(grace/tickInterval))
	s.startWriters()
}

// Replace deletes the key previous soon after the held key is in Kafka, if both are of the same subject and user.
// It does not wait for Kafka.
func (s *Service) Replace(previous, key string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.local.replace(previous, key)
}

func (s *Service) tick(context.Context) {
	s.mu.Lock()
	evictions := s.local.tick()
	s.startWriters()
	s.mu.Unlock()
	for _, e := range evictions {
		e.holder.HoldRefused(e.key, ErrReplaced)
	}
}

// check deletes the key of a replacement, if it exists and is of the replacement's user.
func (s *Service) check(ctx context.Context, r *replacement) {
	isOfUser, err := s.isOfUser(ctx, r.key, r.user)
	if err == nil && isOfUser {
		_, err = s.backend.PublishPresence(ctx, bridge.PublishRequest{
			Topic: s.topic, Key: []byte(r.key), User: r.user, Ack: bridge.AckReplicated,
			Headers: []bridge.Header{{Key: replacedHeader, Value: []byte("true")}},
		})
		s.warn(err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	r.checked(isOfUser, err != nil && !isPermanent(err))
}

// isOfUser reports whether the state has a value for a key that was written for user, who is empty if anonymous.
func (s *Service) isOfUser(ctx context.Context, key, user string) (is bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, heartbeatInterval)
	defer cancel()
	// The key may have been written before the topic gained partitions, so it can be in any of them.
	query := bridge.KeyQuery{Topic: s.topic, Key: []byte(key), Most: 1}
	for partition := range max(s.partitions.Load(), 1) {
		query.Partitions = append(query.Partitions, partition)
	}
	found, err := s.backend.StateKeys(ctx, query)
	if err != nil || len(found.Keys) == 0 {
		return false, err
	}
	tp := bridge.TopicPartition{Topic: s.topic, Partition: query.Partitions[found.Keys[0].Part]}
	state, err := s.backend.StateOfKeys(ctx, tp, [][]byte{[]byte(key)})
	if err != nil {
		return false, err
	}
	err = state.Read(ctx, nil, func(run bridge.Replayed) error {
		for i := range run.Records {
			record := &run.Records[i].Record
			is = record.Value != nil && headerOf(record, bridge.HeaderUser) == user
		}
		return nil
	})
	return is, err
}
