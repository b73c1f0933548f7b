package cache

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"testing"
	"time"
)

func TestStoreKeepsLogsByPartition(t *testing.T) {
	s := NewStore(Config{})
	b, a := s.Log("t", 7), s.Log("t", 2)
	other := s.Log("u", 7)
	if s.Log("t", 7) != b || b.Topic() != "t" || b.Partition() != 7 {
		t.Fatalf("not the same log: %s/%d", b.Topic(), b.Partition())
	}
	if got := s.Logs("t"); len(got) != 2 || got[0] != a || got[1] != b {
		t.Fatalf("logs of t: %v", got)
	}
	if got, ok := s.Lookup("u", 7); !ok || got != other {
		t.Fatal("u/7 is not found")
	}
	if _, ok := s.Lookup("u", 1); ok {
		t.Fatal("u/1 is found")
	}
}

func TestDropForgetsTheLog(t *testing.T) {
	s, l := oneLog(Config{})
	var told []*Log
	s.OnAppend(func(l *Log) { told = append(told, l) })
	put(l, "a", 100)
	before := l.Bounds()
	s.Drop("t", 0)
	s.Drop("t", 0)
	if len(told) != 2 || told[1] != l {
		t.Fatalf("the listener was called %d times", len(told))
	}
	if !l.ReadAll(before.Start, 10).Behind {
		t.Fatal("a reader of the dropped log does not learn that it is behind")
	}
	put(l, "a", 100)
	l.AppendGap(Gap{At: at(9, 9)})
	l.Reset(at(9, 9))
	if got := l.Bounds(); got.Start != got.End || got.Head != before.Head {
		t.Fatalf("the dropped log accepted a record: %+v", got)
	}
	if st := s.Stats(); st.Bytes != 0 || st.Records != 0 || len(s.queue) != 0 || len(s.Logs("t")) != 0 {
		t.Fatalf("the dropped log still uses memory: %+v, %d queued", st, len(s.queue))
	}
	if s.Log("t", 0) == l {
		t.Fatal("the dropped log came back")
	}
}

func TestListenerIsCalledWithoutLocks(t *testing.T) {
	s, l := oneLog(Config{})
	calls := 0
	s.OnAppend(func(got *Log) {
		calls++
		if !got.mu.TryLock() || !got.rw.TryLock() || !s.evict.TryLock() {
			t.Error("the listener was called with a lock held")
		}
		got.mu.Unlock()
		got.rw.Unlock()
		s.evict.Unlock()
	})
	put(l, "a", 1)
	l.AppendGap(Gap{At: at(2, 0), Reason: "truncated"})
	l.Reset(at(3, 0))
	if calls != 3 {
		t.Fatalf("%d calls", calls)
	}
}

func TestEvictionTakesTheOldestOfAllLogs(t *testing.T) {
	clk := newClock()
	s := NewStore(Config{Budget: 200_000, SegmentBytes: 4_000, Now: clk.Now})
	var logs []*Log
	for p := range int32(5) {
		logs = append(logs, s.Log("t", p))
		logs[p].Reset(at(1, 0))
	}
	arrived := map[*Log][]time.Time{}
	rnd := rand.New(rand.NewPCG(1, 2))
	for range 4000 {
		l := logs[rnd.IntN(1+rnd.IntN(len(logs)))]
		put(l, "k", 100+rnd.IntN(200))
		arrived[l] = append(arrived[l], clk.Now())
		clk.advance(time.Millisecond)
		if b := l.Bounds(); b.Start == b.End {
			t.Fatal("the record just appended was evicted")
		}
		if st := s.Stats(); st.Bytes > st.Budget {
			t.Fatalf("%d bytes of %d", st.Bytes, st.Budget)
		}
	}
	if s.Stats().Evicted == 0 {
		t.Fatal("nothing was evicted")
	}
	// Each record that was evicted is older than the newest record of every first segment that
	// stayed.
	for _, gone := range logs {
		b := gone.Bounds()
		if b.Start == 0 {
			continue
		}
		left := arrived[gone][b.Start-1]
		for _, held := range logs {
			if len(held.segs) > 0 && s.millis(left) > held.segs[0].newest {
				t.Errorf("%d/%d has lost a record of %v, %d/%d holds a segment of %d",
					gone.partition, b.Start, s.millis(left), held.partition, held.start, held.segs[0].newest)
			}
		}
	}
	held := int64(0)
	for _, l := range logs {
		check(t, l)
		b := l.Bounds()
		held += int64(b.End - b.Start)
	}
	if st := s.Stats(); st.Records != held || st.Evicted+held != 4000 || st.Bytes < st.Budget*9/10 {
		t.Fatalf("%+v, held %d", st, held)
	}
}

