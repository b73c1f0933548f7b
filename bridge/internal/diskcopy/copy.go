// Package diskcopy owns the file with the newest records of a topic: it decides when the file is given up,
// and when it is written again.
package diskcopy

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

// A Copy is the file of a topic. Nothing depends on it: if it fails or does not fit, it is emptied,
// and records come from Kafka until it can be written again.
type Copy struct {
	// Set once.
	dir      *rowfile.Dir // nil: the node has no disk
	topic    string
	log      zerolog.Logger
	owner    Owner
	wake     chan struct{} // for the writer
	appended chan struct{} // for Commit

	// file is replaced with mu held. While off is set it has no rows, only the note, which must still
	// show whether settings have changed.
	file atomic.Pointer[rowfile.File]
	off  atomic.Pointer[off]
	slow atomic.Int64 // when a reader last gave up waiting for the disk, by mono.Now

	mu         sync.Mutex // held while the file is written
	opened     bool
	lost       error // why the file that was there at the start cannot be used
	note       Note  // the one that the file has
	unsaved    bool  // the file lacks the indexes
	squeezed   int64 // the least that its rows had since squeeze, in bytes
	squeezedAt time.Time
	failedAt   time.Time
	warnedAt   time.Time
}

// off says why a copy has no rows.
type off struct {
	why   string
	since time.Time
	bytes int64 // it needed more than this
}

// Retry is how long a copy stays off at least.
const Retry = 10 * time.Minute

// An Owner has the indexes of a topic. It is called while the copy is locked.
type Owner interface {
	// Refresh brings a note up to date, but for what only a save may change.
	Refresh(*Note)
	// Plan returns a sweep of the rows that the index does not name now.
	Plan(*rowfile.File) *rowfile.Sweep
}

// New returns a copy that is not open yet.
func New(dir *rowfile.Dir, topic string, log zerolog.Logger, owner Owner) *Copy {
	return &Copy{dir: dir, topic: topic, log: log, owner: owner, wake: make(chan struct{}, 1), appended: make(chan struct{}, 1)}
}

// Rows returns the file if it keeps rows, else nil.
func (c *Copy) Rows() *rowfile.File {
	if c.off.Load() != nil {
		return nil
	}
	return c.file.Load()
}

// File returns the file, if there is one.
func (c *Copy) File() *rowfile.File { return c.file.Load() }

// Open opens the file, unless that was done.
func (c *Copy) Open() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.dir == nil || c.opened {
		return
	}
	c.opened, c.note.Swept = true, time.Now()
	had := c.dir.Has(c.topic)
	f, err := c.dir.Open(c.topic)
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

// Close closes the file.
func (c *Copy) Close() {
	if f := c.file.Swap(nil); f != nil {
		_ = f.Close() // else the next start reads more from Kafka
	}
}

// Read returns the file, if there is one, and its note.
func (c *Copy) Read() (*rowfile.File, *Note, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	n, err := c.note, c.lost
	c.lost = nil
	return c.file.Load(), &n, err
}

// Empty replaces the file by one without rows and indexes.
func (c *Copy) Empty() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.dir == nil {
		return
	}
	if err := c.renew(); err != nil {
		c.fail(err)
	}
}

// renew is Empty for a caller that holds mu.
func (c *Copy) renew() error {
	if f := c.file.Swap(nil); f != nil {
		if err := f.Remove(); err != nil {
			return err
		}
	}
	c.unsaved, c.note.Holes, c.note.Followed, c.note.Swept = true, false, time.Time{}, time.Now()
	f, err := c.dir.Open(c.topic)
	if err != nil {
		return err
	}
	c.file.Store(f)
	return errors.Join(f.Append(nil, c.encode(&c.note)), f.Commit())
}

// fail gives up the file. One that was damaged is written again at once, if that has not just happened
// before. The caller holds mu.
func (c *Copy) fail(err error) {
	now := &off{why: err.Error() + ": check the disk of TIDEWIRE_DATA_DIR", since: time.Now()}
	var full *rowfile.FullError
	if errors.As(err, &full) {
		now.why, now.bytes = err.Error()+": give TIDEWIRE_DATA_DIR a larger disk, or raise TIDEWIRE_STATE_DISK_BYTES", full.Bytes
	}
	again := errors.Is(err, rowfile.ErrDamaged) && time.Since(c.failedAt) > Retry || errors.Is(err, rowfile.ErrCrowded)
	c.failedAt = time.Now()
	c.off.Store(now)
	if c.renew() == nil && again {
		c.log.Warn().Err(err).Msg("cannot use the saved state of the topic: reading it from Kafka again")
		c.off.Store(nil)
		return
	}
	c.log.Error().Str("reason", now.why).Msg("cannot keep the topic's state on disk: lists are read from Kafka, which is slow")
}

