package disk

import (
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft-wal/types"

	"github.com/tidewire/tidewire/internal/diskfull"
	"github.com/tidewire/tidewire/replication/internal/journal"
)

// The logs and the journal have their space in advance, but a log needs more when it begins its next file, and on a
// copy-on-write file system every write does. raft-wal cannot continue after a failed write. So a write that finds the
// disk full is repeated below raft-wal, and the rest of the node sees a disk that hangs (logwriter.go).
//
// A failed sync of a log is never repeated, because the kernel may have dropped the data.
const (
	// spaceTimeout is how long a write waits for space. Then it fails, which ends the node.
	spaceTimeout = 30 * time.Second
	spaceRetry   = 100 * time.Millisecond
)

// SpaceConfig says what happens while the disk is full. The functions must not block.
type SpaceConfig struct {
	Waiting  func(error)     // called when a write begins to wait
	Failed   func(error)     // called when it has waited in vain, because raft-wal does not pass on every error
	Stopping <-chan struct{} // ends all waiting
}

// WaitForSpace makes writes wait while the disk is full. Before the call they fail, so that a start reports it at once.
func (l *Logs) WaitForSpace(cfg SpaceConfig) { l.space.cfg.Store(&cfg) }

// spaceWaiter repeats writes while the disk is full. Its zero value tries each write once.
type spaceWaiter struct{ cfg atomic.Pointer[SpaceConfig] }

func (w *spaceWaiter) retry(write func() error) error {
	err := write()
	cfg := w.cfg.Load()
	if cfg == nil || !diskfull.Is(err) {
		return err
	}
	cfg.Waiting(err)
	// Attempts are counted instead of the time, because this process may be suspended meanwhile.
	for range spaceTimeout / spaceRetry {
		select {
		case <-time.After(spaceRetry):
		case <-cfg.Stopping:
			return err
		}
		err = write()
		if !diskfull.Is(err) {
			return err
		}
	}
	w.cfg.Store(nil)
	cfg.Failed(err)
	return err
}

// awaitSimulated waits while a test simulates a full disk at path.
func (w *spaceWaiter) awaitSimulated(path string) error {
	return w.retry(func() error { return diskfull.Check(path) })
}

// opener returns an Opener whose files wait for space.
func (w *spaceWaiter) opener(open journal.Opener) journal.Opener {
	return func(path string, mode journal.Mode) (journal.Handle, error) {
		h, err := open(path, mode)
		if err != nil {
			return nil, err
		}
		return waitingFile{h, w}, nil
	}
}

type waitingFile struct {
	journal.Handle
	space *spaceWaiter
}

func (f waitingFile) WriteAt(p []byte, offset int64) (n int, err error) {
	err = f.space.retry(func() (err error) {
		n, err = f.Handle.WriteAt(p, offset)
		return err
	})
	return n, err
}

// waitingFS creates the files of a log when there is space for them.
type waitingFS struct {
	types.VFS
	space *spaceWaiter
}

func (v waitingFS) Create(dir, name string, size uint64) (f types.WritableFile, err error) {
	err = v.space.retry(func() (err error) {
		f, err = v.VFS.Create(dir, name, size)
		if diskfull.Is(err) {
			_ = os.Remove(filepath.Join(dir, name)) // If the empty file stays, the next attempt reports it.
		}
		return err
	})
	return f, err
}

// waitingMeta stores term, vote and the list of files. bbolt rolls back a commit that fails, so it can be repeated.
type waitingMeta struct {
	types.MetaStore
	space *spaceWaiter
	path  string
}

func (m waitingMeta) CommitState(state types.PersistentState) error {
	return m.space.retry(func() error { return m.MetaStore.CommitState(state) })
}

func (m waitingMeta) SetStable(key, value []byte) error {
	err := m.space.awaitSimulated(m.path)
	if err != nil {
		return err
	}
	return m.space.retry(func() error { return m.MetaStore.SetStable(key, value) })
}
