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

// A diskStore keeps the newest records of a topic on a voter's disk. It owns a rowfile.File, and decides when that file
// is discarded and when it is rebuilt. The store is only a cache (invariant 8): if the file fails or does not fit, it
// is emptied, and readers get their records from Kafka for a while. Any goroutine may use it.
type diskStore struct {
	// These fields are set once.
	dir   *rowfile.Dir // dir is nil if the node has no disk. There is then never a file.
	topic string
	log   zerolog.Logger
	owner storeOwner
	// syncLog returns when the Raft logs on disk have all applied entries. It is called before positions are written,
	// because a file that is ahead of the logs after a loss of power cannot be used.
	syncLog  func()
	wake     chan struct{} // wake wakes the writer. It has a buffer of one.
	appended chan struct{} // appended wakes runCommits. It has a buffer of one.

	// file and outage are written with mu held, or by close. They are atomic because readers and appliers must not wait
	// for mu, which is held during disk writes.
	file atomic.Pointer[rowfile.File]
	// outage is set while the store keeps no rows. The file then has only the manifest, from which the next start must
	// still learn whether the settings have changed.
	outage atomic.Pointer[storeOutage]

	// slowAt is the mono.Now time at which a reader last gave up waiting for the disk, or 0. Readers write it.
	slowAt atomic.Int64

	mu               sync.Mutex // mu guards the fields below. It is held while the file is written, except by runCommits.
	opened           bool
	openErr          error     // openErr says why the file that was found at the start cannot be used. recreate clears it.
	manifest         manifest  // manifest is the one that the file has.
	needsSave        bool      // needsSave asks the writer to save the indexes soon.
	bytesAfterForced int64     // bytesAfterForced is the smallest size of the rows since the last forced compaction.
	forcedAt         time.Time // forcedAt is the time of the last forced compaction.
	failedAt         time.Time // failedAt is when a file was last discarded.
	warnedAt         time.Time // warnedAt is when the last warning about a user's quota was logged.
}

// A storeOutage is a period in which a disk store keeps no rows, because its file has failed or did not fit.
type storeOutage struct {
	reason string // reason is the message for operators, including the remedy.
	since  time.Time
	bytes  int64 // bytes is the size that the file would have needed, or 0 if space was not the problem.
}

// storeRetryInterval is the minimum length of an outage. It is long because rebuilding the file means reading the whole
// topic from Kafka.
const storeRetryInterval = 10 * time.Minute

// A storeOwner gives a disk store the information that only the topic's indexes have. The store calls it with its lock
// held.
type storeOwner interface {
	// refreshManifest updates those fields of a manifest that may change between two saves of the indexes.
	refreshManifest(*manifest)
	// planForcedCompaction returns a compaction that removes all rows to which the topic's index no longer points.
	planForcedCompaction(*rowfile.File) *rowfile.Compaction
}

// newDiskStore returns a store that is not open yet.
func newDiskStore(dir *rowfile.Dir, topic string, log zerolog.Logger, owner storeOwner) *diskStore {
	return &diskStore{
		dir:      dir,
		topic:    topic,
		log:      log,
		owner:    owner,
		syncLog:  func() {},
		wake:     make(chan struct{}, 1),
		appended: make(chan struct{}, 1),
	}
}

// usableFile returns the file, or nil if there is none or the store is in an outage.
func (d *diskStore) usableFile() *rowfile.File {
	if d.outage.Load() != nil {
		return nil
	}
	return d.file.Load()
}

func (d *diskStore) wakeWriter() { trySend(d.wake) }

func (d *diskStore) discardWakeup() {
	select {
	case <-d.wake:
	default:
	}
}

// open opens the file and reads its manifest. Later calls do nothing.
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
		d.discardAfterError(err)
	}
}

// close closes the file. The caller must have stopped all writers.
func (d *diskStore) close() {
	if f := d.file.Swap(nil); f != nil {
		_ = f.Close() // If this fails, the next start only has to read more from Kafka.
	}
}

// fileAndManifest returns the file, which may be nil, and a copy of its manifest. If an existing file could not be
// opened, read keeps returning that error until the file is replaced, because a generation may end before it has acted
// on the error.
func (d *diskStore) fileAndManifest() (*rowfile.File, *manifest, error) {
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
		d.discardAfterError(err)
	}
}

// recreate replaces the file by one that has only the manifest, which preserves the settings hashes and resync points.
// The caller holds mu.
func (d *diskStore) recreate() error {
	d.openErr = nil
	if f := d.file.Swap(nil); f != nil {
		if err := f.Remove(); err != nil {
			return err
		}
	}
	d.needsSave = true
	d.manifest.HasOffsetGaps = false
	d.manifest.Skipped = nil
	d.manifest.SyncedAt = time.Time{}
	d.manifest.CompactedAt = time.Now()
	f, err := d.dir.Open(d.topic)
	if err != nil {
		return err
	}
	d.file.Store(f)
	return errors.Join(f.Append(nil, d.encodeManifest(&d.manifest)), f.Commit())
}

