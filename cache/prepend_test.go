package cache

import (
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pgregory.net/rapid"
)

// numberedKey, numberedFrame and isNumberedGap describe the entry at each seqno of a partition.
func numberedKey(n int) []byte {
	if n%5 == 0 {
		return fmt.Append(nil, "r", n/20)
	}
	return twinKeys[n*7%13%len(twinKeys)]
}

func numberedFrame(n int) string { return twinText(n, 10+n%7*30) }
func isNumberedGap(n int) bool   { return n%97 == 0 }

// appendNumbered appends the entries after one seqno, up to another. Every eleventh offset has no record.
func appendNumbered(l *Log, after, to int, arrived time.Time, hasGaps bool) {
	for n := after + 1; n <= to; n++ {
		switch {
		case hasGaps && isNumberedGap(n):
			l.AppendGap(Gap{At: at(1, n), Reason: "unreadable"})
		case n%11 == 0:
			l.Append(Batch{Head: at(1, n)})
		default:
			l.Append(Batch{
				Records: []Record{{Key: numberedKey(n), Pos: at(1, n), Timestamp: int64(n)}}, Arrived: arrived,
				Encode: func(dst []byte, _ int, _ Position, _ bool) []byte { return append(dst, numberedFrame(n)...) },
				Keep:   func(dst []byte, _ int) []byte { return append(dst, numberedFrame(n)...) },
				Frame:  func(dst, kept []byte, _ Record, _ Position, _ bool) []byte { return append(dst, kept...) },
			})
		}
	}
}

// numberedTwin returns the twin of a log that has all numbered entries within its bounds.
func numberedTwin(t *rapid.T, b Bounds) *twin {
	w := &twin{entries: make([]twinEntry, b.Start), start: int(b.Start), base: b.Base, head: b.Head}
	for n := int(b.Base.Seqno) + 1; n <= int(b.Head.Seqno); n++ {
		if isNumberedGap(n) {
			w.entries = append(w.entries, twinEntry{pos: at(1, n), gap: &Gap{At: at(1, n), Reason: "unreadable"}})
		} else if n%11 != 0 {
			frame := numberedFrame(n)
			w.entries = append(w.entries, twinEntry{pos: at(1, n), key: keyID(numberedKey(n)), ts: int64(n), frame: frame, kept: frame})
		}
	}
	if len(w.entries) != int(b.End) {
		t.Fatalf("the log has the bounds %+v, but there are %d entries between them", b, len(w.entries)-w.start)
	}
	return w
}

