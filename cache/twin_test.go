package cache

import (
	"bytes"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"
)

// twin is a simple log with which the real one is compared: one slice with everything that was ever
// appended. The real log decides which entries leave, and synced checks that they may.
type twin struct {
	entries []twinEntry
	start   int // at the last comparison
	base    Position
	head    Position
}

type twinEntry struct {
	pos     Position
	key     string // with a prefix that tells null from empty
	frame   string
	kept    string // what Keep appends
	ts      int64
	arrived time.Time
	gap     *Gap
	again   bool // repeats the record before it under another key
}

func keyID(key []byte) string {
	if key == nil {
		return "null"
	}
	return "k" + string(key)
}

func (w *twin) before(i int) Position {
	if i == len(w.entries) {
		return w.head
	}
	if i <= w.start {
		return w.base
	}
	return w.entries[i-1].pos
}

// synced copies the real log's start and checks that it is a valid one.
func (w *twin) synced(t *rapid.T, l *Log) {
	b := l.Bounds()
	if int(b.End) != len(w.entries) || int(b.Start) < w.start || b.Start > b.End {
		t.Fatalf("bounds %+v, want start from %d and end %d", b, w.start, len(w.entries))
	}
	if int(b.Start) > w.start {
		w.start, w.base = int(b.Start), w.entries[b.Start-1].pos
	}
	if b.Base != w.base || b.Head != w.head {
		t.Fatalf("bounds %+v, want base %v and head %v", b, w.base, w.head)
	}
}

// read returns what ReadKey and ReadPrefix must return.
func (w *twin) read(from, maxBytes int, match func(string) bool) (found []int, next int, gap *Gap) {
	size := 0
	for i := from; i < len(w.entries); i++ {
		e := &w.entries[i]
		if e.gap != nil {
			return found, i + 1, e.gap
		}
		if !match(e.key) {
			continue
		}
		if size > 0 && size+len(e.frame) > maxBytes {
			return found, i, nil
		}
		size += max(1, len(e.frame))
		found = append(found, i)
	}
	return found, len(w.entries), nil
}

func (w *twin) newest(n int, match func(string) bool) (found []int) {
	for i := len(w.entries) - 1; i >= w.start && len(found) != n; i-- {
		if w.entries[i].gap == nil && match(w.entries[i].key) {
			found = append([]int{i}, found...)
		}
	}
	return found
}

// keptFrom reports whether the frames of records from an index on are not ready. A read may then end early.
func keptFrom(l *Log, from int) bool {
	return slices.ContainsFunc(l.segs, func(s *segment) bool { return !s.hasFrames() && s.end() > Index(from) })
}

// sameStart compares a read that may end before its limit with the records that fit into that limit.
func (w *twin) sameStart(t *rapid.T, what string, r Read, found []int, next int, gap *Gap) {
	n := len(r.Items)
	if n >= len(found) && (int(r.Next) == next || n == 0) {
		w.same(t, what, r, found, next, gap)
		return
	}
	w.sameItems(t, what, r.Items, found[:min(n, len(found))])
	if n < len(found) {
		next = found[n]
	}
	if n == 0 || r.Behind || r.Gap != nil || r.Next <= r.Items[n-1].Index || int(r.Next) > next {
		t.Fatalf("%s: %+v, want a start of %v", what, r, found)
	}
}

// sameCopy copies the log from an index up to a position, and compares.
func (w *twin) sameCopy(t *rapid.T, l *Log, from int, to Position) {
	want := from
	for i := w.start; i < len(w.entries); i++ {
		if g := w.entries[i].gap; g != nil && !g.At.After(to) {
			want = max(want, i+1)
		}
	}
	for next := Index(from); ; {
		records, before, after := l.Copy(next, to)
		if int(after) != want+len(records) || want < len(w.entries) && before != w.before(want) {
			t.Fatalf("copy from %d: %d records after %v up to %d, want them from %d", next, len(records), before, after, want)
		}
		for _, r := range records {
			e, content := w.entries[want], w.entries[want].frame
			if !r.Framed {
				first := want
				for r.Shared && w.entries[first].again {
					first--
				}
				content = w.entries[first].kept
			}
			if r.Pos != e.pos || r.Timestamp != e.ts || keyID(r.Key) != e.key || string(r.Content) != content {
				t.Fatalf("the copy of entry %d is %+v, want %+v", want, r, e)
			}
			want++
		}
		if next = after; len(records) == 0 {
			break
		}
	}
	if want < len(w.entries) && !w.entries[want].pos.After(to) {
		t.Fatalf("the copy up to %v lacks entry %d", to, want)
	}
}

