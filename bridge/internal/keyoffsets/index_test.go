package keyoffsets

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/diskfull"
	"github.com/tidewire/tidewire/internal/testutil/race"
)

// start runs an Index until stop is called, or the test ends.
func start(t *testing.T, cfg Config) (x *Index, stop func()) {
	if cfg.LogStart == nil {
		cfg.LogStart = func(context.Context, port.TopicPartition) (port.Offset, error) { return 0, nil }
	}
	if cfg.FirstServed == nil {
		cfg.FirstServed = cfg.LogStart
	}
	if cfg.Keys == nil {
		cfg.Keys = func(Topic) string { return "" }
	}
	if cfg.LiveEpochs == nil {
		cfg.LiveEpochs = func(Topic, int32) ([]LiveEpoch, bool) { return []LiveEpoch{{Limit: math.MaxInt64}}, true }
	}
	x = New(cfg)
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { x.Run(ctx) })
	stop = func() {
		cancel()
		running.Wait()
	}
	t.Cleanup(stop)
	synctest.Wait()
	return x, stop
}

func seriesOf(x *Index, p int) Series { return x.Series(Topic{"t", "t"}, int32(p), nil) }

// add covers a range of a partition, and waits until the index has done what it can without time passing.
func add(x *Index, p int, r Range, keyAt func(port.Offset) []byte) {
	s := seriesOf(x, p)
	x.Add(s, batchOf(s, r, keyAt))
	synctest.Wait()
}

func batchOf(s Series, r Range, keyAt func(port.Offset) []byte) Batch {
	var entries []Entry
	for o := r.From; o < r.To; o++ {
		if key := keyAt(o); key == nil {
			entries = append(entries, s.AnyKey(o))
		} else {
			entries = append(entries, s.Entry(key, o))
		}
	}
	return Batch{Range: r, Entries: entries}
}

func ownKey(o port.Offset) []byte { return fmt.Append(nil, o) }

func uncovered(t *testing.T, x *Index, p int, r Range) []Range {
	t.Helper()
	ranges, err := x.Uncovered(t.Context(), seriesOf(x, p), r)
	if err != nil {
		t.Fatal(err)
	}
	return ranges
}

// Ranges are added in any order, also twice, while the index merges, restarts and has its files damaged. A sparse
// answer must be exactly the offsets of the subject and of unreadable keys, in a range that was added. Without damage,
// all that was added must stay covered.
func TestAnswersAgainstAModel(t *testing.T) {
	for seed := range uint64(race.Less(60, 6)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { checkAgainstModel(t, rand.New(rand.NewPCG(seed, 0))) })
		})
	}
}

