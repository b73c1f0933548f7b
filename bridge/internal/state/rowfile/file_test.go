package rowfile

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/testutil/race"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func open(t *testing.T, d *Dir, topic string) *File {
	t.Helper()
	f, err := d.Open(topic)
	must(t, err)
	t.Cleanup(func() { _ = f.Close() })
	return f
}

// newBatch returns a batch of n random records, with gaps between some of their offsets.
func newBatch(r *rand.Rand, partition int32, from port.Offset, n, size int) Batch {
	batch := Batch{Partition: partition, From: from, To: Checkpoint{Next: from}}
	for range n {
		rec := port.Record{Offset: batch.To.Next + port.Offset(r.IntN(2)), Timestamp: r.Int64() - r.Int64(), Key: fmt.Append([]byte{}, r.IntN(99))[r.IntN(2):]}
		if r.IntN(5) > 0 {
			rec.Value = bytes.Repeat([]byte{byte(r.IntN(256))}, r.IntN(size))
		}
		if r.IntN(5) == 0 {
			rec.Headers = []port.Header{{Key: "null"}, {Key: "", Value: []byte{}}}
		}
		batch.Records, batch.To.Next = append(batch.Records, rec), rec.Offset+1
	}
	return batch
}

func scan(f *File, partition int32, from port.Offset) (all []port.Record, err error) {
	err = f.Scan(partition, from, func(records []port.Record) error { all = append(all, records...); return nil })
	return all, err
}

func get(f *File, partition int32, offsets []port.Offset, found func(*port.Record) bool) error {
	return f.GetAll(context.Background(), []port.RowsWanted{{Partition: partition, Offsets: offsets}}, func(_ int, r *port.Record) bool { return found(r) })
}

func chunksOf(chunks ...[]byte) Chunks {
	return func(emit func([]byte) error) (err error) {
		for _, chunk := range chunks {
			err = errors.Join(err, emit(chunk))
		}
		return err
	}
}

func index(f *File, name string) (all []byte, err error) {
	err = f.Index(name)(func(chunk []byte) error { all = append(all, chunk...); return nil })
	return all, err
}

func offsetsOf(records []port.Record) (offsets []port.Offset) {
	for _, r := range records {
		offsets = append(offsets, r.Offset)
	}
	return offsets
}

func compact(c *Compaction) (err error) {
	for more := true; more && err == nil; {
		more, err = c.Step()
	}
	return err
}

// checkSegments checks that the directory has exactly the file's segments, and that the header counts their rows and
// bytes correctly.
func checkSegments(t *testing.T, f *File, rows int) {
	t.Helper()
	files, err := os.ReadDir(f.segmentsPath())
	must(t, err)
	size := int64(0)
	for _, file := range files {
		info, err := file.Info()
		must(t, err)
		size += info.Size()
	}
	a, b := f.Header().Partitions[0], f.Header().Partitions[1]
	if len(files) != len(f.segments) || size != a.Bytes+b.Bytes || a.Rows+b.Rows != int64(rows) {
		t.Fatalf("%d files with %d bytes for %d segments with %d rows: %+v", len(files), size, len(f.segments), rows, f.Header().Partitions)
	}
}