// A log that grows at both ends, and is packed, evicted and expired meanwhile, has exactly the entries between its
// Base and its Head. Each way of reading agrees with the twin, and no index ever comes to mean another record.
func TestPrependedLogIsItsTwin(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		const first, ttl = 300, time.Minute
		clk := newClock()
		budget := rapid.SampledFrom([]int64{15_000, 40_000, 1 << 20}).Draw(t, "budget")
		s := NewStore(Config{Budget: budget, TTL: ttl, Now: clk.Now, SegmentBytes: rapid.IntRange(100, 3_000).Draw(t, "segment")})
		s.packAfter, s.pageBytes = 1000, 300
		l, other := s.Log("t", 0), s.Log("t", 1)
		p := l.ResetForPrepend(at(1, first), first)
		low, high, arrived := first, first, clk.Now()
		seen := map[Index]Position{}
		var w *twin
		drawFrom := func() int { return rapid.IntRange(w.start, len(w.entries)).Draw(t, "from") }

		t.Repeat(map[string]func(*rapid.T){
			"": func(t *rapid.T) {
				check(t, l)
				w = numberedTwin(t, l.Bounds())
				for i := w.start; i < len(w.entries); i++ {
					if was, ok := seen[Index(i)]; ok && was != w.entries[i].pos {
						t.Fatalf("entry %d was at %v, and is at %v", i, was, w.entries[i].pos)
					}
					seen[Index(i)] = w.entries[i].pos
				}
				st := s.Stats()
				if st.Bytes > budget || st.Bytes != l.counted+other.counted || st.Records != l.records()+other.records() {
					t.Fatalf("%+v, but the logs have %d bytes and %d records", st, l.counted+other.counted, l.records()+other.records())
				}
			},
			"prepend": func(t *rapid.T) {
				from := max(0, low-rapid.IntRange(0, 60).Draw(t, "n"))
				arrived = arrived.Add(-time.Duration(rapid.IntRange(0, 8).Draw(t, "older")) * time.Second)
				staged := p.Stage(at(1, from))
				appendNumbered(staged, from, low, arrived, true)
				if rapid.IntRange(0, 5).Draw(t, "fails") == 0 {
					p.Discard(staged)
					return
				}
				clk.advance(time.Duration(rapid.IntRange(0, 2).Draw(t, "took")) * time.Second)
				base, takesMore := p.Prepend(staged)
				if takesMore && base != at(1, from) {
					t.Fatalf("prepended down to %v, want %d; takes more: %v", base, from, takesMore)
				}
				low = from
			},
			"append": func(t *rapid.T) {
				n := rapid.IntRange(1, 20).Draw(t, "n")
				appendNumbered(l, high, high+n, time.Time{}, true)
				high += n
			},
			"compete": func(t *rapid.T) { put(other, "x", rapid.IntRange(0, 3000).Draw(t, "size")) },
			"time": func(t *rapid.T) {
				clk.advance(time.Duration(rapid.IntRange(1, 10).Draw(t, "s")) * time.Second)
				s.Sweep()
				l.Pack()
				if l.start < l.end && locate(l.segs, l.start).arrivedAt(l.start) <= s.millis(clk.Now())-s.ttl {
					t.Fatalf("entry %d has not expired", l.start)
				}
			},
			"read": func(t *rapid.T) {
				from, key := drawFrom(), numberedKey(rapid.IntRange(0, high).Draw(t, "key"))
				hasKey := func(k string) bool { return k == keyID(key) }
				hasPrefix := func(k string) bool { return len(k) > 1 && k[:2] == "ka" }
				all := func(string) bool { return true }
				w.inParts(t, from, hasKey, func(from Index) Read { return l.ReadKey(from, key, math.MaxInt, nil) })
				w.inParts(t, from, hasPrefix, func(from Index) Read { return l.ReadPrefix(from, []byte("a"), math.MaxInt, nil) })
				w.samePlaces(t, "newest key", l.NewestKey(key, -1), w.newest(-1, hasKey))
				w.samePlaces(t, "newest all", l.NewestAll(-1), w.newest(-1, all))
				until := rapid.IntRange(from, len(w.entries)).Draw(t, "until")
				w.sameRound(t, "all", w.round(from, until, all), from, until, func(from Index) Read { return l.LatestAll(from, Index(until), 500, nil) })
				w.sameCopy(t, l, from, w.head)
				if i, ok := l.Seek(w.before(from)); !ok || int(i) != from || l.At(i) != w.before(from) {
					t.Fatalf("the position %v is at %d, %v; want %d", w.before(from), i, ok, from)
				}
			},
		})
	})
}

// Readers go through a log again and again while it grows at both ends and is packed. Each pass has every record after
// the position at which it began.
func TestReadersWhileALogIsPrepended(t *testing.T) {
	const first, last, step = 3000, 4000, 100
	s := NewStore(Config{SegmentBytes: 5_000})
	l := s.Log("t", 0)
	p := l.ResetForPrepend(at(1, first), first)
	var writers, readers sync.WaitGroup
	var done atomic.Bool
	writers.Go(func() { appendNumbered(l, first, last, time.Time{}, false) })
	writers.Go(func() {
		for to := first; to > 0; to -= step {
			staged := p.Stage(at(1, to-step))
			appendNumbered(staged, to-step, to, time.Now().Add(-2*time.Minute), false)
			if base, takesMore := p.Prepend(staged); base != at(1, to-step) || !takesMore {
				t.Errorf("prepended down to %v, want %d; takes more: %v", base, to-step, takesMore)
			}
		}
	})
	readers.Go(func() {
		for !done.Load() {
			s.Sweep()
			s.Pack(t.Context())
			s.Reach()
		}
	})
	for _, key := range [][]byte{nil, []byte("a"), []byte("r100")} {
		readers.Go(func() {
			for isLast := false; !isLast; {
				isLast = done.Load()
				b := l.Bounds()
				var got, want []string
				for from := b.Start; from < b.End; {
					r := l.ReadKey(from, key, 2_000, nil)
					for _, it := range r.Items {
						if it.Index < b.End {
							got = append(got, string(it.Frame))
						}
					}
					if from = r.Next; r.Behind {
						t.Error("a reader is behind")
						return
					}
				}
				for n := int(b.Base.Seqno) + 1; n <= int(b.Head.Seqno); n++ {
					if n%11 != 0 && keyID(numberedKey(n)) == keyID(key) {
						want = append(want, numberedFrame(n))
					}
				}
				if !slices.Equal(got, want) {
					t.Errorf("key %q within %+v: %d records, want %d", key, b, len(got), len(want))
					return
				}
			}
		})
	}
	writers.Wait()
	done.Store(true)
	readers.Wait()
	check(t, l)
	if b := l.Bounds(); b.Base != at(1, 0) || compressedSegments(l) == 0 {
		t.Errorf("the log has the bounds %+v, and %d compressed segments", b, compressedSegments(l))
	}
}

