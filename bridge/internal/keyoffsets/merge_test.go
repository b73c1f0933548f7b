package keyoffsets

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/diskfull"
	"github.com/tidewire/tidewire/internal/testutil/race"
)

func filesWith(dir, suffix string) []string {
	names, _ := filepath.Glob(filepath.Join(dir, "*"+suffix))
	return names
}

func roomAt(o port.Offset) []byte { return fmt.Append(nil, "room", o%100) }

// checkRoom checks all records of one room in the eight memtables of these tests.
func checkRoom(t *testing.T, x *Index) {
	t.Helper()
	var want []port.Offset
	for o := port.Offset(7); o < 8*each; o += 100 {
		want = append(want, o)
	}
	found, err := x.FindNewest(t.Context(), seriesOf(x, 0), roomAt(7), Range{0, 8 * each}, port.MaxNewest)
	if err != nil || found.From != 0 || !slices.Equal(found.Offsets, want) {
		t.Errorf("%+v, %v", found, err)
	}
}

// startMerge returns an index that is in the middle of a merge of eight files.
func startMerge(t *testing.T) *Index {
	x, _ := start(t, Config{Dir: t.TempDir(), FileEntries: each})
	for from := port.Offset(0); from < 8*each; from += each {
		add(x, 0, Range{from, from + each}, roomAt)
	}
	time.Sleep(10 * mergePause)
	synctest.Wait()
	if len(filesWith(x.cfg.Dir, tempSuffix)) != 1 {
		t.Fatal("no merge is running")
	}
	return x
}

// A kill leaves the parts of a merge with some of its result, or with all of it. Neither loses an entry or keeps one
// twice.
func TestKillDuringAMerge(t *testing.T) {
	for _, hasResult := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			x, image := startMerge(t), t.TempDir()
			checkRoom(t, x)
			if err := os.CopyFS(image, os.DirFS(x.cfg.Dir)); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Minute)
			merged := filesWith(x.cfg.Dir, fileSuffix)
			if len(merged) != 1 {
				t.Fatalf("the files after the merge: %v", merged)
			}
			if hasResult {
				if err := os.Link(merged[0], filepath.Join(image, filepath.Base(merged[0]))); err != nil {
					t.Fatal(err)
				}
			}
			restarted, _ := start(t, Config{Dir: image, FileEntries: each})
			if checkRoom(t, restarted); hasResult && restarted.Status().Bytes != x.Status().Bytes {
				t.Errorf("%d bytes instead of %d", restarted.Status().Bytes, x.Status().Bytes)
			}
			time.Sleep(time.Minute)
			if checkRoom(t, restarted); len(filesWith(image, "")) != 2 {
				t.Errorf("the files after the restart: %v", filesWith(image, ""))
			}
		})
	}
}

func TestFullDiskDuringAMerge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := startMerge(t)
		defer diskfull.Simulate(x.cfg.Dir)()
		time.Sleep(time.Minute)
		if checkRoom(t, x); len(filesWith(x.cfg.Dir, "")) != 9 {
			t.Errorf("the files: %v", filesWith(x.cfg.Dir, ""))
		}
	})
}

// What was evicted during a merge does not come back with its result.
func TestEvictionDuringAMerge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := startMerge(t)
		x.delete(x.sortedTopics()[0].files[0])
		time.Sleep(time.Minute)
		if from := reach(t, x, seriesOf(x, 0), 8*each); from != each || directoryBytes(t, x.cfg.Dir) != secretBytes+x.Status().Bytes {
			t.Errorf("the index reaches %d, with %v", from, filesWith(x.cfg.Dir, ""))
		}
	})
}

// A lookup whose files a merge replaces under it answers from the result.
func TestLookupDuringTheEndOfAMerge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := startMerge(t)
		s, wait := seriesOf(x, 0), sync.OnceFunc(func() { time.Sleep(time.Minute) })
		found, err := lookUp(t.Context(), x, s, Range{0, each}, func(pieces []piece) (port.KeyOffsets, error) {
			wait()
			return findIn(pieces[0], s.hashesOf(roomAt(7), false))
		})
		if err != nil || len(found.Offsets) != each/100 {
			t.Errorf("%+v, %v", found, err)
		}
	})
}

var isFullSize = flag.Bool("full-size", false, "run TestAWeek with 600 million entries, which takes some minutes")