func TestFileAgainstModel(t *testing.T) {
	for seed := range race.Less[uint64](6, 3) {
		r := rand.New(rand.NewPCG(seed, 1))
		d := NewDir(t.TempDir(), 0)
		d.segmentBytes = []int64{50 << 10, 1 << 20, segmentBytes}[seed%3]
		f := open(t, d, "orders")
		var want, committed [2][]port.Record
		var next, committedNext, compactedTo [2]port.Offset
		commit := func() {
			must(t, f.Commit())
			committed, committedNext = want, next
		}
		for range 40 {
			switch p := r.Int32N(2); r.IntN(9) {
			case 0:
				must(t, f.Close())
				f = open(t, d, "orders")
				commit()
			case 1: // The process crashes.
				must(t, f.close())
				f, want, next = open(t, d, "orders"), committed, committedNext
			case 2:
				commit()
			case 3:
				c := &Compaction{File: f}
				for p, limit := range next {
					to, from := port.Offset(r.Int64N(int64(2*limit+1))), port.Offset(r.Int64N(int64(limit+1)))
					to, oneIn := min(to, limit), 1+r.IntN(3)
					want[p] = slices.DeleteFunc(slices.Clone(want[p]), func(x port.Record) bool { return x.Offset < to && x.Offset >= from && r.IntN(oneIn) == 0 })
					n, _ := slices.BinarySearch(offsetsOf(want[p]), to)
					c.To, c.Keep, compactedTo[p] = append(c.To, to), append(c.Keep, offsetsOf(want[p][:n])), to
				}
				must(t, compact(c))
				commit()
			default:
				batch := newBatch(r, p, next[p], 1+r.IntN(200), []int{10, 1000, 40_000}[r.IntN(3)])
				other := newBatch(r, 1-p, next[1-p], r.IntN(20), 100)
				// Append must ignore a batch that the file already has, and one that begins beyond its end.
				must(t, f.Append([]Batch{batch, other, batch, newBatch(r, p, batch.To.Next+1, 1, 9)}, nil))
				want[p], next[p] = slices.Concat(want[p], batch.Records), batch.To.Next
				want[1-p], next[1-p] = slices.Concat(want[1-p], other.Records), other.To.Next
			}
			checkSegments(t, f, len(want[0])+len(want[1]))
		}
		for p := range int32(2) {
			for _, from := range []port.Offset{0, compactedTo[p]} {
				got, err := scan(f, p, from)
				rest := slices.DeleteFunc(slices.Clone(want[p]), func(r port.Record) bool { return r.Offset < from })
				if must(t, err); len(got)+len(rest) > 0 && !reflect.DeepEqual(got, rest) {
					t.Fatalf("seed %d: from %d there are %d records, want %d", seed, from, len(got), len(rest))
				}
			}
			var rows []byte
			offsets := make([]port.Offset, next[p]+1)
			for o := range offsets {
				offsets[o] = port.Offset(o)
			}
			must(t, get(f, p, offsets, func(r *port.Record) bool {
				if r != nil {
					rows = AppendRow(rows, r)
				}
				return true
			}))
			if got := ReadRows(nil, rows); !reflect.DeepEqual(got, want[p]) {
				t.Fatalf("seed %d: Get finds %d records, want %d", seed, len(got), len(want[p]))
			}
		}
		for range 10 {
			checkWants(t, r, f, want, next)
		}
	}
}

// checkWants calls GetAll with random requests, and compares the answers with has. The requests cover both partitions
// and an empty third one. Their offsets may be dense or sparse, unsorted and duplicated, and the reader may stop early.
func checkWants(t *testing.T, r *rand.Rand, f *File, has [2][]port.Record, next [2]port.Offset) {
	t.Helper()
	type answer struct {
		want   int
		record *port.Record
	}
	var expected []answer
	wants := make([]port.RowsWanted, r.IntN(8))
	for i := range wants {
		w := &wants[i]
		w.Partition, w.Offsets = r.Int32N(3), make([]port.Offset, r.IntN([]int{2, 10, 300}[r.IntN(3)]))
		for k := range w.Offsets {
			w.Offsets[k] = port.Offset(r.Int64N(int64(next[w.Partition%2] + 2)))
		}
		if r.IntN(3) > 0 {
			slices.Sort(w.Offsets)
		}
		records := append(has[:], nil)[w.Partition]
		all := offsetsOf(records)
		for _, at := range w.Offsets {
			a := answer{want: i}
			if k, ok := slices.BinarySearch(all, at); ok {
				a.record = &records[k]
			}
			expected = append(expected, a)
		}
	}
	expected = expected[:min(len(expected), 1+r.IntN(2*len(expected)+1))]
	must(t, f.GetAll(t.Context(), wants, func(want int, record *port.Record) bool {
		if len(expected) == 0 || !reflect.DeepEqual(answer{want, record}, expected[0]) {
			t.Fatalf("the answer with %d more to come is wrong", len(expected))
		}
		expected = expected[1:]
		return len(expected) > 0
	}))
	if len(expected) > 0 {
		t.Fatalf("%d answers are missing", len(expected))
	}
}

