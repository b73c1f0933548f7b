package state

import (
	"context"
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/replica"
	"github.com/tidewire/tidewire/bridge/internal/state/rowfile"
	"github.com/tidewire/tidewire/bridge/port"
)

// A partition wraps a replica.Partition with the data that this package keeps for it. It implements replica.Tap, the
// hook through which live records reach the indexes and the disk store.
type partition struct {
	// These fields are set before other goroutines can find the partition.
	*replica.Partition
	svc    *Service
	source *partition   // source is the Kafka partition behind this one. It is the partition itself unless this one is mapped.
	mapped []*partition // mapped has the partitions that mappings derive from this one.

	// The partition's lock guards the following fields.
	generation *generation // generation is interrupted if the ledger jumps. It is nil if the partition belongs to none.
	index      *index      // index gets the live records. It is nil unless the partition is attached.
	// recent buffers the last records that the ledger has read. It is always empty in a mapped partition.
	recent recentBatches
	// batchEnd is the Kafka offset to which End will advance the index. It is 0 outside of Begin and End.
	batchEnd port.Offset
	// unindexedTo is the last position that Move has passed on without an index.
	unindexedTo port.Position
}

var _ replica.Tap = (*partition)(nil)

// Added implements replica.Observer.
func (s *Service) Added(of *replica.Partition) replica.Tap {
	p := &partition{Partition: of, svc: s}
	if of.Source() == of {
		p.source = p
		p.recent = newRecentBatches(&s.recentBytes, s.cfg.Cache.Stats().Budget)
	} else {
		p.source = tapOf(of.Source())
		p.source.mapped = append(p.source.mapped, p)
	}
	return p
}

// tapOf returns the partition that Added has created for a partition of the replica.
func tapOf(p *replica.Partition) *partition { return p.Tap().(*partition) }

// startedPartition returns a partition by the topic or mapping name that clients use. It returns nil if the cluster has
// not started to consume it.
func (s *Service) startedPartition(tp port.TopicPartition) *partition {
	p := s.replica.StartedPartition(tp)
	if p == nil {
		return nil
	}
	return tapOf(p)
}

// Begin implements replica.Tap. It receives each new batch of records, buffers them for the builder and the writer, and
// adds them to the topic's own index. A mapping's index gets them through Move and Dropped instead.
func (p *partition) Begin(l *ledger.Ledger, from port.Offset, raw, converted []port.Record) (indexing bool) {
	if p.generation == nil && p.source == p {
		p.svc.onRecordsOutsideGeneration(p.TP)
	}
	x := p.index
	batch := rowfile.Batch{Partition: p.TP.Partition, From: from, Records: raw}
	if next := l.Next(); next > from && (x != nil || p.recent.needed) {
		batch.To = checkpointAt(l, p.Scale, next)
		p.recent.add(batch)
	}
	if x != nil && batch.To.Next > 0 {
		x.setCheckpoint(batch.Partition, batch.To)
		p.batchEnd = batch.To.Next
		if !p.MappedWithState() {
			p.onLiveBatch(&batch)
			x.add(batch.Partition, converted, p.Keys(converted))
		}
	}
	return x != nil
}

// onLiveBatch does the work for a live batch that is needed only once for all indexes. It checks whether an offset gap
// may hide a missed tombstone, tracks the schemas, and wakes the writer if enough records are buffered. p must be an
// attached source partition.
func (p *partition) onLiveBatch(batch *rowfile.Batch) {
	g := p.generation
	if hasOffsetGaps(batch) {
		g.detectStall()
		if g.exceedsDeleteRetention() {
			g.discardAndRebuild()
		}
	}
	g.trackSchemas(batch.Records, p.Finder())
	p.dropWritten(g.store.usableFile())

	// The other partitions cannot be locked here, so each is assumed to have buffered as much as this one. needsFlush
	// covers the case that many topics fill the node's buffer together, while none reaches the threshold alone.
	waiting := p.recent.bytes * int64(len(g.partitions))
	if waiting >= flushThresholdBytes || p.recent.needsFlush() {
		g.store.wakeWriter()
	}
}

