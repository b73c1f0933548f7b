package past

import (
	"context"
	"errors"
	"fmt"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

// Kafka lacks the tombstones that a mapping with state derives for the rows that leave its subjects. This file inserts
// them into what a LogReader reads, and tells a client if the node no longer knows them.

var (
	// ErrTombstoneGap is the error of Read if tombstones after the reader's position may be missing. The caller must
	// report a gap, and can then call Read again.
	ErrTombstoneGap = errors.New("the node does not know all tombstones after the position")
	// errNeedsTombstones pauses a reader whose batch goes beyond the tombstones that it has.
	errNeedsTombstones = fmt.Errorf("the reader needs its next tombstones: %w", ErrPaused)
)

func tombstoneQuery(subject *protocol.Subject, partition int32, after bridge.Position) port.TombstoneQuery {
	return port.TombstoneQuery{
		TP:  bridge.TopicPartition{Topic: subject.Topic, Partition: partition},
		Key: subject.Key, Prefix: subject.IsPattern(), After: after,
	}
}

// derivesTombstones reports whether a reader of a subject needs tombstones that Kafka lacks.
func derivesTombstones(subject *protocol.Subject, view bridge.TopicView) bool {
	return view.DerivesTombstones && subject.Kind != protocol.NullSubject
}

func tombstoneWarning(view bridge.TopicView) string {
	if !view.State {
		return "Deletions and moves of rows do not arrive, because the node has no state of this mapping: have the operator read tidectl status."
	}
	return "Deletions and moves of rows may be missing, because the node does not know all since then: for the current rows, use state."
}

// checkTombstones sets TombstoneGapTo in the starts of a subscription without state. If any tombstones may be missing,
// the client gets a warning, and one that resumes also a gap. Any other has no rows that could be outdated.
func (svc *Service) checkTombstones(ctx context.Context, op *protocol.Op, view bridge.TopicView, o *Opening) *protocol.Error {
	if op.State || !derivesTombstones(&op.Subject, view) {
		return nil
	}
	if !view.State {
		op.Warnings.Add(tombstoneWarning(view))
	}
	var held map[int32]bridge.Position
	if op.Resumed {
		held = heldBy(op)
	}
	for i := range o.Starts {
		st := &o.Starts[i]
		if st.From != FromIndex && st.From != FromReplay {
			continue
		}
		q := tombstoneQuery(&op.Subject, st.Partition, st.Pos)
		q.Held = held
		var err error
		st.TombstoneGapTo, err = svc.Backend.MissingTombstones(ctx, q)
		if err != nil {
			return protocol.Unavailable("cannot look up the deletions of the mapping's rows now, because its state is loading; try again", err)
		}
		if st.TombstoneGapTo == (bridge.Position{}) {
			continue
		}
		op.Warnings.Add(tombstoneWarning(view))
		if op.Resumed {
			o.addGap(bridge.ReasonEvicted)
		}
	}
	return nil
}

// checkTombstones is Service.checkTombstones for one partition of a history.
func (c *historyCollector) checkTombstones(ctx context.Context, part int, start *timeStart) (err error) {
	if !derivesTombstones(&c.op.Subject, c.view) {
		return nil
	}
	start.tombstoneGapTo, err = c.svc.Backend.MissingTombstones(ctx, tombstoneQuery(&c.op.Subject, start.partition, start.After))
	if err != nil || start.tombstoneGapTo == (bridge.Position{}) {
		return err
	}
	if c.op.Resumed {
		c.noteGap(part, cache.Gap{At: start.After, Reason: bridge.ReasonEvicted})
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.op.Warnings.Add(tombstoneWarning(c.view))
	return nil
}

// InsertTombstones makes the reader emit derived tombstones too, if its topic has any. The client already knows that
// those up to gapTo may be missing. Call it before Seek.
func (r *LogReader) InsertTombstones(gapTo bridge.Position) {
	view, _ := r.reads.svc.Backend.Topic(r.tp.Topic)
	if derivesTombstones(r.subject, view) {
		r.tombstones = &tombstoneInserter{gapTo: gapTo}
	}
}

// A tombstoneInserter has the next tombstones of a LogReader. It changes hands with its reader.
type tombstoneInserter struct {
	pending []bridge.ReplayedRecord // pending has all known tombstones after the reader's position and up to head.
	head    bridge.Position         // head is zero until the first query.
	gapTo   bridge.Position
}

// readWithTombstones is Read for a reader with a tombstoneInserter.
func (r *LogReader) readWithTombstones(ctx context.Context, emit func(bridge.Replayed) (bridge.Position, error)) error {
	t := r.tombstones
	for needsMore := t.head == (bridge.Position{}); ; needsMore = true {
		if needsMore {
			if err := r.queryTombstones(ctx); err != nil {
				return err
			}
		}
		err := r.read(ctx, func(batch bridge.Replayed) (bridge.Position, error) { return t.emit(batch, r.at, emit) })
		if !errors.Is(err, errNeedsTombstones) {
			return err
		}
	}
}

// queryTombstones gets the tombstones after the reader's position. It may wait, so a pass must not call it.
func (r *LogReader) queryTombstones(ctx context.Context) error {
	t := r.tombstones
	found, err := r.reads.svc.Backend.Tombstones(ctx, tombstoneQuery(r.subject, r.tp.Partition, r.at))
	if err != nil {
		return err
	}
	if t.head != (bridge.Position{}) && !found.Head.After(t.head) { // Another query at once would get no further either.
		return ErrNotYet
	}
	t.pending, t.head = found.Records, found.Head
	if found.MissingTo.After(t.gapTo) {
		t.gapTo = found.MissingTo
		return ErrTombstoneGap
	}
	return nil
}

// emit passes a batch on with its tombstones, as far as these are known.
func (t *tombstoneInserter) emit(batch bridge.Replayed, at bridge.Position, emit func(bridge.Replayed) (bridge.Position, error)) (bridge.Position, error) {
	isCut := batch.At.After(t.head)
	if isCut && !t.head.After(at) {
		return at, errNeedsTombstones
	}
	if isCut {
		batch.Records, batch.At = batch.Records[:firstAfter(batch.Records, t.head)], t.head
	}
	t.pending = t.pending[firstAfter(t.pending, at):]
	for _, part := range withTombstones(batch, t.pending[:firstAfter(t.pending, batch.At)]) {
		reached, err := emit(part)
		if err != nil {
			return reached, err
		}
	}
	if isCut {
		return t.head, errNeedsTombstones
	}
	return batch.At, nil
}

// withTombstones returns what a reader gets in place of a batch.
func withTombstones(batch bridge.Replayed, tombstones []bridge.ReplayedRecord) []bridge.Replayed {
	switch {
	case len(tombstones) == 0:
		return []bridge.Replayed{batch}
	case batch.Gap == "":
		batch.Records = mergeByPosition(batch.Records, tombstones)
		return []bridge.Replayed{batch}
	}
	// A gap must precede each record that follows a missed one, and the missed ones may be anywhere in the batch.
	first, last := tombstones[0].Pos, tombstones[len(tombstones)-1].Pos
	first.Seqno--
	return []bridge.Replayed{{At: first, Gap: batch.Gap}, {Records: tombstones, At: last}, batch}
}

// mergeByPosition returns both lists in order. A tombstone that Kafka has too, because the mapping uses only keys and
// headers, is taken from there with its headers.
func mergeByPosition(records, tombstones []bridge.ReplayedRecord) []bridge.ReplayedRecord {
	all := make([]bridge.ReplayedRecord, 0, len(records)+len(tombstones))
	for _, t := range tombstones {
		n := firstAfter(records, t.Pos)
		all = append(all, records[:n]...)
		if n == 0 || records[n-1].Pos != t.Pos {
			all = append(all, t)
		}
		records = records[n:]
	}
	return append(all, records...)
}
