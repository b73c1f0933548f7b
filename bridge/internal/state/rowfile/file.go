// Package rowfile keeps records of a topic on disk, by partition and offset, together with
// the indexes that say which of them are current. The file is only a copy of what Kafka has: after
// any error its owner removes it and starts again.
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

// A File is the file of a topic: a bbolt file, and beside it a directory of segments. One goroutine at a
// time may write to it, while any may read or Commit.
//
// Its buckets are "head", "blocks N" for segment N, and "index N" for the indexes of one Save. bbolt does not
// notice damaged values, so each starts with a checksum of its content, its key and its bucket's number.
type File struct {
	dir    *Dir
	topic  string
	db     *bbolt.DB
	raw    *os.File               // the one that db has opened
	header atomic.Pointer[Header] // replaced with mu held, never changed
	// failed is the first error. After a panic bbolt may still hold its locks, so nothing may call it.
	failed           atomic.Pointer[error]
	panicked         atomic.Bool
	skippedOverQuota atomic.Bool

	// Only the writing goroutine uses these.
	lastID       uint64     // the highest id that a segment has got
	segmentSwaps uint64     // how often sweeps have replaced segments
	compressor   compressor // of the last Append

	committing sync.Mutex // is held during a commit, and taken before mu
	committed  *Header

	// mu is never held while the disk is waited for. The writer needs it only for changes.
	mu              sync.RWMutex
	segments        []*segment
	spans           map[int32][]*span // of each partition, in order
	dbBytes         int64
	compactionBytes int64 // see setCompactionBytes
}

// Header says what a file has.
type Header struct {
	Format     int                     `json:"Format"`
	Partitions map[int32]PartitionInfo `json:"Parts"`
	UserBytes  UserBytes               `json:"Shares,omitempty"`
	// Manifest is data of the file's owner, which this package does not interpret. It is written with the rows
	// and indexes that it is about.
	Manifest json.RawMessage `json:"Note"`

	SaveCount uint64         `json:"Saves"`  // numbers the bucket of the indexes
	Chunks    map[string]int `json:"Chunks"` // how many chunks each saved index has, by its name
}

func (h *Header) clone() *Header {
	c := *h
	c.Partitions = make(map[int32]PartitionInfo, len(h.Partitions))
	maps.Copy(c.Partitions, h.Partitions)
	c.UserBytes = make(UserBytes, len(h.UserBytes))
	maps.Copy(c.UserBytes, h.UserBytes)
	return &c
}

// storedHeader is a head in bbolt.
type storedHeader struct {
	*Header
	Segments []segmentInfo `json:"Segments"`
}

// A PartitionInfo says which rows of a partition a file has.
type PartitionInfo struct {
	Checkpoint
	Rows  int64 `json:"Rows"`
	Bytes int64 `json:"Bytes"`
	// CompleteFrom is the lowest offset from which Scan can bring an index up to date. Before it, rows that an index
	// would need may be missing: see Shares and Sweep.Lossy.
	CompleteFrom port.Offset `json:"Whole,omitempty"`
}

// A Checkpoint is the end of the records that were read of a partition. Its position shows whether the
// log up to there is still the same.
type Checkpoint struct {
	Topic    port.TopicID  `json:"Topic"`
	Next     port.Offset   `json:"Next"`
	Position port.Position `json:"At"`
}

// A file has the first format that is enough for it, so that a node can go back to an older build without
// reading its other topics again. A build removes a file whose format it does not know.
const (
	formatPlain      = 2
	formatCompressed = 3 // it may have packed rows
)

var (
	headerKey = []byte("head")
	// ErrDamaged means that a file is not as it was written.
	ErrDamaged = errors.New("the file is damaged")
)

// Open opens the file of a topic, or makes an empty one. After an error there is no file.
func (d *Dir) Open(topic string) (*File, error) {
	if err := os.MkdirAll(d.path, 0o700); err != nil {
		return nil, err
	}
	if err := os.WriteFile(d.usedMarkerPath(), nil, 0o600); err != nil {
		return nil, err
	}
	f := &File{dir: d, topic: topic, spans: make(map[int32][]*span)}
	f.header.Store(&Header{Format: formatPlain})
	// Some damage makes bbolt ask for more memory than there is, which nothing can recover from. So that this
	// does not end the node at every start, a marker file exists during the opening. If a start finds the
	// marker, the file counts as damaged.
	opening := d.filePath(topic) + ".opening"
	err := fmt.Errorf("%w: the node has ended while it opened it", ErrDamaged)
	if _, missing := os.Stat(opening); missing != nil {
		d.register(topic)
		err = os.WriteFile(opening, nil, 0o600)
		if err == nil {
			err = f.open()
		}
	}
	if err == nil {
		// The directories are synced before any commit. Otherwise a loss of power could bring the marker
		// back, or lose the directory entries of the new file.
		err = errors.Join(os.Remove(opening), syncDir(d.path), syncDir(filepath.Dir(d.path)))
	}
	if err != nil {
		err = errors.Join(err, f.Remove())
		_ = os.Remove(opening) // it may be gone already
		return nil, err
	}
	return f, nil
}

