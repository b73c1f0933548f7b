package node

import (
	"context"

	"github.com/tidewire/tidewire/bridge"
)

// peerService answers the requests of other nodes.
type peerService Node

// Publish writes a record to a partition that this node coordinates.
func (s *peerService) Publish(ctx context.Context, tp bridge.TopicPartition, req bridge.PublishRequest) (bridge.PublishResult, error) {
	return s.bridge.LocalPublish(ctx, tp, req)
}

// Head returns the head of a partition that this node coordinates.
func (s *peerService) Head(ctx context.Context, tp bridge.TopicPartition) (bridge.Position, error) {
	return s.bridge.LocalHead(ctx, tp)
}

// Revoke revokes tokens, as the leader of group 0.
func (s *peerService) Revoke(ctx context.Context, r bridge.Revocation) error {
	return s.bridge.LocalRevoke(ctx, r)
}

// Cached returns what this node's cache has of a partition.
func (s *peerService) Cached(ctx context.Context, tp bridge.TopicPartition, to bridge.Position, emit func(bridge.CachedRun) error) error {
	return s.bridge.LocalCached(ctx, tp, to, emit)
}

// Status returns this node's own status.
func (s *peerService) Status(context.Context) (bridge.NodeStatus, error) {
	return (*Node)(s).Status(), nil
}
