package cache

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"runtime"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"github.com/minio/minlz"
)

func putFrame(l *Log, frame []byte) {
	l.Append(Batch{
		Records: []Record{{Key: []byte("k"), Pos: Position{1, l.Bounds().Head.Seqno + 1}}},
		Encode:  func(dst []byte, _ int, _ Position, _ bool) []byte { return append(dst, frame...) },
	})
}

func TestSegmentsArePackedAfterAMinute(t *testing.T) {
	l := newCountedLog(Config{SegmentBytes: 100_000})
	l.put(3700)
	before := l.store.Stats().Bytes
	l.clock.advance(defaultPackAfter - time.Millisecond)
	l.store.Pack(t.Context())
	if n := compressedSegments(l.Log); n != 0 {
		t.Fatalf("%d segments were packed early", n)
	}
	l.clock.advance(time.Millisecond)
	l.store.Pack(t.Context())
	if n, after := compressedSegments(l.Log), l.store.Stats().Bytes; n != 4 || after > before/2 {
		t.Fatalf("%d of 4 segments are packed, and take %d bytes after %d", n, after, before)
	}
	l.put(1)
	check(t, l.Log)
}

// An edge gets the same bytes from a packed segment as from a plain one, so releases need not agree on pages.
func TestCopyOfPackedRecords(t *testing.T) {
	l := newCountedLog(Config{})
	l.put(700)
	l.packAll()
	records, _, _ := l.Copy(0, at(1, 700))
	if len(records) != 700 || compressedSegments(l.Log) != 1 {
		t.Fatalf("%d records were copied", len(records))
	}
	for n, r := range records {
		if r.Framed || string(r.Content) != fmt.Sprintf("%100d", n+1) {
			t.Fatalf("the copy of record %d is %+v", n, r)
		}
	}
}

// A restarted node loads old records, which take several times the budget unless it packs them as it goes.
func TestOldRecordsArePackedAsTheyAreAppended(t *testing.T) {
	const records = 2000
	s, l := oneLog(Config{Budget: 1 << 20})
	for n := range records {
		l.Append(Batch{
			Records: []Record{{Pos: at(1, n+1)}}, Arrived: time.Now().Add(-2 * defaultPackAfter),
			Encode: func(dst []byte, _ int, _ Position, _ bool) []byte { return append(dst, make([]byte, 2000)...) },
		})
		l.Pack()
	}
	if st := s.Stats(); st.Records != records {
		t.Fatalf("%+v", st)
	}
}

// Slow frames are made once, in the background, so that no reader of packed records waits for them.
func TestSlowFramesAreMadeWhenTheyArePacked(t *testing.T) {
	const records = 700
	l := newCountedLog(Config{})
	l.maxUnframed = 10
	l.put(records)
	l.packAll()
	if l.later != 0 || compressedSegments(l.Log) != 1 {
		t.Fatalf("Log.Pack has made %d frames, and compressed %d segments", l.later, compressedSegments(l.Log))
	}
	atPause := 0
	p := packer{pause: func() bool {
		if l.later > atPause+l.maxUnframed {
			t.Errorf("%d frames were made without a pause", l.later-atPause)
		}
		atPause = l.later
		return true
	}}
	p.pack(l.Log)
	l.store.Pack(t.Context())
	frame := reads["ReadKey"](l.Log)
	if string(frame) != fmt.Sprintf("%100d", 4) || atPause != records || l.later != records || compressedSegments(l.Log) != 1 {
		t.Errorf("%q, after making %d frames", frame, l.later)
	}
	check(t, l.Log)
}

// A schema can make a value far longer. The packer must not hold all such frames of a segment, nor try again and again.
func TestHugeFramesAreNotPacked(t *testing.T) {
	s, l := oneLog(Config{SegmentBytes: 1000})
	made := 0
	for n := range 30 {
		l.Append(Batch{
			Records: []Record{{Pos: at(1, n+1)}}, Arrived: time.Now().Add(-2 * defaultPackAfter), MaxUnframed: 10,
			Keep: func(dst []byte, _ int) []byte { return append(dst, make([]byte, 50)...) },
			Frame: func(dst, _ []byte, _ Record, _ Position, _ bool) []byte {
				made++
				return append(dst, make([]byte, 9000)...)
			},
		})
	}
	s.Pack(t.Context())
	s.Pack(t.Context())
	if made != 2 || !l.segs[0].unframed || l.segs[0].pages == nil {
		t.Errorf("%d frames were made, and the segment has the pages %v", made, l.segs[0].pages)
	}
}

