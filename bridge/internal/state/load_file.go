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
	"github.com/tidewire/tidewire/internal/limiter"
)

// loadFile restores the indexes from a voter's disk store: it loads the saved indexes, and then replays the rows that
// were appended after them. After an error the caller must discard both the indexes and the file.
func (g *generation) loadFile() error {
	f, m, err := g.store.fileAndManifest()
	if f == nil || err != nil {
		return err
	}
	if time.Until(m.SyncedAt) > minDeleteRetention { // The clock was set back, so the file may be of any age.
		m.SyncedAt = time.Unix(0, 0)
		if !m.SyncedAtSave.IsZero() {
			m.SyncedAtSave = m.SyncedAt
		}
	}
	if m.Indexes != nil && (m.SchemaKeys != g.decoder.KeysWithSchema || m.RecordFormat != g.decoder.Name+revisionSuffix(m.Revision)) {
		return errors.New("its keys were decoded in another way")
	}
	if g.isPermissionTable && m.lacksUnreadableTracking() {
		return errors.New("permissions now depend on it, and an earlier release did not track which records it could not read")
	}
	if m.mayLackOldFormats(g.topic) {
		return errors.New("an earlier release has skipped records, which may be readable now")
	}
	if err := g.checkDecoderRevision(f, m); err != nil {
		return err
	}
	if err := g.checkRevision(f, m); err != nil {
		return err
	}
	g.loadResyncPoints(m) // The saved resync points apply even if the rest of the file cannot be used.
	if !g.fileMatchesLogs(f) {
		if g.ctx.Err() == nil {
			g.log.Info().Msg("the topic's log is not the one that was saved: reading it from Kafka again")
			g.store.reset()
		}
		return g.ctx.Err()
	}
	for _, x := range g.indexes {
		if err := g.loadIndex(x, f, m); err != nil {
			return err
		}
	}
	if m.HasOffsetGaps && g.exceedsDeleteRetention() {
		return errors.New("it was not written for longer than delete.retention.ms")
	}
	return g.runBuilders(func(ctx context.Context, p *partition) error { return g.scanFile(ctx, p, f, m) })
}

// loadResyncPoints restores the saved resync point of each empty index. If the index's settings have changed since it
// was saved, it opens the resync point instead.
func (g *generation) loadResyncPoints(m *manifest) {
	lackedExtensions := g.lackedExtensions(m)
	for _, x := range g.indexes {
		if !x.isEmpty() {
			continue
		}
		saved, wasSaved := m.Indexes[x.name]
		if lackedExtensions || m.Indexes != nil && saved.SettingsHash != x.settingsHashIn(m) {
			g.log.Info().Str("subjects", x.name).Msg("the settings have changed: clients that resume get the whole state")
			x.openResyncPoint()
			if wasSaved { // A new mapping has had no readers.
				x.openResyncPointForSettings()
			}
		} else {
			x.mergeResyncPoint(saved.Resync)
		}
	}
}

// fileMatchesLogs reports whether the rows of a file came from the partitions' current logs, and not from logs that
// were since truncated or recreated.
func (g *generation) fileMatchesLogs(f *rowfile.File) bool {
	for i, part := range f.Header().Partitions {
		if i < 0 || int(i) >= len(g.partitions) || !g.matchesLog(g.partitions[i], part.Checkpoint) {
			return false
		}
	}
	return true
}

// loadIndex restores an empty index from the file. It loads the saved keys only if they are still usable.
func (g *generation) loadIndex(x *index, f *rowfile.File, m *manifest) error {
	if !x.isEmpty() {
		return nil
	}
	var keys *keyindex.Index
	if f.Header().Chunks[x.name] > 0 && g.canRestore(x, m) && !g.mayLackSubjects(x, m) {
		var err error
		// There is no size limit here, because an error would discard the whole file, while reclaimMemory may still
		// make room by evicting tombstones or disabling another index.
		keys, err = x.decode(f.Index(x.name), math.MaxInt64)
		if err != nil {
			return fmt.Errorf("the index of %s: %w", x.name, err)
		}
	}
	if err := g.ctx.Err(); err != nil {
		return err
	}
	if keys != nil {
		x.wasFullyBuilt.Store(true)
	}
	if keys != nil && x.lacksKinds(keys) {
		g.log.Info().Str("subjects", x.name).Msg("an earlier release has saved the index without what rules need: building it again")
		keys = nil
	}
	g.restore(x, m, keys)
	g.startedEmpty[x] = keys == nil
	return nil
}

// scanFile replays those rows of a partition from the file that the indexes do not have yet.
func (g *generation) scanFile(ctx context.Context, p *partition, f *rowfile.File, m *manifest) error {
	part := f.Header().Partitions[p.TP.Partition]
	from := g.nextOffset(p)
	if from >= part.Next {
		return nil
	}
	if from < part.CompleteFrom && !m.SyncedAtSave.IsZero() {
		// The file has skipped or removed some of these rows to save space, so the build must fetch them from Kafka.
		// The indexes are then only as up to date as at their last save.
		g.syncedAt.Store(&m.SyncedAtSave)
		return nil
	}

	permit := limiter.Permit{Of: g.svc.scanPermits}
	defer permit.Release()
	if err := permit.Acquire(ctx); err != nil {
		return err
	}
	add := func(records []port.Record, next port.Offset) {
		g.addHistorical(ctx, p, &rowfile.Batch{Partition: p.TP.Partition, To: part.Checkpoint, Records: records}, next)
	}
	// Disk compaction leaves offset gaps among old rows, just as Kafka's log compaction does. They count also if the
	// scan fails, because the indexes keep what it has added.
	missingRows := part.Next - from
	defer func() {
		if missingRows > 0 && (from == 0 || m.HasOffsetGaps) {
			g.offsetGaps.Store(p.TP.Partition, true)
		}
	}()
	err := f.Scan(p.TP.Partition, from, func(records []port.Record) error {
		missingRows -= port.Offset(len(records))
		if len(records) > 0 {
			add(records, records[len(records)-1].Offset+1)
		}
		return permit.Acquire(ctx)
	})
	if err != nil {
		return err
	}
	add(nil, part.Next) // This advances the indexes past any last offsets that have no row.
	return nil
}
