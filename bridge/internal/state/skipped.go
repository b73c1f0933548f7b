package state

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/replica"
	"github.com/tidewire/tidewire/bridge/internal/state/rowfile"
	"github.com/tidewire/tidewire/bridge/port"
)

// This file is about record batches that Kafka has but that cannot be read, such as corrupt ones. Lists lack their rows,
// and a client that gets a snapshot cannot tell, so the operator is warned.
//
// A table remembers only the first such batch. When Kafka has repaired or removed it, the table is rebuilt, which finds
// the next one.

// A skippedBatch has the Kafka offsets [From, To) of a batch that could not be read. It is saved in the manifest.
type skippedBatch struct {
	Partition int32       `json:"Partition"`
	From      port.Offset `json:"From"`
	To        port.Offset `json:"To"`
	// IsReadable means that the batch can be read now, but could not when the coordinator came to it.
	IsReadable bool `json:"IsReadable,omitempty"`
}

// An unreadableRow is an indexed record that a list could not fetch from Kafka.
type unreadableRow struct {
	recordID
	at time.Time
}

// skippedCheckInterval is how often a skipped batch is fetched again, and how long the warning about an unreadableRow lasts.
const skippedCheckInterval = 10 * time.Minute

const (
	skippedPrefix      = "lists of topic %s may lack rows or have old ones, because the record batch at offset %d of partition %d could not be read"
	unreadableWarning  = skippedPrefix + ": it is corrupt or too large. Write those rows again, and have Kafka compact or delete the batch"
	noPositionsWarning = skippedPrefix + " when the cluster came to it, for example by a release that did not know the formats before Kafka 0.11. " +
		"It is readable now, but its records have no positions, so reading the topic again does not help. " +
		"Copy those rows from the topic and write them again. This warning ends when Kafka has compacted or deleted the old ones"
)

// skippedRange returns the first offsets of a fetch whose records cannot be in a list: they are unreadable, or were when
// the coordinator came to them and so have no position.
func skippedRange(l *ledger.Ledger, f port.Fetched) (from, to port.Offset) {
	if f.Unreadable != nil {
		return f.From, f.Next
	}
	for at := f.From; ; {
		first, next, found := l.Epochs().Hole(at, f.Next)
		if !found {
			return 0, 0
		}
		i, _ := replica.Search(f.Records, first)
		if i < len(f.Records) && f.Records[i].Offset < next {
			return first, next
		}
		at = next
	}
}

// noteSkipped remembers a batch if it is the table's first unreadable one. It takes no lock.
func (t *table) noteSkipped(batch *rowfile.Batch) {
	if batch.SkippedFrom < batch.SkippedTo {
		t.skipped.CompareAndSwap(nil, &skippedBatch{Partition: batch.Partition, From: batch.SkippedFrom, To: batch.SkippedTo, IsReadable: batch.IsSkippedReadable})
	}
}

// skippedWarnings returns at most one warning.
func (t *table) skippedWarnings() []port.TopicWarning {
	var at recordID
	format := unreadableWarning
	if batch := t.skipped.Load(); batch != nil {
		at = recordID{partition: batch.Partition, offset: batch.From}
		if batch.IsReadable {
			format = noPositionsWarning
		}
	} else if row := t.unreadableRow.Load(); row != nil && time.Since(row.at) < skippedCheckInterval {
		at = row.recordID
	} else {
		return nil
	}
	message := fmt.Sprintf(format, t.topic, at.offset, at.partition)
	return []port.TopicWarning{{Topic: t.topic, Key: "unreadable_batch", Message: message}}
}

// rebuildIfRepaired ends the generation if a new build would no longer skip the batch.
func (g *generation) rebuildIfRepaired() {
	batch := g.skipped.Load()
	if batch == nil || batch.Partition < 0 || int(batch.Partition) >= len(g.partitions) {
		return
	}
	ctx, cancel := context.WithTimeout(g.ctx, 2*replica.ResolveTimeout)
	defer cancel()
	p := g.partitions[batch.Partition]
	again := p.ReplayRange(batch.From, batch.To)
	again.Impatient, again.One = true, true
	isStillSkipped := false
	err := g.svc.replica.ReplayRange(ctx, p.Partition, again, func(f port.Fetched) error {
		fetched, err := g.batchOf(p, f.From, f)
		if err == nil && fetched.SkippedFrom < fetched.SkippedTo {
			isStillSkipped = true
			current := *batch
			current.IsReadable = fetched.IsSkippedReadable
			g.skipped.CompareAndSwap(batch, &current)
			return port.ErrStop
		}
		return err
	})
	outside, isOutside := errors.AsType[*port.OffsetOutOfRangeError](err)
	if err == nil && !isStillSkipped || isOutside && batch.To <= outside.LogStart {
		g.log.Info().Int32("partition", batch.Partition).Int64("offset", int64(batch.From)).
			Msg("an unreadable record batch was repaired or removed: reading the topic from Kafka again")
		g.validity.degrade(mustRebuild)
		g.interrupt()
	}
}

// mayLackOldFormats reports whether an earlier release has skipped records of the topic. Those releases could not read
// the formats before Kafka 0.11, and did not save why they had skipped something. An index from before they tracked
// skipped records at all does not count, because nearly all of these would be read again for nothing.
func (m *manifest) mayLackOldFormats(topic string) bool {
	return !m.TracksSkipped && m.Indexes[topic].Unreadable.Before != nil
}