func TestAQuietLogKeepsItsLastSegmentOpen(t *testing.T) {
	l := newCountedLog(Config{TTL: 24 * time.Hour})
	for range 20 {
		l.put(1)
		l.packAll()
	}
	if len(l.segs) != 1 {
		t.Fatalf("20 records have %d segments", len(l.segs))
	}
}

// Only pages that shrink are compressed. A large record is a page by itself, even if it is too large for MinLZ.
func TestPagesOfMixedRecords(t *testing.T) {
	random := func(size int) []byte {
		b := make([]byte, size)
		_, _ = rand.NewChaCha8([32]byte{}).Read(b)
		return b
	}
	for name, tc := range map[string]struct {
		frames       [][]byte
		isCompressed []bool // of each page
	}{
		"random": {frames: [][]byte{random(100_000)}},
		"huge":   {frames: [][]byte{make([]byte, minlz.MaxBlockSize+1)}},
		"mixed": {
			frames:       [][]byte{make([]byte, 2000), make([]byte, 2000), make([]byte, 100_000), {}, random(4000), make([]byte, 500)},
			isCompressed: []bool{true, true, false, true},
		},
	} {
		l := newCountedLog(Config{})
		for _, frame := range tc.frames {
			putFrame(l.Log, frame)
		}
		l.packAll()
		s := l.segs[0]
		if s.phase != segmentPacked || s.hasFrames() != (tc.isCompressed == nil) {
			t.Fatalf("%s: the segment is in phase %d, with the pages %v", name, s.phase, s.pages)
		}
		if s.pages != nil && len(s.pages.ends) != len(tc.isCompressed) {
			t.Fatalf("%s: the pages are %v", name, s.pages)
		}
		var start pageEnd
		for n, want := range tc.isCompressed {
			end := s.pages.ends[n]
			if got := end.packed-start.packed != end.plain-start.plain; got != want {
				t.Errorf("%s: page %d of %v is compressed: %v", name, n, s.pages.ends, got)
			}
			start = end
		}
		for i, want := range tc.frames {
			if it, _ := l.Record(Index(i)); !bytes.Equal(it.Frame, want) {
				t.Errorf("%s: record %d has changed", name, i)
			}
		}
	}
}

// The packer pauses often. Records expire during a pause, also those of the segment that it is compressing.
func TestPackingIsPacedAndDoesNotDelayExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newCountedLog(Config{})
		for range 3000 {
			putFrame(l.Log, make([]byte, 1000))
		}
		l.clock.advance(defaultPackAfter)
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		l.store.Pack(ctx)
		done := make(chan struct{})
		go func() {
			defer close(done)
			l.store.Pack(t.Context())
		}()
		synctest.Wait()
		if n := compressedSegments(l.Log); n != 0 {
			t.Fatalf("%d segments of 1 MiB were packed without a pause", n)
		}
		l.clock.advance(DefaultTTL)
		l.store.Sweep()
		if st := l.store.Stats(); st.Records != 0 {
			t.Errorf("while the packer pauses: %+v", st)
		}
		<-done
		check(t, l.Log)
	})
}

// The sweep that drops a segment also frees its pages, and the frames that readers have made of it.
func TestExpiredRecordsLeaveMemory(t *testing.T) {
	l := newCountedLog(Config{SegmentBytes: 100_000})
	l.put(2500)
	held := map[string]weak.Pointer[byte]{"the plain arena": weak.Make(&l.segs[0].arena[0])}
	l.packAll()
	held["the pages"] = weak.Make(&l.segs[0].arena[0])
	held["the keys"] = weak.Make(&l.segs[0].keys[0])
	reads["ReadKey"](l.Log) // The second reader's frame is shared.
	held["a frame"] = weak.Make(&reads["ReadKey"](l.Log)[0])
	held["a run"] = weak.Make(&l.ReadAll(0, 1<<20).Bytes[0])
	l.clock.advance(DefaultTTL - defaultPackAfter)
	l.store.Sweep()
	runtime.GC()
	for what, p := range held {
		if p.Value() != nil {
			t.Errorf("%s is still in memory", what)
		}
	}
	runtime.KeepAlive(l)
}
