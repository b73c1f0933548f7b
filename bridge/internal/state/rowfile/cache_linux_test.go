package rowfile

import (
	"math/rand/v2"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/waitctx"
)

// The announcement is what releases a reader's CPU permit, so it must come before a wait for the disk, and only then.
func TestReadThatMissesThePageCacheIsAnnounced(t *testing.T) {
	f, batch := open(t, NewDir(t.TempDir(), 0), "t"), newBatch(rand.New(rand.NewPCG(1, 5)), 0, 0, 100, 1000)
	must(t, f.Append([]Batch{batch}, nil))
	must(t, f.Commit())
	var file *os.File
	f.eachBlockFrom(0, 0, func(b blockRef) bool { file = b.file; return false })
	var fs unix.Statfs_t
	must(t, unix.Fstatfs(int(file.Fd()), &fs))
	if fs.Type == unix.TMPFS_MAGIC || !readCached(file, make([]byte, 1), 0) {
		t.Skip("this file system has no disk, or cannot tell whether a read would wait")
	}
	isAnnounced := func() (announced bool) {
		wants := []port.RowsWanted{{Offsets: offsetsOf(batch.Records)}}
		must(t, f.GetAll(waitctx.OnWait(t.Context(), func() { announced = true }), wants, func(_ int, r *port.Record) bool {
			if r == nil {
				t.Error("a row is missing")
			}
			return true
		}))
		return announced
	}
	if isAnnounced() {
		t.Error("a read from the page cache was announced as a wait")
	}
	must(t, file.Sync())
	for range 100 { // A quick disk can deliver a block before the kernel has decided that the read would wait.
		must(t, unix.Fadvise(int(file.Fd()), 0, 0, unix.FADV_DONTNEED))
		if isAnnounced() {
			return
		}
	}
	t.Error("no read from the disk was announced")
}
