package keyoffsets

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/bridge/port"
)

const (
	each       = 1000 // A memtable of these tests has so many entries.
	smallLimit = 400 * each
)

func named(x *Index, name string) Series { return x.Series(Topic{name, name}, 0, nil) }

// produce adds new records of a topic, a memtable each minute.
func produce(x *Index, s Series, r Range) {
	for from := r.From; from < r.To; from += each {
		b := batchOf(s, Range{from, min(r.To, from+each)}, ownKey)
		b.Oldest, b.Newest = time.Now().UnixMilli(), time.Now().UnixMilli()
		x.Add(s, b)
		time.Sleep(time.Minute)
	}
}

// backfill covers a range from its end for as long as the index wants it, and returns how many records it has read.
func backfill(t *testing.T, x *Index, s Series, r Range, timestamp func(port.Offset) int64) (read port.Offset) {
	for {
		holes, _ := x.Uncovered(t.Context(), s, r)
		if len(holes) == 0 || !x.WouldKeep(s, holes[len(holes)-1].To) {
			return read
		}
		step := holes[len(holes)-1]
		step.From = max(step.From, step.To-each)
		b := batchOf(s, step, ownKey)
		b.Oldest, b.Newest = timestamp(step.From), timestamp(step.To-1)
		x.Backfill(s, b)
		time.Sleep(time.Second)
		if read += step.To - step.From; read > 2*(r.To-r.From) {
			t.Fatalf("the backfill has read %d records of %v, and does not end", read, r)
		}
	}
}

// reach returns the offset from which a series is covered up to an end.
func reach(t *testing.T, x *Index, s Series, end port.Offset) port.Offset {
	if holes, _ := x.Uncovered(t.Context(), s, Range{0, end}); len(holes) > 0 {
		return holes[len(holes)-1].To
	}
	return 0
}

func directoryBytes(t *testing.T, dir string) (bytes int64) {
	names, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range names {
		if info, err := name.Info(); err == nil {
			bytes += info.Size()
		}
	}
	return bytes
}

var timestamps = map[string]func(port.Offset) int64{
	"right":         func(o port.Offset) int64 { return 1e11 + int64(o) },
	"equal":         func(port.Offset) int64 { return 1e11 },
	"missing":       func(port.Offset) int64 { return 0 },
	"in the future": func(o port.Offset) int64 { return 1e14 + int64(o) },
	"falling":       func(o port.Offset) int64 { return 1e11 - int64(o) },
}

func TestShareOfTheDisk(t *testing.T) {
	const gib = 1 << 30
	for _, c := range []struct{ maxBytes, available, want int64 }{
		{0, 1000 * gib, 8 * gib}, {0, 20 * gib, 5 * gib}, {50 * gib, 1000 * gib, 50 * gib}, {50 * gib, 20 * gib, 10 * gib},
	} {
		if got := limitOf(c.maxBytes, c.available); got != c.want {
			t.Errorf("%+v: %d", c, got)
		}
	}
}

// A busy topic loses its oldest entries and a quiet one none, and the directory stays within the limit.
func TestOnlyTheLargestTopicIsEvicted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x, _ := start(t, Config{Dir: t.TempDir(), FileEntries: each, MaxBytes: smallLimit})
		quiet, busy := named(x, "quiet"), named(x, "busy")
		for i := range port.Offset(200) {
			produce(x, quiet, Range{10 * i, 10*i + 10})
			produce(x, busy, Range{i * each, (i + 1) * each})
			if bytes := directoryBytes(t, x.cfg.Dir); bytes > smallLimit {
				t.Fatalf("the directory has %d bytes", bytes)
			}
		}
		holes, _ := x.Uncovered(t.Context(), busy, Range{0, 200 * each})
		if reach(t, x, quiet, 2000) != 0 || len(holes) != 1 || holes[0].From != 0 || holes[0].To > 180*each {
			t.Errorf("the quiet topic reaches back to %d, and the busy one lacks %v", reach(t, x, quiet, 2000), holes)
		}
	})
}

