package state

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge/internal/state/rowfile"
	"github.com/tidewire/tidewire/internal/mono"
)

// A diskStore owns the file with the newest records of a topic. It decides when the file is given up, and
// when it is written again. Nothing depends on it (invariant 8): if the file fails or does not fit, it
// is emptied, and lists get their records from Kafka for a while. Any goroutine may use it.
type diskStore struct {
	// Set once.
	dir      *rowfile.Dir // nil if the node has no disk: then there is never a file
	topic    string
	log      zerolog.Logger
	owner    storeOwner
	wake     chan struct{} // wakes the writer; one slot
	appended chan struct{} // wakes runCommits; one slot

	// These two are written with mu held, or by close. Readers and appliers must not wait for a write to
	// the disk, so they take no lock.
	file atomic.Pointer[rowfile.File]
	// outage is set while the copy keeps no rows. The file then has only the note, from which the next
	// start must still learn whether the settings have changed.
	outage atomic.Pointer[outage]

	// slowAt is when a reader last gave up waiting for the disk, by mono.Now, or 0. Written by readers.
	slowAt atomic.Int64

	mu               sync.Mutex // held while the file is written, but not by runCommits
	opened           bool
	openErr          error     // why the file found at the start cannot be used; renew clears it
	manifest         manifest  // the one that the file has
	needsSave        bool      // the indexes should be saved soon
	bytesAfterForced int64     // the fewest bytes that the rows have had since the last squeeze
	forcedAt         time.Time // of the last squeeze
	failedAt         time.Time // when a file was last given up
	warnedAt         time.Time // of the last warning that a user's records are left out
}

// An outage says why a copy keeps no rows.
type outage struct {
	reason string // for operators, with the remedy
	since  time.Time
	bytes  int64 // the size that the file would have needed; 0 after other errors
}

// storeRetryInterval is the least time for which a copy keeps no rows after its file has failed. It is long, because
// a new file costs a read of the whole topic from Kafka.
const storeRetryInterval = 10 * time.Minute

// A storeOwner has the indexes of a topic. It is called with the copy's lock held.
type storeOwner interface {
	// refreshManifest updates the fields of a note that may change between two saves.
	refreshManifest(*manifest)
	// planForcedCompaction returns a sweep of all rows that the topic's own index does not name now.
	planForcedCompaction(*rowfile.File) *rowfile.Compaction
}

// newDiskStore returns a copy that is not open yet.
func newDiskStore(dir *rowfile.Dir, topic string, log zerolog.Logger, owner storeOwner) *diskStore {
	return &diskStore{
		dir:      dir,
		topic:    topic,
		log:      log,
		owner:    owner,
		wake:     make(chan struct{}, 1),
		appended: make(chan struct{}, 1),
	}
}

// usableFile returns the file if it keeps rows, else nil.
func (d *diskStore) usableFile() *rowfile.File {
	if d.outage.Load() != nil {
		return nil
	}
	return d.file.Load()
}

func (d *diskStore) wakeWriter() { nudge(d.wake) }

// open opens the file, unless that was done.
func (d *diskStore) open() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.dir == nil || d.opened {
		return
	}
	d.opened = true
	d.manifest.CompactedAt = time.Now()
	existed := d.dir.Has(d.topic)
	f, err := d.dir.Open(d.topic)
	d.file.Store(f)
	if err == nil && f.Header().Manifest != nil {
		err = json.Unmarshal(f.Header().Manifest, &d.manifest)
	}
	switch {
	case err != nil && existed:
		d.openErr = err
	case err != nil:
		d.fail(err)
	}
}

// close closes the file, when nothing writes it any more.
func (d *diskStore) close() {
	if f := d.file.Swap(nil); f != nil {
		_ = f.Close() // if this fails, the next start only reads more from Kafka
	}
}