func checkAgainstModel(t *testing.T, r *rand.Rand) {
	const partitions, offsets = 3, 6000
	base, users := port.Offset(r.Int64N(1<<47)), 1+r.IntN(200)
	var keys [partitions][offsets][]byte
	var isAdded [partitions][offsets]bool
	for p := range keys {
		for o := range keys[p] {
			if r.IntN(300) > 0 {
				segments := [][]byte{fmt.Append(nil, "u", r.IntN(users)), fmt.Append(nil, r.IntN(3)), fmt.Append(nil, r.IntN(3)), {}}
				keys[p][o] = bytes.Join(segments[:1+r.IntN(4)], []byte("/"))
			}
		}
	}
	cfg := Config{Dir: t.TempDir(), FileEntries: 100 + r.IntN([]int{300, 5000}[r.IntN(2)])}
	seedSecret(t, r, cfg.Dir)
	x, stop := start(t, cfg)
	mayDamage := r.IntN(2) == 0
	for range 80 {
		p, from := r.IntN(partitions), r.IntN(offsets)
		to := min(offsets, from+1+r.IntN(500))
		switch step := r.IntN(10); {
		case step == 0:
			stop()
			seedSecret(t, r, cfg.Dir)
			x, stop = start(t, cfg)
		case step == 1 && mayDamage:
			damage(t, r, cfg.Dir)
		default:
			s := seriesOf(x, p)
			addBatch := []func(Series, Batch){x.Add, x.Backfill}[r.IntN(2)]
			addBatch(s, batchOf(s, Range{base + port.Offset(from), base + port.Offset(to)}, func(o port.Offset) []byte { return keys[p][o-base] }))
			synctest.Wait()
			for o := from; o < to; o++ {
				isAdded[p][o] = true
			}
			time.Sleep(time.Duration(r.IntN(1500)) * time.Millisecond)
			synctest.Wait() // A merge may have woken at the same moment.
		}

		p, from = r.IntN(partitions), r.IntN(offsets)
		key := keys[p][r.IntN(offsets)]
		cut := bytes.LastIndexByte(key[:r.IntN(len(key)+1)], '/')
		isPrefix := cut >= 0 && bytes.Count(key[:cut], []byte("/")) < 2 // The hash tells only two segments apart.
		if isPrefix {
			key = key[:cut+1]
		}
		for to := from; to > 0 && !isPrefix; {
			found, err := x.FindNewest(t.Context(), seriesOf(x, p), key, Range{base, base + port.Offset(to)}, 1+r.IntN(40))
			if err != nil || found.Coverage != port.Sparse {
				if err != nil || isAdded[p][to-1] && !mayDamage {
					t.Fatalf("offset %d was added, but the answer is %+v, %v", to-1, found, err)
				}
				break
			}
			for o := int(found.From - base); o < to; o++ {
				isWanted := keys[p][o] == nil || bytes.Equal(keys[p][o], key)
				if !isAdded[p][o] || isWanted && !slices.Contains(found.Offsets, base+port.Offset(o)) {
					t.Fatalf("%q before %d: offset %d is not covered, or is missing from %+v", key, to, o, found)
				}
			}
			to = int(found.From - base)
		}
		for from < offsets {
			found, err := x.Find(t.Context(), seriesOf(x, p), key, isPrefix, Range{base + port.Offset(from), base + offsets})
			to := int(found.To - base)
			if err != nil || to <= from || to > offsets || len(found.Offsets) > maxOffsets {
				t.Fatalf("from %d: %+v, %v", from, found, err)
			}
			var want []port.Offset
			for o := from; o < to; o++ {
				if isAdded[p][o] != (found.Coverage != port.NotCovered) && (!isAdded[p][o] || !mayDamage) {
					t.Fatalf("offset %d was added: %v, but the answer is %+v", o, isAdded[p][o], found)
				}
				k := keys[p][o]
				if k == nil || bytes.Equal(k, key) || isPrefix && bytes.HasPrefix(k, key) {
					want = append(want, base+port.Offset(o))
				}
			}
			// A prefix also finds the key that is the prefix without its slash.
			got := slices.DeleteFunc(found.Offsets, func(o port.Offset) bool { return isPrefix && string(keys[p][o-base])+"/" == string(key) })
			if found.Coverage == port.Sparse && (len(got) > len(want)+2 || slices.ContainsFunc(want, func(o port.Offset) bool { return !slices.Contains(got, o) })) {
				t.Fatalf("%q, as a prefix: %v, from %d to %d: got %v, want %v", key, isPrefix, from, to, got, want)
			}
			from = to
		}
	}
}

