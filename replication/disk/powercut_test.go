package disk

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/internal/testutil/powercut"
	"github.com/tidewire/tidewire/internal/testutil/race"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/replication/internal/journal"
)

// The machine of power_test.go runs on every system, and knows the writes to logs. The disk here also
// forgets folders, meta.json, marks, and what raft-wal keeps in bbolt.

// stored is what a group has on the disk.
type stored struct {
	entries []*raft.Log
	term    uint64
}

func (s stored) equal(to stored) bool { return s.term == to.term && same(s.entries, to.entries) }

func (s stored) String() string { return fmt.Sprintf("%d entries and term %d", len(s.entries), s.term) }

// A voter is a node with one group.
type voter struct {
	logs *Logs
	wal  checkedWAL
	has  stored
}

// startVoter starts a node whose folder is below path. It fails unless it finds something allowed.
func startVoter(path string, allowed []stored) (*voter, error) {
	d, err := OpenDir(filepath.Join(path, "data"), testMeta)
	if err != nil {
		return nil, err
	}
	logs, err := d.logs(journal.Config{Dir: d.path, Keep: time.Minute, Size: 32 << 10, Open: journal.Open})
	if err != nil {
		d.Close()
		return nil, err
	}
	v := &voter{logs: logs}
	group, err := d.Group(0)
	if err == nil {
		v.wal, err = openWAL(group, logs.journal.Files(), new(spaceWaiter), time.Minute, hclog.NewNullLogger())
	}
	if err != nil {
		return nil, errors.Join(err, logs.Close(time.Hour))
	}
	v.has.entries, err = entriesOf(v.wal)
	if err == nil {
		v.has.term, err = v.wal.GetUint64([]byte(KeyCurrentTerm))
	}
	if err == nil && !slices.ContainsFunc(allowed, v.has.equal) {
		err = fmt.Errorf("the group has %v, want one of %v", v.has, allowed)
	}
	if err != nil {
		return nil, errors.Join(err, v.stop())
	}
	return v, nil
}

func (v *voter) stop() error { return errors.Join(v.wal.Close(), v.logs.Close(time.Hour)) }

// change makes a random operation.
func (v *voter) change(r *rand.Rand, safe *powercut.Model[stored]) error {
	defer synctest.Wait() // for checkpoints and new files
	var write func() error
	entries := slices.Clip(v.has.entries)
	switch n, op := len(entries), r.IntN(10); {
	case op == 0: // the file ends by age, and the journal is wiped
		time.Sleep(70 * time.Second)
		return nil
	case op == 1:
		v.has.term++
		write = func() error { return v.wal.SetUint64([]byte(KeyCurrentTerm), v.has.term) }
	case op == 2 && n > 1:
		v.has.entries = entries[n/2:]
		write = func() error { return v.wal.DeleteRange(entries[0].Index, entries[n/2-1].Index) }
	case op == 3 && n > 1:
		v.has.entries = entries[:n/2]
		write = func() error { return v.wal.DeleteRange(entries[n/2].Index, entries[n-1].Index) }
	default:
		e := &raft.Log{Index: 1, Term: 1, Data: slices.Repeat([]byte{byte(4 + r.IntN(250))}, r.IntN(3000))}
		if n > 0 {
			e.Index = entries[n-1].Index + 1
		}
		v.has.entries = append(entries, e)
		write = func() error { return v.wal.StoreLog(e) }
	}
	safe.May(v.has)
	err := write()
	safe.Must(v.has)
	return err
}

// liveAsVoter starts a node, changes its group, marks that as spoilt if told to, and stops.
func liveAsVoter(path string, r *rand.Rand, disk *powercut.Disk, safe *powercut.Model[stored], spoil bool) error {
	v, err := startVoter(path, safe.At(disk.Now()))
	if err != nil {
		return err
	}
	safe.Must(v.has)
	for i := 0; i < 8 && err == nil; i++ {
		err = v.change(r, safe)
	}
	if spoil && err == nil {
		safe.May(stored{})
		err = v.logs.dir.Spoil(0)
		safe.Must(stored{})
	}
	return errors.Join(err, v.stop())
}

// A node begins without a folder, finds its group spoilt, and begins that again. The power fails after
// each system call, and then again after each call of a node that recovers from one of these cuts. Every
// start finds the confirmed entries and the term, and nothing of a spoilt group.
func TestFolderSurvivesAPowerCut(t *testing.T) {
	powercut.Run(t, func() {
		simnet.Seeds(t, race.Less[uint64](2, 1), func(t *testing.T, seed uint64) {
			r, path := rand.New(rand.NewPCG(seed, 0)), t.TempDir()
			allowed := []stored{{}}
			for _, lives := range [][]bool{{true, false}, {false}} { // whether each spoils the group
				disk := powercut.Watch(t, path)
				safe := powercut.NewModel(disk, allowed[0])
				for _, other := range allowed[1:] {
					safe.May(other)
				}
				for _, spoil := range lives {
					if err := liveAsVoter(path, r, disk, safe, spoil); err != nil {
						t.Fatal(err)
					}
				}
				disk.Check(r, func(path string, step int) error {
					v, err := startVoter(path, safe.At(step))
					if err != nil {
						return err
					}
					return v.stop()
				})
				step := disk.Now() - 6 - r.IntN(20) // among the last changes, before the stop
				path, allowed = t.TempDir(), safe.At(step)
				disk.Cut(path, step, powercut.Torn, r)
			}
		})
	})
}