// twinText returns bytes that depend on n. Those of each fourth n do not compress.
func twinText(n, size int) string {
	text := bytes.Repeat(fmt.Append(nil, n, " "), size)[:size]
	if n%4 == 0 {
		_, _ = rand.NewChaCha8([32]byte{byte(n), byte(n >> 8)}).Read(text)
	}
	return string(text)
}

// previous returns the previous entry with the key of entry i, or -1 if the log no longer has it.
func (w *twin) previous(i, start int) int {
	for k := i - 1; k >= start; k-- {
		if w.entries[k].gap == nil && w.entries[k].key == w.entries[i].key {
			return k
		}
	}
	return -1
}

// samePlaces compares items that were located without frames.
func (w *twin) samePlaces(t *rapid.T, what string, items []Item, want []int) {
	for k := range items {
		if items[k].Frame != nil {
			t.Fatalf("%s: item %d has the frame %q", what, k, items[k].Frame)
		}
		if k < len(want) {
			items[k].Frame = []byte(w.entries[want[k]].frame)
		}
	}
	w.sameItems(t, what, items, want)
}

func (w *twin) sameItems(t *rapid.T, what string, items []Item, want []int) {
	if len(items) != len(want) {
		t.Fatalf("%s: %d items, want %d", what, len(items), len(want))
	}
	for k, it := range items {
		e := w.entries[want[k]]
		if int(it.Index) != want[k] || it.Pos != e.pos || it.Timestamp != e.ts || string(it.Frame) != e.frame {
			t.Fatalf("%s: item %d is %d %v %d %q, want %d %+v", what, k, it.Index, it.Pos, it.Timestamp, it.Frame, want[k], e)
		}
	}
}

var twinKeys = [][]byte{nil, {}, []byte("a"), []byte("ab"), []byte("a/1"), []byte("b"), []byte("c"), []byte(strings.Repeat("long", 60))}

// TestLogIsItsTwin does random operations on a log while another log competes for the memory, and
// compares each way of reading with the twin.
func TestLogIsItsTwin(t *testing.T) {
	for round := range 10 {
		t.Run(fmt.Sprint(round), rapid.MakeCheck(checkTwin))
	}
}

