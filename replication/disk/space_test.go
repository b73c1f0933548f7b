package disk

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/fs"
	"github.com/hashicorp/raft-wal/types"

	"github.com/tidewire/tidewire/internal/diskfull"
	"github.com/tidewire/tidewire/replication/internal/journal"
)

func TestEntriesAreSyncedWhileTheDiskIsFull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, onDisk := t.TempDir(), &gatedLog{InmemStore: raft.NewInmemStore()}
		s := openWriteBehind(t, dir, onDisk)
		store := func(index, wantSynced uint64) {
			t.Helper()
			err := s.StoreLog(markedEntry(index, 1, 1, 0))
			if err != nil || onDisk.last() != wantSynced {
				t.Fatalf("after entry %d the disk has %d entries, want %d: %v", index, onDisk.last(), wantSynced, err)
			}
		}
		store(1, 1)
		store(2, 1)
		makeRoom := diskfull.Simulate(dir)
		defer makeRoom()
		store(3, 3)
		store(4, 4)
		makeRoom()
		store(5, 4)
		// What the failed writes have left in the files must not hide the entry from a replay.
		logs, err := readUnsynced(dir, entryID{4, 1})
		if err != nil || len(logs) != 1 {
			t.Errorf("a replay finds %d entries, want 1: %v", len(logs), err)
		}
	})
}

// fullStorage fails all writes before a time.
type fullStorage struct {
	types.VFS
	types.MetaStore
	until time.Time
}

func (s fullStorage) write() error {
	if time.Now().Before(s.until) {
		return syscall.ENOSPC
	}
	return nil
}

func (s fullStorage) CommitState(types.PersistentState) error { return s.write() }
func (s fullStorage) SetStable(_, _ []byte) error             { return s.write() }

// Create leaves an empty file, as raft-wal does when it cannot allocate the space.
func (s fullStorage) Create(dir, name string, size uint64) (types.WritableFile, error) {
	err := s.write()
	if err != nil {
		return nil, errors.Join(err, os.WriteFile(filepath.Join(dir, name), nil, 0o600))
	}
	return s.VFS.Create(dir, name, size)
}

type fullFile struct {
	journal.Handle
	storage fullStorage
}

func (f fullFile) WriteAt(p []byte, _ int64) (int, error) { return len(p), f.storage.write() }

func TestWritesWaitForSpace(t *testing.T) {
	writes := map[string]func(w *spaceWaiter, s fullStorage, dir string) error{
		"entries": func(w *spaceWaiter, s fullStorage, _ string) error {
			_, err := waitingFile{fullFile{storage: s}, w}.WriteAt(nil, 0)
			return err
		},
		"the next file": func(w *spaceWaiter, s fullStorage, dir string) error {
			f, err := waitingFS{s, w}.Create(dir, "next", 1)
			if err != nil {
				return err
			}
			return f.Close()
		},
		"the list of files": func(w *spaceWaiter, s fullStorage, dir string) error {
			return waitingMeta{s, w, dir}.CommitState(types.PersistentState{})
		},
		"a vote": func(w *spaceWaiter, s fullStorage, dir string) error {
			return waitingMeta{s, w, dir}.SetStable(nil, nil)
		},
	}
	for name, write := range writes {
		for _, tc := range []struct{ full, stop, want time.Duration }{
			{full: 3 * time.Second, stop: time.Hour, want: 3 * time.Second},
			{full: time.Hour, stop: time.Hour, want: spaceTimeout},
			{full: time.Hour, stop: time.Second, want: time.Second},
		} {
			synctest.Test(t, func(t *testing.T) {
				w, stopping, began, hasFailed := new(spaceWaiter), make(chan struct{}), time.Now(), false
				defer time.AfterFunc(tc.stop, func() { close(stopping) }).Stop()
				w.cfg.Store(&SpaceConfig{Waiting: func(error) {}, Failed: func(error) { hasFailed = true }, Stopping: stopping})
				err := write(w, fullStorage{VFS: fs.New(), until: began.Add(tc.full)}, t.TempDir())
				if time.Since(began) != tc.want || (err == nil) != (tc.want == tc.full) || hasFailed != (tc.want == spaceTimeout) {
					t.Errorf("%s, %v: %v after %v, and the node ends: %v", name, tc, err, time.Since(began), hasFailed)
				}
			})
		}
	}
}