func (f *File) open() error {
	err := f.guard(func() (err error) {
		// The list of free pages stays in the file: without it bbolt searches all pages in a goroutine of
		// its own, whose panic nobody can recover from.
		f.db, err = bbolt.Open(f.dir.filePath(f.topic), 0o600, &bbolt.Options{
			Timeout: time.Second, PageSize: pageSize, FreelistType: bbolt.FreelistMapType, InitialMmapSize: initialMmapSize,
			OpenFile: func(name string, flag int, mode os.FileMode) (_ *os.File, err error) {
				f.raw, err = os.OpenFile(name, flag, mode)
				return f.raw, err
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
	// A process may have been killed before it synced its last commit. Until that is on the disk, a loss of
	// power brings back the previous commit, whose segments removeOrphanedSegments may be about to remove.
	if err := f.guard(f.db.Sync); err != nil {
		return err
	}
	f.committed = f.Header()
	f.reportSize()
	return f.removeOrphanedSegments()
}

// reportSize tells the directory the size. The caller holds mu.
func (f *File) reportSize() {
	size := f.dbBytes + f.compactionBytes
	for _, s := range f.segments {
		size += s.size
	}
	f.dir.setSize(f.topic, size, f.Header().UserBytes)
}

// Header returns what the file has. The caller must not change it.
func (f *File) Header() *Header { return f.header.Load() }

// Size returns how many bytes of the disk the file uses.
func (f *File) Size() int64 {
	f.dir.mu.Lock()
	defer f.dir.mu.Unlock()
	return f.dir.sizes[f.topic]
}

// Check returns the file's first error, or a *FullError.
func (f *File) Check() error {
	if err := f.failed.Load(); err != nil {
		return *err
	}
	if len(f.Header().Partitions) == 0 { // to remove it would free nothing
		return nil
	}
	return f.dir.checkSpace(f.topic, 0)
}

// Close commits, and closes the file. Reads fail from then on. Only the writing goroutine may call it.
func (f *File) Close() error {
	var err error
	if f.failed.Load() == nil {
		err = f.Commit()
	}
	return errors.Join(err, f.close())
}

func (f *File) close() error {
	f.committing.Lock()
	defer f.committing.Unlock()
	defer f.dir.unregister(f.topic)
	f.failed.CompareAndSwap(nil, &os.ErrClosed)
	for _, s := range f.segments {
		_ = s.file.Close() // all committed rows were synced already
	}
	if f.db == nil || f.panicked.Load() {
		return nil
	}
	return f.db.Close()
}

// Remove closes and removes the file.
func (f *File) Remove() error {
	name := f.dir.filePath(f.topic)
	_ = f.close()
	if f.panicked.Load() { // bbolt keeps the file open after a panic, so only truncation frees its space
		_ = os.Truncate(name, 0)
	}
	err := os.Remove(name)
	if errors.Is(err, os.ErrNotExist) {
		err = nil
	}
	return errors.Join(err, os.RemoveAll(f.segmentsPath()))
}

// guard runs call unless the file has failed, and remembers the first error. It turns panics and memory
// faults, which a damaged file causes in bbolt, into ErrDamaged.
func (f *File) guard(call func() error) (err error) {
	if failed := f.failed.Load(); failed != nil {
		return *failed
	}
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			f.panicked.Store(true)
			err = fmt.Errorf("%w: %v", ErrDamaged, p)
		}
		if err != nil {
			f.failed.CompareAndSwap(nil, &err)
		}
	}()
	return call()
}

// view calls read in a read-only transaction. The file cannot grow meanwhile, so read must not wait for
// anything.
func (f *File) view(read func(*bbolt.Tx) error) error {
	return f.guard(func() error { return f.db.View(read) })
}

// Commit makes what was appended outlast a crash. The writer and readers do not wait for it.
func (f *File) Commit() error { return f.update(nil) }

// update commits what was appended. If change is not nil, it runs in the same transaction, and the caller
// must be the writing goroutine.
func (f *File) update(change func(*bbolt.Tx, *Header) error) error {
	f.committing.Lock()
	defer f.committing.Unlock()
	return f.commit(change)
}

// commit is update for a caller that holds committing.
func (f *File) commit(change func(*bbolt.Tx, *Header) error) error {
	return f.guard(func() error {
		header, pending := f.uncommitted()
		if change != nil {
			header.Header = header.clone()
		} else if header.Header == f.committed {
			return nil
		}
		if err := f.sync(pending); err != nil {
			return err
		}
		if err := f.db.Update(func(tx *bbolt.Tx) error { return f.store(tx, header, pending, change) }); err != nil {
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

// A pendingBlocks is the blocks that a segment has got since the last commit.
type pendingBlocks struct {
	segment *segment
	at      int64
	entries []byte
}

// uncommitted returns the file as it is now, and takes the entries that bbolt lacks.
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

// sync brings blocks to the disk, and the names of new segments.
func (f *File) sync(pending []pendingBlocks) error {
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

func (f *File) store(tx *bbolt.Tx, header storedHeader, pending []pendingBlocks, change func(*bbolt.Tx, *Header) error) error {
	f.db.AllocSize = int(min(tx.Size()/4, 64<<20)) // each growth of the file costs a sync
	put := func(bucket []byte, number uint32, key, value []byte) error {
		b, err := tx.CreateBucketIfNotExists(bucket)
		if err != nil {
			return err
		}
		b.FillPercent = 1 // nothing is ever put between keys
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

// putChecksum writes the checksum into the first checksumBytes of a value.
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
