package replica

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"math"
	"os"
	"slices"
	"sync"

	"github.com/tidewire/tidewire/bridge/internal/keyoffsets"
	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/mapping"
	"github.com/tidewire/tidewire/bridge/port"
)

// This file feeds the index of keys from the ledgers, and turns its answers into positions. Each epoch of a partition
// is a series of its own, because a position never means two records. So nothing has to invalidate the index after a
// truncation, a seek or a failover: those open an epoch, which is not covered yet.

// An epochSpan is the offsets of a partition that have their positions in one epoch. They are Kafka's offsets.
type epochSpan struct {
	keyoffsets.Range
	epochID
}

// An epochID tells the epochs of a partition apart, also from those of another cluster or Kafka.
type epochID struct {
	topic    port.TopicID
	failover ledger.Failover
	epoch    port.Epoch
	first    port.Offset
}

func (p *Partition) idOf(l *ledger.Ledger, e ledger.EpochRange) epochID {
	return epochID{l.Topic(), l.Failover(), e.Epoch, p.Scale.Kafka(e.First)}
}

// spanAt returns the span around an offset of Kafka's. If no epoch has that offset, isRead is false, and the span ends
// where one begins.
func (p *Partition) spanAt(l *ledger.Ledger, offset port.Offset) (span epochSpan, isRead bool) {
	if !l.Started() { // A snapshot has undone the start.
		return span, false
	}
	at, end := p.Scale.Edge(offset), l.Next()
	for _, e := range slices.Backward(l.Epochs()) { // After a truncation, a later epoch has the offsets of earlier ones.
		if e.First <= at {
			break
		}
		end = min(end, e.First)
	}
	span.topic, span.failover = l.Topic(), l.Failover()
	switch e := l.Epochs().At(at); {
	case e == nil:
		isRead = l.HasUnread()
	case at < e.End:
		span.epochID, span.From = p.idOf(l, *e), p.Scale.Kafka(e.First)
		end, isRead = min(end, e.End), true
	}
	span.To = p.Scale.Kafka(end)
	return span, isRead
}

// A keyBatch collects the entries of a range of records. A nil keyBatch collects nothing.
type keyBatch struct {
	keyoffsets.Batch
	p      *Partition
	series keyoffsets.Series
}

// newKeyBatch returns the keyBatch for what the ledger has just read, from an offset on. The caller holds mu.
func (p *Partition) newKeyBatch(from port.Offset, records []port.Record, repeats int) *keyBatch {
	last := p.ledger.Epochs().Last()
	if p.keyIndex == nil || from < last.First {
		return nil
	}
	if id := p.idOf(&p.ledger, last); id != p.seriesID {
		p.seriesID, p.series = id, p.seriesOf(id)
	}
	k := p.keyBatchOf(p.series, keyoffsets.Range{From: p.Scale.Kafka(from), To: p.Scale.Kafka(last.End)}, records)
	if repeats > 0 { // A replay shows a duplicate once the ledger has forgotten it, and compaction may have kept only that.
		for _, r := range records {
			if p.ledger.IsDropped(r.Offset) {
				k.addAnyKey(r.Offset)
				repeats--
			}
		}
	}
	if repeats > 0 { // The ledger has forgotten some already, so the range is left to the backfill.
		return nil
	}
	return k
}

func (p *Partition) keyBatchOf(s keyoffsets.Series, covers keyoffsets.Range, records []port.Record) *keyBatch {
	k := &keyBatch{p: p, series: s, Batch: keyoffsets.Batch{Range: covers, Entries: make([]keyoffsets.Entry, 0, len(records))}}
	if len(records) > 0 && records[0].Timestamp >= minTimestamp {
		k.Oldest, k.Newest = records[0].Timestamp, max(records[0].Timestamp, records[len(records)-1].Timestamp)
	}
	return k
}

// add adds records that have the keys which clients know.
func (k *keyBatch) add(records []port.Record) {
	if k == nil {
		return
	}
	for i := range records {
		offset := k.p.Scale.Kafka(records[i].Offset)
		k.Entries = append(k.Entries, k.series.Entry(records[i].Key, offset))
		if key := afterSchemaID(records[i].Key); key != nil { // A coordinator may have taken the id from a header.
			k.Entries = append(k.Entries, k.series.Entry(key, offset))
		}
	}
}

// addRekeyed adds what Rekey has made of records. Everybody must fetch a record that is a gap, and one that could not
// be decoded now, because a later read may have its schema.
func (k *keyBatch) addRekeyed(to Rekeyed) {
	if k == nil {
		return
	}
	k.add(to.Records)
	for _, offset := range to.missedOffsets {
		k.addAnyKey(offset)
	}
	for _, o := range to.Omitted {
		if o.Fault.Reason == mapping.FaultUnreadableKey.Reason || o.Fault.Reason == mapping.FaultUnreadableValue.Reason {
			k.addAnyKey(o.Offset)
		}
	}
}

