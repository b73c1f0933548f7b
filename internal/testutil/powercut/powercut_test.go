package powercut

import (
	"errors"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// outcomes returns all that many cuts after a step leave, each as "name=content name=content".
func outcomes(t *testing.T, d *Disk, step int) []string {
	seen, r := make(map[string]bool), rand.New(rand.NewPCG(1, 1))
	for _, loss := range slices.Repeat([]Loss{Some, Torn}, 20) {
		path := t.TempDir()
		d.Cut(path, step, loss, r)
		entries, err := os.ReadDir(path)
		var files []string
		for _, e := range entries {
			content, failed := os.ReadFile(filepath.Join(path, e.Name()))
			err = errors.Join(err, failed)
			files = append(files, e.Name()+"="+string(content))
		}
		if err != nil {
			t.Fatal(err)
		}
		seen[strings.Join(files, " ")] = true
	}
	return slices.Sorted(maps.Keys(seen))
}

// The disk keeps what was synced, and loses the rest in every way that it claims.
func TestDiskForgetsWhatWasNotSynced(t *testing.T) {
	Run(t, func() {
		t.Chdir(t.TempDir())
		d := Watch(t, ".")
		open := func(name string, flags int) *os.File {
			f, err := os.OpenFile(name, flags, 0o600)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = f.Close() })
			return f
		}
		write := func(f *os.File, text string) error {
			_, err := f.WriteAt([]byte(text), 0)
			return err
		}
		wants := make(map[int][]string)
		leaves := func(err error, want ...string) {
			if err != nil {
				t.Fatal(err)
			}
			wants[d.Now()] = want
		}
		dir, file := open(".", os.O_RDONLY), open("a", os.O_CREATE|os.O_WRONLY)
		_, err := file.WriteString("00")
		leaves(errors.Join(err, file.Sync()), "", "a=00")
		leaves(dir.Sync(), "a=00")
		leaves(write(file, "11"), "a=00", "a=10", "a=11")
		d.KillAfter(0)
		if file.Sync() == nil || !d.Restart() {
			t.Error("a process has synced after it was killed")
		}
		leaves(file.Sync(), "a=11")
		leaves(write(open("a", os.O_WRONLY|os.O_SYNC), "22"), "a=22")
		wants[d.Now()-1] = []string{"a=11", "a=21", "a=22"}
		leaves(file.Truncate(1), "a=2", "a=22")
		leaves(file.Sync(), "a=2")
		leaves(os.Rename("a", "b"), "a=2", "b=2")
		leaves(dir.Sync(), "b=2")
		leaves(os.Remove("b"), "", "b=2")
		for step, want := range wants {
			if got := outcomes(t, d, step); !slices.Equal(got, want) {
				t.Errorf("step %d leaves %q, want %q", step, got, want)
			}
		}
	})
}
