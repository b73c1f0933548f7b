package journal

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/internal/testutil/simnet"
)

// Crashes are tested in powercut_test.go, and with real logs in package disk.

// hooked calls a function before whatever waits for the disk.
type hooked struct {
	Handle
	mode   Mode
	before func(Mode) error
}

func (h hooked) WriteAt(p []byte, offset int64) (int, error) {
	if h.mode == Through {
		if err := h.before(Through); err != nil {
			return 0, err
		}
	}
	return h.Handle.WriteAt(p, offset)
}

func (h hooked) Sync() error { return errors.Join(h.before(h.mode), h.Handle.Sync()) }

// rig is a journal of 16 blocks with some files.
type rig struct {
	*Journal
	files  []Handle
	ends   []int64
	before atomic.Pointer[func(Mode) error]
}

func newRig(t testing.TB, files int) *rig {
	r := &rig{ends: make([]int64, files)}
	r.hook(func(Mode) error { return nil })
	var err error
	r.Journal, err = Create(Config{Dir: t.TempDir(), Keep: time.Hour, Size: 16 * block, Open: func(path string, mode Mode) (Handle, error) {
		h, err := Open(path, mode)
		return hooked{h, mode, func(m Mode) error { return (*r.before.Load())(m) }}, err
	}})
	if err != nil {
		t.Fatal(err)
	}
	for i := range files {
		f, err := r.Files().Create(r.cfg.Dir, fmt.Sprint(i), 0)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = f.Close() })
		r.files = append(r.files, f)
	}
	return r
}

func (r *rig) hook(f func(Mode) error) { r.before.Store(&f) }

func (r *rig) store(file int, data []byte) error {
	n, err := r.files[file].WriteAt(data, r.ends[file])
	r.ends[file] += int64(n)
	return errors.Join(err, r.files[file].Sync())
}

func (r *rig) content(t testing.TB) []byte {
	b, err := os.ReadFile(filepath.Join(r.cfg.Dir, Name))
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// All files that are written while the disk is busy share the next sync, and none returns before.
func TestFilesShareOneSync(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		r := newRig(t, 8)
		var syncs, done atomic.Int32
		disk := make(chan struct{})
		r.hook(func(Mode) error { syncs.Add(1); <-disk; return nil })
		var writers sync.WaitGroup
		for i := range r.files {
			writers.Go(func() {
				if err := r.store(i, []byte("a record")); err != nil {
					t.Error(err)
				}
				done.Add(1)
			})
			synctest.Wait()
		}
		for _, want := range []int32{0, 1} {
			if done.Load() != want {
				t.Errorf("%d writes were confirmed after %d syncs", done.Load(), want)
			}
			disk <- struct{}{}
			synctest.Wait()
		}
		close(disk)
		writers.Wait()
		if syncs.Load() != 2 {
			t.Errorf("%d syncs, want 2", syncs.Load())
		}
		if err := r.Close(); err != nil {
			t.Error(err)
		}
	})
}

// Checkpoints free the ring, so files rarely need a sync of their own.
func TestRingIsUsedAgain(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		r := newRig(t, 1)
		var own atomic.Int32
		r.hook(func(m Mode) error {
			if m == Cached {
				own.Add(1)
			}
			return nil
		})
		for range 90 {
			if err := r.store(0, []byte("a record")); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
		}
		if own.Load() != 10 {
			t.Errorf("the file had %d syncs, want one for every 9 blocks", own.Load())
		}
		if err := r.Close(); err != nil {
			t.Error(err)
		}
	})
}

// A copy is gone after Keep, however many others follow, and a replay still has the newer ones.
func TestCopiesLeaveTheJournal(t *testing.T) {
	for _, others := range []int{0, 1, 7, 15, 40} {
		simnet.Bubble(t, func(t *testing.T) {
			r := newRig(t, 1)
			for round := range 5 {
				text := fmt.Appendf(nil, "the record %d", round)
				time.Sleep(time.Minute)
				err := r.store(0, text)
				if !bytes.Contains(r.content(t), text) {
					t.Error("it was never there")
				}
				time.Sleep(30 * time.Minute)
				for range others {
					err = errors.Join(err, r.store(0, []byte("another")))
					synctest.Wait()
				}
				time.Sleep(30 * time.Minute)
				if _, replay := parse(r.content(t)); err != nil || replay != nil || bytes.Contains(r.content(t), text) {
					t.Errorf("%q is not gone with %d others: %v, %v", text, others, err, replay)
				}
			}
			if err := r.Close(); err != nil {
				t.Error(err)
			}
		})
	}
}

// If the journal or a checkpoint fails once, no write is confirmed any more, and the journal is
// still needed. The kernel reports a lost write only once, so a sync that succeeds later is no proof.
func TestErrorsAreFinal(t *testing.T) {
	for _, failing := range []Mode{Through, Cached} {
		simnet.Bubble(t, func(t *testing.T) {
			r := newRig(t, 2)
			var failed atomic.Bool
			r.hook(func(m Mode) error {
				if m == failing && !failed.Swap(true) {
					return syscall.ENOSPC
				}
				return nil
			})
			confirmed := 0
			for ; confirmed < 20 && r.store(0, []byte("a record")) == nil; confirmed++ {
				synctest.Wait()
			}
			time.Sleep(2 * time.Hour)
			for _, err := range []error{r.store(1, []byte("small")), r.store(1, make([]byte, maxWrite+1)), r.Close()} {
				if !errors.Is(err, syscall.ENOSPC) {
					t.Errorf("mode %d: %v", failing, err)
				}
			}
			if writes, err := parse(r.content(t)); err != nil || len(writes) != confirmed {
				t.Errorf("mode %d: the journal has %d of %d writes: %v", failing, len(writes), confirmed, err)
			}
		})
	}
}

// A replay would undo such a write.
func TestFilesOnlyGrow(t *testing.T) {
	r := newRig(t, 1)
	err := r.store(0, []byte("a record"))
	if _, err := r.files[0].WriteAt([]byte("x"), 7); err == nil {
		t.Error("confirmed bytes were replaced")
	}
	if err := errors.Join(err, r.Close()); err != nil {
		t.Error(err)
	}
}

// Whatever a journal has, also with right checksums, parse does not panic or leave the folder.
func FuzzParse(f *testing.F) {
	f.Add(int64(0), write{"a/b", 8, []byte("data")}.appendTo(nil), uint16(0), []byte(nil))
	f.Add(int64(3*block), write{"../b", 8, make([]byte, block)}.appendTo(nil), uint16(4), []byte{1})
	f.Fuzz(func(t *testing.T, from int64, content []byte, at uint16, damage []byte) {
		const size = 4 * block
		framed := func(content []byte) []byte {
			return seal(append(make([]byte, frameHead, size), content[:min(len(content), size-frameHead)]...), 1, from)
		}
		ring := make([]byte, size)
		for i, b := range framed(content) {
			ring[(uint64(from)+uint64(i))%size] = b
		}
		file := slices.Concat(framed(le.AppendUint64(nil, size)), make([]byte, block), ring)
		copy(file[int(at)%len(file):], damage)
		writes, _ := parse(file)
		for _, w := range writes {
			if !filepath.IsLocal(w.name) {
				t.Errorf("a write to %q", w.name)
			}
		}
	})
}
