package bench

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// Syncs and writes with O_DSYNC are counted and delayed. Writes to the page cache are not, whatever their size.
func TestSyncWatch(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	cached, err1 := os.Create(path)
	syncing, err2 := os.OpenFile(path, os.O_RDWR|unix.O_DSYNC, 0)
	if err := errors.Join(err1, err2); err != nil {
		t.Fatal(err)
	}
	defer func() { _, _ = cached.Close(), syncing.Close() }()
	write := func(f *os.File, size int) error {
		_, err := f.WriteAt(make([]byte, size), 4096)
		return err
	}
	w, began, done := &syncWatch{delay: 20 * time.Millisecond}, time.Now(), make(chan error)
	go func() {
		runtime.LockOSThread()
		err := w.attach()
		if err == nil {
			err = errors.Join(write(cached, 100), write(cached, 4096), write(syncing, 4096), cached.Sync(), unix.Fdatasync(int(cached.Fd())))
		}
		done <- err
	}()
	err := <-done
	if errors.Is(err, errNoSeccomp) {
		t.Skip(err)
	}
	if took := time.Since(began); err != nil || w.count.Load() != 3 || took < 3*w.delay {
		t.Errorf("%d syncs in %v, want 3: %v", w.count.Load(), took, err)
	}
}