// read returns the file, which may be nil, and a copy of its note. It returns an error if there was a file
// that could not be opened, until that is replaced: a round may end before it acts on the error.
func (d *diskStore) read() (*rowfile.File, *manifest, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.file.Load(), new(d.manifest), d.openErr
}

// reset replaces the file by one without rows and indexes.
func (d *diskStore) reset() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.dir == nil {
		return
	}
	if err := d.recreate(); err != nil {
		d.fail(err)
	}
}

// recreate replaces the file by one that has only the note, with the settings and doubts. The caller holds mu.
func (d *diskStore) recreate() error {
	d.openErr = nil
	if f := d.file.Swap(nil); f != nil {
		if err := f.Remove(); err != nil {
			return err
		}
	}
	d.needsSave = true
	d.manifest.HasOffsetGaps = false
	d.manifest.SyncedAt = time.Time{}
	d.manifest.CompactedAt = time.Now()
	f, err := d.dir.Open(d.topic)
	if err != nil {
		return err
	}
	d.file.Store(f)
	return errors.Join(f.Append(nil, d.encodeManifest(&d.manifest)), f.Commit())
}

// fail gives up the file, and begins an outage unless a new file is likely to work. The caller holds mu.
func (d *diskStore) fail(err error) {
	out := &outage{reason: err.Error() + ": check the disk of TIDEWIRE_DATA_DIR", since: time.Now()}
	var full *rowfile.FullError
	if errors.As(err, &full) {
		out.reason = err.Error() + ": give TIDEWIRE_DATA_DIR a larger disk, or raise TIDEWIRE_STATE_DISK_BYTES"
		out.bytes = full.Bytes
	}
	damagedOnce := errors.Is(err, rowfile.ErrDamaged) && time.Since(d.failedAt) > storeRetryInterval
	writeAgain := damagedOnce || errors.Is(err, rowfile.ErrUsersFillDisk)
	d.failedAt = time.Now()
	d.outage.Store(out)
	if d.recreate() == nil && writeAgain {
		d.log.Warn().Err(err).Msg("cannot use the saved state of the topic: reading it from Kafka again")
		d.outage.Store(nil)
		return
	}
	d.log.Error().Str("reason", out.reason).Msg("cannot keep the topic's state on disk: lists are read from Kafka, which is slow")
}

// check gives up a file that has failed or must make room, or ends an outage if a file may work now.
func (d *diskStore) check(ctx context.Context) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if out := d.outage.Load(); out != nil {
		d.tryEndOutage(out)
		return
	}
	f := d.file.Load()
	if f == nil {
		return
	}
	if err := d.withSpace(ctx, f, 0, f.Check); err != nil && err != errStopped {
		d.fail(err)
	} else if time.Since(d.warnedAt) > storeRetryInterval && f.SkippedOverQuota() {
		d.warnedAt = time.Now()
		// Some user's rows have filled a share. Many may be replaced ones, so this forces a save and its sweep.
		d.needsSave = true
		d.log.Warn().Msg("a user has published more than a share of the disk for states: that user's records are read from Kafka. Raise TIDEWIRE_STATE_DISK_BYTES")
	}
}

// tryEndOutage ends an outage if it has lasted for storeRetryInterval, and the disk has room for the file. The caller holds mu.
func (d *diskStore) tryEndOutage(out *outage) {
	if time.Since(out.since) < storeRetryInterval {
		return
	}
	// Each try needs an eighth more room than the last one had, so Kafka is not read in vain for ever.
	if used, limit := d.dir.Usage(); limit-used < out.bytes+out.bytes/8 {
		return
	}
	if err := d.recreate(); err != nil {
		d.fail(err)
		return
	}
	d.outage.Store(nil)
	d.log.Info().Msg("writing the topic's state to disk again")
}