// seedSecret keeps the index from choosing its secret at random. Otherwise a seed would not reproduce its run, and the
// hashes of two prefixes would now and then collide.
func seedSecret(t *testing.T, r *rand.Rand, dir string) {
	path := filepath.Join(dir, secretName)
	if secret, _ := os.ReadFile(path); len(secret) != secretBytes {
		if err := os.WriteFile(path, fmt.Appendf(nil, "%032d", r.Uint64()), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// damage deletes, cuts or changes one of the directory's files.
func damage(t *testing.T, r *rand.Rand, dir string) {
	names, _ := filepath.Glob(filepath.Join(dir, "*"))
	if len(names) == 0 {
		return
	}
	name := names[r.IntN(len(names))]
	b, err := os.ReadFile(name)
	at := r.IntN(max(1, len(b)))
	switch how := r.IntN(4); {
	case err != nil || how == 0 || len(b) == 0:
		err = os.Remove(name)
	case how == 1:
		err = os.Truncate(name, int64(at))
	case how == 2:
		b[at] ^= 1 << r.IntN(8)
		err = os.WriteFile(name, b, 0o600)
	default: // A power cut may lose pages in the middle.
		clear(b[at:min(len(b), at+4096)])
		err = os.WriteFile(name, b, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// A key that fills its partition is scanned instead of listed, in memory and in a file.
func TestDenseKey(t *testing.T) {
	for _, fileEntries := range []int{0, 2 * denseEntries} {
		synctest.Test(t, func(t *testing.T) {
			x, _ := start(t, Config{Dir: t.TempDir(), FileEntries: fileEntries})
			all := Range{0, 3 * denseEntries}
			add(x, 0, all, func(port.Offset) []byte { return []byte("hot") })
			for key, want := range map[string]port.Coverage{"hot": port.Dense, "quiet": port.Sparse} {
				if found, err := x.Find(t.Context(), seriesOf(x, 0), []byte(key), false, all); err != nil || found.Coverage != want || found.To != all.To {
					t.Errorf("%s: %+v, %v", key, found, err)
				}
			}
		})
	}
}

// The tokens of one answer make a key dense in its table. A reader must scan only that burst, and a search finds the
// last offsets before any other.
func TestBurstOfOneKey(t *testing.T) {
	const burstFrom, burstTo, lone, end = 1000, 1000 + 5*denseEntries, 60_000, 70_000
	for _, fileEntries := range []int{0, end} {
		synctest.Test(t, func(t *testing.T) {
			x, _ := start(t, Config{Dir: t.TempDir(), FileEntries: fileEntries})
			s, key := seriesOf(x, 0), []byte("hot")
			var all []port.Offset
			add(x, 0, Range{0, end}, func(o port.Offset) []byte {
				if (o < burstFrom || o >= burstTo) && o != lone {
					return ownKey(o)
				}
				all = append(all, o)
				return key
			})
			for _, c := range []struct {
				Range
				want port.KeyOffsets
			}{
				{Range{0, lone}, port.KeyOffsets{Coverage: port.Dense, To: burstTo}},
				{Range{burstTo - 1, end}, port.KeyOffsets{Coverage: port.Sparse, Offsets: []port.Offset{burstTo - 1, lone}, To: end}},
				{Range{lone + 1, end}, port.KeyOffsets{Coverage: port.Sparse, To: end}},
			} {
				found, err := x.Find(t.Context(), s, key, false, c.Range)
				if err != nil || fmt.Sprint(found) != fmt.Sprint(c.want) {
					t.Errorf("%v: got %+v, %v; want %+v", c.Range, found, err, c.want)
				}
			}
			for to := port.Offset(1); to < end; to += 509 {
				n, _ := slices.BinarySearch(all, to)
				found, err := x.FindNewest(t.Context(), s, key, Range{0, to}, port.MaxNewest)
				if err != nil || !slices.Equal(found.Offsets, all[max(0, n-port.MaxNewest):n]) {
					t.Fatalf("before %d: %+v, %v", to, found, err)
				}
			}
		})
	}
}

// After a kill, the journal has all but the last second.
func TestJournalSurvivesAKill(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, image := t.TempDir(), t.TempDir()
		x, _ := start(t, Config{Dir: dir})
		add(x, 0, Range{0, 100}, ownKey)
		time.Sleep(2 * journalDelay)
		add(x, 0, Range{100, 200}, ownKey)
		if err := os.CopyFS(image, os.DirFS(dir)); err != nil {
			t.Fatal(err)
		}
		x, _ = start(t, Config{Dir: image})
		if got := uncovered(t, x, 0, Range{0, 200}); !slices.Equal(got, []Range{{100, 200}}) {
			t.Errorf("uncovered: %v", got)
		}
	})
}

// While the disk is full the index asks for no backfill, and later chunks do not claim the entries that were not
// written.
func TestFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := Config{Dir: t.TempDir()}
		x, stop := start(t, cfg)
		end := diskfull.Simulate(cfg.Dir)
		add(x, 0, Range{0, 100}, ownKey)
		time.Sleep(2 * journalDelay)
		if x.WouldKeep(seriesOf(x, 0), 100) {
			t.Error("a full disk has room")
		}
		end()
		add(x, 0, Range{100, 200}, ownKey)
		stop()
		x, _ = start(t, cfg)
		if found, err := x.Find(t.Context(), seriesOf(x, 0), ownKey(50), false, Range{0, 200}); err != nil || found.Coverage != port.NotCovered {
			t.Errorf("%+v, %v", found, err)
		}
	})
}

func heapBytes() uint64 {
	runtime.GC()
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return stats.HeapAlloc
}

// With 2,000 partitions, twenty million records take no more memory than two million, except for their files'
// footers, and no descriptor.
func TestMemoryAndDescriptorsStayLevel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const partitions, batch = 2000, 500
		x, _ := start(t, Config{Dir: t.TempDir(), FileEntries: partitions * batch})
		next := port.Offset(0)
		measure := func(rounds int) (heap uint64, descriptors int) {
			for range rounds {
				for p := range partitions {
					add(x, p, Range{next, next + batch}, ownKey)
				}
				next += batch
			}
			time.Sleep(time.Minute)
			open, _ := os.ReadDir("/proc/self/fd")
			return heapBytes(), len(open)
		}
		heap, descriptors := measure(2)
		laterHeap, laterDescriptors := measure(race.Less(18, 2))
		if laterHeap > heap+2<<20 || laterDescriptors > descriptors {
			t.Errorf("the heap grew from %d to %d bytes, and the descriptors from %d to %d", heap, laterHeap, descriptors, laterDescriptors)
		}
		if got := uncovered(t, x, partitions-1, Range{0, next}); len(got) > 0 {
			t.Errorf("uncovered: %v", got)
		}
	})
}

