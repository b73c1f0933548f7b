package state

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/state/keyindex"
	"github.com/tidewire/tidewire/bridge/internal/state/rowfile"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/fairsem"
)

// loadFile gives the indexes what a voter's file has: the saved indexes, then the rows that were
// appended after them. After an error neither the indexes nor the file can be used.
func (r *round) loadFile() error {
	f, n, err := r.copy.read()
	if f == nil || err != nil {
		return err
	}
	if time.Until(n.Followed) > minKeeps { // the clock was set back, so the file may be of any age
		n.Followed = time.Unix(0, 0)
		if !n.Saved.IsZero() {
			n.Saved = n.Followed
		}
	}
	if n.Indexes != nil && (n.SchemaKeys != r.decoding.KeysWithSchema || n.Records != r.decoding.Name) {
		return errors.New("its keys were decoded in another way")
	}
	if r.decides && n.lacksUnread() {
		return errors.New("permissions now depend on it, and an earlier release has not noted which records it could not read")
	}
	if err := r.checkRevision(f, n); err != nil {
		return err
	}
	r.loadDoubts(n) // the saved doubts apply even if the rest of the file cannot be used
	if !r.isOfSameLogs(f) {
		if r.ctx.Err() == nil {
			r.log.Info().Msg("the topic's log is not the one that was saved: reading it from Kafka again")
			r.copy.empty()
		}
		return r.ctx.Err()
	}
	for _, x := range r.indexes {
		if err := r.loadIndex(x, f, n); err != nil {
			return err
		}
	}
	if n.Holes && r.isStale() {
		return errors.New("it was not written for longer than delete.retention.ms")
	}
	return r.runBuilders(func(ctx context.Context, p *partition) error { return r.scanFile(ctx, p, f, n) })
}

// loadDoubts gives each empty index its saved doubt, or a new one if its settings have changed since.
func (r *round) loadDoubts(n *note) {
	for _, x := range r.indexes {
		if !x.isEmpty() {
			continue
		}
		saved := n.Indexes[x.name]
		if n.Indexes != nil && saved.Settings != x.settingsIf(n.Revised) {
			r.log.Info().Str("subjects", x.name).Msg("the settings have changed: clients that resume get the whole state")
			x.raiseDoubt()
		} else {
			x.mergeDoubt(saved.Doubt)
		}
	}
}

// isOfSameLogs reports whether the rows of a file came from the logs that the partitions have now.
func (r *round) isOfSameLogs(f *rowfile.File) bool {
	for i, part := range f.Head().Parts {
		if i < 0 || int(i) >= len(r.parts) || !r.sameLog(r.parts[i], part.Place) {
			return false
		}
	}
	return true
}

// loadIndex gives an empty index its saved keys, if the file has any that can be used.
func (r *round) loadIndex(x *index, f *rowfile.File, n *note) error {
	if !x.isEmpty() {
		return nil
	}
	var keys *keyindex.Index
	if f.Head().Chunks[x.name] > 0 && r.canRestore(x, n) {
		var err error
		// No limit: an error would cost the file, and makeRoom may yet remove marks or refuse another index.
		keys, err = x.decode(f.Index(x.name), math.MaxInt64)
		if err != nil {
			return fmt.Errorf("the index of %s: %w", x.name, err)
		}
	}
	if err := r.ctx.Err(); err != nil {
		return err
	}
	if keys != nil {
		x.established.Store(true)
	}
	r.restore(x, n, keys)
	r.fresh[x] = keys == nil
	return nil
}

// scanFile gives the indexes the rows of a partition that the file has and they lack.
func (r *round) scanFile(ctx context.Context, p *partition, f *rowfile.File, n *note) error {
	part := f.Head().Parts[p.TP.Partition]
	from := r.next(p)
	if from >= part.Next {
		return nil
	}
	if from < part.Whole && !n.Saved.IsZero() {
		// The file has left out some of these rows to save space, so the build must get them from Kafka.
		// The indexes are then only as new as their last save.
		r.followed.Store(&n.Saved)
		return nil
	}
	if from == 0 || n.Holes { // sweeps leave holes in the old rows, as compaction does
		r.holes.Store(p.TP.Partition, true)
	}

	turn := fairsem.Slot{Of: r.svc.scans}
	defer turn.End()
	if err := turn.Next(ctx); err != nil {
		return err
	}
	add := func(records []port.Record, next port.Offset) {
		r.addOld(ctx, p, &rowfile.Run{Partition: p.TP.Partition, To: part.Place, Records: records}, next)
	}
	err := f.Scan(p.TP.Partition, from, func(records []port.Record) error {
		if len(records) > 0 {
			add(records, records[len(records)-1].Offset+1)
		}
		return turn.Next(ctx)
	})
	if err != nil {
		return err
	}
	add(nil, part.Next) // the last offsets may have no row
	return nil
}