func (k *keyBatch) addAnyKey(offset port.Offset) {
	k.Entries = append(k.Entries, k.series.AnyKey(k.p.Scale.Kafka(offset)))
}

// finish gives the index the range, which must have all its entries.
func (k *keyBatch) finish() {
	if k != nil {
		k.p.keyIndex.Add(k.series, k.Batch)
	}
}

var errNotStarted = errors.New("the partition has not started")

// unansweredOffsets is how far a reader scans before it asks again if the index has not answered.
const unansweredOffsets = 1 << 16

// Candidates says how a reader of a key or prefix gets on from its position, after which no record has a lower offset
// than from. The answer ends at the cache or earlier.
func (b *Replica) Candidates(ctx context.Context, tp port.TopicPartition, key []byte, isPrefix bool, at port.Position, from port.Offset) port.Candidates {
	scanAll := port.Candidates{End: math.MaxInt64, AtEnd: port.Position{Epoch: math.MaxInt64}}
	p := b.StartedPartition(tp)
	if p == nil || b.cfg.NoKeyIndex {
		return scanAll
	}
	q := port.OffsetQuery{TP: tp, Key: key, IsPrefix: isPrefix}
	var span epochSpan
	isRead := false
	p.View(func(l *ledger.Ledger) {
		if !l.Started() {
			return
		}
		// The reader's offset stays behind its position while it gets batches without records.
		if next, isUnread := l.UnreadOffset(at); isUnread {
			from = max(from, next)
		} else if o, isKnown := l.Epochs().Resolve(at); isKnown && !o.Evicted {
			from = max(from, o.Next)
		}
		q.From = p.Scale.Kafka(from)
		span, isRead = p.spanAt(l, q.From)
		_, cached, _ := l.Resolve(p.Log.Bounds().Base)
		q.To = min(span.To, p.Scale.Kafka(cached.Next+port.Offset(p.Scale)-1))
	})
	found := port.KeyOffsets{To: max(q.To, q.From+1)}
	if isRead && q.From < q.To {
		q.Identity = p.identity(span.epochID)
		found = b.askKeyIndex(ctx, q)
	}

	c := port.Candidates{Coverage: found.Coverage, End: p.Scale.Edge(found.To)}
	p.View(func(l *ledger.Ledger) {
		if now, _ := p.spanAt(l, q.From); !l.Started() || now.epochID != span.epochID || found.Coverage == port.Sparse && now.To < found.To {
			c = scanAll // The reader will resolve its position again.
			return
		}
		c.List, c.AtEnd = p.candidatesAt(l, found.Offsets), l.BeforeAny(c.End)
	})
	return c
}

func (p *Partition) candidatesAt(l *ledger.Ledger, offsets []port.Offset) []port.Candidate {
	list := make([]port.Candidate, len(offsets))
	for i, offset := range offsets {
		before := l.BeforeAny(p.Scale.Edge(offset))
		after := port.Position{Epoch: before.Epoch, Seqno: before.Seqno + port.Seqno(p.Scale)}
		list[i] = port.Candidate{Offset: p.Scale.Edge(offset), Before: before, After: after}
	}
	return list
}

// keyOffsets asks this node's index, or on an edge that of its voter.
func (b *Replica) keyOffsets(ctx context.Context, q port.OffsetQuery) (port.KeyOffsets, error) {
	if b.keyIndex == nil {
		return b.cfg.Peers.KeyOffsets(ctx, q)
	}
	return b.LocalKeyOffsets(ctx, q)
}

// areSortedIn checks the offsets of an answer, which may be from another node.
func areSortedIn(offsets []port.Offset, from, to port.Offset) bool {
	return slices.IsSorted(offsets) && (len(offsets) == 0 || from <= offsets[0] && offsets[len(offsets)-1] < to)
}

// askKeyIndex is keyOffsets for a reader that scans if it gets no answer.
func (b *Replica) askKeyIndex(ctx context.Context, q port.OffsetQuery) port.KeyOffsets {
	ctx, cancel := context.WithTimeout(ctx, ResolveTimeout)
	defer cancel()
	found, err := b.keyOffsets(ctx, q)
	isWithin := q.From < found.To && found.To <= q.To && areSortedIn(found.Offsets, q.From, found.To)
	if err != nil && ctx.Err() != nil { // A reader that asked again would wait as long each time.
		return port.KeyOffsets{To: q.To}
	}
	if err != nil || !isWithin {
		return port.KeyOffsets{To: min(q.To, q.From+unansweredOffsets)}
	}
	return found
}

