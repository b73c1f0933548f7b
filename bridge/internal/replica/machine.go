package replica

import (
	"errors"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/mono"
)

// MalformedEntryError is the result of Apply for an entry that it could not decode. Nothing was
// applied.
type MalformedEntryError struct{ Err error }

func (e *MalformedEntryError) Error() string { return "malformed Raft entry: " + e.Err.Error() }
func (e *MalformedEntryError) Unwrap() error { return e.Err }

// Apply implements StateMachine. It gives the records of an entry their positions and adds them to
// the cache, or applies revocations. The result is a []OpResult, one for each operation except
// schemas and recoveries, or *MalformedEntryError.
func (b *Replica) Apply(group port.GroupID, term port.Term, index uint64, entry []byte, appended time.Time) any {
	ops, err := ledger.DecodeEntry(entry)
	if err != nil {
		b.log.Error().Err(err).Uint16("group", uint16(group)).Uint64("index", index).Msg("skipped a malformed Raft entry")
		return &MalformedEntryError{err}
	}
	results := make([]OpResult, 0, len(ops))
	for _, o := range ops {
		switch o := o.(type) {
		case *ledger.RevokeOp:
			results = append(results, b.applyRevoke(group, o))
			continue
		case *ledger.SchemaOp:
			b.schemas.apply(group, o)
			continue
		case *ledger.RecoverOp:
			for _, p := range b.groupPartitions(group) {
				p.applyWithMappings(term, o, appended)
			}
			continue
		}
		tp := opTP(o)
		starts := canStart(o)
		p := b.partition(group, tp, starts)
		if p == nil {
			results = append(results, OpResult{TP: tp, Refused: true})
			continue
		}
		began := mono.Now()
		res := p.applyWithMappings(term, o, appended)
		p.giveWay(time.Duration(mono.Now() - began))
		b.fills.packIfShort(p)
		results = append(results, res)
		if starts { // this begins the fill, which needs the RestoreMidsOp that may follow in the entry
			defer b.observe(p, o, res)
		} else {
			b.observe(p, o, res)
		}
	}
	return results
}

// canStart reports whether an operation starts a ledger that has not started.
func canStart(o ledger.Op) bool {
	switch o.(type) {
	case *ledger.StartOp, *ledger.MoveOp:
		return true
	}
	return false
}

func opTP(o ledger.Op) port.TopicPartition {
	switch o := o.(type) {
	case *ledger.StartOp:
		return o.TP
	case *ledger.BatchOp:
		return o.TP
	case *ledger.ResetOp:
		return o.TP
	case *ledger.NoteOp:
		return o.TP
	case *ledger.RestoreMidsOp:
		return o.TP
	case *ledger.MoveOp:
		return o.TP
	case *ledger.FailoverOp:
		return o.TP
	}
	panic(fmt.Sprintf("bridge: operation of unknown type %T", o))
}

// observe counts and logs the result of an operation.
func (b *Replica) observe(p *Partition, o ledger.Op, r OpResult) {
	switch o := o.(type) {
	case *ledger.BatchOp:
		if !r.Refused {
			b.cfg.Metrics.Ingested(p.TP.Topic, o.Records)
		}
		if r.Repeats > 0 {
			b.log.Info().Str("topic", p.TP.Topic).Int32("partition", p.TP.Partition).Int("records", r.Repeats).
				Msg("dropped repeated publishes")
		}
	case *ledger.StartOp:
		if !r.Refused {
			b.log.Info().Str("topic", p.TP.Topic).Int32("partition", p.TP.Partition).Int64("offset", int64(r.Next)).
				Msg("partition started")
			b.observeScattered(p, o.Scattered && len(o.Epochs) == 0)
			b.partitionsChanged(p)
		}
	case *ledger.ResetOp:
		switch {
		case r.Refused:
		case o.Reason == port.ReasonUnreadable: // the coordinator has logged the reason
			b.log.Info().Str("topic", p.TP.Topic).Int32("partition", p.TP.Partition).Int64("offset", int64(o.Expect)).
				Int64("next", int64(o.First)).Msg("skipped unreadable records: new epoch")
		default: // The coordinator has warned of the loss.
			b.log.Info().Str("topic", p.TP.Topic).Int32("partition", p.TP.Partition).Int64("offset", int64(o.First)).
				Str("reason", o.Reason).Msg("partition continues at another offset: new epoch")
			b.partitionsChanged(p) // it may be one of a new topic now
		}
	case *ledger.MoveOp:
		if !r.Refused {
			b.log.Info().Str("topic", p.TP.Topic).Int32("partition", p.TP.Partition).Int64("offset", int64(o.Next)).
				Str("reason", o.Reason).Msg("partition continues at another offset: new epoch")
			b.partitionsChanged(p)
		}
	case *ledger.FailoverOp:
		b.epochsChanged()
	case *ledger.RestoreMidsOp:
		if !r.Refused {
			b.log.Info().Str("topic", p.TP.Topic).Int32("partition", p.TP.Partition).Int("ids", len(o.Mids)).
				Int("repeats", len(o.Dropped)).Msg("restored message ids from Kafka")
			b.partitionsChanged(p)
		}
	case *ledger.NoteOp:
		if !r.Refused {
			b.observeScattered(p, o.Scattered)
			b.partitionsChanged(p)
		}
	}
}

