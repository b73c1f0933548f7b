package keyoffsets

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/limiter"
)

// Config configures an Index.
type Config struct {
	Dir string
	// MaxBytes limits the files. With 0 they take at most 8 GiB, and a tenth of the free disk.
	MaxBytes int64
	// FileEntries is how many entries make a file. Only tests set it.
	FileEntries int
	// LogStart returns the first offset that Kafka still has of a partition.
	LogStart func(context.Context, port.TopicPartition) (port.Offset, error)
	Log      zerolog.Logger
}

const (
	// defaultFileEntries makes files of 7 MB, and a memtable of about as much memory.
	defaultFileEntries = 1 << 19
	// maxJournalBytes ends a memtable whose records have come one by one, with a chunk for each.
	maxJournalBytes = 16 << 20
	// journalDelay is how long additions wait for others before they are written.
	journalDelay = time.Second
	// journalRetry is the pause before a journal that has failed is written again, from its start.
	journalRetry = time.Minute
	maxReads     = 8
	secretBytes  = 32

	secretName, journalSuffix, fileSuffix = "secret", ".journal", ".index"
)

// An Index may be used by any goroutine. It touches its directory only in Run, and in reads after Run has loaded it.
type Index struct {
	cfg       Config
	secret    []byte
	hasSecret bool          // The directory has this secret.
	buffers   chan []byte   // Run fills it when the files are loaded.
	changed   chan struct{} // It has one slot, and tells Run of additions.
	full      chan struct{} // It has one slot, and tells Run that the memtable is full.
	warnings  limiter.LogThrottle
	isFailing atomic.Bool // The last write has failed.

	// Run owns these.
	number  int64 // This is the number of the active memtable's journal, and later of its file.
	journal journal

	mu           sync.Mutex // mu is taken under a partition's lock, so nothing waits for the disk with it.
	active       *memtable
	sorting      *memtable // This is nil, or the memtable that Run is writing to a file.
	files        []*file   // The oldest is first. The list is replaced, and never changed.
	fileBytes    int64
	journalBytes int64
}

// New returns an Index, which answers once Run has begun.
func New(cfg Config) *Index {
	cfg.FileEntries = cmp.Or(cfg.FileEntries, defaultFileEntries)
	x := &Index{
		cfg: cfg, active: newMemtable(),
		buffers: make(chan []byte, maxReads), changed: make(chan struct{}, 1), full: make(chan struct{}, 1),
	}
	x.secret, _ = os.ReadFile(filepath.Join(cfg.Dir, secretName)) // Without it, the index starts empty.
	x.hasSecret = len(x.secret) == secretBytes
	if !x.hasSecret {
		x.secret = make([]byte, secretBytes)
		rand.Read(x.secret)
	}
	return x
}