// Readers must find a row while a compaction moves it, and while other rows are appended and committed. Compactions
// must leave few segments, and must not rewrite those that have nothing to remove.
func TestReadsDuringCompaction(t *testing.T) {
	r, d := rand.New(rand.NewPCG(1, 4)), NewDir(t.TempDir(), 0)
	d.segmentBytes = 64 << 10
	f := open(t, d, "orders")
	add := func(n int) []port.Offset {
		batch := newBatch(r, 0, f.Header().Partitions[0].Next, n, 1000)
		must(t, f.Append([]Batch{batch}, nil))
		return offsetsOf(batch.Records)
	}
	keep := add(300)
	untouched := f.segments[0]
	keep = append(keep, add(1)...)
	var others sync.WaitGroup
	var done atomic.Bool
	defer others.Wait()
	defer done.Store(true)
	moved := []port.Offset{keep[0], keep[300]}
	others.Go(func() {
		for !done.Load() {
			if err := get(f, 0, moved, func(r *port.Record) bool {
				if runtime.Gosched(); r == nil {
					t.Error("a row is missing")
				}
				return true
			}); err != nil {
				t.Error(err)
				return
			}
		}
	})
	for range 30 {
		add(200)
		others.Go(func() { _ = f.Commit() }) // The file remembers an error, so the next call would report it.
		keep = append(keep, add(200)[7])
		must(t, compact(&Compaction{File: f, To: []port.Offset{f.Header().Partitions[0].Next}, Keep: [][]port.Offset{keep}, Pause: func(time.Duration) {}}))
	}
	if checkSegments(t, f, len(keep)); len(f.segments) > 3 || f.segments[0] != untouched {
		t.Errorf("%d segments, the first is number %d", len(f.segments), f.segments[0].id)
	}
}

// An index may list rows that the file lacks, such as tombstones that Kafka had removed before the file was rebuilt.
// They must not hide obsolete rows from a compaction, and must not cause a segment to be rewritten.
func TestCompactionWithRowsThatTheFileLacks(t *testing.T) {
	d := NewDir(t.TempDir(), 0)
	d.segmentBytes = 1
	f := open(t, d, "orders")
	for from := port.Offset(0); from < 9; from += 3 {
		rows := []port.Record{{Offset: from, Key: []byte("a")}, {Offset: from + 2, Key: []byte("b")}}
		must(t, f.Append([]Batch{{From: from, To: Checkpoint{Next: from + 3}, Records: rows}}, nil))
	}
	before := slices.Clone(f.segments)
	must(t, compact(&Compaction{File: f, To: []port.Offset{9}, Keep: [][]port.Offset{{0, 1, 2, 4, 5, 6, 7, 8}}}))
	got, err := scan(f, 0, 0)
	if must(t, err); !slices.Equal(offsetsOf(got), []port.Offset{0, 2, 5, 6, 8}) {
		t.Fatalf("the file has the rows %v", offsetsOf(got))
	}
	if checkSegments(t, f, 5); f.segments[0] != before[0] || f.segments[2] != before[2] {
		t.Error("a segment with nothing to remove was written again")
	}
}

// The size of a file includes the segment that a compaction is writing.
func TestSizeDuringCompaction(t *testing.T) {
	f, batch := open(t, NewDir(t.TempDir(), 0), "orders"), newBatch(rand.New(rand.NewPCG(1, 8)), 0, 0, 10, 100)
	must(t, errors.Join(f.Append([]Batch{batch}, nil), f.Commit()))
	before, done := f.Size(), make(chan error)
	f.committing.Lock() // The compaction blocks on this lock while both the old and the new segment exist.
	go func() {
		done <- compact(&Compaction{File: f, To: []port.Offset{batch.To.Next}, Keep: [][]port.Offset{offsetsOf(batch.Records[1:])}})
	}()
	for begun := time.Now(); f.Size() == before && time.Since(begun) < 2*time.Minute; {
		time.Sleep(time.Millisecond)
	}
	during := f.Size()
	f.committing.Unlock()
	must(t, <-done)
	if rows := f.Header().Partitions[0].Bytes; during != before+rows || f.Size() != f.dbBytes+rows {
		t.Errorf("%d bytes before, %d during and %d after a compaction that leaves %d", before, during, f.Size(), rows)
	}
}

