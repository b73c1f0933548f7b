package bridge

import (
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/replica"
)

// commitGrace is how long a node continues to commit the partitions that it coordinated if no other
// node takes over. The consumer group accepts a commit within that time even if it is being
// rebalanced.
const commitGrace = 10 * time.Second

// Commits returns what the consumer group must commit: for each partition that this node
// coordinates the ledger's next offset, with its epochs as metadata. While no coordinator is known,
// the last one continues to commit for a moment. If all nodes are stopped one after the other, the
// last node loses its leaderships with the majority, and it is the only one that can still commit
// the epochs that it has opened.
func (b *Bridge) Commits() []CommitOffset {
	var out []CommitOffset
	for _, p := range b.toCommit() {
		c := b.coordinator(p.Group)
		b.mu.RLock()
		since := b.beganAt[p.Group]
		b.mu.RUnlock()
		p.View(func(l *ledger.Ledger) {
			// The offsets of a ledger that has not moved yet would replace the translated ones in the mirror.
			isInThisKafka := l.Started() && l.Failover() == b.failover()
			// A commit of an adopted ledger means that it has its message ids again: a cluster that
			// adopts this commit does not search for older ones.
			if isInThisKafka && (!l.Adopted() || c != nil && c.knowsMids(p.TP, l)) {
				out = append(out, CommitOffset{TP: p.TP, Offset: l.Next(), Metadata: l.Metadata(since)})
			}
		})
	}
	return out
}

// toCommit returns the partitions of the groups for which this node commits.
func (b *Bridge) toCommit() []*replica.Partition {
	led := make([]bool, b.cfg.Groups)
	for g := range led {
		led[g] = b.commits(GroupID(g))
	}
	var out []*replica.Partition
	for _, p := range b.replica.Partitions() {
		if m := b.replica.TopicInfo(p.TP.Topic); led[p.Group] && m.Exposed && p.TP.Partition < m.Partitions {
			out = append(out, p)
		}
	}
	return out
}

// commits reports whether this node leads a group, or did a moment ago and knows of no new leader.
func (b *Bridge) commits(g GroupID) bool {
	b.mu.RLock()
	leads, left := b.coordinators[g] != nil, b.stoppedAt[g]
	b.mu.RUnlock()
	if leads || time.Since(left) > commitGrace {
		return leads
	}
	_, known := b.cfg.Replicator.Leader(g)
	return !known
}

// Coordinator returns the node that coordinates a partition, as far as this node knows.
func (b *Bridge) Coordinator(tp TopicPartition) (NodeID, bool) {
	return b.cfg.Replicator.Leader(b.replica.GroupOf(tp))
}

// PartitionStatuses returns the state of every partition that has started and is not gone, sorted
// by name.
func (b *Bridge) PartitionStatuses() []PartitionStatus {
	parts := b.replica.Partitions()
	slices.SortFunc(parts, func(x, y *replica.Partition) int { return ledger.CompareTP(x.TP, y.TP) })
	out := make([]PartitionStatus, 0, len(parts))
	for _, p := range parts {
		s := PartitionStatus{Topic: p.TP.Topic, Partition: p.TP.Partition, Group: p.Group, Lag: -1}
		s.Coordinator, _ = b.Coordinator(p.TP)
		ok := false
		p.View(func(l *ledger.Ledger) {
			if ok = l.Started(); ok {
				head := l.Head()
				s.Epoch, s.Seqno, s.Next = head.Epoch, head.Seqno, p.Scale.Kafka(l.Next())
			}
		})
		if !ok {
			continue
		}
		if c := b.coordinator(p.Group); c != nil {
			c.mu.Lock()
			s.Lag = c.role(p.From).lag.offsets()
			c.mu.Unlock()
		}
		out = append(out, s)
	}
	return out
}

// Starting returns the partitions that this node coordinates and does not read yet, because it is still
// finding out where to begin or to continue.
func (b *Bridge) Starting() (tps []TopicPartition) {
	for g := range b.cfg.Groups {
		if c := b.coordinator(GroupID(g)); c != nil {
			tps = append(tps, c.partitionsIn(starting)...)
		}
	}
	return tps
}

// HasStarted reports whether the cluster has ever started a partition in Kafka, even one that this node
// does not expose. It is false for the partitions of mappings.
func (b *Bridge) HasStarted(tp TopicPartition) bool {
	p := b.replica.StartedPartition(tp)
	return p != nil && p.From == p.TP
}
