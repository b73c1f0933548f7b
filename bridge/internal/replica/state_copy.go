package replica

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/rowfile"
	"github.com/tidewire/tidewire/internal/mono"
)

// A diskCopy is the file of a table. Nothing depends on it: if it fails or does not fit, it is emptied,
// and records come from Kafka until it can be written again.
type diskCopy struct {
	t        *table
	dir      *rowfile.Dir  // nil: the node has no disk
	wake     chan struct{} // for the writer
	appended chan struct{} // for commit

	// file is replaced with mu held. While off is set it has no rows, only the note, which must still
	// show whether settings have changed.
	file atomic.Pointer[rowfile.File]
	off  atomic.Pointer[copyOff]

	mu       sync.Mutex // held while the file is written
	opened   bool
	lost     error // why the file that was there at the start cannot be used
	note     note  // the one that the file has
	unsaved  bool  // the file lacks the indexes
	failedAt time.Time
	warnedAt time.Time
}

// copyOff says why a copy has no rows.
type copyOff struct {
	why   string
	since time.Time
	bytes int64 // it needed more than this
}

// copyRetry is how long a copy stays off at least.
const copyRetry = 10 * time.Minute

func newDiskCopy(t *table, dir *rowfile.Dir) *diskCopy {
	return &diskCopy{t: t, dir: dir, wake: make(chan struct{}, 1), appended: make(chan struct{}, 1)}
}

// rows returns the file if it keeps rows, else nil.
func (c *diskCopy) rows() *rowfile.File {
	if c.off.Load() != nil {
		return nil
	}
	return c.file.Load()
}

func (c *diskCopy) open() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.dir == nil || c.opened {
		return
	}
	c.opened, c.note.Swept = true, time.Now()
	had := c.dir.Has(c.t.topic)
	f, err := c.dir.Open(c.t.topic)
	if c.file.Store(f); err == nil && f.Head().Note != nil {
		err = json.Unmarshal(f.Head().Note, &c.note)
	}
	switch {
	case err != nil && had:
		c.lost = err
	case err != nil:
		c.fail(err)
	}
}

func (c *diskCopy) close() {
	if f := c.file.Swap(nil); f != nil {
		_ = f.Close() // else the next start reads more from Kafka
	}
}

// read returns the file, if there is one, and its note.
func (c *diskCopy) read() (*rowfile.File, *note, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	n, err := c.note, c.lost
	c.lost = nil
	return c.file.Load(), &n, err
}

// empty replaces the file by one without rows and indexes.
func (c *diskCopy) empty() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.dir == nil {
		return
	}
	if err := c.renew(); err != nil {
		c.fail(err)
	}
}

// renew is empty for a caller that holds mu.
func (c *diskCopy) renew() error {
	if f := c.file.Swap(nil); f != nil {
		if err := f.Remove(); err != nil {
			return err
		}
	}
	c.unsaved, c.note.Holes, c.note.Followed, c.note.Swept = true, false, time.Time{}, time.Now()
	f, err := c.dir.Open(c.t.topic)
	if err != nil {
		return err
	}
	c.file.Store(f)
	return errors.Join(f.Append(nil, c.encode()), f.Commit())
}

// fail gives up the file. One that was damaged is written again at once, if that has not just happened
// before. The caller holds mu.
func (c *diskCopy) fail(err error) {
	off := &copyOff{why: err.Error() + ": check the disk of TIDEWIRE_DATA_DIR", since: time.Now()}
	var full *rowfile.FullError
	if errors.As(err, &full) {
		off.why, off.bytes = err.Error()+": give TIDEWIRE_DATA_DIR a larger disk, or raise TIDEWIRE_STATE_DISK_BYTES", full.Bytes
	}
	again := errors.Is(err, rowfile.ErrDamaged) && time.Since(c.failedAt) > copyRetry || errors.Is(err, rowfile.ErrCrowded)
	c.failedAt = time.Now()
	c.off.Store(off)
	if c.renew() == nil && again {
		c.t.log.Warn().Err(err).Msg("cannot use the saved state of the topic: reading it from Kafka again")
		c.off.Store(nil)
		return
	}
	c.t.log.Error().Str("reason", off.why).Msg("cannot keep the topic's state on disk: lists are read from Kafka, which is slow")
}

// check gives up a file that has failed or must make room, and takes up one again that may work now.
func (c *diskCopy) check() {
	c.mu.Lock()
	defer c.mu.Unlock()
	off := c.off.Load()
	if f := c.rows(); f != nil {
		if err := f.Check(); err != nil {
			c.fail(err)
		} else if time.Since(c.warnedAt) > copyRetry && f.LeftOut() {
			c.warnedAt, c.unsaved = time.Now(), true // after a save, the user's replaced rows are swept out
			c.t.log.Warn().Msg("a user has published more than a share of the disk for states: that user's records are read from Kafka. Raise TIDEWIRE_STATE_DISK_BYTES")
		}
	}
	if off == nil || time.Since(off.since) < copyRetry {
		return
	}
	if used, most := c.dir.Usage(); most-used < 2*off.bytes {
		return
	}
	if err := c.renew(); err != nil {
		c.fail(err)
		return
	}
	c.off.Store(nil)
	c.t.log.Info().Msg("writing the topic's state to disk again")
}

// encode brings the note up to date, but for what only a save may change. The caller holds mu.
func (c *diskCopy) encode() []byte {
	c.note.Indexes, c.note.Keeps = maps.Clone(c.note.Indexes), time.Duration(c.t.keeps.Load())
	for _, x := range c.t.indexes {
		if saved, ok := c.note.Indexes[x.name]; ok {
			saved.Doubt = x.doubted()
			c.note.Indexes[x.name] = saved
		}
	}
	text, _ := json.Marshal(&c.note) // cannot fail
	return text
}

// write calls f with the file, if it keeps rows or always is set. It reports whether f has succeeded.
func (c *diskCopy) write(always bool, f func(*rowfile.File) error) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	file := c.file.Load()
	if file == nil || !always && c.rows() == nil {
		return false
	}
	err := f(file)
	if err != nil && c.rows() != nil {
		c.fail(err)
	}
	signal(c.appended)
	return err == nil
}

// commitEvery is the least time between commits. A crash costs the rows of that time.
const commitEvery = time.Second

// commit commits what is appended, until ctx ends. The writer would fall behind if it waited for syncs.
func (c *diskCopy) commit(ctx context.Context) {
	for {
		select {
		case <-c.appended:
		case <-ctx.Done():
			return
		}
		if f := c.file.Load(); f != nil && f.Commit() != nil && c.rows() == f {
			c.wakeUp() // check finds the error
		}
		_ = mono.Sleep(ctx, commitEvery)
	}
}

// append adds records to the file. holes: Kafka may have compacted some away.
func (c *diskCopy) append(runs []rowfile.Run, holes bool) {
	c.write(false, func(f *rowfile.File) error {
		if c.note.Holes = c.note.Holes || holes; c.note.Followed.IsZero() {
			c.note.Followed = time.Now()
		}
		return f.Append(runs, c.encode())
	})
}

// writeBytes is how many bytes of records wake the writer before its time.
const writeBytes = 4 << 20

func (c *diskCopy) wakeIfDue(waiting int64) {
	if waiting >= writeBytes {
		c.wakeUp()
	}
}

func (c *diskCopy) wakeUp() { signal(c.wake) }

func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