// If a segment is closed just before a reader reads it, as after a compaction, the reader looks the block up again.
func TestReaderFollowsItsBlock(t *testing.T) {
	f, batch := open(t, NewDir(t.TempDir(), 0), "orders"), newBatch(rand.New(rand.NewPCG(1, 6)), 0, 0, 1, 100)
	must(t, f.Append([]Batch{batch}, nil))
	s := f.segments[0]
	moved, err := os.OpenFile(s.file.Name(), os.O_RDWR, 0)
	must(t, errors.Join(err, s.file.Close()))
	time.AfterFunc(20*time.Millisecond, func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		s.file = moved
	})
	found := false
	if err := get(f, 0, offsetsOf(batch.Records), func(r *port.Record) bool { found = r != nil; return true }); err != nil || !found {
		t.Fatal(found, err)
	}
}

// A segment that belongs to another topic's file is detected as damage, even if it has the same layout.
func TestSegmentsOfAnotherFile(t *testing.T) {
	d := NewDir(t.TempDir(), 0)
	var paths []string
	for _, topic := range []string{"a", "b"} {
		f := open(t, d, topic)
		must(t, f.Append([]Batch{{To: Checkpoint{Next: 1}, Records: []port.Record{{Key: []byte(topic)}}}}, nil))
		must(t, f.Close())
		paths = append(paths, f.segments[0].file.Name())
	}
	must(t, os.Rename(paths[1], paths[0]))
	if _, err := scan(open(t, d, "a"), 0, 0); !errors.Is(err, ErrDamaged) {
		t.Errorf("with the wrong segment: %v", err)
	}
	if _, err := d.Open("b"); err == nil || d.Has("b") {
		t.Errorf("without its segment: %v", err)
	}
}

// An interrupted Save leaves the previous one intact.
func TestSaveIsAtomic(t *testing.T) {
	d := NewDir(t.TempDir(), 0)
	f := open(t, d, "orders")
	must(t, f.Save(map[string]Chunks{"a": chunksOf([]byte("1"), []byte("2"))}, []byte(`"first"`)))
	crash := errors.New("crash")
	big := make([]byte, 4*maxReadBytes)
	if err := f.Save(map[string]Chunks{"a": func(emit func([]byte) error) error { _ = emit(big); _ = emit(big); return crash }}, []byte(`"second"`)); err != crash {
		t.Fatal(err)
	}
	must(t, f.Close())
	f = open(t, d, "orders")
	if got, err := index(f, "a"); err != nil || string(got) != "12" || string(f.Header().Manifest) != `"first"` {
		t.Fatalf("%.9q, %v, manifest %s", got, err, f.Header().Manifest)
	}
	must(t, f.Save(map[string]Chunks{"a": chunksOf([]byte("3"))}, []byte(`"third"`)))
	if got, err := index(f, "a"); err != nil || string(got) != "3" {
		t.Fatalf("%.9q, %v", got, err)
	}
}

// A truncated or corrupted file returns either an error or data that it really had at some time. It never returns
// anything else, and never crashes the process.
func TestDamagedFiles(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	d := NewDir(t.TempDir(), 0)
	f := open(t, d, "orders")
	batch := newBatch(r, 0, 0, 600, 600)
	must(t, f.Append([]Batch{batch}, nil))
	must(t, f.Save(map[string]Chunks{"a": chunksOf([]byte("index"))}, nil))
	// This adds a commit, because bbolt falls back to the previous one if the last is damaged.
	must(t, errors.Join(f.Append(nil, nil), f.Close()))
	names := []string{d.filePath("orders"), f.segments[0].file.Name()}
	var whole [2][]byte
	for i, size := range []int64{f.dbBytes, f.segments[0].size} {
		b, err := os.ReadFile(names[i])
		must(t, err)
		whole[i] = b[:size]
	}
	noticed := 0
	for i := range 200 {
		which := i / 5 % 2
		b := slices.Clone(whole[which])
		at := r.Int64N(int64(len(b)) &^ (16<<10 - 1))
		switch page := at &^ (16<<10 - 1); i % 5 {
		case 0:
			b = b[:1+at]
		case 1:
			b[at] ^= 1 << r.IntN(8)
		case 2:
			b[page+r.Int64N(64)] ^= 1 << r.IntN(8)
		case 3:
			clear(b[page : page+4096])
		case 4:
			_, _ = rand.NewChaCha8([32]byte{byte(i)}).Read(b[page : page+4096])
		}
		must(t, os.MkdirAll(filepath.Dir(names[1]), 0o700))
		must(t, errors.Join(os.WriteFile(names[which], b, 0o600), os.WriteFile(names[1-which], whole[1-which], 0o600)))
		f, err := d.Open("orders")
		if err != nil {
			if noticed++; d.Has("orders") {
				t.Fatalf("damage %d: the file stays after %v", i, err)
			}
			continue
		}
		if len(f.Header().Partitions) > 0 {
			if got, err := index(f, "a"); err == nil && string(got) != "index" {
				t.Fatalf("damage %d: the index is %q", i, got)
			}
			from := batch.Records[i%2*300].Offset
			if got, err := scan(f, 0, from); err == nil && !reflect.DeepEqual(got, batch.Records[i%2*300:]) {
				t.Fatalf("damage %d: %d records from %d, and no error", i, len(got), from)
			}
			_ = f.Append([]Batch{newBatch(r, 0, batch.To.Next, 10, 100)}, nil)
			_ = compact(&Compaction{File: f, To: []port.Offset{batch.To.Next}, Keep: [][]port.Offset{{0, 1}}})
		}
		if f.Check() != nil {
			noticed++
		}
		must(t, f.Remove())
	}
	if noticed < 80 {
		t.Errorf("only %d of 200 damages were noticed", noticed)
	}
}