// In a full index, a hole, a small topic and a further large one are backfilled, and no backfill evicts newer records
// or runs without end, whatever the timestamps are.
func TestBackfillOfAFullIndex(t *testing.T) {
	for name, timestamp := range timestamps {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cfg := Config{Dir: t.TempDir(), FileEntries: each, MaxBytes: smallLimit}
				x, stop := start(t, cfg)
				busy, small, other := named(x, "busy"), named(x, "small"), named(x, "other")
				all := Range{0, 100 * each}
				produce(x, busy, Range{0, 94 * each})
				produce(x, busy, Range{97 * each, all.To})
				backfill(t, x, busy, all, timestamp)
				first := reach(t, x, busy, all.To)
				if first == 0 || first > 80*each {
					t.Fatalf("the busy topic reaches back to %d", first)
				}
				stop()
				x, _ = start(t, cfg)
				if read := backfill(t, x, busy, all, timestamp); read > each || reach(t, x, busy, all.To) != first {
					t.Errorf("after a restart, the backfill has read %d records and reaches %d", read, reach(t, x, busy, all.To))
				}
				if backfill(t, x, small, Range{0, 3 * each}, timestamp); reach(t, x, small, 3*each) != 0 {
					t.Error("the small topic is not covered")
				}
				var read port.Offset
				for range 3 {
					read = backfill(t, x, other, all, timestamp) + backfill(t, x, busy, all, timestamp)
				}
				for _, s := range []Series{busy, other} {
					if from := reach(t, x, s, all.To); from > 92*each || read > 0 {
						t.Errorf("%s reaches back to %d, and the last backfills have read %d records", s.Name, from, read)
					}
				}
				// New records evict what the backfill has added before they evict each other.
				produce(x, other, Range{all.To, all.To + 30*each})
				holes, _ := x.Uncovered(t.Context(), other, Range{0, all.To + 30*each})
				if len(holes) != 1 || holes[0].From != 0 || reach(t, x, small, 3*each) != 0 {
					t.Errorf("uncovered: %v", holes)
				}
			})
		})
	}
}

// Among many topics, one flush of a backfill can exceed a topic's share, so the eviction leaves it little or nothing.
func TestBackfillEndsIfOneFileExceedsTheShare(t *testing.T) {
	for _, live := range []port.Offset{0, 10} {
		synctest.Test(t, func(t *testing.T) {
			x, _ := start(t, Config{Dir: t.TempDir(), FileEntries: each, MaxBytes: 128 * each})
			s, old := named(x, "idle"), Range{0, 30 * each}
			produce(x, s, Range{old.To, old.To + live})
			for from := port.Offset(0); from < each; from += 50 {
				for i := range 16 {
					produce(x, named(x, fmt.Sprint(i)), Range{from, from + 50})
				}
			}
			var read port.Offset
			for range 3 {
				read = backfill(t, x, s, old, timestamps["right"])
			}
			time.Sleep(cleanEvery)
			isNamed := slices.ContainsFunc(x.Status().Shortfalls, func(s port.KeyIndexShortfall) bool { return s.Topic == "idle" })
			if read > 0 || !isNamed {
				t.Errorf("the last backfill has read %d records, and the status is %+v", read, x.Status())
			}
		})
	}
}

// Files of earlier settings stay for a return to them, and are the first to go at the limit.
func TestFilesOfOtherSettings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := Config{Dir: t.TempDir(), FileEntries: each, MaxBytes: smallLimit}
		stop := func() {}
		restart := func(settings string) (x *Index) {
			stop()
			cfg.Keys = func(t Topic) string { return map[string]string{"mapping": settings}[t.Name] }
			x, stop = start(t, cfg)
			return x
		}
		x := restart("first")
		produce(x, named(x, "mapping"), Range{0, 5 * each})
		if x = restart("second"); reach(t, x, named(x, "mapping"), 5*each) != 5*each {
			t.Error("entries of other settings are used")
		}
		if x = restart("first"); reach(t, x, named(x, "mapping"), 5*each) != 0 {
			t.Error("the entries are gone, although there was room")
		}
		x = restart("second")
		produce(x, named(x, "busy"), Range{0, 50 * each})
		if x = restart("first"); reach(t, x, named(x, "mapping"), 5*each) != 5*each {
			t.Error("the busy topic has lost entries before the unused ones")
		}
	})
}

// A file goes when Kafka has deleted all its records, and so do the entries of a node that never fills its memtable.
func TestRetention(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var logStarts [2]atomic.Int64
		x, _ := start(t, Config{Dir: t.TempDir(), FileEntries: each, LogStart: func(_ context.Context, tp port.TopicPartition) (port.Offset, error) {
			return port.Offset(logStarts[tp.Partition].Load()), nil
		}})
		for from := port.Offset(0); from < 2000; from += each / 2 {
			add(x, 0, Range{from, from + each/2}, ownKey)
			add(x, 1, Range{from, from + each/2}, ownKey)
		}
		add(x, 1, Range{2000, 2010}, ownKey)
		logStarts[0].Store(2000)
		logStarts[1].Store(1200)
		time.Sleep(cleanEvery + time.Second)
		if got := uncovered(t, x, 1, Range{0, 2010}); !slices.Equal(got, []Range{{0, 1000}}) {
			t.Errorf("uncovered: %v", got)
		}
		logStarts[1].Store(2010)
		time.Sleep(flushEvery + cleanEvery)
		if bytes := directoryBytes(t, x.cfg.Dir); bytes != secretBytes || x.Status().Bytes != 0 {
			t.Errorf("%d bytes are left, and the status is %+v", bytes, x.Status())
		}
	})
}

