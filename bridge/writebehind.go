package bridge

import (
	"context"
	"errors"
	"fmt"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/replica"
)

// This file has the coordinator's part in write-behind: which batches need no sync, and how those that a loss of power
// has taken get their positions again (ledger/recovery.go).

// RecoveryEntry returns the entry that a leader must commit before StateMachine.Lead if the group may have lost
// entries that were proposed with ProposeUnsynced.
func RecoveryEntry() []byte { return new(ledger.RecoverOp).AppendTo(ledger.NewEntry(2)) }

// planBatch returns the number for the epoch that fetched records may open, and whether they must wait for a sync.
func (c *coordinator) planBatch(p *replica.Partition, r *partitionRole, f *Fetched) (number Epoch, needsSync bool) {
	var opens, isRecovering, isLastLeader bool
	p.View(func(led *ledger.Ledger) {
		opens, isRecovering, isLastLeader = led.Term() != c.term, led.IsRecovering(), led.IsLastLeader(f.Leader)
	})
	// A skip that is not applied yet makes the ledger forget its leader epochs.
	needsSync = opens || isRecovering || !isLastLeader || r.hasSkipped
	if isRecovering {
		end, _ := c.recoveryEnd(f.TP)
		opens = !isLastLeader || f.From >= end
	}
	// Batches that follow while the first is not yet committed get a number too. It has no effect.
	if opens {
		number = c.epochNumber(p)
	}
	return number, needsSync
}

// proposeRecords proposes an entry of batches.
func (c *coordinator) proposeRecords(entry []byte, needsSync bool) Future {
	if log, ok := c.b.cfg.Replicator.(WriteBehind); ok && !needsSync {
		return log.ProposeUnsynced(c.group, c.term, entry)
	}
	return c.b.cfg.Replicator.Propose(c.group, entry)
}

// recoveryEnd returns where a recovering partition ended in Kafka after this coordinator's election. No record from
// there on has had a position. ok is false until askRecoveryEnd has succeeded.
func (c *coordinator) recoveryEnd(tp TopicPartition) (end Offset, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	r := c.role(tp)
	return r.recoveryEnd, r.hasRecoveryEnd
}

// lacksRecoveryEnd reports whether a partition must wait for askRecoveryEnd before it is read.
func (c *coordinator) lacksRecoveryEnd(p *replica.Partition) bool {
	isRecovering := false
	p.View(func(led *ledger.Ledger) { isRecovering = led.IsRecovering() })
	_, known := c.recoveryEnd(p.TP)
	return isRecovering && !known
}

func (c *coordinator) askRecoveryEnd(ctx context.Context, tp TopicPartition) error {
	ctx, cancel := context.WithTimeout(ctx, startAsk)
	defer cancel()
	end, err := c.b.cfg.Offsets.Latest(ctx, tp)
	if err != nil {
		return fmt.Errorf("ask for the end of %v: %w", tp, err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	r := c.role(tp)
	r.recoveryEnd, r.hasRecoveryEnd = end, true
	return nil
}

var errRecovering = errors.New("the coordinator is still reading the records that a loss of power has taken from the log")

// checkRecovered returns errRecovering while a client may be ahead of a partition's ledger.
func (c *coordinator) checkRecovered(p *replica.Partition) (err error) {
	end, known := c.recoveryEnd(p.TP)
	p.View(func(led *ledger.Ledger) {
		if led.IsRecovering() && (!known || led.Next() < end) {
			err = errRecovering
		}
	})
	return err
}