// A backfill brings records that are older than all others. They stay while they are the last ones
// appended, even if newer records are evicted for them.
func TestEvictionSparesWhatWasJustAppended(t *testing.T) {
	clk := newClock()
	s := NewStore(Config{Budget: 100_000, SegmentBytes: 4_000, Now: clk.Now})
	young, old := s.Log("t", 0), s.Log("t", 1)
	young.Reset(at(1, 0))
	for s.Stats().Evicted == 0 {
		put(young, "k", 500)
	}
	batch := Batch{
		Arrived: clk.Now().Add(-5 * time.Minute),
		Encode:  func(dst []byte, _ int, _ Position, _ bool) []byte { return append(dst, make([]byte, 500)...) },
	}
	for n := range 60 {
		batch.Records = append(batch.Records, Record{Pos: at(1, n+1)})
	}
	old.Append(batch)
	if b := old.Bounds(); b.Start != 0 || b.End != 60 {
		t.Fatalf("the cache has only this part of the last batch: %+v", b)
	}
	for evicted := s.Stats().Evicted; s.Stats().Evicted == evicted; {
		put(young, "k", 500)
	}
	if b := old.Bounds(); b.Start == 0 {
		t.Fatal("the oldest records were not evicted next")
	}
	// If a batch is larger than the budget, its last records stay.
	var huge Batch
	huge.Encode = batch.Encode
	for n := range 400 {
		huge.Records = append(huge.Records, Record{Pos: at(2, n+1)})
	}
	young.Append(huge)
	b := young.Bounds()
	if st := s.Stats(); st.Bytes > st.Budget || b.End-b.Start < 100 {
		t.Fatalf("%+v, left %+v", st, b)
	}
}

func TestExpiryIsExactAndFreesMemory(t *testing.T) {
	clk := newClock()
	s, l := oneLog(Config{TTL: time.Minute, Now: clk.Now})
	empty := s.Stats().Bytes
	for range 120 {
		put(l, fmt.Sprint("key", l.Bounds().End), 100)
		clk.advance(time.Second)
		s.Sweep()
		b := l.Bounds()
		if want := max(0, int(b.End)-59); int(b.Start) != want {
			t.Fatalf("start %d, want %d of %d", b.Start, want, b.End)
		}
		if want := at(1, int(b.Start)); b.Base != want {
			t.Fatalf("base %v, want %v", b.Base, want)
		}
	}
	if n := s.Stats().Segments; n < segmentsPerTTL || n > segmentsPerTTL+2 {
		t.Fatalf("%d segments", n)
	}
	check(t, l)
	clk.advance(time.Hour)
	s.Sweep()
	if st := s.Stats(); st.Records != 0 || st.Segments != 0 || st.Expired != 120 || st.Bytes > empty+2_000 {
		t.Fatalf("%+v, empty is %d", st, empty)
	}
	if i, ok := l.Seek(at(1, 120)); !ok || i != l.Bounds().End {
		t.Fatal("a reader cannot start at the end of an expired log")
	}
	put(l, "again", 10)
	if b := l.Bounds(); b.Start != 120 || b.End != 121 {
		t.Fatalf("%+v", b)
	}
	check(t, l)
}

// putArrived appends a record with a seqno and a time of arrival.
func putArrived(l *Log, seqno int, arrived time.Time) {
	l.Append(Batch{Records: []Record{{Pos: at(1, seqno)}}, Arrived: arrived,
		Encode: func(dst []byte, _ int, _ Position, _ bool) []byte { return append(dst, 'x') }})
}

