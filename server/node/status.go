package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/replication"
	"github.com/tidewire/tidewire/server/console"
	"github.com/tidewire/tidewire/server/health"
	"github.com/tidewire/tidewire/server/warnings"
)

// Status returns this node's own status.
func (n *Node) Status() bridge.NodeStatus {
	s := bridge.NodeStatus{
		Node:          n.cfg.NodeID,
		Version:       Version(),
		Formats:       replication.Formats(),
		UptimeSeconds: int64(time.Since(n.created).Seconds()),
		Client:        n.cfg.ReachableAt(n.Addr()),
		Console:       console.URL(&n.cfg, n.AdminAddr()),
		NotReady:      n.readiness(),
		KafkaCluster:  n.kafkaGate.Report().Binding.ID,
	}
	s.Ready = len(s.NotReady) == 0
	for _, e := range n.cfg.Exposures() {
		if e.Warn {
			s.Open = append(s.Open, e.String())
		}
	}
	edge, store := n.edge.Stats(), n.store.Stats()
	// The status leaves out the console's live view, so that an operator who looks does not change the diagnosis.
	s.Connections, s.Subscriptions, s.Blocked = edge.AppConnections, edge.Apps.Subscriptions, edge.Apps.Blocked
	s.Away = edge.NotServing
	s.Waiting = n.edge.Waiting()
	s.Counters = &bridge.Counters{
		Records: n.metrics.records.Load(), RecordBytes: n.metrics.recordBytes.Load(),
		Delivered: edge.Apps.Delivered, DeliveredBytes: edge.Apps.Bytes, Publishes: edge.Acked, NotPublished: edge.NotAcked,
		SlowCloses: edge.SlowCloses,

		RecordAgeMillis: n.metrics.ageMillis.Load(), RecordAgeSamples: n.metrics.ageSamples.Load(),
		DeliveredAgeMillis: edge.AgeMillis, DeliveredAgeSamples: edge.AgeSamples,
	}
	s.Cache = bridge.CacheStatus{Bytes: store.Bytes, Budget: store.Budget, Records: store.Records}
	if n.isUp() {
		if e, ok := n.replication.(*replication.Edge); ok {
			s.Role, s.Source = "edge", e.Source()
		}
		if n.voter != nil {
			s.Edges = n.voter.Edges()
		}
		s.Kafka = n.kafkaStatus()
		s.Groups = n.replication.Groups()
		s.ClusterPort = n.replication.Protection()
		s.Partitions = n.bridge.PartitionStatuses()
		_, stuck := n.stuck()
		s.State = n.bridge.StateTopics()
		s.Cache.Indexes = n.bridge.IndexMemory()
		reach, filling, hasRecords := n.bridge.CacheReach()
		s.Cache.Filling = filling
		if hasRecords {
			s.Cache.ReachSeconds = new(int64(reach.Seconds()))
		}
		absent := n.topics.Absent() // An absent topic becomes a missing one, so the other order could miss it.
		s.NotServed = slices.Concat(n.topics.Missing(), stuck)
		s.Warnings = slices.Concat(absent, n.warnings.OfKafka(), n.quota.Warnings(), warnings.OfBrokers(n.replayer.Queues().Brokers()), n.warnings.OfTopics(), n.refusals.Warnings(), n.userless.Warnings())
		s.Differs = n.survey.Result().Differs
		s.Unlisted = n.bridge.Unlisted()
	}
	return s
}

// A ClusterStatus has every node's own status, and the reasons for those that are missing.
type ClusterStatus = health.Cluster

// peerStatusTimeout limits the request to each other node.
const peerStatusTimeout = 2 * time.Second

// ClusterStatus asks all members, by name, and also this node if it is not a member.
func (n *Node) ClusterStatus(ctx context.Context) ClusterStatus {
	if !n.isUp() {
		return ClusterStatus{Nodes: []bridge.NodeStatus{n.Status()}}
	}
	members := n.replication.MemberIDs()
	if !slices.Contains(members, n.cfg.NodeID) {
		members = append(members, n.cfg.NodeID)
	}
	ctx, cancel := context.WithTimeout(ctx, peerStatusTimeout)
	defer cancel()
	nodes := make([]bridge.NodeStatus, len(members))
	errs := make([]error, len(members))
	var wg sync.WaitGroup
	for i, id := range members {
		wg.Go(func() {
			if id == n.cfg.NodeID {
				nodes[i] = n.Status()
				return
			}
			nodes[i], errs[i] = n.replication.Status(ctx, id)
		})
	}
	wg.Wait()
	out := ClusterStatus{}
	for i, id := range members {
		if errs[i] == nil {
			out.Nodes = append(out.Nodes, nodes[i])
			continue
		}
		if out.Unreachable == nil {
			out.Unreachable = make(map[bridge.NodeID]string)
			out.SilentSeconds = make(map[bridge.NodeID]int64)
		}
		if heard, ok := n.survey.Result().LastHeard(id); ok {
			out.SilentSeconds[id] = int64(time.Since(heard).Seconds())
		}
		switch {
		case errors.Is(errs[i], replication.ErrIncompatible):
			out.Unreachable[id], out.Incompatible = errs[i].Error(), append(out.Incompatible, id)
		case errors.Is(errs[i], bridge.ErrNotCoordinator):
			// The request was not sent, because there is no connection.
			out.Unreachable[id] = fmt.Sprintf("%s does not answer", id)
		case ctx.Err() != nil:
			out.Unreachable[id] = fmt.Sprintf("%s does not answer within %v", id, peerStatusTimeout)
		default:
			out.Unreachable[id] = errs[i].Error()
		}
	}
	return out
}

// kafkaStatus says at once whether Kafka answers, whereas the warnings wait until a failure has lasted.
func (n *Node) kafkaStatus() *port.KafkaStatus {
	s := n.feed.Status()
	s.IdleSeconds = n.metrics.idleSeconds()
	err := n.otherKafka()
	if err != nil {
		s.Failure, s.Error = port.KafkaIsAnother, err.Error()
	}
	return &s
}

// stuck returns how many partitions are not read, whatever the cause, and why, by topic.
func (n *Node) stuck() (partitions int, topics []bridge.NotServed) {
	partitions, topics = n.feed.Stuck()
	r := n.survey.Result()
	return partitions + r.Unread, append(topics, r.NotServed...)
}