// Any bytes are either refused or can be searched and merged, also if their checksums are right.
func FuzzFiles(f *testing.F) {
	dir := f.TempDir()
	x := New(Config{Dir: dir, Keys: func(Topic) string { return "" }})
	p := part{partKey: partKey{Series: seriesOf(x, 1)}, ranges: []Range{{3, 9}}, entries: []Entry{{7, 4}, {1 << 60, 8}}}
	seed, err := x.writeFile([]*part{&p})
	if err != nil {
		f.Fatal(err)
	}
	content, _ := os.ReadFile(seed.path)
	f.Add(content[seed.blocksEnd:len(content)-trailerBytes], content[blockHead:seed.blocksEnd])
	f.Add(appendChunk(nil, p)[chunkHead:], []byte{})
	f.Fuzz(func(t *testing.T, b, runs []byte) {
		x := New(x.cfg)
		parseJournal(b)
		journaled := parseJournal(append(order.AppendUint32(order.AppendUint32(nil, uint32(len(b))), checksum(b)), b...))
		if err := x.writeFiles(journaled); err != nil {
			t.Fatal(err)
		}
		content := order.AppendUint16(order.AppendUint32(nil, blockChecksum(seed.blocks[0], runs)), uint16(len(runs)))
		content = order.AppendUint32(order.AppendUint32(slices.Concat(content, runs, b), uint32(len(b))), checksum(b))
		path := filepath.Join(dir, "fuzzed")
		if err := os.WriteFile(path, content, 0o600); err != nil {
			t.Fatal(err)
		}
		parsed, err := openFile(-1, path)
		if err != nil {
			return
		}
		for _, s := range parsed.spans {
			found, _ := findIn(piece{s.Range, fileTable{parsed, s.partition, &x.blocks}}, hashRange{0, 1 << 62})
			if slices.ContainsFunc(found.Offsets, func(o port.Offset) bool { return !s.contains(o) }) {
				t.Errorf("%v is not within %v", found.Offsets, s.Range)
			}
		}
		_, _ = x.merge(t.Context(), []*file{parsed, parsed})
	})
}