// observeScattered counts and logs a topic that is scattered from now on.
func (b *Replica) observeScattered(p *Partition, scattered bool) {
	if view, _ := b.Topic(p.TP.Topic); scattered && !view.Scattered {
		b.cfg.Metrics.Scattered(p.TP.Topic)
		b.log.Warn().Str("topic", p.TP.Topic).Int32("partition", p.TP.Partition).
			Msg("records of one key may be in several partitions, because the topic grew or a producer does not partition by murmur2: vectors for a key now have all partitions")
	}
}

// Snapshot implements StateMachine.
func (b *Replica) Snapshot(group port.GroupID) ([]byte, error) {
	parts := b.groupPartitions(group)
	ledgers := make(map[port.TopicPartition]*ledger.Ledger, len(parts))
	for _, p := range parts {
		if p.ledger.Started() { // only the group's goroutine changes it, and this is it
			ledgers[p.TP] = &p.ledger
		}
	}
	if group != RevocationGroup {
		return ledger.EncodeSnapshot(ledgers, nil, b.schemas.list(group)...), nil
	}
	b.revoked.mu.RLock()
	defer b.revoked.mu.RUnlock()
	return ledger.EncodeSnapshot(ledgers, b.revoked.set, b.schemas.list(group)...), nil
}

// RecordKeys returns the keys of the message ids in a group's ledgers. Any goroutine may call it.
func (b *Replica) RecordKeys(group port.GroupID) (keys []byte) {
	for _, p := range b.groupPartitions(group) {
		p.View(func(l *ledger.Ledger) { keys = l.AppendRecordKeys(keys, p.TP) })
	}
	return ledger.FinishRecordKeys(keys)
}

// Restore implements StateMachine. On a node that starts, the caches of the partitions in the
// snapshot are then filled. On a running node that was too slow to follow the log, they start
// empty.
func (b *Replica) Restore(group port.GroupID, snapshot, keys []byte) error {
	ledgers, revoked, known, err := ledger.DecodeSnapshot(snapshot)
	if err == nil && group != RevocationGroup && len(revoked) > 0 {
		err = errors.New("the snapshot has revocations, which belong to group 0")
	}
	if err != nil {
		return fmt.Errorf("restore group %d: %w", group, err)
	}
	ledger.RestoreRecordKeys(ledgers, keys)
	if group == RevocationGroup {
		b.restoreRevocations(revoked)
	}
	b.schemas.restore(group, known)
	// The cluster has not started the partitions that the snapshot lacks, or the start was undone.
	for _, p := range b.groupPartitions(group) {
		if _, there := ledgers[p.TP]; !there {
			p.forget()
			for _, v := range p.mapped {
				v.forget()
			}
			b.partitionsChanged(p)
		}
	}
	fill := b.isStarting()
	for tp, l := range ledgers {
		p := b.partition(group, tp, true)
		for _, v := range p.mapped {
			v.restore(v.Scale.Ledger(l), fill)
		}
		p.restore(l, fill)
		b.partitionsChanged(p)
	}
	return nil
}
