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

// A partition is a partition of the replica, with what the state keeps of it. It is that partition's
// Tap: this file is the way by which live records reach the indexes and the copy.
type partition struct {
	// Set before other goroutines can find the partition.
	*replica.Partition
	source *partition   // the partition in Kafka: this one, unless a mapping makes it
	mapped []*partition // those that mappings make from this one

	// The partition's lock guards the following.
	generation *generation   // is interrupted if the ledger jumps; nil if the partition is in no round
	index      *index        // gets the live records; nil if there is none, or it has not caught up
	recent     recentBatches // the last records that the ledger has read; always empty in a mapped partition
	batchEnd   port.Offset   // between Begin and End, the offset in Kafka to which End moves the index; else 0
}

var _ replica.Tap = (*partition)(nil)

// Added implements replica.Observer.
func (s *Service) Added(of *replica.Partition) replica.Tap {
	p := &partition{Partition: of}
	if of.Source() == of {
		p.source = p
		p.recent = newRecentBatches(&s.recentBytes, s.cfg.Cache.Stats().Budget)
	} else {
		p.source = tapOf(of.Source())
		p.source.mapped = append(p.source.mapped, p)
	}
	return p
}

// tapOf returns what Added has made for a partition.
func tapOf(p *replica.Partition) *partition { return p.Tap().(*partition) }

// startedPartition returns a partition by the name that clients use, or nil if the cluster has not
// started to read it.
func (s *Service) startedPartition(tp port.TopicPartition) *partition {
	p := s.replica.StartedPartition(tp)
	if p == nil {
		return nil
	}
	return tapOf(p)
}

// Begin implements replica.Tap. It keeps the records for builder and writer, and adds them to the
// topic's own index. A mapping's index gets them by Move and Dropped.
func (p *partition) Begin(l *ledger.Ledger, from port.Offset, raw, converted []port.Record) (indexing bool) {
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

// onLiveBatch does the work for a live run that all indexes share: it checks whether a stale table has met a
// hole, notes the schemas, and wakes the writer if enough records wait. p is an attached partition in Kafka.
func (p *partition) onLiveBatch(batch *rowfile.Batch) {
	g := p.generation
	if hasOffsetGaps(batch) {
		g.detectStall()
		if g.isStale() {
			g.discardStale()
		}
	}
	g.trackSchemas(batch.Records, g.svc.replica.Schemas().InGroup(p.Group, g.topic))
	p.dropWritten(g.store.usableFile())

	// The other partitions cannot be locked here, so each is assumed to have as many recent bytes as this
	// one. Many topics may also fill the memory together, while none has enough for a write.
	waiting := p.recent.bytes * int64(len(g.partitions))
	if waiting >= flushThresholdBytes || p.recent.needsFlush() {
		g.store.wakeWriter()
	}
}

// Move implements replica.Tap.
func (p *partition) Move(plain []port.Record, at []port.Position, to replica.Rekeyed) replica.Rekeyed {
	if p.index == nil { // no reader with state follows the log now (invariant 4)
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

// Skipped implements replica.Tap. The records count as an empty run, so that the runs have no gap.
func (p *partition) Skipped(l *ledger.Ledger, from port.Offset) {
	batch := rowfile.Batch{Partition: p.TP.Partition, From: from, To: checkpointAt(l, p.Scale, l.Next())}
	p.recent.add(batch)
	if p.index != nil {
		p.index.table.noteSkipped(batch.Partition, batch.To.Next)
		p.index.setCheckpoint(batch.Partition, batch.To)
		p.index.advance(p, batch.To.Next)
	}
}

// Jumped implements replica.Tap. See invariant 3.
func (p *partition) Jumped() {
	p.recent.clear()
	p.index = nil
	if p.generation != nil {
		p.generation.interrupt()
	}
}

// Pause implements replica.Tap. In a burst it leaves the cores to the writer for a moment.
func (p *partition) Pause(worked time.Duration) time.Duration {
	if p.index == nil { // the runs wait for the build, so a quicker writer would free none
		return 0
	}
	return p.recent.pause(worked)
}

// recentSince returns the recent runs that end after the offset next. All that the ledger has read at or
// after the offset from is in memory. If next < from, the records [next, from) must come from Kafka.
func (p *partition) recentSince(next port.Offset) (batches []rowfile.Batch, from port.Offset) {
	p.View(func(l *ledger.Ledger) { batches, from = p.recentSinceLocked(l, next) })
	return batches, from
}

// recentSinceLocked is recentSince for a caller that holds the partition's lock.
func (p *partition) recentSinceLocked(l *ledger.Ledger, next port.Offset) (batches []rowfile.Batch, from port.Offset) {
	batches = slices.Clone(p.recent.after(next))
	switch {
	case len(batches) > 0:
		return batches, batches[0].From
	case l.Started():
		return nil, l.Next()
	}
	return nil, 0
}

// dropWritten drops the recent runs that a file has, if the indexes have them too. f may be nil. The
// caller holds the partition's lock.
func (p *partition) dropWritten(f *rowfile.File) {
	if f != nil && p.index != nil {
		p.recent.drop(f.Header().Partitions[p.TP.Partition].Next)
	}
}

// awaitOffset waits until the ledger has read all records before an offset in Kafka.
func (p *partition) awaitOffset(ctx context.Context, end port.Offset) error {
	return p.Wait(ctx, func(l *ledger.Ledger) bool { return l.Started() && l.Next() >= p.Scale.Edge(end) })
}

// checkpointAt returns the place just before the ledger's offset next. A place is not scaled, so it is the same
// for a source and its mappings.
func checkpointAt(l *ledger.Ledger, scale ledger.Scale, next port.Offset) rowfile.Checkpoint {
	at := l.Before(next)
	if at == (port.Position{}) { // the records are older than the first epoch: see Ledger.StateAt
		at.Seqno = port.Seqno(next)
	}
	at.Seqno /= port.Seqno(scale)
	return rowfile.Checkpoint{Topic: l.Topic(), Next: scale.Kafka(next), Position: at}
}