func checkTwin(t *rapid.T) {
	clk := newClock()
	const ttl = 8 * time.Second
	budget := rapid.Int64Range(6_000, 60_000).Draw(t, "budget")
	s := NewStore(Config{
		Budget: budget, TTL: ttl, Now: clk.Now,
		SegmentBytes: rapid.IntRange(40, 2_000).Draw(t, "segment"),
	})
	s.packAfter = rapid.Int64Range(0, 2000).Draw(t, "pack after")
	s.pageBytes = rapid.SampledFrom([]int{10, 100, 700}).Draw(t, "page")
	s.recent.limit = rapid.SampledFrom([]int{0, 1000, 1 << 20}).Draw(t, "recent")
	maxUnframed := rapid.SampledFrom([]int{0, 0, 3}).Draw(t, "max unframed")
	l, other := s.Log("t", 0), s.Log("t", 1)
	w := &twin{}
	later := rapid.Bool().Draw(t, "later") // frames are made when they are read
	compare := func(from int) func(*rapid.T, string, Read, []int, int, *Gap) {
		if keptFrom(l, from) {
			return w.sameStart
		}
		return w.same
	}
	drawKey := func() []byte {
		if rapid.IntRange(0, 3).Draw(t, "rare") == 0 {
			return fmt.Append(nil, "r", rapid.IntRange(0, 500).Draw(t, "key"))
		}
		return rapid.SampledFrom(twinKeys).Draw(t, "key")
	}
	drawFrom := func() int { return rapid.IntRange(w.start, len(w.entries)).Draw(t, "from") }
	drawMax := func() int { return rapid.IntRange(0, 1500).Draw(t, "max") }
	var kept []Chunk // chunks must never change
	var copies []string
	behind := func(from int, got bool) {
		if !got {
			t.Fatalf("read from %d is not behind, start %d", from, w.start)
		}
	}

	t.Repeat(map[string]func(*rapid.T){
		"": func(t *rapid.T) {
			w.synced(t, l)
			check(t, l)
			check(t, other)
			if st := s.Stats(); st.Bytes > budget || st.Bytes != l.counted+other.counted {
				t.Fatalf("%d bytes, budget %d, counted %d and %d", st.Bytes, budget, l.counted, other.counted)
			}
		},
		"append": func(t *rapid.T) {
			batch := Batch{MaxUnframed: maxUnframed}
			n := rapid.IntRange(0, 12).Draw(t, "n")
			pos := w.head
			var want []twinEntry
			again, againBefore := 0, false // how many repeats of the record follow
			for range n {
				if rapid.IntRange(0, 9).Draw(t, "epoch") == 0 {
					pos = Position{pos.Epoch + 1, 0}
				}
				pos.Seqno += Seqno(rapid.IntRange(1, 3).Draw(t, "step"))
				key := drawKey()
				size := rapid.SampledFrom([]int{0, 1, 20, 100, 600}).Draw(t, "size")
				if again--; again < 0 && later && rapid.IntRange(0, 5).Draw(t, "more keys") == 0 {
					again = rapid.IntRange(0, 5).Draw(t, "again")
				}
				want = append(want, twinEntry{
					pos: pos, key: keyID(key), ts: int64(pos.Seqno) * 3,
					frame: twinText(len(w.entries)+len(want), size), kept: fmt.Sprintf("%*d", len(want)*20, len(w.entries)+len(want)),
					arrived: clk.Now(), again: len(want) > 0 && again >= 0 && againBefore,
				})
				againBefore = again > 0
				batch.Records = append(batch.Records, Record{key, pos, int64(pos.Seqno) * 3})
			}
			if rapid.Bool().Draw(t, "marker") {
				pos.Seqno++
			}
			batch.Head = pos
			calls, first := 0, len(w.entries)
			enter := func(i int) {
				for calls < i && want[calls].again { // the log does not ask for these
					w.entries = append(w.entries, want[calls])
					calls++
				}
				if i != calls && (!later || i != calls-1) { // it may ask twice at the start of a segment
					t.Fatalf("the log asks for the frame of record %d, want %d", i, calls)
				}
				if i == calls {
					w.entries = append(w.entries, want[i])
					calls++
				}
			}
			frame := func(dst []byte, i, start int, prev Position, hasPrev bool) []byte {
				found := w.previous(i, start)
				if hasPrev != (found >= 0) || hasPrev && prev != w.entries[found].pos {
					t.Fatalf("prev of %+v is %v %v, want entry %v", w.entries[i], prev, hasPrev, found)
				}
				return append(dst, w.entries[i].frame...)
			}
			batch.Encode = func(dst []byte, i int, prev Position, hasPrev bool) []byte {
				enter(i)
				return frame(dst, first+i, w.start, prev, hasPrev)
			}
			if later {
				batch.Keep = func(dst []byte, i int) []byte {
					enter(i)
					return append(dst, want[i].kept...)
				}
				batch.SameAsPrevious = func(i int) bool { return want[i].again }
				batch.Frame = func(dst, kept []byte, r Record, prev Position, hasPrev bool) []byte {
					i, err := strconv.Atoi(strings.TrimSpace(string(kept)))
					for i+1 < len(w.entries) && w.entries[i+1].again && r.Pos != w.entries[i].pos {
						i++
					}
					if e := w.entries[i]; err != nil || r.Pos != e.pos || r.Timestamp != e.ts || keyID(r.Key) != e.key {
						t.Fatalf("the log asks for the frame of %q as %+v, want %+v", kept, r, e)
					}
					return frame(dst, i, int(l.start), prev, hasPrev)
				}
			}
			l.Append(batch)
			w.entries = append(w.entries, want[calls:]...)
			w.head = pos
			w.synced(t, l)
			if alone := int64(n)*(700+260+entrySize*2) + 4*logSize; w.start > first && alone < budget/2 {
				t.Fatalf("records from %d on were evicted as soon as they were appended", first)
			}
		},
		"gap": func(t *rapid.T) {
			g := Gap{At: w.head, Reason: rapid.SampledFrom([]string{"truncated", "evicted"}).Draw(t, "why")}
			g.At.Seqno += Seqno(rapid.IntRange(1, 9).Draw(t, "lost"))
			w.entries = append(w.entries, twinEntry{pos: g.At, arrived: clk.Now(), gap: &g})
			w.head = g.At
			l.AppendGap(g)
		},
		"reset": func(t *rapid.T) {
			if rapid.IntRange(0, 4).Draw(t, "really") != 0 {
				t.Skip("resets are rare")
			}
			head := Position{w.head.Epoch + 1, 5}
			l.Reset(head)
			w.start, w.base, w.head = len(w.entries), head, head
		},
		"compete": func(t *rapid.T) { put(other, "x", rapid.IntRange(0, 900).Draw(t, "size")) },
		"time": func(t *rapid.T) {
			clk.advance(time.Duration(rapid.IntRange(1, 3000).Draw(t, "ms")) * time.Millisecond)
			s.Sweep()
			w.synced(t, l)
			old := clk.Now().Add(-ttl)
			if w.start < len(w.entries) && !w.entries[w.start].arrived.After(old) {
				t.Fatalf("entry %d, which arrived at %v, is still in the log at %v", w.start, w.entries[w.start].arrived, clk.Now())
			}
		},
		"pack": func(t *rapid.T) {
			clk.advance(time.Duration(rapid.IntRange(0, 500).Draw(t, "ms")) * time.Millisecond)
			if rapid.Bool().Draw(t, "at once") {
				l.Pack()
			} else {
				(&packer{pause: func() bool { return true }}).pack(l)
			}
		},
		"copy": func(t *rapid.T) {
			w.sameCopy(t, l, drawFrom(), w.before(drawFrom()))
		},
		"record": func(t *rapid.T) {
			i := drawFrom()
			it, ok := l.Record(Index(i))
			if ok != (i < len(w.entries) && w.entries[i].gap == nil) {
				t.Fatalf("record %d: %v", i, ok)
			}
			if ok {
				w.sameItems(t, "record", []Item{it}, []int{i})
			}
		},
		"all": func(t *rapid.T) {
			from, limit := drawFrom(), drawMax()
			c := l.ReadAll(Index(from), limit)
			if c.Behind || int(c.From) != from {
				t.Fatalf("read from %d: %+v", from, c)
			}
			if from == len(w.entries) {
				if c.Next != c.From || c.Count() != 0 || c.Gap != nil || c.Last() != (Position{}) {
					t.Fatalf("read at the end: %+v", c)
				}
				return
			}
			if g := w.entries[from].gap; g != nil {
				if c.Gap == nil || *c.Gap != *g || len(c.Bytes) != 0 || int(c.Next) != from+1 || c.Count() != 0 || c.Last() != g.At {
					t.Fatalf("read of a gap: %+v", c)
				}
				return
			}
			want := ""
			for i := from; i < int(c.Next); i++ {
				if w.entries[i].gap != nil {
					t.Fatalf("chunk [%d, %d) runs over the gap at %d", from, c.Next, i)
				}
				want += w.entries[i].frame
			}
			if string(c.Bytes) != want || c.Next <= c.From || c.Count() != int(c.Next)-from || c.Last() != w.entries[c.Next-1].pos {
				t.Fatalf("read [%d, %d): %q, want %q", from, c.Next, c.Bytes, want)
			}
			if len(c.Bytes) > limit && c.Count() > 1 {
				t.Fatalf("%d bytes of %d records, %d asked for", len(c.Bytes), c.Count(), limit)
			}
			w.split(t, c, rapid.IntRange(0, len(want)).Draw(t, "written"))
			kept, copies = append(kept, c), append(copies, want)
		},
		"key": func(t *rapid.T) {
			from, limit, key := drawFrom(), drawMax(), drawKey()
			match := func(k string) bool { return k == keyID(key) }
			for range 3 {
				w.inParts(t, from, match, func(from Index) Read { return l.ReadKey(from, key, math.MaxInt, nil) })
				found, next, gap := w.read(from, limit, match)
				r := l.ReadKey(Index(from), key, limit, nil)
				if gap == nil && len(found) > 0 && next < len(w.entries) {
					next = found[len(found)-1] + 1 // where the real one stops when it is cut short
				}
				compare(from)(t, "key", r, found, next, gap)
				from = int(r.Next)
			}
		},
		"prefix": func(t *rapid.T) {
			from, limit := drawFrom(), drawMax()
			prefix := rapid.SampledFrom([]string{"", "a", "a/", "r1", "zz", "long"}).Draw(t, "prefix")
			match := func(k string) bool { return k != "null" && strings.HasPrefix(k, "k"+prefix) }
			w.inParts(t, from, match, func(from Index) Read { return l.ReadPrefix(from, []byte(prefix), math.MaxInt, nil) })
			found, next, gap := w.read(from, limit, match)
			compare(from)(t, "prefix", l.ReadPrefix(Index(from), []byte(prefix), limit, nil), found, next, gap)
			n := rapid.IntRange(-1, 5).Draw(t, "n")
			w.samePlaces(t, "newest prefix", l.NewestPrefix([]byte(prefix), n), w.newest(n, match))
		},
		"latest": func(t *rapid.T) {
			from := drawFrom()
			until := rapid.IntRange(from, len(w.entries)).Draw(t, "until")
			limit, key := drawMax(), drawKey()
			prefix := rapid.SampledFrom([]string{"", "a", "a/", "r1", "zz", "long"}).Draw(t, "prefix")
			for _, of := range []struct {
				what  string
				match func(string) bool
				read  func(from Index) Read
			}{
				{"key", func(k string) bool { return k == keyID(key) }, func(from Index) Read { return l.LatestKey(from, Index(until), key, nil) }},
				{"all", func(string) bool { return true }, func(from Index) Read { return l.LatestAll(from, Index(until), limit, nil) }},
				{"prefix", func(k string) bool { return k != "null" && strings.HasPrefix(k, "k"+prefix) },
					func(from Index) Read { return l.LatestPrefix(from, Index(until), []byte(prefix), limit, nil) }},
			} {
				w.sameRound(t, of.what, w.round(from, until, of.match), from, until, of.read)
			}
		},
		"newest": func(t *rapid.T) {
			n, key := rapid.IntRange(-1, 5).Draw(t, "n"), drawKey()
			w.samePlaces(t, "newest all", l.NewestAll(n), w.newest(n, func(string) bool { return true }))
			w.samePlaces(t, "newest key", l.NewestKey(key, n), w.newest(n, func(k string) bool { return k == keyID(key) }))
		},
		"behind": func(t *rapid.T) {
			for _, from := range []int{w.start - 1, len(w.entries) + 1} {
				if from < 0 {
					continue
				}
				behind(from, l.ReadAll(Index(from), 100).Behind)
				behind(from, l.ReadKey(Index(from), drawKey(), 100, nil).Behind)
				behind(from, l.ReadPrefix(Index(from), nil, 100, nil).Behind)
				behind(from, l.LatestKey(Index(from), max(Index(from), l.Bounds().End), drawKey(), nil).Behind)
				behind(from, l.LatestAll(Index(from), max(Index(from), l.Bounds().End), 100, nil).Behind)
			}
		},
		"entries": func(t *rapid.T) {
			from, limit := drawFrom(), rapid.IntRange(0, 30).Draw(t, "limit")
			got, next, at, gone := l.Entries(Index(from), w.before(from), limit, nil)
			if gone || len(got) != min(limit, len(w.entries)-from) || int(next) != from+len(got) || at != w.before(int(next)) {
				t.Fatalf("%d entries from %d, next %d at %v, behind %v", len(got), from, next, at, gone)
			}
			if _, _, _, gone = l.Entries(Index(from), Position{}, limit, nil); w.base != (Position{}) {
				behind(from, gone)
			}
			for k, e := range got {
				want := w.entries[from+k]
				if int(e.Index) != from+k || e.Gap != (want.gap != nil) ||
					!e.Gap && (e.Timestamp != want.ts || keyID(e.Key) != want.key) {
					t.Fatalf("entry %+v, want %+v", e, want)
				}
			}
		},
		"seek": func(t *rapid.T) {
			i := drawFrom()
			if l.At(Index(i)) != w.before(i) {
				t.Fatalf("at %d: %v, want %v", i, l.At(Index(i)), w.before(i))
			}
			p := w.before(i)
			switch rapid.IntRange(0, 3).Draw(t, "off") {
			case 0:
				p.Seqno++
			case 1:
				p.Seqno -= min(p.Seqno, 1)
			case 2:
				p = Position{p.Epoch + 1, 0}
			}
			want := w.start
			for want < len(w.entries) && !w.entries[want].pos.After(p) {
				want++
			}
			got, ok := l.Seek(p)
			if servable := !w.base.After(p); ok != servable || ok && int(got) != want {
				t.Fatalf("seek %v: %d %v, want %d, base %v", p, got, ok, want, w.base)
			}
		},
	})
	for k, c := range kept {
		if string(c.Bytes) != copies[k] {
			t.Fatalf("a chunk has changed: %q, was %q", c.Bytes, copies[k])
		}
	}
}

