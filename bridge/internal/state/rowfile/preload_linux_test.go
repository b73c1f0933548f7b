package rowfile

import (
	"bytes"
	"math/rand/v2"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/tidewire/tidewire/bridge/port"
)

// When a file is not in the page cache, readers must wait for the disk in system calls, and hardly ever in page faults.
// This test also fails if bbolt changes its page layout.
func TestColdFileIsPreloaded(t *testing.T) {
	r, d := rand.New(rand.NewPCG(1, 0)), NewDir(t.TempDir(), 0)
	f, batch := open(t, d, "t"), newBatch(r, 0, 0, 20_000, 2000)
	must(t, f.Append([]Batch{batch}, nil))
	chunk := bytes.Repeat([]byte("x"), 256<<10)
	must(t, f.Save(map[string]Chunks{"i": chunksOf(chunk, chunk, chunk, chunk, chunk, chunk)}, nil))
	must(t, f.Close())
	var scattered []port.Offset
	for i := 0; i < len(batch.Records); i += 50 {
		scattered = append(scattered, batch.Records[i].Offset)
	}
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	faults := func() int64 {
		var usage unix.Rusage
		must(t, unix.Getrusage(unix.RUSAGE_THREAD, &usage))
		return int64(usage.Majflt)
	}
	for name, read := range map[string]func(*File) error{
		"Get":   func(f *File) error { return get(f, 0, scattered, func(*port.Record) bool { return true }) },
		"Scan":  func(f *File) error { _, err := scan(f, 0, 0); return err },
		"Index": func(f *File) error { _, err := index(f, "i"); return err },
	} {
		f := open(t, d, "t")
		must(t, unix.Fadvise(int(f.dbFile.Fd()), 0, 0, unix.FADV_DONTNEED))
		must(t, unix.Fadvise(int(f.segments[0].file.Fd()), 0, 0, unix.FADV_DONTNEED))
		before := faults()
		if must(t, read(f)); faults()-before > 100 {
			t.Errorf("%s: %d faults waited for the disk", name, faults()-before)
		}
		must(t, f.Close())
	}
}
