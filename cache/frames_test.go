package cache

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

// A countedLog is a log of content that counts the frames which it makes. Its records have three keys in turn.
type countedLog struct {
	*Log
	clock         *clock
	maxUnframed   int
	atOnce, later int
	inFrame       func() // If it is set, Frame calls it.
}

func newCountedLog(cfg Config) *countedLog {
	c := &countedLog{clock: newClock()}
	cfg.Now = c.clock.Now
	_, c.Log = oneLog(cfg)
	return c
}

func (c *countedLog) put(records int) {
	for range records {
		seqno := c.Bounds().Head.Seqno + 1
		keep := func(dst []byte, _ int) []byte { return fmt.Appendf(dst, "%100d", seqno) }
		c.Append(Batch{
			Records: []Record{{Key: fmt.Append(nil, "key ", seqno%3), Pos: Position{1, seqno}}},
			Encode: func(dst []byte, i int, _ Position, _ bool) []byte {
				c.atOnce++
				return keep(dst, i)
			},
			Keep: keep,
			Frame: func(dst, kept []byte, _ Record, _ Position, _ bool) []byte {
				c.later++
				if c.inFrame != nil {
					c.inFrame()
				}
				return append(dst, kept...)
			},
			MaxUnframed: c.maxUnframed,
		})
	}
}

func (c *countedLog) packAll() {
	c.clock.advance(defaultPackAfter)
	c.Pack()
}

// New records get their frames at once only while the log has readers of records that are not packed.
func TestFramesAreMadeWhenSomebodyReads(t *testing.T) {
	l := newCountedLog(Config{SegmentBytes: 1000})
	l.put(55)
	l.packAll()
	l.NewestAll(10)
	l.Entries(0, Position{}, 1000, nil)
	l.put(1)
	if l.atOnce != 0 || l.later != 0 {
		t.Fatalf("without a reader, %d frames were made at once and %d later", l.atOnce, l.later)
	}
	l.ReadAll(0, 1)
	l.put(1)
	if l.atOnce != 0 {
		t.Fatalf("after a read of a packed record, %d frames were made at once", l.atOnce)
	}
	l.ReadAll(56, 1)
	l.put(3)
	if l.atOnce != 3 {
		t.Fatalf("after a read of the newest record, %d of the next 3 got their frames at once", l.atOnce)
	}
	l.put(50)
	if l.atOnce > 11 {
		t.Fatalf("without a reader any more, %d frames were made at once, which is more than a segment", l.atOnce)
	}
	check(t, l.Log)
}

// reads has each way to read the record with index 3, and no other.
var reads = map[string]func(l *Log) []byte{
	"ReadKey":    func(l *Log) []byte { return l.ReadKey(3, []byte("key 1"), 150, nil).Items[0].Frame },
	"ReadPrefix": func(l *Log) []byte { return l.ReadPrefix(3, []byte("key"), 150, nil).Items[0].Frame },
	"LatestKey":  func(l *Log) []byte { return l.LatestKey(0, 5, []byte("key 1"), nil).Items[0].Frame },
	"ReadAll":    func(l *Log) []byte { return l.ReadAll(3, 150).Bytes },
	"Record":     func(l *Log) []byte { it, _ := l.Record(3); return it.Frame },
}

// A read makes only the frames that it returns, without a lock, and leaves the log as it is. Only the first two
// readers make them.
func TestAReadMakesOnlyItsOwnFrames(t *testing.T) {
	for name, read := range reads {
		for _, isPacked := range []bool{false, true} {
			l := newCountedLog(Config{SegmentBytes: 10_000})
			l.put(250)
			if isPacked {
				l.packAll()
			}
			l.inFrame = func() {
				for _, lock := range []interface {
					TryLock() bool
					Unlock()
				}{&l.mu, &l.rw, &l.store.recent.mu} {
					if !lock.TryLock() {
						t.Fatalf("%s holds a %T while it makes a frame", name, lock)
					}
					lock.Unlock()
				}
			}
			before := l.store.Stats()
			for _, want := range []int{1, 2, 2} {
				if frame := read(l.Log); string(frame) != fmt.Sprintf("%100d", 4) || l.later != want || l.store.Stats() != before {
					t.Errorf("%s, packed %v: %q, after making %d frames; %+v was %+v", name, isPacked, frame, l.later, l.store.Stats(), before)
				}
			}
		}
	}
}

// Readers of a whole topic share the frames, wherever they have begun and however much they take at a time.
func TestReadersOfAllRecordsShareTheirFrames(t *testing.T) {
	const records = 3000
	l := newCountedLog(Config{SegmentBytes: 100_000})
	l.put(records)
	l.packAll()
	for from, maxBytes := range []int{16 << 10, 256 << 10, 9000, 1} {
		for at := Index(from * 77); at < records; {
			at = l.ReadAll(at, maxBytes).Next
		}
		if l.later != records {
			t.Fatalf("after reader %d, %d frames were made for %d records", from, l.later, records)
		}
	}
}

// The frames that readers share have a limit of their own.
func TestRecentFramesAreBounded(t *testing.T) {
	l := newCountedLog(Config{Budget: 1 << 20})
	l.put(3000)
	for i := range Index(3000) {
		l.Record(i)
		l.Record(i)
		if held := len(l.store.recent.frames) * 100; held == 0 || held > 1<<20/recentPerBudget {
			t.Fatalf("%d bytes of frames are held", held)
		}
	}
}

// A read waits for only a few slow frames, and then sets Made, so that its caller lets other readers run.
func TestAReadMakesFewSlowFrames(t *testing.T) {
	const most = 10
	for name, read := range map[string]func(l *Log) (records int, made bool){
		"ReadKey":    func(l *Log) (int, bool) { r := l.ReadKey(0, []byte("key 1"), 1<<20, nil); return len(r.Items), r.Made },
		"ReadPrefix": func(l *Log) (int, bool) { r := l.ReadPrefix(0, nil, 1<<20, nil); return len(r.Items), r.Made },
		"ReadAll":    func(l *Log) (int, bool) { c := l.ReadAll(0, 1<<20); return c.Count(), c.Made },
	} {
		l := newCountedLog(Config{TTL: time.Hour})
		l.maxUnframed = most
		l.put(95)
		var says []bool
		for range 2 {
			records, made := read(l.Log)
			says = append(says, made)
			if records != most || l.later != most {
				t.Errorf("%s returns %d records, and %d frames were made", name, records, l.later)
			}
		}
		if !slices.Equal(says, []bool{true, false}) {
			t.Errorf("%s: Made of the first and the second read is %v", name, says)
		}
	}
}
