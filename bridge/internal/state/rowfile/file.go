// Package rowfile is a log-structured store for the records of a topic, addressed by partition and offset. A stored
// record is called a row. Rows are appended to segment files, and a Compaction removes those that are obsolete. The
// store also saves the serialized key indexes, which say which rows are current.
//
// The store is only a cache of Kafka. It is never repaired: after any error its owner removes it and starts a new one.
package rowfile

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"os"
	"path/filepath"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/bbolt"

	"github.com/tidewire/tidewire/bridge/port"
)

// A File is the store of one topic. It consists of a bbolt database for metadata and indexes, and a directory of
// segments with the rows. Only one goroutine at a time may write to it, while any goroutine may read or call Commit.
//
// The bbolt buckets are "head" for the Header, "blocks N" for the block entries of segment N, and "index N" for the
// indexes of one Save. bbolt does not detect corrupted values, so each value starts with a checksum of its content, its
// key and its bucket's number.
type File struct {
	dir    *Dir
	topic  string
	db     *bbolt.DB
	dbFile *os.File               // dbFile is the file that bbolt has opened, for direct reads in preload.
	header atomic.Pointer[Header] // The Header is immutable. The pointer is replaced with mu held.
	// firstErr is the first error, after which every operation fails. That includes a recovered panic, after which
	// bbolt may still hold its locks and must not be called again.
	firstErr         atomic.Pointer[error]
	panicked         atomic.Bool
	skippedOverQuota atomic.Bool

	// Only the writing goroutine uses these.
	lastID       uint64     // lastID is the highest segment id so far.
	segmentSwaps uint64     // segmentSwaps counts how often a compaction has replaced segments.
	compressor   compressor // compressor has the state that the last Append left.

	committing sync.Mutex // committing is held during a commit. It is locked before mu.
	committed  *Header

	// mu guards the fields below, and is never held during disk I/O. The writing goroutine locks it to change segments
	// and spans, but may read them without it.
	mu              sync.RWMutex
	segments        []*segment
	spans           map[int32][]*partitionSpan // spans has each partition's spans, sorted by offset.
	dbBytes         int64
	compactionBytes int64 // compactionBytes is the disk space that a running compaction uses beyond the segments.
}

// A Header is the metadata of a File. It is stored as JSON.
type Header struct {
	Format     int                     `json:"Format"`
	Partitions map[int32]PartitionInfo `json:"Parts"`
	UserBytes  UserBytes               `json:"Shares,omitempty"`
	// Manifest is the owner's metadata, which this package does not interpret. It is committed atomically with the rows
	// and indexes that it describes.
	Manifest json.RawMessage `json:"Note"`

	// SaveCount counts the calls of Save, and selects the bucket with the current indexes.
	SaveCount uint64         `json:"Saves"`
	Chunks    map[string]int `json:"Chunks"` // Chunks has the number of chunks of each saved index, by name.
}

func (h *Header) clone() *Header {
	c := *h
	c.Partitions = make(map[int32]PartitionInfo, len(h.Partitions))
	maps.Copy(c.Partitions, h.Partitions)
	c.UserBytes = make(UserBytes, len(h.UserBytes))
	maps.Copy(c.UserBytes, h.UserBytes)
	return &c
}

// A storedHeader is a Header as bbolt stores it, together with the list of segments.
type storedHeader struct {
	*Header
	Segments []segmentInfo `json:"Segments"`
}

// A PartitionInfo says how far a file has the rows of a partition, and how many rows and bytes these are.
type PartitionInfo struct {
	Checkpoint
	Rows  int64 `json:"Rows"`
	Bytes int64 `json:"Bytes"`
	// CompleteFrom is the lowest offset from which Scan returns every row that an index needs. Before it, rows may be
	// missing because a user was over quota, or because of a lossy compaction.
	CompleteFrom port.Offset `json:"Whole,omitempty"`
}

// A Checkpoint says how far a partition has been read: Next is the first unread offset. Topic and Position, the
// ledger's position of the last record read, let the owner check later that Kafka's log has not been truncated or
// recreated since.
type Checkpoint struct {
	Topic    port.TopicID  `json:"Topic"`
	Next     port.Offset   `json:"Next"`
	Position port.Position `json:"At"`
}

// These are the format versions. A file keeps the oldest version that can express its content, so that a downgrade
// discards only the files that use a newer feature. A build removes a file whose version it does not know.
const (
	formatPlain      = 2
	formatCompressed = 3 // A file of this version may contain compressed rows.
)

var (
	headerKey = []byte("head")
	// ErrDamaged means that a file is corrupt.
	ErrDamaged = errors.New("the file is damaged")
)

