package atomicfile_test

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/tidewire/tidewire/internal/atomicfile"
)

// A write to a full disk keeps the old content, and leaves no partial file.
func TestWriteToAFullDisk(t *testing.T) {
	dir := t.TempDir()
	name := filepath.Join(dir, "file")
	if err := errors.Join(atomicfile.Write(name, []byte("old")), os.Symlink("/dev/full", name+".tmp")); err != nil {
		t.Fatal(err)
	}
	if err := atomicfile.Write(name, []byte("new")); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("the write returned %v", err)
	}
	if content, err := os.ReadFile(name); string(content) != "old" {
		t.Errorf("the file has %q: %v", content, err)
	}
	if files, err := os.ReadDir(dir); len(files) != 1 {
		t.Errorf("the folder has %v: %v", files, err)
	}
}
