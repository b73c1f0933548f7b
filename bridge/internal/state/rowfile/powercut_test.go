package rowfile

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/testutil/powercut"
	"github.com/tidewire/tidewire/internal/testutil/race"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
)

// content is everything that a file with two partitions and one index contains.
type content struct {
	rows            [2][]port.Record
	next            [2]port.Offset
	manifest, index string

	// compactedTo is set while a compaction runs. Before these offsets, only the rows that it keeps are required to
	// exist.
	compactedTo [2]port.Offset
}

func (c content) String() string {
	return fmt.Sprintf("%d and %d rows before %v, the manifest %q and an index of %d bytes", len(c.rows[0]), len(c.rows[1]), c.next, c.manifest, len(c.index))
}

// isKept reports whether the test's compaction up to an offset keeps a row.
func isKept(r port.Record, to port.Offset) bool { return r.Offset >= to || (r.Offset+to)%3 == 0 }

func contentOf(f *File) (c content, err error) {
	for p := range int32(len(c.rows)) {
		c.next[p] = f.Header().Partitions[p].Next
		c.rows[p], err = scan(f, p, 0)
		if err != nil {
			return c, err
		}
	}
	chunks, err := index(f, "keys")
	c.manifest, c.index = string(f.Header().Manifest), string(chunks)
	return c, err
}

func (c content) matches(want content) bool {
	for p, rest := range c.rows {
		for _, r := range want.rows[p] {
			if len(rest) > 0 && reflect.DeepEqual(rest[0], r) {
				rest = rest[1:]
			} else if isKept(r, want.compactedTo[p]) {
				return false
			}
		}
		if len(rest) > 0 {
			return false
		}
	}
	return c.next == want.next && c.manifest == want.manifest && c.index == want.index
}

// An owner writes to a file, and records which contents are allowed after a power failure at each step.
type owner struct {
	r       *rand.Rand
	disk    *powercut.Disk
	file    *File
	has     content // has includes what is not committed yet.
	safe    *powercut.Model[content]
	opening *powercut.Model[bool] // opening is true during Open. A crash at that time may lose the whole file.
}

func newOwner(t *testing.T, path string, seed uint64) *owner {
	disk := powercut.Watch(t, path)
	return &owner{
		r: rand.New(rand.NewPCG(seed, 0)), disk: disk,
		safe: powercut.NewModel(disk, content{}), opening: powercut.NewModel(disk, false),
	}
}

func stateDir(path string) *Dir {
	d := NewDir(filepath.Join(path, "state"), 0)
	d.segmentBytes = 2 * blockBytes
	return d
}

// open opens the file, and takes its content as the new starting point.
func (o *owner) open(t *testing.T, path string) {
	o.opening.Must(true)
	o.file = open(t, stateDir(path), "orders")
	o.opening.Must(false)
	var err error
	o.has, err = o.read(o.file, o.disk.Now())
	must(t, err)
}

// commit calls write, which must commit everything. A power failure during the call may leave the old or the new
// content, and afterwards only the new.
func (o *owner) commit(write func() error) error {
	o.safe.May(o.has)
	if err := write(); err != nil {
		return err
	}
	o.safe.Must(o.has)
	return nil
}

func (o *owner) append() error {
	p := o.r.Int32N(2)
	batch := newBatch(o.r, p, o.has.next[p], 1+o.r.IntN(12), 2000)
	if batch.From%3 == 0 { // Some batches get rows that will be compressed.
		for i, r := range batch.Records {
			batch.Records[i], _ = debeziumRow("orders", r.Offset)
		}
	}
	o.has.rows[p] = slices.Concat(o.has.rows[p], batch.Records)
	o.has.next[p] = batch.To.Next
	o.has.manifest = fmt.Sprint(o.r.Int())
	return o.file.Append([]Batch{batch}, []byte(o.has.manifest))
}

func (o *owner) save(chunks ...[]byte) error {
	o.has.manifest, o.has.index = fmt.Sprint(o.r.Int()), string(slices.Concat(chunks...))
	return o.commit(func() error {
		return o.file.Save(map[string]Chunks{"keys": chunksOf(chunks...)}, []byte(o.has.manifest))
	})
}

func (o *owner) compact() error {
	c := &Compaction{File: o.file, Pause: func(time.Duration) {}} // With Pause set, segments are freed piece by piece.
	during := o.has
	for p, rows := range during.rows {
		to := port.Offset(o.r.Int64N(int64(o.has.next[p]) + 1))
		during.compactedTo[p] = to
		o.has.rows[p] = slices.DeleteFunc(slices.Clone(rows), func(r port.Record) bool { return !isKept(r, to) })
		offsets := offsetsOf(o.has.rows[p])
		before, _ := slices.BinarySearch(offsets, to)
		c.To, c.Keep = append(c.To, to), append(c.Keep, offsets[:before])
	}
	o.safe.May(during)
	if err := compact(c); err != nil {
		return err
	}
	return o.commit(o.file.Commit)
}