// LocalKeyOffsets answers from this node's index, and has the backfill cover what that lacks.
func (b *Replica) LocalKeyOffsets(ctx context.Context, q port.OffsetQuery) (found port.KeyOffsets, err error) {
	p := b.StartedPartition(q.TP)
	if b.keyIndex == nil || q.From < 0 {
		return port.KeyOffsets{To: q.To}, nil
	}
	// A voter that has just restarted is behind its edges, and will cover the range when it has caught up.
	later := port.KeyOffsets{To: q.To, IsBackfilling: b.keyIndex.IsWritable()}
	if p == nil {
		return later, nil
	}
	var span epochSpan
	isRead := false
	p.View(func(l *ledger.Ledger) { span, isRead = p.spanAt(l, q.From) })
	within := keyoffsets.Range{From: q.From, To: min(q.To, span.To)}
	lacksEnd := q.Newest > 0 && within.To < q.To
	if !isRead || within.From >= within.To || lacksEnd {
		return later, nil
	}
	if !bytes.Equal(q.Identity, p.identity(span.epochID)) {
		return port.KeyOffsets{To: q.To}, nil
	}
	series := p.seriesOf(span.epochID)
	if q.Newest > 0 {
		found, err = b.keyIndex.FindNewest(ctx, series, q.Key, within, min(q.Newest, port.MaxNewest))
	} else {
		found, err = b.keyIndex.Find(ctx, series, q.Key, q.IsPrefix, within)
	}
	if err == nil && found.Coverage == port.NotCovered {
		found.IsBackfilling = b.keyIndex.WouldKeep(series, cmp.Or(found.To, within.To))
		b.backfill.request(backfillJob{p: p, id: span.epochID, series: series, Range: within})
	}
	return found, err
}

// KeyIndexStatus describes this node's index.
func (b *Replica) KeyIndexStatus() (s port.KeyIndexStatus) {
	if b.keyIndex != nil {
		s = b.keyIndex.Status()
		s.Backfilled, s.Waiting = b.backfill.status()
	}
	return s
}

func (b *Replica) newKeyIndex() {
	if b.cfg.KeyIndexDir == "" || b.cfg.NoKeyIndex {
		return
	}
	b.backfill = newBackfill(b)
	b.keyIndex = keyoffsets.New(keyoffsets.Config{
		Dir: b.cfg.KeyIndexDir, MaxBytes: b.cfg.KeyIndexBytes, FileEntries: b.cfg.KeyIndexFileEntries, Log: b.log,
		Keys: b.keySettings, LogStart: b.logStart, FirstServed: b.firstServed, LiveEpochs: b.liveEpochs,
	})
}

// logStart implements keyoffsets.Config.LogStart.
func (b *Replica) logStart(ctx context.Context, tp port.TopicPartition) (port.Offset, error) {
	if listed := b.ListedTopics(); len(listed) > 0 && tp.Partition >= listed[tp.Topic].Partitions {
		return math.MaxInt64, nil // Kafka has no such partition any more, or this node no longer serves it.
	}
	return b.cfg.Offsets.Earliest(ctx, tp)
}

// firstServed implements keyoffsets.Config.FirstServed. Kafka may have years of records from before the cluster's first
// start, of which a larger index would find only those that MaxSince allows.
func (b *Replica) firstServed(ctx context.Context, tp port.TopicPartition) (port.Offset, error) {
	start, err := b.logStart(ctx, tp)
	if err != nil || start == math.MaxInt64 {
		return start, err
	}
	p, first, hasUnread := b.StartedPartition(tp), port.Offset(-1), false
	if p != nil {
		p.View(func(l *ledger.Ledger) {
			if l.Started() {
				oldest, _ := l.Epochs().Resolve(port.Position{})
				first, hasUnread = oldest.Next, l.HasUnread()
			}
		})
	}
	if first < 0 {
		return 0, errNotStarted
	}
	if start < first && hasUnread && b.cfg.MaxSince > 0 {
		_, allowed, err := b.sharedLookUp(ctx, p, b.unreadBound().oldest)
		return max(start, min(first, allowed.start)), err
	}
	return max(start, first), nil
}

// runKeyIndex keeps the index until ctx ends. An index that was turned off gives its space back.
func (b *Replica) runKeyIndex(ctx context.Context) {
	if b.keyIndex == nil {
		if err := os.RemoveAll(b.cfg.KeyIndexDir); err != nil {
			b.log.Warn().Err(err).Msg("cannot remove the key index, which is turned off")
		}
		return
	}
	var wg sync.WaitGroup
	wg.Go(func() { b.backfill.run(ctx) })
	b.keyIndex.Run(ctx)
	wg.Wait()
}
