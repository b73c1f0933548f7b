package journal

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/testutil/powercut"
	"github.com/tidewire/tidewire/internal/testutil/race"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
)

// slow lets simulated time pass around each use of the disk, so that the seed decides how writers and
// checkpoints overtake each other. Syncs are the slowest, which lets the ring fill up.
type slow struct {
	Handle
	pause func(most time.Duration)
}

func (h slow) WriteAt(p []byte, offset int64) (int, error) {
	h.pause(100 * time.Millisecond)
	defer h.pause(100 * time.Millisecond)
	return h.Handle.WriteAt(p, offset)
}

func (h slow) Sync() error {
	h.pause(200 * time.Millisecond)
	defer h.pause(200 * time.Millisecond)
	return h.Handle.Sync()
}

func slowOpener(r *rand.Rand) Opener {
	var mu sync.Mutex
	pause := func(most time.Duration) {
		mu.Lock()
		d := time.Duration(r.Int64N(int64(most) >> r.IntN(8)))
		mu.Unlock()
		time.Sleep(d)
	}
	return func(path string, mode Mode) (Handle, error) {
		h, err := Open(path, mode)
		return slow{h, pause}, err
	}
}

// A growing file has a folder of its own, as the log of a group does.
type growing struct {
	folder    string
	r         *rand.Rand
	content   []byte               // all that was written
	confirmed *powercut.Model[int] // how many bytes of it
}

// grow opens the file, and appends to it.
func (g *growing) grow(j *Journal) error {
	folder := filepath.Join(j.cfg.Dir, g.folder)
	f, err := j.Files().OpenWriter(folder, "log")
	if errors.Is(err, os.ErrNotExist) {
		f, err = j.Files().Create(folder, "log", 0)
	}
	if err != nil {
		return err
	}
	defer f.Close()
	g.confirmed.Must(len(g.content)) // a log relies on all that it finds, also after a kill
	for range 12 {
		data := make([]byte, 1+g.r.IntN(block/4<<g.r.IntN(4)))
		if g.r.IntN(40) == 0 {
			data = make([]byte, maxWrite+1)
		}
		for i := range data {
			data[i] = byte(1 + g.r.IntN(255))
		}
		if _, err := f.WriteAt(data, int64(len(g.content))); err != nil {
			return err
		}
		g.content = append(g.content, data...)
		if g.r.IntN(4) == 0 {
			continue
		}
		if err := f.Sync(); err != nil {
			return err
		}
		g.confirmed.Must(len(g.content))
		if g.r.IntN(8) == 0 { // copies get old, and are wiped
			time.Sleep(j.cfg.Keep)
		}
	}
	return nil
}

// check wants the confirmed bytes. After them there may be holes, but nothing that was not written.
func (g *growing) check(dir string, step int) error {
	got, err := os.ReadFile(filepath.Join(dir, g.folder, "log"))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	confirmed := g.confirmed.At(step)[0]
	if len(got) < confirmed || len(got) > len(g.content) {
		return fmt.Errorf("file %s has %d bytes, and %d were confirmed", g.folder, len(got), confirmed)
	}
	for i, b := range got {
		if b != g.content[i] && (i < confirmed || b != 0) {
			return fmt.Errorf("byte %d of file %s is wrong, and %d were confirmed", i, g.folder, confirmed)
		}
	}
	return nil
}

// An owner uses journals as package disk does.
type owner struct {
	disk   *powercut.Disk
	files  []*growing
	needed *powercut.Model[bool] // whether a start must replay, which package disk has in meta.json
}

// live is the life of one process.
func (o *owner) live(cfg Config) error {
	if o.needed.At(o.disk.Now())[0] {
		if err := Replay(cfg.Dir, cfg.Open); err != nil {
			return err
		}
		o.needed.Must(false)
	}
	j, err := Create(cfg)
	if err != nil {
		return err
	}
	o.needed.Must(true)
	errs := make([]error, len(o.files))
	var writers sync.WaitGroup
	for i, g := range o.files {
		writers.Go(func() { errs[i] = g.grow(j) })
		time.Sleep(time.Millisecond) // they start in this order
	}
	writers.Wait()
	if err := j.Close(); err != nil {
		return err
	}
	o.needed.Must(false)
	return errors.Join(errs...)
}

func (o *owner) check(dir string, step int) (err error) {
	if o.needed.At(step)[0] {
		err = Replay(dir, Open)
	}
	for _, g := range o.files {
		err = errors.Join(err, g.check(dir, step))
	}
	return err
}

// Three files grow through a small ring, in processes that stop or are killed. The power fails after
// each system call, also of a checkpoint, a wipe or a replay. The files then have all that was confirmed.
func TestConfirmedWritesSurviveAPowerCut(t *testing.T) {
	powercut.Run(t, func() {
		simnet.Seeds(t, race.Less[uint64](6, 1), func(t *testing.T, seed uint64) {
			r, dir := rand.New(rand.NewPCG(seed, 0)), t.TempDir()
			folders := []string{"a", "b", "c"}
			for _, folder := range folders {
				if err := os.Mkdir(filepath.Join(dir, folder), 0o700); err != nil {
					t.Fatal(err)
				}
			}
			disk := powercut.Watch(t, dir)
			o := &owner{disk: disk, needed: powercut.NewModel(disk, false)}
			for _, folder := range folders {
				o.files = append(o.files, &growing{folder: folder, r: rand.New(rand.NewPCG(seed, r.Uint64())), confirmed: powercut.NewModel(disk, 0)})
			}
			open := slowOpener(rand.New(rand.NewPCG(seed, 1)))
			for life := range 5 {
				if life != 2 {
					disk.KillAfter(r.IntN(120))
				}
				err := o.live(Config{Dir: dir, Keep: time.Second, Size: 4 * block << r.IntN(4), Open: open})
				if killed := disk.Restart(); err != nil && !killed {
					t.Fatal(err)
				}
			}
			disk.Check(r, o.check)
		})
	})
}

// Where a read past the page cache fails, as it does in an empty file, the ring is opened in another way.
// Its writes must still be on the disk when they return.
func TestRingWithACacheSurvivesAPowerCut(t *testing.T) {
	powercut.Run(t, func() {
		dir, left := t.TempDir(), t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, Name), nil, 0o600); err != nil {
			t.Fatal(err)
		}
		disk := powercut.Watch(t, dir)
		ring, err := Open(filepath.Join(dir, Name), Through)
		if err != nil {
			t.Fatal(err)
		}
		defer ring.Close()
		if _, err := ring.WriteAt([]byte("a batch"), 0); err != nil {
			t.Fatal(err)
		}
		disk.Cut(left, disk.Now(), powercut.All, nil)
		if got, err := os.ReadFile(filepath.Join(left, Name)); string(got) != "a batch" {
			t.Errorf("the ring has %q: %v", got, err)
		}
	})
}