func TestFileOfAnotherFormat(t *testing.T) {
	d := NewDir(t.TempDir(), 0)
	f := open(t, d, "orders")
	f.header.Store(&Header{Format: formatPlain - 1})
	must(t, f.Close())
	if _, err := d.Open("orders"); err == nil || d.Has("orders") {
		t.Fatal(err)
	}
	open(t, d, "orders")
}

// After a failed write the header must not count the rows, and Check must report the failure.
func TestWriteThatFails(t *testing.T) {
	r, d := rand.New(rand.NewPCG(1, 5)), NewDir(t.TempDir(), 0)
	f, batch := open(t, d, "orders"), newBatch(r, 0, 0, 10, 100)
	must(t, errors.Join(f.Append([]Batch{batch}, nil), f.Commit()))
	s := f.segments[0]
	readOnly, err := os.Open(s.file.Name())
	must(t, errors.Join(err, s.file.Close()))
	s.file = readOnly
	if err := f.Append([]Batch{newBatch(r, 0, batch.To.Next, 10, 100)}, nil); err == nil || f.Check() == nil || f.Header().Partitions[0].Next != batch.To.Next {
		t.Fatalf("%v, %v, %+v", err, f.Check(), f.Header())
	}
	must(t, f.Remove())
	if left, _ := os.ReadDir(d.path); len(left) > 0 {
		t.Errorf("%v are left", left)
	}
}

// If the node crashed while it was opening a file, the next start discards that file instead of crashing again.
func TestFileThatCrashedTheNode(t *testing.T) {
	d := NewDir(t.TempDir(), 0)
	must(t, open(t, d, "orders").Close())
	must(t, os.WriteFile(d.filePath("orders")+".opening", nil, 0o600))
	if _, err := d.Open("orders"); !errors.Is(err, ErrDamaged) || d.Has("orders") {
		t.Fatal(err)
	}
	open(t, d, "orders")
}

// The largest file must be removed when the directory reaches its limit, or when other programs fill the disk.
func TestLimit(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 3))
	d := NewDir(t.TempDir(), 4<<20)
	small, large := open(t, d, "Orders"), open(t, d, "orders")
	must(t, small.Append([]Batch{newBatch(r, 0, 0, 10, 100)}, nil))
	var full *FullError
	for !errors.As(large.Append([]Batch{newBatch(r, 0, large.Header().Partitions[0].Next, 100, 4000)}, nil), &full) {
		if used, limit := d.Usage(); used > limit*5/4 || large.Check() != nil && !errors.As(large.Check(), &full) {
			t.Fatalf("%d of %d bytes: %v", used, limit, large.Check())
		}
	}
	d.freeSpace = func(string) (int64, error) { return 1 << 20, nil }
	if small.Check() != nil || !errors.As(large.Check(), &full) {
		t.Fatalf("the small file: %v; the large one: %v", small.Check(), large.Check())
	}
	must(t, large.Close())
	must(t, d.KeepOnly(nil))
	if _, err := os.Stat(large.segmentsPath()); err == nil || d.Has("orders") || !d.Has("Orders") {
		t.Error("only the file that is not open must go")
	}
	checkSegments(t, small, 10)
}