// Open opens the file of a topic, or creates an empty one. If the file cannot be opened, Open removes it and returns
// the error.
func (d *Dir) Open(topic string) (*File, error) {
	if err := os.MkdirAll(d.path, 0o700); err != nil {
		return nil, err
	}
	if err := os.WriteFile(d.usedMarkerPath(), nil, 0o600); err != nil {
		return nil, err
	}
	f := &File{dir: d, topic: topic, spans: make(map[int32][]*partitionSpan)}
	f.header.Store(&Header{Format: formatPlain})
	// Some corruption makes bbolt allocate more memory than exists, which crashes the process and cannot be recovered.
	// To avoid a crash loop, a marker file exists while the database is being opened. If the marker is already there,
	// the last attempt crashed, and the file counts as damaged.
	opening := d.filePath(topic) + ".opening"
	err := fmt.Errorf("%w: the node crashed while opening it", ErrDamaged)
	if _, missing := os.Stat(opening); missing != nil {
		d.register(topic)
		err = os.WriteFile(opening, nil, 0o600)
		if err == nil {
			err = f.open()
		}
	}
	if err == nil {
		// The directories are synced before any commit. Otherwise a power failure could bring the marker back, or lose
		// the directory entries of the new file.
		err = errors.Join(os.Remove(opening), syncDir(d.path), syncDir(filepath.Dir(d.path)))
	}
	if err != nil {
		err = errors.Join(err, f.Remove())
		_ = os.Remove(opening) // The marker may be gone already.
		return nil, err
	}
	return f, nil
}