// work makes some random changes, and closes the file.
func (o *owner) work() (err error) {
	for i := 0; i < 12 && err == nil; i++ {
		switch o.r.IntN(9) {
		case 0, 1:
			err = o.commit(o.file.Commit)
		case 2:
			err = o.save(slices.Repeat([]byte{byte(i)}, o.r.IntN(9000)), []byte("another chunk"))
		case 3:
			err = o.compact()
		default:
			err = o.append()
		}
	}
	if err != nil {
		return errors.Join(err, o.file.close())
	}
	return o.commit(o.file.Close)
}

// read returns a file's content. It returns an error if that content is not allowed after a power failure at the given
// step.
func (o *owner) read(f *File, step int) (content, error) {
	got, err := contentOf(f)
	if allowed := o.safe.At(step); err == nil && !slices.ContainsFunc(allowed, got.matches) {
		err = fmt.Errorf("the file has %v, want one of %v", got, allowed)
	}
	return got, err
}

func (o *owner) check(path string, step int) error {
	f, err := stateDir(path).Open("orders")
	if err != nil && o.opening.At(step)[0] {
		return nil
	}
	if err != nil {
		return err
	}
	defer f.Close()
	if _, err := o.read(f, step); err != nil {
		return err
	}
	next, err := f.newSegment() // This fails if an orphaned segment file still has the next id.
	if err != nil {
		return err
	}
	return next.remove()
}

// Several processes in turn append rows, save indexes and compact, and then stop or are killed. A power failure is
// simulated after each system call. The file must then have the content of the last commit, or of the one in progress.
func TestCommitsSurviveAPowerCut(t *testing.T) {
	powercut.Run(t, func() {
		simnet.Seeds(t, race.Less[uint64](6, 1), func(t *testing.T, seed uint64) {
			path := t.TempDir()
			o := newOwner(t, path, seed)
			for life := range 4 {
				o.open(t, path)
				if life%2 == 0 {
					o.disk.KillAfter(o.r.IntN(60))
				}
				err := o.work()
				if killed := o.disk.Restart(); err != nil && !killed {
					t.Fatal(err)
				}
			}
			o.disk.Check(o.r, o.check)
		})
	})
}

// A process is killed at each step of a compaction. The next process may find a commit that was written but not synced.
// If it deleted the old segments without syncing that commit first, a power failure would destroy the file.
func TestPowerCutAfterAKilledCompaction(t *testing.T) {
	powercut.Run(t, func() {
		for steps, killed := 0, true; killed; steps++ {
			path := t.TempDir()
			o := newOwner(t, path, 1)
			o.open(t, path)
			must(t, errors.Join(o.append(), o.append(), o.commit(o.file.Commit)))
			o.disk.KillAfter(steps)
			err := errors.Join(o.compact(), o.file.close())
			killed = o.disk.Restart()
			if !killed {
				must(t, err)
			}
			o.open(t, path)
			for range race.Less(16, 2) {
				left := t.TempDir()
				o.disk.Cut(left, o.disk.Now(), powercut.Some, o.r)
				must(t, o.check(left, o.disk.Now()))
			}
		}
	})
}

// Saving a large index takes several commits. The old index must stay intact until the last of them.
func TestLargeIndexSurvivesAPowerCut(t *testing.T) {
	powercut.Run(t, func() {
		path := t.TempDir()
		o := newOwner(t, path, 1)
		o.open(t, path)
		must(t, o.save([]byte("the old index")))
		must(t, o.save(slices.Repeat([]byte{1}, 4*maxReadBytes), []byte("the rest")))
		o.disk.Check(o.r, o.check)
	})
}

// Saved settings survive a power failure, so that the node still detects different settings as a change.
func TestSettingsSurviveAPowerCut(t *testing.T) {
	powercut.Run(t, func() {
		simnet.Seeds(t, race.Less[uint64](6, 1), func(t *testing.T, seed uint64) {
			path := t.TempDir()
			disk := powercut.Watch(t, path)
			noted := powercut.NewModel(disk, uint64(0))
			for _, hash := range []uint64{1, 22222, 3} {
				noted.May(hash)
				_, err := stateDir(path).SaveSettings("orders", map[string]uint64{"keys": hash})
				must(t, err)
				noted.Must(hash)
			}
			disk.Check(rand.New(rand.NewPCG(seed, 0)), func(path string, step int) error {
				d, allowed := stateDir(path), noted.At(step)
				writing := len(allowed) > 1 // During a write the file may contain anything, which must count as a change.
				if got := d.SavedSettings("orders", "keys"); !writing && got != allowed[0] {
					return fmt.Errorf("the hash is %d, want %d", got, allowed[0])
				}
				changed, err := d.SaveSettings("orders", map[string]uint64{"keys": 4})
				if allowed[0] != 0 && changed["keys"] == 0 {
					return errors.New("new settings do not count as a change")
				}
				return err
			})
		})
	})
}