// Add covers a range with all its entries. oldest is the timestamp of its first record, or 0. Add never waits: while
// the disk hangs, the range stays uncovered.
func (x *Index) Add(s Series, r Range, entries []Entry, oldest int64) {
	x.mu.Lock()
	defer x.mu.Unlock()
	// After a restart, the Raft log brings records again that the journal has.
	if r.From >= r.To || r.To >= offsetLimit || x.active.entries >= 2*x.cfg.FileEntries || x.active.covers(s.marker(), r) {
		return
	}
	x.active.add(additions{source: s.source, marker: s.marker(), ranges: []Range{r}, entries: entries}, oldest)
	signal(x.changed)
	if x.active.entries >= x.cfg.FileEntries {
		signal(x.full)
	}
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Usage returns the size of the directory, and the earliest timestamp of the records that it covers, or 0.
func (x *Index) Usage() (bytes, oldest int64) {
	x.mu.Lock()
	defer x.mu.Unlock()
	oldest = x.active.oldest
	for _, f := range x.files {
		oldest = earlier(oldest, f.oldest)
	}
	return x.fileBytes + x.journalBytes, oldest
}

// Run loads the directory, and then keeps it up to date and within its limit until ctx ends.
func (x *Index) Run(ctx context.Context) {
	x.warn(x.load(), x.cfg.Dir)
	for range maxReads {
		x.buffers <- nil
	}
	var cleaning sync.WaitGroup
	defer cleaning.Wait()
	cleaning.Go(func() { x.clean(ctx) })
	var retry <-chan time.Time
	for ctx.Err() == nil {
		if retry == nil && x.isFailing.Load() {
			retry = time.After(journalRetry)
		}
		select {
		case <-retry:
			retry = nil
			x.restartJournal()
		case <-x.changed:
			select {
			case <-time.After(journalDelay):
			case <-x.full:
			case <-ctx.Done():
			}
		case <-ctx.Done():
		}
		x.save()
	}
	x.save()
}

func (x *Index) pathOf(number int64, suffix string) string {
	return filepath.Join(x.cfg.Dir, fmt.Sprintf("%012d%s", number, suffix))
}

// load opens the files, and moves the journals' content into the active memtable and its new journal.
func (x *Index) load() error {
	x.journal = journal{path: x.pathOf(0, journalSuffix)}
	if !x.hasSecret { // Nothing could be found in files that another secret has made.
		return errors.Join(os.RemoveAll(x.cfg.Dir), x.createDir())
	}
	names, err := os.ReadDir(x.cfg.Dir)
	var journals []string
	for _, name := range names {
		path, suffix := filepath.Join(x.cfg.Dir, name.Name()), filepath.Ext(name.Name())
		number, notNumber := strconv.ParseInt(strings.TrimSuffix(name.Name(), suffix), 10, 64)
		if notNumber != nil {
			continue
		}
		x.number = max(x.number, number+1)
		if suffix == fileSuffix {
			x.addFile(path)
			continue
		}
		journals = append(journals, path)
		content, _ := os.ReadFile(path) // What cannot be read is uncovered.
		m := parseJournal(content)
		x.mu.Lock()
		for _, a := range m.series {
			x.active.add(*a, m.oldest)
		}
		x.mu.Unlock()
	}
	x.journal = journal{path: x.pathOf(x.number, journalSuffix)}
	x.save()
	for _, path := range journals {
		err = errors.Join(err, os.Remove(path))
	}
	return err
}

// createDir writes the directory and its secret. If that fails, so does the journal, which is useless without them.
func (x *Index) createDir() error {
	err := errors.Join(os.MkdirAll(x.cfg.Dir, 0o700), appendToFile(filepath.Join(x.cfg.Dir, secretName), 0, x.secret))
	x.journal.hasFailed = err != nil
	x.isFailing.Store(err != nil)
	return err
}

// restartJournal makes the next save write the whole memtable again. The disk may have been full, or the directory
// deleted.
func (x *Index) restartJournal() {
	if x.createDir() != nil {
		return
	}
	_ = os.Remove(x.journal.path) // There is none if its first write has failed.
	x.journal.size = 0
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, a := range x.active.series {
		a.inJournal, a.hasChanged = 0, true
	}
}

// addFile makes a file known to readers, or removes it if it cannot be read.
func (x *Index) addFile(path string) {
	f, _, err := openFile(path)
	if err != nil {
		x.warn(errors.Join(err, os.Remove(path)), path)
		return
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	x.files, x.fileBytes = append(slices.Clip(x.files), f), x.fileBytes+f.size
}

// save writes the active memtable to a file if it is full, or else its changes to the journal.
func (x *Index) save() {
	x.mu.Lock()
	m := x.active
	if m.entries < x.cfg.FileEntries && x.journal.size < maxJournalBytes {
		changes, oldest := m.takeChanges(), m.oldest
		x.mu.Unlock()
		x.warn(x.journal.write(changes, oldest), x.journal.path)
		x.isFailing.Store(x.journal.hasFailed)
		x.mu.Lock()
		x.journalBytes = x.journal.size
		x.mu.Unlock()
		return
	}
	x.active, x.sorting = newMemtable(), m
	x.mu.Unlock()

	path, content := x.pathOf(x.number, fileSuffix), encodeFile(m)
	x.makeRoom(int64(len(content)))
	err := appendToFile(path, 0, content)
	x.warn(err, path)
	x.isFailing.Store(err != nil)
	x.addFile(path)
	_ = os.Remove(x.journal.path) // A memtable that filled within a second has no journal.
	x.number++
	x.journal = journal{path: x.pathOf(x.number, journalSuffix)}
	x.mu.Lock()
	x.sorting, x.journalBytes = nil, 0
	x.mu.Unlock()
	x.makeRoom(0)
}

func (x *Index) warn(err error, path string) {
	if err != nil && x.warnings.Allow(time.Minute) {
		x.cfg.Log.Warn().Err(err).Str("file", path).Msg("cannot use a file of the key index: clients catch up more slowly until it is backfilled")
	}
}