// A time from a clock that is ahead of ours, or a little behind, neither keeps records for too long nor drops them
// early.
func TestArrivalIsNotInTheFuture(t *testing.T) {
	clk := newClock()
	s, l := oneLog(Config{TTL: time.Minute, Now: clk.Now})
	putArrived(l, 1, clk.Now().Add(time.Hour))
	putArrived(l, 2, clk.Now().Add(-500*time.Millisecond))
	clk.advance(time.Minute - time.Millisecond)
	s.Sweep()
	if st := s.Stats(); st.Records != 2 || st.Segments != 1 {
		t.Fatalf("%+v", st)
	}
	clk.advance(time.Millisecond)
	s.Sweep()
	if st := s.Stats(); st.Records != 0 {
		t.Fatalf("%+v", st)
	}
}

// A record does not get the later time of the entries before it, which a gap or a fill may have.
func TestRecordAfterYoungerEntriesExpiresInTime(t *testing.T) {
	clk := newClock()
	s, l := oneLog(Config{TTL: time.Minute, Now: clk.Now})
	putArrived(l, 1, clk.Now())
	l.AppendGap(Gap{At: at(1, 2), Reason: "truncated"})
	putArrived(l, 3, clk.Now().Add(-50*time.Second))
	putArrived(l, 4, clk.Now())
	clk.advance(9 * time.Second)
	if s.Sweep(); s.Stats().Records != 3 {
		t.Fatalf("before its time is over: %+v", s.Stats())
	}
	clk.advance(time.Second)
	if s.Sweep(); l.Bounds().Base != at(1, 3) || s.Stats().Records != 1 {
		t.Fatalf("after its time: %+v, %+v", l.Bounds(), s.Stats())
	}
	check(t, l)
}

// No reader sees a record whose time is over, even before the next sweep, and none skips it unawares.
func TestExpiredRecordIsNeverReadable(t *testing.T) {
	clk := newClock()
	s, l := oneLog(Config{TTL: time.Minute, Now: clk.Now})
	putArrived(l, 1, clk.Now())
	waiting := l.Bounds().End
	putArrived(l, 2, clk.Now().Add(-time.Minute))
	if b, st := l.Bounds(), s.Stats(); b.Base != at(1, 2) || b.Head != at(1, 2) || st.Records != 0 || st.Expired != 2 {
		t.Fatalf("%+v, %+v", b, st)
	}
	if !l.ReadKey(waiting, nil, 1<<10, nil).Behind {
		t.Error("a reader at the end of the log does not learn that it has missed a record")
	}
	putArrived(l, 3, clk.Now())
	if items := l.NewestAll(5); len(items) != 1 || items[0].Pos != at(1, 3) {
		t.Errorf("the log has %+v", items)
	}
	check(t, l)
}

// The bytes counted are those that the process uses.
func TestBytesAreCountedTruly(t *testing.T) {
	for _, c := range []struct {
		name              string
		logs, keys, frame int
	}{
		{"large frames, few keys", 4, 10, 600},
		{"small frames, a key each", 4, 1 << 30, 20},
		{"many logs, few records", 5000, 1 << 30, 100},
	} {
		t.Run(c.name, func(t *testing.T) {
			const budget = 16 << 20
			before := heapInUse()
			s := NewStore(Config{Budget: budget})
			frame := make([]byte, c.frame)
			enc := func(dst []byte, _ int, _ Position, _ bool) []byte { return append(dst, frame...) }
			for n := 0; n < 60_000; n++ {
				pos := at(1, n+1)
				s.Log("topic", int32(n%c.logs)).Append(Batch{
					Records: []Record{{Key: fmt.Append(nil, "the key ", n%c.keys), Pos: pos}}, Head: pos, Encode: enc,
				})
			}
			held, counted := heapInUse()-before, s.Stats().Bytes
			t.Logf("counted %d, held %d (%.3f), %+v", counted, held, float64(held)/float64(counted), s.Stats())
			if counted > budget {
				t.Errorf("counted %d, budget %d", counted, budget)
			}
			if ratio := float64(held) / float64(counted); ratio < 0.93 || ratio > 1.07 {
				t.Errorf("counted %d bytes, the heap grew by %d: %.3f", counted, held, ratio)
			}
			runtime.KeepAlive(s)
		})
	}
}

func heapInUse() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}