// Deleting a large file takes long, and must not block writes and reads of other topics.
func TestRemovalBlocksNoOtherTopic(t *testing.T) {
	d := NewDir(t.TempDir(), 0)
	must(t, open(t, d, "old").Close())
	f, batch := open(t, d, "orders"), newBatch(rand.New(rand.NewPCG(1, 7)), 0, 0, 10, 100)
	var other sync.WaitGroup
	defer other.Wait()
	use := sync.OnceFunc(func() {
		done := make(chan error, 1)
		other.Go(func() {
			done <- errors.Join(f.Append([]Batch{batch}, nil), get(f, 0, offsetsOf(batch.Records), func(*port.Record) bool { return true }))
		})
		select {
		case err := <-done:
			if err != nil {
				t.Error(err)
			}
		case <-time.After(time.Minute):
			t.Error("the other topic waits for the removal")
		}
	})
	d.remove = func(path string) error { use(); return os.RemoveAll(path) }
	if must(t, d.KeepOnly(nil)); d.Has("old") || f.Header().Partitions[0].Rows != 10 {
		t.Errorf("the old file is there: %v; the other has %+v", d.Has("old"), f.Header().Partitions)
	}
}

func FuzzRecord(f *testing.F) {
	f.Add(AppendRecord(nil, &port.Record{Timestamp: -1, Key: []byte{}, Headers: []port.Header{{Key: "k", Value: []byte("v")}}}))
	f.Fuzz(func(t *testing.T, b []byte) {
		var rows []byte
		records := ReadRows(nil, b)
		for i := range records {
			rows = AppendRow(rows, &records[i])
		}
		if again := ReadRows(nil, rows); !reflect.DeepEqual(again, records) {
			t.Fatalf("%+v became %+v", records, again)
		}
		r, _, ok := ReadRecord(b)
		if !ok {
			return
		}
		b = AppendRecord(nil, &r)
		if again, rest, ok := ReadRecord(b); !ok || len(rest) > 0 || !reflect.DeepEqual(again, r) || len(b) > RecordBytes(&r) {
			t.Fatalf("%+v became %+v", r, again)
		}
	})
}

// A lazy compaction does not rewrite a segment to remove only a few rows.
func TestLazyCompaction(t *testing.T) {
	d := NewDir(t.TempDir(), 0)
	d.segmentBytes = 1
	f, keep, pauses := open(t, d, "orders"), []port.Offset{}, 0
	for i, dead := range []port.Offset{1, 20} {
		batch := Batch{From: port.Offset(100 * i), To: Checkpoint{Next: port.Offset(100 * (i + 1))}}
		for at := batch.From; at < batch.To.Next; at++ {
			if batch.Records = append(batch.Records, port.Record{Offset: at, Key: []byte("k")}); at >= batch.From+dead {
				keep = append(keep, at)
			}
		}
		must(t, f.Append([]Batch{batch}, nil))
	}
	c := &Compaction{File: f, To: []port.Offset{200}, Keep: [][]port.Offset{keep}, Lazy: true, Pause: func(time.Duration) { pauses++ }}
	if must(t, compact(c)); f.Header().Partitions[0].Rows != 180 || pauses == 0 {
		t.Errorf("%d rows stay, want 180; %d pauses", f.Header().Partitions[0].Rows, pauses)
	}
	// Scan must refuse, because the skipped first segment may have a value whose tombstone was in the second.
	if _, err := scan(f, 0, 199); !errors.Is(err, ErrRowsMissing) {
		t.Errorf("a scan of the compacted rows: %v", err)
	}
}

// A throttled compaction also pauses while it frees the disk space of an old segment.
func TestSegmentIsFreedInPieces(t *testing.T) {
	d := NewDir(t.TempDir(), 0)
	d.segmentBytes = 256 << 10
	f, batch := open(t, d, "orders"), newBatch(rand.New(rand.NewPCG(1, 7)), 0, 0, 500, 1000)
	must(t, f.Append([]Batch{batch}, nil))
	name, size := f.segments[0].file.Name(), f.segments[0].size
	must(t, compact(&Compaction{File: f, To: []port.Offset{batch.To.Next}, Keep: [][]port.Offset{nil}, Pause: func(time.Duration) {
		var now int64
		if info, err := os.Stat(name); err == nil {
			now = info.Size()
		}
		if size-now > 16<<10 {
			t.Errorf("from %d to %d bytes without a pause", size, now)
		}
		size = now
	}}))
	if size != 0 {
		t.Errorf("%d bytes are left", size)
	}
}