// The status names a topic as soon as it loses entries that Kafka has, with a limit that is enough.
func TestShortfall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var logStart atomic.Int64
		cfg := Config{Dir: t.TempDir(), FileEntries: each, MaxBytes: smallLimit, LogStart: func(_ context.Context, tp port.TopicPartition) (port.Offset, error) {
			return map[string]port.Offset{"busy": port.Offset(logStart.Load())}[tp.Topic], nil
		}}
		x, stop := start(t, cfg)
		began, busy, all := time.Now(), named(x, "busy"), Range{0, 100 * each}
		produce(x, named(x, "quiet"), Range{0, 10})
		for from := all.From; from < all.To; from += each {
			produce(x, busy, Range{from, from + each})
			if isCut, shortfalls := reach(t, x, busy, from+each) > 0, x.Status().Shortfalls; isCut != (len(shortfalls) == 1) {
				t.Fatalf("at %d, entries are lost: %v, but the shortfalls are %v", from, isCut, shortfalls)
			}
		}
		time.Sleep(cleanEvery)
		s := x.Status().Shortfalls[0]
		oldest := began.Add(time.Duration(1+reach(t, x, busy, all.To)/each) * time.Minute)
		if s.Topic != "busy" || s.Oldest != oldest.UnixMilli() || s.Limit != smallLimit || s.NeededLimit > 5*smallLimit {
			t.Errorf("%+v, but the oldest record is from %d", s, oldest.UnixMilli())
		}
		logStart.Store(int64(reach(t, x, busy, all.To)))
		if time.Sleep(cleanEvery + time.Second); len(x.Status().Shortfalls) > 0 {
			t.Errorf("Kafka has no more than the index: %+v", x.Status())
		}
		logStart.Store(0)
		stop()
		cfg.MaxBytes = s.NeededLimit
		x, _ = start(t, cfg)
		backfill(t, x, busy, all, timestamps["right"])
		if time.Sleep(cleanEvery); reach(t, x, busy, all.To) > 0 || len(x.Status().Shortfalls) > 0 {
			t.Errorf("with the advised limit, the index reaches %d: %+v", reach(t, x, busy, all.To), x.Status())
		}
	})
}

// Which topics have lost entries is not stored, and the next eviction after a restart may be days away.
func TestShortfallsOfTwoTopicsAfterARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := Config{Dir: t.TempDir(), FileEntries: each, MaxBytes: smallLimit}
		x, stop := start(t, cfg)
		for from := port.Offset(0); from < 50*each; from += each {
			produce(x, named(x, "a"), Range{from, from + each})
			produce(x, named(x, "b"), Range{from, from + each})
		}
		time.Sleep(cleanEvery)
		before := x.Status().Shortfalls
		stop()
		x, _ = start(t, cfg)
		if after := x.Status().Shortfalls; len(before) != 2 || !slices.Equal(after, before) {
			t.Errorf("the shortfalls were %+v, and are %+v", before, after)
		}
	})
}

// A node that starts cannot tell yet what its clients may get, which must not delay the status by minutes.
func TestShortfallSoonAfterAStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := Config{Dir: t.TempDir(), FileEntries: each, MaxBytes: smallLimit}
		x, stop := start(t, cfg)
		produce(x, named(x, "busy"), Range{0, 50 * each})
		stop()
		ready := time.Now().Add(time.Second)
		cfg.FirstServed = func(context.Context, port.TopicPartition) (port.Offset, error) {
			if time.Now().Before(ready) {
				return 0, context.DeadlineExceeded
			}
			return 0, nil
		}
		x, _ = start(t, cfg)
		if time.Sleep(time.Minute); len(x.Status().Shortfalls) != 1 {
			t.Errorf("%+v", x.Status())
		}
	})
}

// While the disk hangs, Run does not empty the memtable, which then takes no more entries.
func TestMemtableIsBounded(t *testing.T) {
	x := New(Config{Dir: t.TempDir(), FileEntries: each, Keys: func(Topic) string { return "" }})
	s := seriesOf(x, 0)
	for from := port.Offset(0); from < 100*each; from += 100 {
		x.Add(s, batchOf(s, Range{from, from + 100}, ownKey))
	}
	if x.active.entries > 2*each+102 {
		t.Errorf("the memtable has %d entries", x.active.entries)
	}
}

// Files of another format take no space from the index, and its own have names that 0.11.0 skips.
func TestFilesOfAnotherFormat(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := Config{Dir: t.TempDir(), FileEntries: each}
		x, stop := start(t, cfg)
		produce(x, seriesOf(x, 0), Range{0, each + 10})
		stop()
		for _, name := range []string{"000000000007.index", "000000000008.journal"} {
			if err := os.WriteFile(filepath.Join(cfg.Dir, name), []byte("other"), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		x, _ = start(t, cfg)
		numbered, _ := filepath.Glob(filepath.Join(cfg.Dir, "[0-9+-]*"))
		if from := reach(t, x, seriesOf(x, 0), each+10); len(numbered) > 0 || from != 0 {
			t.Errorf("%v are left, and the index reaches %d", numbered, from)
		}
	})
}