// round returns the records that are the latest of their key in [from, until), and the gaps there.
func (w *twin) round(from, until int, match func(string) bool) (places []int) {
	for i := from; i < until; i++ {
		e := &w.entries[i]
		latest := e.gap != nil || match(e.key)
		for _, later := range w.entries[i+1 : until] {
			if e.gap == nil && later.gap == nil && later.key == e.key {
				latest = false
			}
		}
		if latest {
			places = append(places, i)
		}
	}
	return places
}

// sameRound reads a whole round, read by read, and compares.
func (w *twin) sameRound(t *rapid.T, what string, want []int, from, until int, read func(Index) Read) {
	for at := Index(from); at < Index(until); {
		r := read(at)
		if r.Behind || r.Next <= at || r.Next > Index(until) {
			t.Fatalf("latest %s of [%d, %d) at %d: %+v", what, from, until, at, r)
		}
		n := min(len(r.Items), len(want))
		w.sameItems(t, "latest "+what, r.Items, want[:n])
		want = want[n:]
		if r.Gap != nil {
			if len(want) == 0 || w.entries[want[0]].gap == nil || *w.entries[want[0]].gap != *r.Gap || int(r.Next) != want[0]+1 {
				t.Fatalf("latest %s of [%d, %d) at %d: %+v, want %v next", what, from, until, at, r, want)
			}
			want = want[1:]
		}
		at = r.Next
	}
	if len(want) > 0 {
		t.Fatalf("latest %s of [%d, %d): %v are left out", what, from, until, want)
	}
}

