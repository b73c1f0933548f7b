package rowfile

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/tidewire/tidewire/internal/diskfull"
)

// A Dir is the directory with the Files of all topics. It enforces a limit on their total size. Any goroutine may use
// it.
type Dir struct {
	// OthersBytes returns how much of the disk counts as free because its owner gives way. Set it before the first use.
	OthersBytes func() int64

	path      string
	maxBytes  int64
	freeSpace func(path string) (int64, error)
	remove    func(path string) error

	segmentBytes int64

	strictQuota atomic.Bool   // While strictQuota is set, each user gets only the minimum quota: see quota.go.
	readers     chan struct{} // readers is a semaphore that limits the concurrent calls of GetAll.

	removing sync.Mutex // KeepOnly holds removing, so that no file is opened meanwhile. It is locked before mu.

	// mu guards the maps below. It is never held during disk I/O, because a File's writer locks it while it blocks that
	// File's readers.
	mu        sync.Mutex
	sizes     map[string]int64     // sizes has the size in bytes of each open file, by topic.
	userBytes map[string]UserBytes // userBytes has Header.UserBytes of each open file, by topic.
}

const (
	dbSuffix       = ".db"
	segmentsSuffix = ".rows" // A file's segments are in a directory with the file's name plus this suffix.
)

// NewDir returns the Dir at a path. The directory is created on first use. limit is the most bytes that all its files
// may take together, or 0 for no fixed limit. In either case the files never take more than the free space that they
// leave on the disk.
func NewDir(path string, limit int64) *Dir {
	if limit <= 0 {
		limit = math.MaxInt64
	}
	return &Dir{
		OthersBytes: func() int64 { return 0 },
		path:        path, maxBytes: limit, freeSpace: diskfull.FreeBytes, remove: os.RemoveAll, segmentBytes: segmentBytes,
		readers: make(chan struct{}, maxReaders), sizes: make(map[string]int64), userBytes: make(map[string]UserBytes),
	}
}

// filePath returns the path of a topic's bbolt file. The name includes a hash to distinguish topics that differ only in
// case, or only in the part that is cut off from a long name.
func (d *Dir) filePath(topic string) string {
	sum := sha256.Sum256([]byte(topic))
	return filepath.Join(d.path, fmt.Sprintf("%.100s-%x%s", topic, sum[:8], dbSuffix))
}

// syncDir makes a directory's entries durable.
func syncDir(path string) error {
	if runtime.GOOS == "windows" { // Windows cannot sync a directory.
		return nil
	}
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

// usedMarkerPath returns the path of the empty marker file that WasUsed checks. The marker lies outside the directory,
// so it survives if the directory is deleted.
func (d *Dir) usedMarkerPath() string { return d.path + ".used" }

// WasUsed reports whether a File was ever opened in the directory, even by an earlier process.
func (d *Dir) WasUsed() bool {
	_, err := os.Stat(d.usedMarkerPath())
	return !errors.Is(err, fs.ErrNotExist)
}

// Has reports whether a topic has a file.
func (d *Dir) Has(topic string) bool {
	_, err := os.Stat(d.filePath(topic))
	return err == nil
}

// Topics returns the topics that have a file, except those whose names are too long to be in its name.
func (d *Dir) Topics() (topics []string) {
	entries, _ := os.ReadDir(d.path) // KeepOnly reports the error.
	for _, e := range entries {
		topic := e.Name()[:max(0, strings.LastIndexByte(e.Name(), '-'))]
		if filepath.Base(d.filePath(topic)) == e.Name() {
			topics = append(topics, topic)
		}
	}
	return topics
}

// KeepOnly deletes the files and saved settings of all topics that are neither listed nor open.
func (d *Dir) KeepOnly(topics []string) error {
	d.removing.Lock()
	defer d.removing.Unlock()
	keep := make(map[string]bool)
	for _, topic := range topics {
		keep[d.filePath(topic)] = true
	}
	d.mu.Lock()
	for topic := range d.sizes {
		keep[d.filePath(topic)] = true
	}
	d.mu.Unlock()
	return errors.Join(d.deleteOthersIn(d.path, keep), d.deleteOthersIn(d.settingsPath(), keep), d.deleteOthersIn(d.timesPath(), keep))
}

func (d *Dir) deleteOthersIn(path string, keep map[string]bool) error {
	entries, err := os.ReadDir(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, e := range entries {
		if name := strings.TrimSuffix(e.Name(), segmentsSuffix); strings.HasSuffix(name, dbSuffix) && !keep[filepath.Join(d.path, name)] {
			err = errors.Join(err, d.remove(filepath.Join(path, e.Name())))
		}
	}
	return err
}

// Usage returns the total size of the open files, and the current limit on it, in bytes.
func (d *Dir) Usage() (used, limit int64) {
	d.mu.Lock()
	for _, size := range d.sizes {
		used += size
	}
	d.mu.Unlock()
	free, err := d.freeSpace(d.path)
	if err != nil { // The free space is unknown, so only a failed write will reveal a full disk.
		return used, d.maxBytes
	}
	return used, min(d.maxBytes, (used+free+d.OthersBytes())/2)
}

// A FullError means that the directory is over its limit, and that this file must be removed because it is the largest.
// Bytes is the size that the file needs.
type FullError struct{ Bytes, Limit int64 }

func (e *FullError) Error() string {
	return fmt.Sprintf("the file needs more than %d bytes, and all topics together may have %d", e.Bytes, e.Limit)
}

// checkSpace checks whether a topic's file may grow by more bytes. If the directory would exceed its limit, one file
// must be removed: the one that users' publishes have filled, which gets ErrUsersFillDisk, or else the largest, which
// gets a *FullError. All other files may go on growing.
func (d *Dir) checkSpace(topic string, more int64) error {
	used, limit := d.Usage()
	if used+more <= limit {
		return nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if filled, found := d.topicFilledByUsers(limit); found && filled != topic {
		return nil
	} else if found {
		d.strictQuota.Store(true)
		return ErrUsersFillDisk
	}
	own := d.sizes[topic] + more
	for _, size := range d.sizes {
		if size > own {
			return nil
		}
	}
	d.strictQuota.Store(false) // Removing the largest file frees space, so the strict quota ends.
	return &FullError{own, limit}
}

func (d *Dir) setSize(topic string, size int64, userBytes UserBytes) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.sizes[topic], d.userBytes[topic] = size, userBytes
}

// register records a topic's file as open, so that KeepOnly does not delete it.
func (d *Dir) register(topic string) {
	d.removing.Lock()
	defer d.removing.Unlock()
	d.setSize(topic, 0, nil)
}

func (d *Dir) unregister(topic string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.sizes, topic)
	delete(d.userBytes, topic)
}
