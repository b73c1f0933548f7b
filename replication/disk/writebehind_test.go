package disk

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// A gatedLog is a log on disk whose writes can be counted and held up.
type gatedLog struct {
	*raft.InmemStore
	writes atomic.Int64
	gate   atomic.Pointer[chan struct{}] // writes wait until it is closed
}

func (g *gatedLog) StoreLogs(logs []*raft.Log) error {
	if gate := g.gate.Load(); gate != nil {
		<-*gate
	}
	g.writes.Add(1)
	if last, _ := g.LastIndex(); last > 0 && logs[0].Index != last+1 {
		return fmt.Errorf("entry %d after entry %d", logs[0].Index, last)
	}
	return g.InmemStore.StoreLogs(logs)
}

func (g *gatedLog) hang() (resume func()) {
	gate := make(chan struct{})
	g.gate.Store(&gate)
	return func() { close(gate) }
}

func (g *gatedLog) last() uint64 {
	last, _ := g.LastIndex()
	return last
}

func openWriteBehind(t *testing.T, dir string, onDisk raft.LogStore) *LogStore {
	t.Helper()
	s, err := NewWriteBehindStore(onDisk, dir, LogConfig{
		Timeout: 3 * time.Second, Leads: func() bool { return true }, GaveUp: func([]*raft.Log) {},
		Failed: func(err error) { t.Error(err) },
	})
	if err != nil {
		t.Fatal(err)
	}
	s.Start()
	t.Cleanup(func() { s.Close() })
	return s
}

// markedEntry returns an entry that is marked as unsynced for markTerm, or is not marked if that is zero.
func markedEntry(index, term, markTerm uint64, size int) *raft.Log {
	l := &raft.Log{Index: index, Term: term, AppendedAt: time.Unix(0, int64(index)), Data: fmt.Appendf(make([]byte, size), "%d/%d", index, term)}
	if markTerm != 0 {
		l.Extensions = UnsyncedMark(markTerm)
	}
	return l
}

func TestWhichEntriesWaitForASync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		onDisk := &gatedLog{InmemStore: raft.NewInmemStore()}
		s := openWriteBehind(t, t.TempDir(), onDisk)
		for _, step := range []struct {
			name   string
			entry  *raft.Log
			synced uint64
		}{
			{"the first entry", markedEntry(1, 1, 1, 0), 1},
			{"a marked entry", markedEntry(2, 1, 1, 0), 1},
			{"an entry without a mark", markedEntry(3, 1, 0, 0), 3},
			{"the first entry of a term", markedEntry(4, 2, 2, 0), 4},
			{"an entry with the mark of an earlier term", markedEntry(5, 2, 1, 0), 5},
			{"a large entry", markedEntry(6, 2, 2, syncBytes), 6},
			{"another marked entry", markedEntry(7, 2, 2, 0), 6},
		} {
			if err := s.StoreLog(step.entry); err != nil || onDisk.last() != step.synced {
				t.Errorf("after %s the disk has %d entries, want %d: %v", step.name, onDisk.last(), step.synced, err)
			}
		}
		time.Sleep(syncInterval)
		synctest.Wait()
		if onDisk.last() != 7 || !s.IsSynced() {
			t.Errorf("after %v the disk has %d entries", syncInterval, onDisk.last())
		}
		before := onDisk.writes.Load()
		for i := range uint64(1000) {
			if err := s.StoreLog(markedEntry(8+i, 2, 2, 500)); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Millisecond)
		}
		if writes := onDisk.writes.Load() - before; writes > 5 {
			t.Errorf("%d syncs in a second", writes)
		}
	})
}

func TestPendingEntriesAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		onDisk := &gatedLog{InmemStore: raft.NewInmemStore()}
		s := openWriteBehind(t, t.TempDir(), onDisk)
		err := s.StoreLog(markedEntry(1, 1, 0, 0))
		defer onDisk.hang()()
		const size = syncBytes / 2
		for i := uint64(2); err == nil && i < 2*maxPendingBytes/size; i++ {
			err = s.StoreLog(markedEntry(i, 1, 1, size))
		}
		if _, pending := s.behind.pendingSize(); !errors.Is(err, ErrWriteTimeout) || pending > maxPendingBytes || pending < maxPendingBytes/2 {
			t.Errorf("%d bytes are pending while the disk hangs: %v", pending, err)
		}
	})
}

// The page cache still takes entries while the disk hangs. The leader must give up nevertheless.
func TestLeaderGivesUpWhileASyncHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		onDisk := &gatedLog{InmemStore: raft.NewInmemStore()}
		s := openWriteBehind(t, t.TempDir(), onDisk)
		err := s.StoreLog(markedEntry(1, 1, 0, 0))
		resume, began, last := onDisk.hang(), time.Now(), uint64(1)
		for ; err == nil && time.Since(began) < time.Minute; last++ {
			time.Sleep(100 * time.Millisecond)
			err = s.StoreLog(markedEntry(last+1, 1, 1, 0))
		}
		if !errors.Is(err, ErrWriteTimeout) || time.Since(began) > 4*time.Second || !s.Hangs() {
			t.Errorf("after %v: %v", time.Since(began), err)
		}
		resume()
		time.Sleep(2 * syncInterval)
		if onDisk.last() != last-1 || s.Hangs() {
			t.Errorf("the disk has %d entries, and %d were acknowledged", onDisk.last(), last-1)
		}
	})
}

