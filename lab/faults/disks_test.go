package faults

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"
)

// A disk can be filled and get room again, can hang and continue, and leaves no mount and no file
// when it is closed.
func TestDisk(t *testing.T) {
	dir := t.TempDir()
	d, err := newDisk(dir, "n1", 16<<20, false)
	if err != nil {
		t.Skipf("no disks here: %v", err)
	}
	closed := false
	defer func() {
		if !closed {
			_ = d.close()
		}
	}()
	file := filepath.Join(d.mount, "file")
	write := func() error { return os.WriteFile(file, make([]byte, 64<<10), 0o644) }
	if err := write(); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(os.Remove(file), d.fill()); err != nil {
		t.Fatal(err)
	}
	if err := write(); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("a write to a full disk: %v", err)
	}
	if err := d.makeRoom(); err != nil {
		t.Fatal(err)
	}
	if err := write(); err != nil {
		t.Errorf("a write after there was room again: %v", err)
	}
	if err := d.hang(); err != nil {
		t.Fatal(err)
	}
	written := make(chan error, 1)
	go func() { written <- write() }()
	select {
	case err := <-written:
		t.Errorf("a write to a disk that hangs ended with %v", err)
	case <-time.After(200 * time.Millisecond):
	}
	if err := d.goOn(); err != nil {
		t.Fatal(err)
	}
	if err := <-written; err != nil {
		t.Error(err)
	}
	if err := d.hang(); err != nil { // as when a scenario ends early
		t.Fatal(err)
	}
	closed = true
	if err := d.close(); err != nil {
		t.Fatal(err)
	}
	mounts, err := os.ReadFile("/proc/self/mounts")
	if err != nil || strings.Contains(string(mounts), d.mount) {
		t.Errorf("%s is still mounted (%v)", d.mount, err)
	}
	if left, _ := os.ReadDir(dir); len(left) > 0 {
		t.Errorf("%v is left", left)
	}
}

// abandonedMounts leaves out the mounts of runs that are still alive.
func TestAbandonedMounts(t *testing.T) {
	const unused = 1 << 30 // more than any process id
	mounts := fmt.Sprintf("/dev/vda / ext4 rw 0 0\n/dev/loop0 /tmp/x/twf-%d-n1 ext4 rw 0 0\n/dev/loop1 /tmp/x/twf-%d-n2 ext4 rw 0 0\ntmpfs /tmp/twf-x-y tmpfs rw 0 0\n",
		os.Getpid(), unused)
	want := []string{fmt.Sprintf("/tmp/x/twf-%d-n2", unused)}
	if got := abandonedMounts(strings.NewReader(mounts)); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
