package keyoffsets

import (
	"cmp"
	"context"
	"crypto/rand"
	"os"
	"path/filepath"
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
	// MaxBytes limits the directory. With 0 it takes at most 8 GiB, and a quarter of the free disk.
	MaxBytes int64
	// FileEntries is how many entries fill the memtable. Only tests set it.
	FileEntries int
	// Keys returns all settings that decide which keys the records of a topic have. They must not change while the index
	// runs.
	Keys func(Topic) string
	// LogStart returns the first offset that Kafka still has of a partition.
	LogStart func(context.Context, port.TopicPartition) (port.Offset, error)
	// FirstServed returns the first of those offsets that clients may get. Its error means that this is not known yet.
	FirstServed func(context.Context, port.TopicPartition) (port.Offset, error)
	// LiveEpochs returns all epochs of a partition that a lookup can still name. The index deletes the files of the
	// others, so isKnown must be false if there may be more.
	LiveEpochs func(t Topic, partition int32) (live []LiveEpoch, isKnown bool)
	Log        zerolog.Logger
}

const (
	// defaultFileEntries makes a memtable of 8 MB.
	defaultFileEntries = 1 << 19
	// journalDelay is how long additions wait for others before they are written.
	journalDelay = time.Second
	// journalRetry is the pause before a journal that has failed is written again, from its start.
	journalRetry = time.Minute
	// flushEvery lets retention reach the entries of a quiet node, because it deletes only files.
	flushEvery  = 24 * time.Hour
	maxReads    = 8
	secretBytes = 32
)

// An Index may be used by any goroutine. It touches its directory only in Run, and in reads after Run has loaded it.
type Index struct {
	cfg         Config
	secret      []byte
	hasSecret   bool          // The directory has this secret.
	readPermits chan struct{} // Run fills it when the files are loaded.
	blocks      blockCache
	warnings    limiter.LogThrottle
	isFailing   atomic.Bool  // The last write has failed.
	lastNumber  atomic.Int64 // Each journal and file gets the next number.
	journal     journal      // Run owns it.
	evicting    sync.Mutex   // It lets one goroutine evict at a time, and is taken before mu.

	// Each of these channels has one slot.
	changed chan struct{} // The memtable has additions.
	full    chan struct{} // The memtable is full.
	flushed chan struct{} // There are new files to merge.
	cut     chan struct{} // A further topic has lost entries to the limit.

	epochsChanged chan struct{} // Some series may have ended. This channel has one slot too.

	mu           sync.Mutex // mu is taken under a partition's lock, so nothing waits for the disk with it.
	active       *memtable
	flushing     *memtable // This is nil, or the memtable that Run is writing to files.
	topics       map[keyspace]*topic
	fileBytes    int64
	journalBytes int64
	shortfalls   []port.KeyIndexShortfall
}

// New returns an Index, which answers once Run has begun.
func New(cfg Config) *Index {
	cfg.FileEntries = cmp.Or(cfg.FileEntries, defaultFileEntries)
	x := &Index{
		cfg: cfg, active: newMemtable(), topics: make(map[keyspace]*topic),
		readPermits: make(chan struct{}, maxReads), blocks: blockCache{runs: make(map[blockID][]byte)},
		changed: make(chan struct{}, 1), full: make(chan struct{}, 1),
		flushed: make(chan struct{}, 1), cut: make(chan struct{}, 1), epochsChanged: make(chan struct{}, 1),
	}
	x.secret, _ = os.ReadFile(filepath.Join(cfg.Dir, secretName)) // Without it, the index starts empty.
	x.hasSecret = len(x.secret) == secretBytes
	if !x.hasSecret {
		x.secret = make([]byte, secretBytes)
		rand.Read(x.secret)
	}
	return x
}

// A Batch has all entries of a range.
type Batch struct {
	Range
	Entries        []Entry
	Oldest, Newest int64 // These are the timestamps of its first and last record, or 0.
}

// Add covers the range of new records. It never waits: while the disk hangs, the range stays uncovered.
func (x *Index) Add(s Series, b Batch) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.add(partKey{Series: s}, b)
}

// Backfill is Add for older records. It drops those that would be evicted next, and WouldKeep then says so.
func (x *Index) Backfill(s Series, b Batch) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if t := x.topics[s.keyspace]; t != nil && t.isLimited && t.timeOf(s.partition, b.Range, b.Newest) < t.startTime() {
		x.markCut(t)
		t.floors[s.seriesID] = max(t.floors[s.seriesID], b.To)
		return
	}
	x.add(partKey{s, true}, b)
}

// add implements Add and Backfill. The caller holds mu.
func (x *Index) add(key partKey, b Batch) {
	if b.From < 0 || b.From >= b.To || b.To >= offsetLimit || x.active.entries >= 2*x.cfg.FileEntries {
		return
	}
	// After a restart, the Raft log brings records again that the index has.
	if !x.active.continues(key, b.Range) && len(holes(x.pieces(key.Series, b.Range), b.Range)) == 0 {
		return
	}
	x.active.add(part{partKey: key, ranges: []Range{b.Range}, entries: b.Entries, oldest: b.Oldest, newest: b.Newest})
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

// Status returns all of a KeyIndexStatus that is not about the backfill.
func (x *Index) Status() port.KeyIndexStatus {
	x.mu.Lock()
	defer x.mu.Unlock()
	s := port.KeyIndexStatus{Bytes: x.fileBytes + x.journalBytes, Shortfalls: x.shortfalls}
	for _, p := range x.active.parts {
		s.Oldest = earlier(s.Oldest, p.oldest)
	}
	for _, t := range x.topics {
		for i := 0; i < len(t.files) && !t.isObsolete; i++ {
			s.Oldest = earlier(s.Oldest, t.files[i].oldest)
		}
	}
	return s
}

// Run loads the directory, and then keeps it up to date and within its limit until ctx ends.
func (x *Index) Run(ctx context.Context) {
	x.warn(x.load(), x.cfg.Dir)
	for range maxReads {
		x.readPermits <- struct{}{}
	}
	var background sync.WaitGroup
	defer background.Wait()
	background.Go(func() { x.mergeFiles(ctx) })
	background.Go(func() { x.followKafka(ctx) })
	daily := time.NewTicker(flushEvery)
	defer daily.Stop()
	var retry <-chan time.Time
	for ctx.Err() == nil {
		if retry == nil && x.isFailing.Load() {
			retry = time.After(journalRetry)
		}
		select {
		case <-retry:
			retry = nil
			x.restartJournal()
		case <-daily.C:
			x.flush()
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

func (x *Index) warn(err error, path string) {
	if err != nil && x.warnings.Allow(time.Minute) {
		x.cfg.Log.Warn().Err(err).Str("file", path).Msg("cannot use a file of the key index: clients catch up more slowly until it is backfilled")
	}
}