// After each step of a random history, a crash of the process loses nothing, and a loss of power leaves a prefix of
// the log that includes every entry without a mark.
func TestWriteBehindAgainstAModel(t *testing.T) {
	for seed := range uint64(10) {
		synctest.Test(t, func(t *testing.T) {
			rng, dir := rand.New(rand.NewPCG(seed, 1)), t.TempDir()
			onDisk := &gatedLog{InmemStore: raft.NewInmemStore()}
			s := openWriteBehind(t, dir, onDisk)
			var model []*raft.Log
			term, durable := uint64(1), 0
			for range 60 {
				var err error
				switch n := rng.IntN(10); {
				case n == 0:
					time.Sleep(time.Duration(rng.Int64N(int64(syncInterval))))
				case n == 1 && len(model) > 1: // A new leader replaces the end of the log.
					keep := len(model) - 1 - rng.IntN(min(3, len(model)-1))
					err = s.DeleteRange(uint64(keep+1), uint64(len(model)))
					model, term, durable = model[:keep], term+1, keep
				default:
					l := markedEntry(uint64(len(model)+1), term, term, rng.IntN(2)*rng.IntN(syncBytes/4))
					model = append(model, l)
					if n == 2 {
						l.Extensions, durable = nil, len(model)
					}
					err = s.StoreLog(l)
				}
				if err != nil {
					t.Fatalf("seed %d: %v", seed, err)
				}
				synctest.Wait()
				s.DropTail()
				checkPrefix(t, fmt.Sprint("the running store of seed ", seed), s, model, len(model))
				checkPrefix(t, fmt.Sprint("a crash with seed ", seed), restarted(t, dir, onDisk, 1), model, len(model))
				checkPrefix(t, fmt.Sprint("a power cut with seed ", seed), restarted(t, dir, onDisk, rng.Float64()), model, durable)
			}
		})
	}
}

// restarted returns a copy of a log after the replay of a share of its unsynced files.
func restarted(t *testing.T, dir string, onDisk *gatedLog, share float64) raft.LogStore {
	t.Helper()
	log, to := raft.NewInmemStore(), filepath.Join(dir, "copy")
	err := os.MkdirAll(to, 0o700)
	for i := range onDisk.last() {
		var l raft.Log
		err = errors.Join(err, onDisk.GetLog(i+1, &l), log.StoreLog(&l))
	}
	for i := range 2 {
		b, readErr := os.ReadFile(unsyncedName(dir, i))
		err = errors.Join(err, readErr, os.WriteFile(unsyncedName(to, i), b[:int(share*float64(len(b)))], 0o600))
	}
	if err := errors.Join(err, ReplayUnsynced(to, log)); err != nil {
		t.Fatal(err)
	}
	return log
}

func checkPrefix(t *testing.T, name string, log raft.LogStore, model []*raft.Log, least int) {
	t.Helper()
	last, err := log.LastIndex()
	if err != nil || int(last) < least || int(last) > len(model) {
		t.Fatalf("%s: %d entries, want %d to %d: %v", name, last, least, len(model), err)
	}
	for _, want := range model[:last] {
		var got raft.Log
		err := log.GetLog(want.Index, &got)
		if err != nil || got.Term != want.Term || !got.AppendedAt.Equal(want.AppendedAt) || !bytes.Equal(got.Data, want.Data) {
			t.Fatalf("%s: entry %d differs: %v", name, want.Index, err)
		}
	}
}

// After a loss of power the files may be older than the log, and have entries that a later leader has replaced.
func TestReplayIgnoresAnotherHistory(t *testing.T) {
	dir, log := t.TempDir(), raft.NewInmemStore()
	stale := appendUnsynced(appendUnsynced(nil, markedEntry(2, 1, 1, 0)), markedEntry(3, 1, 1, 0))
	err := errors.Join(
		log.StoreLogs([]*raft.Log{markedEntry(1, 1, 0, 0), markedEntry(2, 2, 0, 0)}),
		os.WriteFile(unsyncedName(dir, 0), stale, 0o600), ReplayUnsynced(dir, log))
	if last, _ := log.LastIndex(); err != nil || last != 2 {
		t.Errorf("%d entries: %v", last, err)
	}
}

func FuzzParseUnsynced(f *testing.F) {
	f.Add(appendUnsynced(appendUnsynced(nil, markedEntry(2, 1, 1, 0)), markedEntry(3, 1, 1, 9)))
	f.Fuzz(func(t *testing.T, b []byte) {
		logs := parseUnsynced(b)
		var again []byte
		for _, l := range logs {
			again = appendUnsynced(again, l)
		}
		if !bytes.HasPrefix(b, again) || !reflect.DeepEqual(parseUnsynced(again), logs) {
			t.Errorf("%x gives %x", b, again)
		}
	})
}
