package state

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge/internal/state/keyindex"
	"github.com/tidewire/tidewire/bridge/internal/state/rowfile"
	"github.com/tidewire/tidewire/bridge/port"
)

// These are unit tests of the disk store. store_test.go and compaction_test.go test it within whole nodes.

// singleKeyOwner is a storeOwner whose records all have the same key, so only the last row is current.
type singleKeyOwner struct{}

func (singleKeyOwner) refreshManifest(*manifest) {}

func (singleKeyOwner) planForcedCompaction(f *rowfile.File) *rowfile.Compaction {
	next := f.Header().Partitions[0].Next
	return &rowfile.Compaction{File: f, To: []port.Offset{next}, Keep: [][]port.Offset{{next - 1}}}
}

func (d *diskStore) grow(ctx context.Context, bytes int) {
	for range bytes >> 16 {
		at := d.usableFile().Header().Partitions[0].Next
		d.append(ctx, []rowfile.Batch{{From: at, To: rowfile.Checkpoint{Next: at + 1}, Records: []port.Record{{Offset: at, Key: []byte("k"), Value: make([]byte, 1<<16)}}}}, false)
	}
}

func openStore(t *testing.T, most int64, log zerolog.Logger) *diskStore {
	d := newDiskStore(rowfile.NewDir(t.TempDir(), most), "orders", log, singleKeyOwner{})
	d.open()
	t.Cleanup(d.close)
	return d
}

func (d *diskStore) unusableReason() string {
	var s port.StateTopic
	d.describe(&s)
	return s.NoCopy
}

// A slow disk does not cause the file to be discarded. But it is logged once, and the status, which drives the alert,
// shows it for as long as it lasts.
func TestSlowDiskIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		d := openStore(t, 0, zerolog.New(&log))
		for range 5 {
			d.readFailed(rowfile.ErrBusy)
			if time.Sleep(slowDiskPeriod / 2); d.unusableReason() != reasonSlowDisk || d.usableFile() == nil {
				t.Fatalf("the status says %q", d.unusableReason())
			}
		}
		if time.Sleep(slowDiskPeriod); d.unusableReason() != "" || strings.Count(log.String(), reasonSlowDisk) != 1 {
			t.Errorf("afterwards the status says %q, and the log %s", d.unusableReason(), &log)
		}
	})
}

// A store that was discarded for lack of space is rebuilt once there is a little more space than it needed.
func TestStoreComesBackWhenItFits(t *testing.T) {
	for needed, back := range map[int64]bool{3 << 20: true, 4 << 20: false} {
		synctest.Test(t, func(t *testing.T) {
			d := openStore(t, 4<<20, zerolog.Nop())
			d.discardAfterError(&rowfile.FullError{Bytes: needed})
			if d.checkHealth(t.Context()); d.unusableReason() == "" {
				t.Error("it is back at once")
			}
			time.Sleep(storeRetryInterval)
			if d.checkHealth(t.Context()); (d.unusableReason() == "") != back {
				t.Errorf("with %d bytes the status says %q", needed, d.unusableReason())
			}
		})
	}
}

// A file that is full of obsolete rows is compacted instead of discarded, whatever it is that needs the space.
func TestFileIsCompactedBeforeItIsDiscarded(t *testing.T) {
	const most = 8 << 20
	index := map[string]rowfile.Chunks{"orders": func(emit func([]byte) error) error { return emit(make([]byte, most/4)) }}
	stopped, stop := context.WithCancel(t.Context())
	stop()
	for name, need := range map[string]func(d *diskStore){
		"more rows":   func(d *diskStore) { d.grow(t.Context(), most) },
		"its indexes": func(d *diskStore) { d.save(t.Context(), index, manifest{}, func() bool { return true }) },
		"its indexes, while the node stops": func(d *diskStore) {
			d.save(stopped, index, manifest{Mispartitioned: true}, func() bool { return true })
			if _, m, _ := d.fileAndManifest(); m.Mispartitioned {
				t.Error("the manifest is that of indexes which were not saved")
			}
		},
		"another topic, after its rows have died without new ones": func(d *diskStore) {
			d.bytesAfterForced, d.forcedAt = d.usableFile().RowBytes(), time.Now().Add(-2*forcedCompactionInterval)
			other := newDiskStore(d.dir, "other", zerolog.Nop(), singleKeyOwner{})
			other.open()
			defer other.close()
			if err := other.usableFile().Save(index, nil); err != nil {
				t.Fatal(err)
			}
			d.checkHealth(t.Context())
		},
	} {
		d := openStore(t, most, zerolog.Nop())
		d.grow(t.Context(), most*8/10)
		if need(d); d.unusableReason() != "" || d.usableFile().RowBytes() == 0 {
			t.Errorf("%s: %q", name, d.unusableReason())
		}
	}
}

// A generation may end after it has got the error of a damaged file, but before it has replaced that file. The next
// generation must get the error too. Otherwise the voter would have no disk store until it restarts.
func TestFileThatCannotBeOpenedIsReportedUntilItIsReplaced(t *testing.T) {
	d := newDiskStore(rowfile.NewDir(t.TempDir(), 0), "orders", zerolog.Nop(), singleKeyOwner{})
	t.Cleanup(d.close)
	d.opened, d.openErr = true, rowfile.ErrDamaged
	for generation := range 2 {
		if _, _, err := d.fileAndManifest(); err == nil {
			t.Fatalf("generation %d gets no error", generation)
		}
	}
	d.reset()
	if f, _, err := d.fileAndManifest(); f == nil || err != nil {
		t.Errorf("afterwards: %v, %v", f, err)
	}
}

// Records keep arriving between the creation of a manifest and the snapshot of the keys. If the manifest lacked a
// schema that these records missed, their keys would be absent from the restored index for good.
func TestManifestHasTheSchemasOfItsSnapshot(t *testing.T) {
	x := &index{table: new(table), keys: keyindex.New(false)}
	m := &manifest{Indexes: make(map[string]indexManifest)}
	x.table.schemas.merge([]schemaUse{{Missed: true}})
	x.snapshotFor(m)
	if len(m.Schemas) != 1 {
		t.Errorf("the manifest has the schemas %v", m.Schemas)
	}
}