// A week has 1,144 memtables. By default they and the keys are fewer by one factor, which leaves the files' number.
func TestAWeek(t *testing.T) {
	for _, c := range []struct {
		name                          string
		topics, partitions, epochs    int
		keys, memtables               int
		maxBytesPerEntry, maxAllReads float64
	}{
		{"a million keys", 1, 12, 1, 1_000_000, 1144, 4, 45},
		{"a mapping of 96 partitions and five restarts", 1, 96, 6, 1_000_000, 1144, 14, 90},
		{"a key for each record", 1, 12, 1, 1 << 62, 200, 14, 45},
		{"1,000 topics", 1000, 1, 1, 1_000_000, 200, 14, 45},
		{"2,000 partitions", 1, 2000, 1, 1_000_000, 200, 14, 45},
	} {
		t.Run(c.name, func(t *testing.T) {
			scale := race.Less(256, 1024)
			if *isFullSize {
				scale = 1
			} else if c.topics*c.partitions >= 1000 {
				scale, c.memtables, c.maxBytesPerEntry = 16, race.Less(9, 2), 30 // Footers are much of such small files.
			}
			synctest.Test(t, func(t *testing.T) {
				before, r := heapBytes(), rand.New(rand.NewPCG(1, 0))
				cfg := Config{Dir: t.TempDir(), FileEntries: defaultFileEntries / scale, MaxBytes: defaultMaxBytes / int64(scale)}
				cfg.LiveEpochs = func(Topic, int32) (live []LiveEpoch, isKnown bool) {
					for epoch := range c.epochs {
						live = append(live, whole(fmt.Sprint(epoch)))
					}
					return live, true
				}
				x, stop := start(t, cfg)
				seriesIn := func(i, epoch int) Series {
					name := fmt.Sprint("topic", i/c.partitions)
					return x.Series(Topic{name, name}, int32(i%c.partitions), fmt.Append(nil, epoch))
				}
				count, perEpoch := c.topics*c.partitions, (c.memtables+c.epochs-1)/c.epochs
				batch, peak := port.Offset(cfg.FileEntries/count), uint64(0)
				for m := range c.memtables {
					if m%perEpoch == 0 && m > 0 {
						stop()
						x, stop = start(t, cfg)
					}
					for i := range count {
						s, b := seriesIn(i, m/perEpoch), Batch{Range: Range{port.Offset(m) * batch, port.Offset(m+1) * batch}}
						for o := b.From; o < b.To; o++ {
							key := r.IntN(max(1, c.keys/scale/count))*count + i
							if c.epochs > 1 { // Only a mapping's key has records in all partitions.
								key = r.IntN(c.keys / scale)
							}
							b.Entries = append(b.Entries, s.Entry(order.AppendUint64(nil, uint64(key)), o))
						}
						if x.Add(s, b); i == count*9/10 && m%100 == 99 {
							peak = max(peak, heapBytes())
						}
					}
					time.Sleep(9 * time.Minute)
				}
				began := x.blocks.reads
				for i := range c.partitions {
					for epoch := range c.epochs {
						within := Range{port.Offset(epoch*perEpoch) * batch, port.Offset(min(c.memtables, (epoch+1)*perEpoch)) * batch}
						found, err := x.FindNewest(t.Context(), seriesIn(i, epoch), []byte("new room"), within, 50)
						if err != nil || found.From != within.From || len(found.Offsets) > 0 {
							t.Fatalf("partition %d, %v: %+v, %v", i, within, found, err)
						}
					}
				}
				reads, perEntry := x.blocks.reads-began, float64(x.Status().Bytes)/float64(c.memtables*count*int(batch))
				for i := range 1000 { // These lookups fill the cache.
					_, _ = x.FindNewest(t.Context(), seriesIn(i%count, 0), ownKey(port.Offset(i)), Range{0, port.Offset(perEpoch) * batch}, 50)
				}
				heap := int64(max(peak, heapBytes())-before) >> 20
				t.Logf("%.2f bytes for an entry, %d files, %d reads for a key without records, %d MiB of heap", perEntry, len(filesWith(cfg.Dir, fileSuffix)), reads, heap)
				if perEntry > c.maxBytesPerEntry || float64(reads) > c.maxAllReads || heap > 95 {
					t.Error("that is above the limits")
				}
			})
		})
	}
}