// Move implements replica.Tap.
func (p *partition) Move(plain []port.Record, at []port.Position, to replica.Rekeyed) replica.Rekeyed {
	// Without an index, no reader with state is following this log, so it needs no deletions (invariant 4).
	if p.index == nil {
		if len(at) > 0 {
			p.unindexedTo = at[len(at)-1]
		}
		return to
	}
	return p.index.addMapped(p, plain, at, to)
}

// Dropped implements replica.Tap.
func (p *partition) Dropped(records []port.Record) { p.index.addMappedUncached(p, records) }

// End implements replica.Tap.
func (p *partition) End() {
	if p.batchEnd > 0 {
		p.index.advance(p, p.batchEnd)
		p.batchEnd = 0
	}
}

// Skipped implements replica.Tap. The unreadable records are added as an empty batch, so that the recent batches stay
// contiguous.
func (p *partition) Skipped(l *ledger.Ledger, from port.Offset) {
	batch := rowfile.Batch{Partition: p.TP.Partition, From: from, To: checkpointAt(l, p.Scale, l.Next())}
	if p.source == p { // A mapped partition has scaled offsets, and its source reports the same batch.
		batch.SkippedFrom, batch.SkippedTo = from, batch.To.Next
	}
	p.recent.add(batch)
	if p.index != nil {
		p.index.table.noteSkipped(&batch)
		p.index.table.trackSkipped(batch.Partition, batch.To.Next)
		p.index.setCheckpoint(batch.Partition, batch.To)
		p.index.advance(p, batch.To.Next)
	}
}

// Jumped implements replica.Tap. It detaches the partition and ends the generation at once (invariant 3).
func (p *partition) Jumped() {
	p.recent.clear()
	p.index = nil
	if p.generation != nil {
		p.generation.interrupt()
	}
}

// Pause implements replica.Tap. In a burst it pauses the applier briefly, to leave CPU time to the writer.
func (p *partition) Pause(worked time.Duration) time.Duration {
	if p.index == nil { // The batches are waiting for the build, so a faster writer would not free them.
		return 0
	}
	return p.recent.pause(worked)
}

// recentSince returns the recent batches that end after the offset next. from is the offset from which all records that
// the ledger has read are in memory. If next < from, the caller must fetch the records [next, from) from Kafka.
func (p *partition) recentSince(next port.Offset) (batches []rowfile.Batch, from port.Offset) {
	p.View(func(l *ledger.Ledger) { batches, from = p.recentSinceLocked(l, next) })
	return batches, from
}

// recentSinceLocked is like recentSince, for a caller that holds the partition's lock.
func (p *partition) recentSinceLocked(l *ledger.Ledger, next port.Offset) (batches []rowfile.Batch, from port.Offset) {
	batches = slices.Clone(p.recent.endingAfter(next))
	switch {
	case len(batches) > 0:
		return batches, batches[0].From
	case l.Started():
		return nil, l.Next()
	}
	return nil, 0
}

// dropWritten drops the recent batches that are already in the file, provided that the partition is attached so that
// the indexes have them too. f may be nil. The caller holds the partition's lock.
func (p *partition) dropWritten(f *rowfile.File) {
	if f != nil && p.index != nil {
		p.recent.drop(f.Header().Partitions[p.TP.Partition].Next)
	}
}

// awaitOffset waits until the ledger has read all records before a Kafka offset.
func (p *partition) awaitOffset(ctx context.Context, end port.Offset) error {
	return p.Wait(ctx, func(l *ledger.Ledger) bool { return l.Started() && l.Next() >= p.Scale.Edge(end) })
}

// checkpointAt returns the checkpoint for having read everything before the ledger's offset next. A checkpoint is in
// Kafka's offsets and not scaled, so it is the same for a source partition and its mapped partitions.
func checkpointAt(l *ledger.Ledger, scale ledger.Scale, next port.Offset) rowfile.Checkpoint {
	at := l.Before(next)
	if at == (port.Position{}) { // The records are older than the ledger's first epoch: see Ledger.StateAt.
		at.Seqno = port.Seqno(next)
	}
	at.Seqno /= port.Seqno(scale)
	return rowfile.Checkpoint{Topic: l.Topic(), Next: scale.Kafka(next), Position: at}
}