func TestPrependIsRefused(t *testing.T) {
	for name, c := range map[string]struct {
		reserved  int64
		to        int
		meanwhile func(*Log)
	}{
		"after a reset":            {10, 10, func(l *Log) { l.Reset(at(2, 0)) }},
		"after another fill began": {10, 10, func(l *Log) { l.ResetForPrepend(at(1, 10), 10) }},
		"beyond the reserve":       {3, 10, func(*Log) {}},
		"with later records":       {20, 12, func(*Log) {}},
	} {
		s, l := oneLog(Config{})
		p := l.ResetForPrepend(at(1, 10), c.reserved)
		staged := p.Stage(at(1, 0))
		appendNumbered(staged, 0, c.to, time.Time{}, false)
		c.meanwhile(l)
		_, takesMore := p.Prepend(staged)
		if b, st := l.Bounds(), s.Stats(); takesMore || b.Base != b.Head || st.Records != 0 || st.Bytes != l.counted {
			t.Errorf("%s: takes more: %v, %+v, %+v", name, takesMore, b, st)
		}
	}
}

// A reader that has waited at the end of the old log must not continue with the older records.
func TestOldIndexIsNotPrepended(t *testing.T) {
	_, l := oneLog(Config{})
	put(l, "k", 1)
	end := l.Bounds().End
	p := l.ResetForPrepend(at(1, 5), 5)
	staged := p.Stage(at(1, 0))
	appendNumbered(staged, 0, 5, time.Time{}, false)
	if base, _ := p.Prepend(staged); base != at(1, 0) || !l.ReadAll(end, 1).Behind {
		t.Errorf("the log begins after %v, and a reader at %d gets %+v", base, end, l.ReadAll(end, 1))
	}
}

func TestReach(t *testing.T) {
	clk := newClock()
	s := NewStore(Config{Budget: 50_000, SegmentBytes: 2_000, TTL: time.Hour, Now: clk.Now})
	add := func(partition int32, size int) {
		l := s.Log("t", partition)
		pos := at(1, int(l.Bounds().Head.Seqno)+1)
		l.Append(Batch{
			Records: []Record{{Pos: pos, Timestamp: clk.Now().UnixMilli()}},
			Encode:  func(dst []byte, _ int, _ Position, _ bool) []byte { return append(dst, make([]byte, size)...) },
		})
	}
	if reach, ok := s.Reach(); ok {
		t.Errorf("an empty store reaches back %v", reach)
	}
	// The quiet log keeps its old record, because its segment also has a new one.
	add(0, 1)
	clk.advance(time.Minute)
	for range 20 {
		add(1, 1500)
	}
	clk.advance(time.Minute)
	add(0, 1)
	if reach, _ := s.Reach(); reach != 2*time.Minute {
		t.Errorf("the store reaches back %v, want to its oldest record", reach)
	}
	for s.Stats().Evicted == 0 {
		add(1, 1500)
	}
	if reach, _ := s.Reach(); reach != time.Minute {
		t.Errorf("the store reaches back %v, want to the evicted record", reach)
	}
}