// inParts reads up to a gap or the end, and compares. A read may end early if it makes frames.
func (w *twin) inParts(t *rapid.T, from int, match func(string) bool, read func(Index) Read) {
	found, next, gap := w.read(from, math.MaxInt, match)
	all := Read{Next: Index(from)}
	for done := false; !done; done = all.Gap != nil || int(all.Next) == len(w.entries) {
		r := read(all.Next)
		if r.Behind || r.Next <= all.Next && int(r.Next) < len(w.entries) {
			t.Fatalf("from %d: %+v", all.Next, r)
		}
		r.Items = append(all.Items, r.Items...)
		all = r
	}
	w.same(t, "in parts", all, found, next, gap)
}

func (w *twin) same(t *rapid.T, what string, r Read, found []int, next int, gap *Gap) {
	w.sameItems(t, what, r.Items, found)
	if r.Behind || int(r.Next) != next || (r.Gap == nil) != (gap == nil) || gap != nil && *r.Gap != *gap {
		t.Fatalf("%s: next %d gap %v behind %v, want %d %v", what, r.Next, r.Gap, r.Behind, next, gap)
	}
}

// split checks Chunk.Split against the lengths of the frames.
func (w *twin) split(t *rapid.T, c Chunk, n int) {
	next, rest := c.Split(n)
	done := 0
	for i := int(c.From); i < int(next); i++ {
		done += len(w.entries[i].frame)
	}
	if done-len(rest) != n || !bytes.Equal(rest, c.Bytes[n:done]) {
		t.Fatalf("split at %d of %d: next %d, rest %d bytes", n, len(c.Bytes), next, len(rest))
	}
	if next > c.From && len(rest) > 0 && len(rest) >= len(w.entries[next-1].frame) {
		t.Fatalf("split at %d: record %d counts as started, but none of it was written", n, next-1)
	}
}
