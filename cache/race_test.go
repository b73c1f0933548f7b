package cache

import (
	"bytes"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// TestReadersAndAppendersTogether runs readers of every kind with appenders while memory is short,
// segments are packed and copied, and records expire. Each frame names its record, so a
// torn or moved frame is detected. Each
// reader must see the positions of its key rise, and every record unless the reader was too slow.
func TestReadersAndAppendersTogether(t *testing.T) {
	clk := newClock()
	s := NewStore(Config{Budget: 100_000, SegmentBytes: 5_000, TTL: time.Second, Now: clk.Now})
	const logs, records, keys = 3, 1500, 7
	s.packAfter, s.pageBytes = 0, 200
	frame := func(dst []byte, n int) []byte { return fmt.Appendf(dst, "<%d %40d>", n%keys, n) }
	var packed atomic.Int64 // This counts the segments that an appender has seen compressed.
	var appending, reading sync.WaitGroup
	var done atomic.Bool
	for p := range int32(logs) {
		l := s.Log("t", p)
		appending.Go(func() {
			for n := 1; n <= records; {
				batch := Batch{}
				first := n
				for ; n <= records && len(batch.Records) < 1+first%9; n++ {
					batch.Records = append(batch.Records, Record{Key: fmt.Append(nil, n%keys), Pos: at(1, n)})
				}
				batch.Encode = func(dst []byte, i int, _ Position, _ bool) []byte { return frame(dst, first+i) }
				if p > 0 {
					batch.MaxUnframed = 20 * int(p-1) // The packer makes the frames of the last log.
					batch.Keep = func(dst []byte, i int) []byte { return frame(dst, first+i) }
					batch.Frame = func(dst, kept []byte, _ Record, _ Position, _ bool) []byte { return append(dst, kept...) }
				}
				l.Append(batch)
				if first%3 == 0 {
					l.Pack()
					packed.Add(int64(compressedSegments(l)))
					runtime.Gosched() // The readers get their turn also on one core.
				}
			}
		})
		reading.Go(func() {
			for from := Index(0); !done.Load(); runtime.Gosched() {
				var copied []Copied
				copied, _, from = l.Copy(from, at(1, records))
				for _, r := range copied {
					if !bytes.Equal(r.Content, frame(nil, int(r.Pos.Seqno))) {
						t.Errorf("the copy of %v is %q", r.Pos, r.Content)
						return
					}
				}
			}
		})
		for k := range keys {
			reading.Go(func() {
				var items []Item
				last := 0
				for from := Index(0); ; runtime.Gosched() {
					end := done.Load()
					r := l.ReadKey(from, fmt.Append(nil, k), 300, items[:0])
					if k%2 == 1 {
						r = l.ReadPrefix(from, fmt.Append(nil, k), 300, items[:0])
					}
					if r.Behind {
						from, last = l.Bounds().Start, 0
						continue
					}
					items = r.Items
					for _, it := range items {
						n := int(it.Pos.Seqno)
						if n <= last || n%keys != k || last != 0 && n != last+keys || !bytes.Equal(it.Frame, frame(nil, n)) {
							t.Errorf("key %d after %d: %v %q", k, last, it.Pos, it.Frame)
							return
						}
						last = n
					}
					if from = r.Next; end && len(items) == 0 {
						return
					}
				}
			})
		}
		reading.Go(func() {
			for from := Index(0); ; runtime.Gosched() {
				end := done.Load()
				c := l.ReadAll(from, 1000>>(from%3))
				if c.Behind {
					from = l.Bounds().Start
					continue
				}
				var want []byte
				for i := c.From; i < c.Next; i++ {
					want = frame(want, int(i)+1)
				}
				next, rest := c.Split(len(c.Bytes) / 2)
				if !bytes.Equal(c.Bytes, want) || next < c.From || len(rest) > len(c.Bytes) {
					t.Errorf("chunk [%d, %d): %q", c.From, c.Next, c.Bytes)
					return
				}
				if from = c.Next; end && c.Count() == 0 {
					return
				}
			}
		})
	}
	reading.Go(func() {
		for ; !done.Load(); runtime.Gosched() {
			s.Pack(t.Context())
		}
	})
	reading.Go(func() {
		for ; !done.Load(); runtime.Gosched() {
			clk.advance(10 * time.Millisecond)
			s.Sweep()
			s.Stats()
			for _, l := range s.Logs("t") {
				l.NewestAll(20)
				l.NewestKey([]byte("3"), 5)
				l.Seek(l.Bounds().Head)
			}
		}
	})
	appending.Wait()
	done.Store(true)
	reading.Wait()
	for _, l := range s.Logs("t") {
		check(t, l)
	}
	if st := s.Stats(); st.Bytes > st.Budget || st.Evicted+st.Expired+st.Records != logs*records || packed.Load() == 0 {
		t.Fatalf("%+v, and %d segments were seen compressed", st, packed.Load())
	}
}
