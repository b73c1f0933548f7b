package replica

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/state/rowfile"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/bufpool"
)

// This file is what a voter gives to the edge nodes that follow it.

// Index implements port.StateService. The first chunk that is not empty is a note. While the index is
// being built, an empty one shows every few seconds that the voter is at work.
func (b *Replica) Index(ctx context.Context, topic string, settings uint64, emit func([]byte) error) error {
	for {
		p := b.StartedPartition(port.TopicPartition{Topic: topic})
		source := b.InKafka(port.TopicPartition{Topic: topic}).Topic
		if p == nil || b.cfg.settingsOf(source, b.Mapping(topic)) != settings {
			return fmt.Errorf("%w: it has other settings for %s", port.ErrNoCopy, topic)
		}
		soon, cancel := context.WithTimeout(ctx, ResolveTimeout)
		r, x, err := b.states.await(soon, p, true)
		if errors.As(err, new(*port.UnavailableError)) {
			<-soon.Done()
		}
		cancel()
		if none := new(*port.NoStateError); errors.As(err, none) {
			return fmt.Errorf("%w: %w", port.ErrNoCopy, err)
		}
		if err == nil {
			n := r.note()
			n.Age = time.Since(n.Followed)
			keys := x.saved(n)
			text, _ := json.Marshal(n) // cannot fail
			if err := emit(text); err != nil {
				return err
			}
			return keys.Encode(emit)
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		if t := b.states.tableOf(topic); t != nil && t.hasKafka() { // else the other node may do better alone
			if err := emit(nil); err != nil {
				return err
			}
		}
	}
}

// hasKafka reports whether Kafka answers, if the table needs it yet.
func (t *table) hasKafka() bool {
	r := t.round.Load()
	if r == nil {
		return true
	}
	_, err := r.look(ResolveTimeout)
	return err == nil
}

// maxRowsBytes limits an answer of Rows, plus one record.
const maxRowsBytes = 4 << 20

// Rows implements port.StateService.
func (b *Replica) Rows(ctx context.Context, topic string, wants []port.RowsWanted, bytes int) ([]port.RowsFound, error) {
	var r *round
	if t := b.states.tableOf(topic); t != nil && t.topic == topic && t.copy.Rows() != nil {
		r = t.serving()
	}
	if r == nil {
		return nil, port.ErrNoCopy
	}
	for _, want := range wants {
		if want.Partition < 0 || int(want.Partition) >= len(r.parts) {
			return nil, port.ErrNoCopy
		}
		// An edge node may apply an entry before its voter does.
		same := false
		if err := r.parts[want.Partition].Wait(ctx, func(l *ledger.Ledger) bool {
			if l.Started() {
				_, same = l.StateNext(want.Head)
			}
			return !l.Started() || !want.Head.After(l.Head())
		}); err != nil {
			return nil, err
		} else if !same {
			return nil, errLogChanged
		}
	}
	if found := r.rows(wants, min(bytes, maxRowsBytes)); r.ctx.Err() == nil {
		return found, nil
	}
	return nil, errLogChanged
}

// rows returns what this node has of the records at some offsets, until left is used up.
func (r *round) rows(wants []port.RowsWanted, left int) []port.RowsFound {
	all := make([]port.RowsFound, len(wants))
	take := func(i int, rec *port.Record) bool {
		found := &all[i]
		if found.Looked++; rec != nil {
			size := rowfile.RecordBytes(rec)
			if size > cap(found.Rows)-len(found.Rows) { // the others are likely to be as large
				found.Rows = bufpool.Grow(found.Rows, max(size, min(left, size*(len(wants[i].Offsets)-found.Looked+1))))
			}
			found.Rows, left = rowfile.AppendRow(found.Rows, rec), left-size
		}
		return left > 0
	}
	// The recent records first: they are dropped after the file has got them.
	older, recent := slices.Clone(wants), make([][]*port.Record, len(wants))
	for i, want := range wants {
		p := r.parts[want.Partition]
		p.View(func(*ledger.Ledger) { recent[i] = p.recent.Find(want.Offsets) })
		older[i].Offsets = want.Offsets[:len(want.Offsets)-len(recent[i])]
	}
	failed := !r.copy.Get(older, take)
	for i := range all {
		if failed {
			all[i].Looked = len(older[i].Offsets)
		}
		for k := 0; k < len(recent[i]) && all[i].Looked == len(older[i].Offsets)+k && left > 0; k++ {
			take(i, recent[i][k])
		}
	}
	return all
}
