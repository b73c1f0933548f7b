package disk

import (
	"errors"
	"fmt"
	"io"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/fs"
	"github.com/hashicorp/raft-wal/metadb"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
)

// SegmentBytes is the size of a file of the log. raft-wal allocates it in advance, for each group.
const SegmentBytes = 4 << 20

// Stores store the state of one group.
type Stores struct {
	Log       raft.LogStore
	Stable    raft.StableStore
	Snapshots raft.SnapshotStore
	Close     func() error
}

// Open opens a group's folder. keep is how long entries must stay in the log (forget.go in package
// replication). If the data cannot be read, the error is ErrCorrupt and says what to do.
func Open(dir string, keep time.Duration, log hclog.Logger) (Stores, error) {
	return open(dir, fs.New(), new(spaceWaiter), keep, log)
}

func open(dir string, vfs types.VFS, space *spaceWaiter, keep time.Duration, log hclog.Logger) (Stores, error) {
	if err := removeBroken(dir); err != nil {
		log.Warn("cannot remove an unfinished snapshot", "error", err)
	}
	w, err := openWAL(dir, vfs, space, keep, log)
	if noFault(err) {
		return Stores{}, fmt.Errorf("open log in %s: %w: make room, or give the node access", dir, err)
	}
	if err != nil {
		return Stores{}, fmt.Errorf("%w: log in %s: %w; %s", ErrCorrupt, dir, err, Remedy(dir))
	}
	snaps, err := raft.NewFileSnapshotStoreWithLogger(dir, 2, log)
	if err != nil {
		return Stores{}, errors.Join(fmt.Errorf("open snapshots in %s: %w", dir, err), w.Close())
	}
	snapshot, err := verifySnapshots(snaps)
	if err == nil {
		err = verifyLog(w, snapshot.Index)
	}
	if err == nil {
		err = dropReplaced(w, snapshot)
	}
	if err != nil {
		return Stores{}, errors.Join(fmt.Errorf("%w: %s: %w; %s", ErrCorrupt, dir, err, Remedy(dir)), w.Close())
	}
	return Stores{Log: w, Stable: w, Snapshots: snaps, Close: w.Close}, nil
}

// noFault reports whether the system refused access to a disk whose data may be intact. Then it
// would not help to remove the data.
func noFault(err error) bool {
	for _, why := range []error{syscall.ENOSPC, syscall.EDQUOT, syscall.EROFS, syscall.EACCES, syscall.EPERM, syscall.EMFILE, syscall.ENFILE} {
		if errors.Is(err, why) {
			return true
		}
	}
	return false
}

// openWAL opens the log. It turns a panic into an error, because raft-wal panics on some damaged
// files.
func openWAL(dir string, vfs types.VFS, space *spaceWaiter, keep time.Duration, log hclog.Logger) (w checkedWAL, err error) {
	// If raft-wal fails, it leaves its metadata open and locked. The next attempt would wait for
	// ever.
	db := new(metadb.BoltMetaDB)
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("open log: %v", r)
		}
		if err != nil {
			err = errors.Join(err, db.Close())
		}
	}()
	onDisk := segment.NewFiler(dir, waitingFS{vfs, space})
	files := &logFiles{SegmentFiler: onDisk, maxAge: keep / 2, space: space, dir: dir}
	meta := waitingMeta{rotation{db, onDisk}, space, dir}
	inner, err := wal.Open(dir, wal.WithMetaStore(meta), wal.WithSegmentFiler(files), wal.WithSegmentSize(SegmentBytes), wal.WithLogger(log.Named("wal")))
	return checkedWAL{inner, files}, err
}

// verifyLog reads the whole log. The library reads most of it at the start anyway, but panics if it
// cannot read an entry. It also panics if there is a gap between the snapshot that it loads and the
// log. This happens if the newest snapshot is damaged and it loads an older one.
func verifyLog(s raft.LogStore, snapshot uint64) (err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("read log: %v", r)
		}
	}()
	first, err := s.FirstIndex()
	if err != nil {
		return err
	}
	last, err := s.LastIndex()
	if err != nil {
		return err
	}
	if last == 0 {
		return nil
	}
	if first > snapshot+1 {
		return fmt.Errorf("the log starts with entry %d, but the newest readable snapshot ends with entry %d", first, snapshot)
	}
	var term uint64
	for i := first; i <= last; i++ {
		var e raft.Log
		if err := s.GetLog(i, &e); err != nil {
			return fmt.Errorf("entry %d of [%d, %d]: %w", i, first, last, err)
		}
		if e.Index != i || e.Term < term {
			return fmt.Errorf("entry %d has index %d, and term %d after term %d", i, e.Index, e.Term, term)
		}
		if err := CheckEntry(&e); err != nil {
			return fmt.Errorf("entry %d: %w", i, err)
		}
		term = e.Term
	}
	return nil
}

// dropReplaced empties a log that the snapshot has replaced: one that ends before the snapshot
// does, or that has another entry at the snapshot's last index. A node that receives a snapshot
// first stores it and then empties its log, and may die in between. Such a log cannot continue
// after the snapshot, and the snapshot has everything that counts.
func dropReplaced(s raft.LogStore, snapshot raft.SnapshotMeta) error {
	first, err1 := s.FirstIndex()
	last, err2 := s.LastIndex()
	if err := errors.Join(err1, err2); err != nil || last == 0 || first > snapshot.Index {
		return err
	}
	if last >= snapshot.Index {
		var e raft.Log
		if err := s.GetLog(snapshot.Index, &e); err != nil || e.Term == snapshot.Term {
			return err
		}
	}
	return s.DeleteRange(first, last)
}

// verifySnapshots returns the metadata of the newest snapshot that can be read, which is the one
// that the library loads. It returns nothing if there are no snapshots, and an error if there are
// some but none can be read.
func verifySnapshots(s raft.SnapshotStore) (newest raft.SnapshotMeta, bad error) {
	list, err := s.List()
	if err != nil || len(list) == 0 {
		return newest, err
	}
	for _, m := range list {
		_, r, err := s.Open(m.ID)
		if err == nil {
			_, err = io.Copy(io.Discard, r)
			err = errors.Join(err, r.Close())
		}
		if err == nil {
			return *m, nil
		}
		if err = fmt.Errorf("snapshot %s: %w", m.ID, err); bad != nil {
			err = fmt.Errorf("%w, %w", bad, err) // in one line, because people read it
		}
		bad = err
	}
	return newest, bad
}