// encodeManifest brings a note up to date, and returns it as the JSON that the file stores. The caller holds mu.
func (d *diskStore) encodeManifest(m *manifest) []byte {
	m.Indexes = maps.Clone(m.Indexes) // the caller of read may still use the old map
	d.owner.refreshManifest(m)
	text, _ := json.Marshal(m) // cannot fail
	return text
}

// The values of write's first argument.
const (
	evenInOutage = true
	notInOutage  = false
)

// write calls f with the file and mu held, and gives the file up if f fails. It reports whether f was
// called and has succeeded.
func (d *diskStore) write(inOutage bool, f func(*rowfile.File) error) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	file := d.file.Load()
	if file == nil || !inOutage && d.usableFile() == nil {
		return false
	}
	err := f(file)
	if err != nil && err != errStopped && d.usableFile() != nil {
		d.fail(err)
	}
	nudge(d.appended)
	return err == nil
}

// commitInterval is the least time between commits. After a crash, the rows since the last commit are read again.
const commitInterval = time.Second

// runCommits commits what is appended, until ctx ends. It has a goroutine of its own, because the
// writer would fall behind if it waited for syncs.
func (d *diskStore) runCommits(ctx context.Context) {
	for {
		select {
		case <-d.appended:
		case <-ctx.Done():
			return
		}
		if f := d.file.Load(); f != nil && f.Commit() != nil && d.usableFile() == f {
			d.wakeWriter() // the file keeps its error, and check gives it up
		}
		_ = mono.Sleep(ctx, commitInterval)
	}
}

// append adds runs to the file. holes means that compaction may have removed records from them since
// the ledger read them.
func (d *diskStore) append(ctx context.Context, batches []rowfile.Batch, hasGaps bool) {
	d.write(notInOutage, func(f *rowfile.File) error {
		if hasGaps {
			d.manifest.HasOffsetGaps = true
		}
		if d.manifest.SyncedAt.IsZero() { // a new file is as old as its first rows
			d.manifest.SyncedAt = time.Now()
		}
		return d.withSpace(ctx, f, rowfile.MaxBytesOf(batches), func() error { return f.Append(batches, d.encodeManifest(&d.manifest)) })
	})
}

// stepCompaction takes a step of a sweep, and reports whether there may be more. A sweep ends if its file was replaced.
func (d *diskStore) stepCompaction(compaction *rowfile.Compaction) (more bool) {
	d.write(notInOutage, func(f *rowfile.File) (err error) {
		if f == compaction.File {
			more, err = compaction.Step()
		}
		return err
	})
	return more
}

// saveStatus reports whether the indexes should be saved soon, and returns the time up to which replaced rows have
// been swept out.
func (d *diskStore) saveStatus() (indexes bool, compactedAt time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.needsSave && d.usableFile() != nil, d.manifest.CompactedAt
}

// save saves indexes with their note, and reports whether it has. It first calls isValid, with mu held,
// and saves nothing if that returns false.
func (d *diskStore) save(ctx context.Context, indexes map[string]rowfile.Chunks, m manifest, isValid func() bool) bool {
	valid := false
	written := d.write(evenInOutage, func(f *rowfile.File) error {
		valid = isValid()
		if !valid {
			return nil
		}
		m.SyncedAtSave = m.SyncedAt
		m.CompactedAt = d.manifest.CompactedAt
		return d.withSpace(ctx, f, 0, func() error {
			if err := f.Save(indexes, d.encodeManifest(&m)); err != nil {
				return err // the file may stay with its old indexes, so the old note must stay too
			}
			d.manifest = m
			d.needsSave = false
			return nil
		})
	})
	return valid && written
}

// updateManifest changes and refreshes the note, and writes it if it then differs from the file's.
func (d *diskStore) updateManifest(change func(*manifest)) {
	d.write(evenInOutage, func(f *rowfile.File) error {
		change(&d.manifest)
		if text := d.encodeManifest(&d.manifest); !bytes.Equal(text, f.Header().Manifest) {
			return f.Append(nil, text)
		}
		return nil
	})
}
