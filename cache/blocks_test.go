package cache

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/testutil/race"
)

// deepKey makes keys of up to three levels, with few names on the first level and many on the last.
func deepKey(r *rand.Rand) []byte {
	switch r.IntN(20) {
	case 0:
		return nil
	case 1:
		return fmt.Append(nil, r.IntN(10))
	}
	key := fmt.Appendf(nil, "%d/%d", r.IntN(4), r.IntN(1+r.IntN(300)))
	if r.IntN(2) == 0 {
		key = fmt.Appendf(key, "/%d", r.IntN(50))
	}
	return key
}

// Readers that skip blocks find the same entries as a reader of each entry, also after entries have
// arrived, left or been lost.
func TestReadersPassOverWhatTheyDoNotWant(t *testing.T) {
	r := rand.New(rand.NewPCG(26, 3))
	clk := newClock()
	_, l := oneLog(Config{Budget: 16 << 20, TTL: time.Hour, Now: clk.Now})
	var entries []Record // by index
	var gaps []Index
	encode := func(dst []byte, _ int, _ Position, _ bool) []byte { return append(dst, 'x') }
	for round := range race.Less(40, 6) {
		batch := Batch{Encode: encode}
		keys := 1 + r.IntN(1000)
		for range r.IntN(3000) {
			key := deepKey(r)
			if round%3 == 0 { // a few keys, many times
				key = fmt.Appendf(nil, "few/%d", r.IntN(keys))
			}
			entries = append(entries, Record{Key: key, Pos: at(1, len(entries)+1), Timestamp: 7})
			batch.Records = append(batch.Records, entries[len(entries)-1])
		}
		batch.Head = at(1, len(entries))
		l.Append(batch)
		if r.IntN(4) == 0 {
			gaps, entries = append(gaps, Index(len(entries))), append(entries, Record{Pos: at(1, len(entries)+1)})
			l.AppendGap(Gap{At: at(1, len(entries)), Reason: "lost"})
		}
		if round == 30 {
			for range 4 {
				l.evictOldest(noLimit)
			}
		}
		check(t, l)
		for range 10 {
			prefix := [][]byte{nil, []byte("few/"), []byte("1/"), fmt.Appendf(nil, "2/%d/", r.IntN(300)), fmt.Appendf(nil, "3/%d", r.IntN(300)), []byte("nobody/7/")}[r.IntN(6)]
			b := l.Bounds()
			from := b.Start + Index(r.IntN(int(b.End-b.Start)+1))
			until := from + Index(r.IntN(int(b.End-from)+1))
			isGap := func(i Index) bool { return slices.Contains(gaps, i) }
			var all, latest, older []Index
			seen := make(map[string]bool)
			for i := until; i > from; i-- {
				e := entries[i-1]
				if id := keyID(e.Key); !isGap(i-1) && !seen[id] {
					seen[id] = true
					if prefix == nil || e.Key != nil && bytes.HasPrefix(e.Key, prefix) {
						latest = append(latest, i-1)
					}
				}
			}
			slices.Reverse(latest)
			for i := b.Start; i < b.End; i++ {
				if !isGap(i) && entries[i].Key != nil && bytes.HasPrefix(entries[i].Key, prefix) {
					if i >= from {
						all = append(all, i)
					}
					if i < until {
						older = append(older, i)
					}
				}
			}
			readAll := func(from, until Index, read func(Index) Read) (found []Index, passed int) {
				for from < until {
					got := read(from)
					for _, it := range got.Items {
						found = append(found, it.Index)
					}
					if got.Gap != nil {
						passed++
					}
					if got.Behind || got.Next <= from {
						t.Fatalf("at %d: %+v", from, got)
					}
					from = got.Next
				}
				return found, passed
			}
			between := func(from, until Index) (n int) {
				for _, g := range gaps {
					if g >= from && g < until {
						n++
					}
				}
				return n
			}
			limit := 1 + r.IntN(3000)
			got, passed := readAll(from, b.End, func(i Index) Read { return l.ReadPrefix(i, prefix, limit, nil) })
			if !slices.Equal(got, all) || passed != between(from, b.End) {
				t.Fatalf("%q from %d: %d records and %d gaps, want %d and %d", prefix, from, len(got), passed, len(all), between(from, b.End))
			}
			got, passed = readAll(from, until, func(i Index) Read {
				if prefix == nil {
					return l.LatestAll(i, until, limit, nil)
				}
				return l.LatestPrefix(i, until, prefix, limit, nil)
			})
			if !slices.Equal(got, latest) || passed != between(from, until) {
				t.Fatalf("latest of %q in [%d, %d): %d records and %d gaps, want %d and %d", prefix, from, until, len(got), passed, len(latest), between(from, until))
			}
			n := r.IntN(100) - 1
			if n >= 0 {
				older = older[max(0, len(older)-n):]
			}
			got = nil
			for _, it := range l.OlderPrefix(until, prefix, n) {
				got = append(got, it.Index)
			}
			if !slices.Equal(got, older) {
				t.Fatalf("%d of %q before %d: %d records, want %d", n, prefix, until, len(got), len(older))
			}
		}
	}
	if s := l.segs[0]; s.sealed() == 0 {
		t.Error("no segment is full, so no block was skipped")
	}
}

// longLog returns a log with a million records of 1,000 users, some of whom have few records.
func longLog(b *testing.B) *Log {
	l := NewStore(Config{Budget: 1 << 30}).Log("t", 0)
	for n := 0; n < 1_000_000; {
		batch := Batch{Encode: func(dst []byte, _ int, _ Position, _ bool) []byte { return append(dst, "0123456789"...) }}
		for range 1000 {
			n++
			batch.Records = append(batch.Records, Record{Key: fmt.Appendf(nil, "user%d/%d", n/7%1000, n%50), Pos: at(1, n)})
		}
		batch.Head = at(1, n)
		l.Append(batch)
	}
	l.NewestPrefix([]byte("nobody/"), 1) // the first reader finds out what later ones skip
	b.ReportAllocs()
	b.ResetTimer()
	return l
}

func BenchmarkNewestOfNoPrefix(b *testing.B) {
	l := longLog(b)
	for b.Loop() {
		if len(l.NewestPrefix([]byte("nobody/"), 100)) > 0 {
			b.Fatal("found")
		}
	}
}

func BenchmarkNewestOfPrefix(b *testing.B) {
	l := longLog(b)
	for b.Loop() {
		if n := len(l.NewestPrefix([]byte("user77/"), 100)); n != 100 {
			b.Fatal(n)
		}
	}
}

func BenchmarkLatestOfEachKey(b *testing.B) {
	l := longLog(b)
	for b.Loop() {
		for at, end := l.Bounds().Start, l.Bounds().End; at < end; {
			at = l.LatestAll(at, end, 1<<30, nil).Next
		}
	}
}