// Even a compaction that removes nothing takes long on a large file, so it must pause too.
func TestCompactionPausesAfterEachUnchangedSegment(t *testing.T) {
	d := NewDir(t.TempDir(), 0)
	d.segmentBytes = 1
	f, pauses := open(t, d, "orders"), 0
	for at := range port.Offset(5) {
		must(t, f.Append([]Batch{{From: at, To: Checkpoint{Next: at + 1}, Records: []port.Record{{Offset: at, Key: []byte("k")}}}}, nil))
	}
	must(t, compact(&Compaction{File: f, To: []port.Offset{5}, Keep: [][]port.Offset{{0, 1, 2, 3, 4}}, Lazy: true, Pause: func(time.Duration) { pauses++ }}))
	if pauses != 5 {
		t.Errorf("%d pauses for %d segments", pauses, len(f.segments))
	}
}

// A compaction must miss no segment if another compaction removes segments between its steps.
func TestInterleavedCompactions(t *testing.T) {
	d := NewDir(t.TempDir(), 0)
	d.segmentBytes = 1
	f := open(t, d, "orders")
	for at := range port.Offset(4) {
		must(t, f.Append([]Batch{{From: at, To: Checkpoint{Next: at + 1}, Records: []port.Record{{Offset: at, Key: []byte("k")}}}}, nil))
	}
	slow := &Compaction{File: f, To: []port.Offset{4}, Keep: [][]port.Offset{{0, 1, 3}}}
	for range 2 {
		_, err := slow.Step()
		must(t, err)
	}
	must(t, compact(&Compaction{File: f, To: []port.Offset{1}, Keep: [][]port.Offset{nil}}))
	must(t, compact(slow))
	if left, err := scan(f, 0, 0); err != nil || !slices.Equal(offsetsOf(left), []port.Offset{1, 3}) {
		t.Errorf("left are %v; %v", offsetsOf(left), err)
	}
}

// A lazy compaction decides by bytes, not by row counts. Otherwise the old versions of one large record that changes
// constantly could fill the disk between small rows that stay.
func TestLazyCompactionOfLargeRows(t *testing.T) {
	f, batch, keep := open(t, NewDir(t.TempDir(), 0), "orders"), Batch{To: Checkpoint{Next: 1000}}, []port.Offset{}
	for at := range batch.To.Next {
		r := port.Record{Offset: at, Key: []byte("k")}
		if at%50 == 7 {
			r.Value = make([]byte, 100_000)
		} else {
			keep = append(keep, at)
		}
		batch.Records = append(batch.Records, r)
	}
	must(t, f.Append([]Batch{batch}, nil))
	must(t, compact(&Compaction{File: f, To: []port.Offset{batch.To.Next}, Keep: [][]port.Offset{keep}, Lazy: true}))
	if part := f.Header().Partitions[0]; part.Rows != int64(len(keep)) {
		t.Errorf("%d rows of %d bytes stay, want %d", part.Rows, part.Bytes, len(keep))
	}
}

// Readers that hang on the disk block OS threads. Readers beyond the limit must give up, and the file must remain
// usable.
func TestReadersThatHangAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, batch, goOn := open(t, NewDir(t.TempDir(), 0), "t"), newBatch(rand.New(rand.NewPCG(1, 5)), 0, 0, 1, 10), make(chan struct{})
		must(t, f.Append([]Batch{batch}, nil))
		results := make(chan error, maxReaders+10)
		for range cap(results) {
			go func() {
				results <- get(f, 0, offsetsOf(batch.Records), func(*port.Record) bool { <-goOn; return true })
			}()
		}
		if time.Sleep(readerTimeout + time.Second); len(results) != 10 {
			t.Errorf("%d readers have given up, want 10", len(results))
		}
		close(goOn)
		for i := range cap(results) {
			if err := <-results; errors.Is(err, ErrBusy) != (i < 10) {
				t.Fatalf("reader %d: %v", i, err)
			}
		}
		must(t, f.Check())
	})
}