func (f *File) open() error {
	err := f.runGuarded(func() (err error) {
		// NoFreelistSync is left off on purpose. Without a stored freelist, bbolt scans all pages in a goroutine of its
		// own, where a panic on a corrupt page could not be recovered.
		f.db, err = bbolt.Open(f.dir.filePath(f.topic), 0o600, &bbolt.Options{
			Timeout: time.Second, PageSize: pageSize, FreelistType: bbolt.FreelistMapType, InitialMmapSize: initialMmapSize,
			OpenFile: func(name string, flag int, mode os.FileMode) (_ *os.File, err error) {
				f.dbFile, err = os.OpenFile(name, flag, mode)
				return f.dbFile, err
			},
		})
		return err
	})
	if err != nil {
		return err
	}
	err = f.view(func(tx *bbolt.Tx) error {
		f.dbBytes = tx.Size()
		b := tx.Bucket(headerKey)
		if b == nil {
			return nil
		}
		header := storedHeader{Header: new(Header)}
		if text, ok := verifyChecksum(0, headerKey, b.Get(headerKey)); !ok || json.Unmarshal(text, &header) != nil {
			return ErrDamaged
		}
		if header.Format != formatPlain && header.Format != formatCompressed {
			return fmt.Errorf("the file has format %d, this build reads %d and %d", header.Format, formatPlain, formatCompressed)
		}
		f.header.Store(header.Header)
		for _, x := range header.Segments {
			if err := f.loadSegment(tx, x); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	// The previous process may have been killed before it synced its last commit. Until that commit is durable, a power
	// failure would bring back the one before, whose segments removeOrphanedSegments may be about to delete.
	if err := f.runGuarded(f.db.Sync); err != nil {
		return err
	}
	f.committed = f.Header()
	f.reportSize()
	return f.removeOrphanedSegments()
}

// reportSize tells the Dir the file's current size. The caller holds mu.
func (f *File) reportSize() {
	size := f.dbBytes + f.compactionBytes
	for _, s := range f.segments {
		size += s.size
	}
	f.dir.setSize(f.topic, size, f.Header().UserBytes)
}

// Header returns the file's current metadata. The caller must not change it.
func (f *File) Header() *Header { return f.header.Load() }

// Size returns how many bytes of the disk the file uses.
func (f *File) Size() int64 {
	f.dir.mu.Lock()
	defer f.dir.mu.Unlock()
	return f.dir.sizes[f.topic]
}

// Check returns the file's first error, if it has failed. It returns a *FullError or ErrUsersFillDisk if the file must
// be removed to free disk space.
func (f *File) Check() error {
	if err := f.firstErr.Load(); err != nil {
		return *err
	}
	if len(f.Header().Partitions) == 0 { // Removing an empty file would free nothing.
		return nil
	}
	return f.dir.checkSpace(f.topic, 0)
}

// Close commits, and closes the file. Reads fail from then on. Only the writing goroutine may call it.
func (f *File) Close() error {
	var err error
	if f.firstErr.Load() == nil {
		err = f.Commit()
	}
	return errors.Join(err, f.close())
}

func (f *File) close() error {
	f.committing.Lock()
	defer f.committing.Unlock()
	defer f.dir.unregister(f.topic)
	f.firstErr.CompareAndSwap(nil, &os.ErrClosed)
	for _, s := range f.segments {
		_ = s.file.Close() // All committed rows have been synced already.
	}
	if f.db == nil || f.panicked.Load() {
		return nil
	}
	return f.db.Close()
}

// Remove closes the file and deletes it with its segments.
func (f *File) Remove() error {
	name := f.dir.filePath(f.topic)
	_ = f.close()
	if f.panicked.Load() { // bbolt keeps the file open after a panic, so only truncation frees its space.
		_ = os.Truncate(name, 0)
	}
	err := os.Remove(name)
	if errors.Is(err, os.ErrNotExist) {
		err = nil
	}
	return errors.Join(err, os.RemoveAll(f.segmentsPath()))
}

// runGuarded runs call unless the file has already failed, and remembers the first error. A corrupt file can cause
// panics and memory faults in bbolt, which runGuarded turns into ErrDamaged.
func (f *File) runGuarded(call func() error) (err error) {
	if failed := f.firstErr.Load(); failed != nil {
		return *failed
	}
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			f.panicked.Store(true)
			err = fmt.Errorf("%w: %v", ErrDamaged, p)
		}
		if err != nil {
			f.firstErr.CompareAndSwap(nil, &err)
		}
	}()
	return call()
}

// view calls read in a read-only bbolt transaction. The database cannot grow meanwhile, so read must not block.
func (f *File) view(read func(*bbolt.Tx) error) error {
	return f.runGuarded(func() error { return f.db.View(read) })
}

// Commit makes everything that was appended durable. It blocks neither Append nor readers.
func (f *File) Commit() error { return f.update(nil) }

// update commits what was appended. If change is not nil, it runs in the same bbolt transaction, and the caller must be
// the writing goroutine.
func (f *File) update(change func(*bbolt.Tx, *Header) error) error {
	f.committing.Lock()
	defer f.committing.Unlock()
	return f.commit(change)
}

// commit is like update, for a caller that already holds committing.
func (f *File) commit(change func(*bbolt.Tx, *Header) error) error {
	return f.runGuarded(func() error {
		header, pending := f.uncommitted()
		if change != nil {
			header.Header = header.clone()
		} else if header.Header == f.committed {
			return nil
		}
		if err := f.syncBlocks(pending); err != nil {
			return err
		}
		if err := f.db.Update(func(tx *bbolt.Tx) error { return f.storeCommit(tx, header, pending, change) }); err != nil {
			return err
		}
		f.committed = header.Header
		return f.db.View(func(tx *bbolt.Tx) error {
			f.mu.Lock()
			defer f.mu.Unlock()
			f.dbBytes = tx.Size()
			if change != nil {
				f.header.Store(header.Header)
			}
			f.reportSize()
			return nil
		})
	})
}

// pendingBlocks describes the blocks that were appended to a segment since the last commit: the byte offset at which
// they begin, and their encoded entries.
type pendingBlocks struct {
	segment *segment
	at      int64
	entries []byte
}

// uncommitted returns the current header, and the block entries that bbolt does not have yet. It counts these as
// committed from now on, so the caller must store them.
func (f *File) uncommitted() (header storedHeader, pending []pendingBlocks) {
	f.mu.Lock()
	defer f.mu.Unlock()
	header.Header = f.Header()
	for _, s := range f.segments {
		header.Segments = append(header.Segments, segmentInfo{s.id, s.size, s.dictionaries})
		if s.size > s.committed {
			pending = append(pending, pendingBlocks{s, s.committed, s.entries})
			s.committed, s.entries = s.size, nil
		}
	}
	return header, pending
}

// syncBlocks makes the pending blocks durable, and also the directory entries of new segments.
func (f *File) syncBlocks(pending []pendingBlocks) error {
	isNew := false
	for _, g := range pending {
		if err := g.segment.file.Sync(); err != nil {
			return err
		}
		isNew = isNew || g.at == 0
	}
	if !isNew {
		return nil
	}
	return syncDir(f.segmentsPath())
}

func (f *File) storeCommit(tx *bbolt.Tx, header storedHeader, pending []pendingBlocks, change func(*bbolt.Tx, *Header) error) error {
	f.db.AllocSize = int(min(tx.Size()/4, 64<<20)) // bbolt grows its file in large steps, because each step costs a sync.
	put := func(bucket []byte, number uint32, key, value []byte) error {
		b, err := tx.CreateBucketIfNotExists(bucket)
		if err != nil {
			return err
		}
		b.FillPercent = 1 // Keys are only appended, so pages can be filled completely.
		return b.Put(key, putChecksum(number, key, append(make([]byte, checksumBytes), value...)))
	}
	for _, g := range pending {
		if err := put(entriesBucket(g.segment.id), uint32(g.segment.id), entriesKey(g.at), g.entries); err != nil {
			return err
		}
	}
	if change != nil {
		if err := change(tx, header.Header); err != nil {
			return err
		}
	}
	text, err := json.Marshal(header)
	if err != nil {
		return err
	}
	return put(headerKey, 0, headerKey, text)
}

const checksumBytes = 4

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func checksum(bucket uint32, key, value []byte) uint32 {
	return crc32.Update(crc32.Update(bucket, castagnoli, key), castagnoli, value)
}

// putChecksum writes the checksum into the first checksumBytes of a value, which the caller has reserved for it.
func putChecksum(bucket uint32, key, value []byte) []byte {
	binary.LittleEndian.PutUint32(value, checksum(bucket, key, value[checksumBytes:]))
	return value
}

func verifyChecksum(bucket uint32, key, value []byte) (_ []byte, ok bool) {
	if len(value) < checksumBytes || binary.LittleEndian.Uint32(value) != checksum(bucket, key, value[checksumBytes:]) {
		return nil, false
	}
	return value[checksumBytes:], true
}