// discardAfterError discards the file after an error. It starts an outage unless a new file is likely to work, which is
// the case after a one-off corruption, or if users' publishes had filled the disk. The caller holds mu.
func (d *diskStore) discardAfterError(err error) {
	out := &storeOutage{reason: err.Error() + ": check the disk of TIDEWIRE_DATA_DIR", since: time.Now()}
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

// checkHealth is the writer's periodic health check. It discards the file if that has failed or must free disk space,
// and ends an outage if a new file may work now.
func (d *diskStore) checkHealth(ctx context.Context) {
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
	if err := d.withSpace(ctx, f, 0, f.Check); err != nil && !errors.Is(err, errStopped) {
		d.discardAfterError(err)
	} else if time.Since(d.warnedAt) > storeRetryInterval && f.SkippedOverQuota() {
		d.warnedAt = time.Now()
		// A user is over quota, but many of that user's rows may be obsolete. A save is followed by a compaction, which
		// frees them.
		d.needsSave = true
		d.log.Warn().Msg("a user has published more than a share of the disk for states: that user's records are read from Kafka. Raise TIDEWIRE_STATE_DISK_BYTES")
	}
}

// tryEndOutage ends an outage if it has lasted for storeRetryInterval and the disk has room for the file. The caller
// holds mu.
func (d *diskStore) tryEndOutage(out *storeOutage) {
	if time.Since(out.since) < storeRetryInterval {
		return
	}
	// Each attempt requires an eighth more space than the last one needed, so that the node does not keep rereading the
	// topic from Kafka only to fail again.
	if used, limit := d.dir.Usage(); limit-used < out.bytes+out.bytes/8 {
		return
	}
	if err := d.recreate(); err != nil {
		d.discardAfterError(err)
		return
	}
	d.outage.Store(nil)
	d.log.Info().Msg("writing the topic's state to disk again")
}

// encodeManifest refreshes a manifest, and returns it as the JSON that the file stores. The caller holds mu.
func (d *diskStore) encodeManifest(m *manifest) []byte {
	m.Indexes = maps.Clone(m.Indexes) // A caller of fileAndManifest may still be using the old map.
	d.owner.refreshManifest(m)
	text, _ := json.Marshal(m) // Marshalling this type cannot fail.
	return text
}

// These name the values of withFile's first argument.
const (
	evenInOutage = true
	notInOutage  = false
)

// withFile calls f with the file and with mu held, and discards the file if f fails. During an outage it calls f only
// if inOutage is true. It reports whether f was called and succeeded.
func (d *diskStore) withFile(inOutage bool, f func(*rowfile.File) error) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	file := d.file.Load()
	if file == nil || !inOutage && d.usableFile() == nil {
		return false
	}
	err := f(file)
	if err != nil && !errors.Is(err, errStopped) && d.usableFile() != nil {
		d.discardAfterError(err)
	}
	trySend(d.appended)
	return err == nil
}

// commitInterval is the minimum time between two commits. After a crash, the rows since the last commit are read from
// Kafka again.
const commitInterval = time.Second

// runCommits syncs appended rows to disk until ctx ends. It runs in its own goroutine, because the writer would fall
// behind if it waited for the syncs.
func (d *diskStore) runCommits(ctx context.Context) {
	for {
		select {
		case <-d.appended:
		case <-ctx.Done():
			return
		}
		if f := d.file.Load(); f != nil && f.Commit() != nil && d.usableFile() == f {
			d.wakeWriter() // The file remembers its error, so the writer's next check discards it.
		}
		_ = mono.Sleep(ctx, commitInterval)
	}
}

// append adds batches to the file. hasGaps means that Kafka's log compaction may have removed records from them since
// the ledger read them.
func (d *diskStore) append(ctx context.Context, batches []rowfile.Batch, hasGaps bool) {
	d.syncLog()
	d.withFile(notInOutage, func(f *rowfile.File) error {
		if hasGaps {
			d.manifest.HasOffsetGaps = true
		}
		if d.manifest.SyncedAt.IsZero() { // A new file counts as up to date as of its first rows.
			d.manifest.SyncedAt = time.Now()
		}
		return d.withSpace(ctx, f, rowfile.MaxBytesOf(batches), func() error { return f.Append(batches, d.encodeManifest(&d.manifest)) })
	})
}

// stepCompaction runs one step of a compaction, and reports whether more steps remain. A compaction ends early if its
// file has been replaced.
func (d *diskStore) stepCompaction(compaction *rowfile.Compaction) (more bool) {
	d.withFile(notInOutage, func(f *rowfile.File) (err error) {
		if f == compaction.File {
			more, err = compaction.Step()
		}
		return err
	})
	return more
}

// saveStatus reports whether the indexes should be saved soon, and returns manifest.CompactedAt.
func (d *diskStore) saveStatus() (indexes bool, compactedAt time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.needsSave && d.usableFile() != nil, d.manifest.CompactedAt
}

// save writes serialized indexes and their manifest to the file, and reports whether it did. It first calls isValid
// with mu held, and saves nothing if that returns false.
func (d *diskStore) save(ctx context.Context, indexes map[string]rowfile.Chunks, m manifest, isValid func() bool) bool {
	d.syncLog()
	valid := false
	written := d.withFile(evenInOutage, func(f *rowfile.File) error {
		valid = isValid()
		if !valid {
			return nil
		}
		m.SyncedAtSave = m.SyncedAt
		m.CompactedAt = d.manifest.CompactedAt
		return d.withSpace(ctx, f, 0, func() error {
			if err := f.Save(indexes, d.encodeManifest(&m)); err != nil {
				return err // The file may be kept with its old indexes, so the old manifest must be kept too.
			}
			d.manifest = m
			d.needsSave = false
			return nil
		})
	})
	return valid && written
}

// updateManifest applies change to the manifest and refreshes it. It writes the result if that differs from the file's.
func (d *diskStore) updateManifest(change func(*manifest)) {
	d.withFile(evenInOutage, func(f *rowfile.File) error {
		change(&d.manifest)
		if text := d.encodeManifest(&d.manifest); !bytes.Equal(text, f.Header().Manifest) {
			return f.Append(nil, text)
		}
		return nil
	})
}
