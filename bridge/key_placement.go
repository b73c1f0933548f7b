package bridge

import (
	"slices"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/replica"
)

// This file tracks which partitions may have a key. A client that subscribed while murmur2 decided that has a position
// in only one partition, so its resume must find the others. Growth moves a key to the partitions that follow from the
// topic's known sizes. Any other key is misplaced: its producer uses another partitioner, or a size that the cluster
// has not seen. The coordinator notes both in the ledger, before the first such record.

// BeforeGrowth returns the original partitions of a topic to which its growth may have moved a key, each with a
// position before the key's first record there. That is zero if this node has not seen the topic grow.
func (b *Bridge) BeforeGrowth(topic string, key []byte) map[int32]Position {
	m, _ := b.replica.TopicMeta(topic)
	original := b.PartitionsAtStart(topic)
	if original < 1 || m.Partitions <= original || b.replica.Mapping(topic) != nil {
		return nil
	}
	known := b.knownSizes(topic, original)
	positions := make(map[int32]Position)
	for size := original + 1; size <= m.Partitions; size++ {
		p := b.replica.StartedPartition(TopicPartition{Topic: topic, Partition: PartitionFor(key, size)})
		if p == nil || p.TP.Partition >= original {
			continue
		}
		// A size that the cluster has not seen leaves misplaced keys, but releases up to 6e3ac9b6 did not note those after
		// a growth. So it counts where that is cheap: not for a whole partition, nor for a growth by a multiple.
		at, _ := p.UnscatteredTo(original)
		if size == m.Partitions || slices.Contains(known, size) || at != (Position{}) && m.Partitions%original != 0 {
			positions[p.TP.Partition] = at
		}
	}
	return positions
}

// BeforeMisplacedKeys reports whether one of a topic's original partitions has misplaced keys, and so may have any key.
// at is a position before the first of them, if this node knows one.
func (b *Bridge) BeforeMisplacedKeys(tp TopicPartition) (at *Position, hasMisplaced bool) {
	p := b.replica.StartedPartition(tp)
	if p == nil || b.replica.Mapping(tp.Topic) != nil {
		return nil, false
	}
	var placement ledger.Placement
	p.View(func(l *ledger.Ledger) { placement = l.Placement() })
	if !placement.HasMisplacedKeys() {
		return nil, false
	}
	if before, isKnown := p.UnscatteredTo(placement.AtStart); isKnown {
		return &before, true
	}
	return nil, true
}

// knownSizes returns the sizes of a topic that its ledgers record: the original one, and that at the start of each
// added partition.
func (b *Bridge) knownSizes(topic string, original int32) []int32 {
	m, _ := b.replica.TopicMeta(topic)
	sizes := []int32{original}
	for i := original; i < m.Partitions; i++ {
		if p := b.replica.StartedPartition(TopicPartition{Topic: topic, Partition: i}); p != nil {
			p.View(func(l *ledger.Ledger) { sizes = append(sizes, l.AtStart()) })
		}
	}
	return slices.Compact(sizes)
}

// placement returns a partition's placement as it will be once the proposed notes are applied, and its role.
func (c *coordinator) placement(p *replica.Partition) (placement ledger.Placement, r *partitionRole) {
	c.mu.Lock()
	r = c.role(p.TP)
	proposed := r.noting
	c.mu.Unlock()
	p.View(func(l *ledger.Ledger) { placement = l.Placement() })
	if proposed != nil {
		placement = placement.After(*proposed)
	}
	return placement, r
}

// maxUnseenGrowth is how many partitions may be added at once without the first records counting as misplaced.
const maxUnseenGrowth = 4096

// checkKeys notes the first misplaced key of a partition. A producer may just have learned of new partitions before
// this node. So the role keeps the sizes that would explain all such keys, and noteGrowth withdraws the note for one of
// those.
func (c *coordinator) checkKeys(p *replica.Partition, records []Record) {
	placement, r := c.placement(p)
	if placement.AtStart < 1 || c.b.replica.Decoder(p.TP.Topic).KeysWithSchema {
		return
	}
	var known []int32
	for i := range records {
		if placement.HasMisplacedKeys() && len(r.explainingSizes) == 0 {
			return
		}
		hash, hasKey := javaPartitioner.hash(records[i].Key)
		explains := func(size int32) bool { return hash%uint32(size) == uint32(p.TP.Partition) }
		if !hasKey || explains(placement.AtStart) || explains(placement.Partitions) {
			continue
		}
		if known == nil {
			known = c.b.knownSizes(p.TP.Topic, placement.AtStart)
		}
		switch {
		case slices.ContainsFunc(known, explains):
			// Another coordinator may have started an added partition before this one has noted the growth.
			c.noteGrowth(p, c.b.replica.TopicInfo(p.TP.Topic).TopicMeta)
			placement, _ = c.placement(p)
		case placement.HasMisplacedKeys():
			r.explainingSizes = slices.DeleteFunc(r.explainingSizes, func(size int32) bool { return !explains(size) })
		default:
			r.explainingSizes = nil
			for added := int32(1); added <= maxUnseenGrowth && slices.Contains(known, placement.Partitions); added++ {
				if size := placement.Partitions + added; explains(size) {
					r.explainingSizes = append(r.explainingSizes, size)
				}
			}
			placement = placement.After(c.note(ledger.MisplacedKeysNote(p.TP, placement)))
		}
	}
}

// noteGrowth updates the ledger if the topic has another number of partitions: the records of one
// key may then be in two of them.
func (c *coordinator) noteGrowth(p *replica.Partition, m TopicMeta) {
	placement, r := c.placement(p)
	if m.Partitions == placement.Partitions {
		return
	}
	known := c.b.knownSizes(p.TP.Topic, placement.AtStart)
	resized := ledger.NoteOp{TP: p.TP, Partitions: m.Partitions, Scattered: true}
	if m.Partitions > placement.Partitions { // Until Kafka tells this node the size, m counts only the started partitions.
		resized.Partitions = max(m.Partitions, slices.Max(known))
	}
	switch {
	case m.Partitions < placement.Partitions:
		// The topic was created again, or this node has yet to learn of a growth that is noted already.
		if !placement.HasMisplacedKeys() {
			r.explainingSizes = []int32{placement.Partitions}
		}
		c.note(resized)
	case slices.Contains(r.explainingSizes, resized.Partitions):
		r.explainingSizes = nil
		c.note(resized)
	case placement.HasMisplacedKeys():
	case slices.Contains(known, placement.Partitions):
		c.note(resized)
	default: // The last size has explained keys here, but no ledger would tell a resume of it.
		r.explainingSizes = nil
		c.note(ledger.MisplacedKeysNote(p.TP, placement))
	}
}

// note proposes a note, and returns it. run checks the partition again when it is applied.
func (c *coordinator) note(o ledger.NoteOp) ledger.NoteOp {
	c.mu.Lock()
	c.role(o.TP).noting = &o
	c.mu.Unlock()
	c.queue <- proposal{future: c.proposeOps(&o), note: &o} // awaitProposals always receives
	return o
}