// Check gives up a file that has failed or must make room, and takes up one again that may work now.
func (c *Copy) Check(ctx context.Context) {
	c.mu.Lock()
	defer c.mu.Unlock()
	off := c.off.Load()
	if f := c.Rows(); f != nil {
		if err := c.withRoom(ctx, f, 0, f.Check); err != nil && err != errStopped {
			c.fail(err)
		} else if time.Since(c.warnedAt) > Retry && f.LeftOut() {
			c.warnedAt, c.unsaved = time.Now(), true // after a save, the user's replaced rows are swept out
			c.log.Warn().Msg("a user has published more than a share of the disk for states: that user's records are read from Kafka. Raise TIDEWIRE_STATE_DISK_BYTES")
		}
	}
	if off == nil || time.Since(off.since) < Retry {
		return
	}
	// If it fails again, it has needed an eighth more, so Kafka is not read in vain for ever.
	if used, most := c.dir.Usage(); most-used < off.bytes+off.bytes/8 {
		return
	}
	if err := c.renew(); err != nil {
		c.fail(err)
		return
	}
	c.off.Store(nil)
	c.log.Info().Msg("writing the topic's state to disk again")
}

// encode brings a note up to date, and returns it as the file has it. The caller holds mu.
func (c *Copy) encode(n *Note) []byte {
	n.Indexes = maps.Clone(n.Indexes) // Read has shared it
	c.owner.Refresh(n)
	text, _ := json.Marshal(n) // cannot fail
	return text
}

// write calls f with the file, if it keeps rows or always is set. It reports whether f has succeeded.
func (c *Copy) write(always bool, f func(*rowfile.File) error) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	file := c.file.Load()
	if file == nil || !always && c.Rows() == nil {
		return false
	}
	err := f(file)
	if err != nil && err != errStopped && c.Rows() != nil {
		c.fail(err)
	}
	signal(c.appended)
	return err == nil
}

// commitEvery is the least time between commits. A crash costs the rows of that time.
const commitEvery = time.Second

// Commit commits what is appended, until ctx ends. The writer would fall behind if it waited for syncs.
func (c *Copy) Commit(ctx context.Context) {
	for {
		select {
		case <-c.appended:
		case <-ctx.Done():
			return
		}
		if f := c.file.Load(); f != nil && f.Commit() != nil && c.Rows() == f {
			c.WakeUp() // Check finds the error
		}
		_ = mono.Sleep(ctx, commitEvery)
	}
}

// Append adds records to the file. holes: Kafka may have compacted some away.
func (c *Copy) Append(ctx context.Context, runs []rowfile.Run, holes bool) {
	c.write(false, func(f *rowfile.File) error {
		if c.note.Holes = c.note.Holes || holes; c.note.Followed.IsZero() {
			c.note.Followed = time.Now()
		}
		return c.withRoom(ctx, f, rowfile.BytesOf(runs), func() error { return f.Append(runs, c.encode(&c.note)) })
	})
}

// Step takes a step of a sweep, and reports whether there may be more.
func (c *Copy) Step(w *rowfile.Sweep) (more bool) {
	c.write(false, func(f *rowfile.File) (err error) {
		if f == w.File {
			more, err = w.Step()
		}
		return err
	})
	return more
}

// Needs reports whether the file lacks the indexes, and since when it may have replaced rows.
func (c *Copy) Needs() (indexes bool, swept time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.unsaved && c.Rows() != nil, c.note.Swept
}

// Save saves indexes with their note, if valid still returns true when nothing else can write.
func (c *Copy) Save(ctx context.Context, indexes map[string]rowfile.Chunks, n Note, valid func() bool) (saved bool) {
	return c.write(true, func(f *rowfile.File) error {
		if saved = valid(); !saved {
			return nil
		}
		n.Saved, n.Swept = n.Followed, c.note.Swept
		return c.withRoom(ctx, f, 0, func() error {
			err := f.Save(indexes, c.encode(&n))
			if err == nil { // else the file may stay, with the indexes that it had
				c.note, c.unsaved = n, false
			}
			return err
		})
	}) && saved
}

// Change changes the note, and writes it if it is not the file's.
func (c *Copy) Change(change func(*Note)) {
	c.write(true, func(f *rowfile.File) error {
		change(&c.note)
		if text := c.encode(&c.note); !bytes.Equal(text, f.Head().Note) {
			return f.Append(nil, text)
		}
		return nil
	})
}

// writeBytes is how many bytes of records wake the writer before its time.
const writeBytes = 4 << 20

// WakeIfDue wakes the writer if enough bytes wait for it.
func (c *Copy) WakeIfDue(waiting int64) {
	if waiting >= writeBytes {
		c.WakeUp()
	}
}

// WakeUp wakes the writer.
func (c *Copy) WakeUp() { signal(c.wake) }

// Woken is what the writer waits for.
func (c *Copy) Woken() <-chan struct{} { return c.wake }

func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
