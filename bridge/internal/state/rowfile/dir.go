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
)

// A Dir has the files of all topics, and keeps them within a limit. Any goroutine may use it.
type Dir struct {
	path      string
	maxBytes  int64
	freeSpace func(path string) (int64, error)
	remove    func(path string) error

	segmentBytes int64

	strictQuota atomic.Bool   // see ErrUsersFillDisk
	readers     chan struct{} // a slot for each GetAll

	removing sync.Mutex // is taken before mu; no file is opened while KeepOnly holds it

	// mu is never held while the disk is waited for: writers take it while their readers wait.
	mu        sync.Mutex
	sizes     map[string]int64     // of the open files, by topic
	userBytes map[string]UserBytes // Head.Shares of the open files, by topic
}

const (
	suffix     = ".db"
	rowsSuffix = ".rows" // after the name of a file: the directory of its segments
)

// NewDir returns the directory at a path, which is made when it is needed. most limits the total bytes of its
// files, and 0 sets no limit. They never take more than they leave free on the disk.
func NewDir(path string, limit int64) *Dir {
	if limit <= 0 {
		limit = math.MaxInt64
	}
	return &Dir{
		path: path, maxBytes: limit, freeSpace: freeBytes, remove: os.RemoveAll, segmentBytes: segmentBytes,
		readers: make(chan struct{}, maxReaders), sizes: make(map[string]int64), userBytes: make(map[string]UserBytes),
	}
}

// filePath returns the path of a topic's file. The hash tells topics apart that differ only in case, or
// at the end of a name that is too long for a file.
func (d *Dir) filePath(topic string) string {
	sum := sha256.Sum256([]byte(topic))
	return filepath.Join(d.path, fmt.Sprintf("%.100s-%x%s", topic, sum[:8], suffix))
}

// syncDir brings the names in a directory to the disk.
func syncDir(path string) error {
	if runtime.GOOS == "windows" { // which cannot sync a directory
		return nil
	}
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

// usedMarkerPath returns the path of the empty file that WasUsed looks for. It lies beside the directory, so it stays
// if the directory is removed.
func (d *Dir) usedMarkerPath() string { return d.path + ".used" }

// WasUsed reports whether the directory has ever had a file.
func (d *Dir) WasUsed() bool {
	_, err := os.Stat(d.usedMarkerPath())
	return !errors.Is(err, fs.ErrNotExist)
}

// Has reports whether a topic has a file.
func (d *Dir) Has(topic string) bool {
	_, err := os.Stat(d.filePath(topic))
	return err == nil
}

// KeepOnly removes the files of all other topics, except open ones.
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
	return errors.Join(d.keepIn(d.path, keep), d.keepIn(d.settingsPath(), keep))
}

func (d *Dir) keepIn(path string, keep map[string]bool) error {
	entries, err := os.ReadDir(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, e := range entries {
		if name := strings.TrimSuffix(e.Name(), rowsSuffix); strings.HasSuffix(name, suffix) && !keep[filepath.Join(d.path, name)] {
			err = errors.Join(err, d.remove(filepath.Join(path, e.Name())))
		}
	}
	return err
}

// Usage returns how many bytes the open files have, and how many they may have.
func (d *Dir) Usage() (used, limit int64) {
	d.mu.Lock()
	for _, size := range d.sizes {
		used += size
	}
	d.mu.Unlock()
	free, err := d.freeSpace(d.path)
	if err != nil { // the free space is unknown, so only a failed write will show a full disk
		return used, d.maxBytes
	}
	return used, min(d.maxBytes, (used+free)/2)
}

// A FullError means that the files are too large, and that this one is the largest.
type FullError struct{ Bytes, Limit int64 }

func (e *FullError) Error() string {
	return fmt.Sprintf("the file needs more than %d bytes, and all topics together may have %d", e.Bytes, e.Limit)
}

// checkSpace returns ErrUsersFillDisk or a *FullError if a topic's file must go before it grows by some bytes.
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
	d.strictQuota.Store(false) // the largest file goes, so there is room again
	return &FullError{own, limit}
}

func (d *Dir) setSize(topic string, size int64, userBytes UserBytes) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.sizes[topic], d.userBytes[topic] = size, userBytes
}

// register registers a topic's file as open, so that KeepOnly does not remove it.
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
