package disk

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/fs"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/race"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/replication/internal/journal"
)

var testMeta = Meta{Node: "a", Groups: 3, Peers: []bridge.NodeID{"a", "b"}}

// process has a machine's folder open, with the logs of all groups.
type process struct {
	logs *Logs
	wals []checkedWAL
}

func startProcess(m *machine, ring int64) (*process, error) {
	d, err := openDir(m.dir, testMeta, m.open)
	if err != nil {
		return nil, err
	}
	p := new(process)
	if p.logs, err = d.logs(journal.Config{Dir: m.dir, Keep: time.Minute, Size: ring, Open: m.open}); err != nil {
		d.Close()
		return nil, err
	}
	for g := range bridge.GroupID(testMeta.Groups) {
		dir, err := d.Group(g)
		var w checkedWAL
		if err == nil {
			w, err = openWAL(dir, p.logs.journal.Files(), new(spaceWaiter), time.Minute, hclog.NewNullLogger())
		}
		if err != nil {
			return nil, errors.Join(err, p.stop())
		}
		p.wals = append(p.wals, w)
	}
	return p, nil
}

func (p *process) stop() (err error) {
	for _, w := range p.wals {
		err = errors.Join(err, w.Close())
	}
	return errors.Join(err, p.logs.Close(time.Hour))
}

func entriesOf(s raft.LogStore) (all []*raft.Log, err error) {
	first, err1 := s.FirstIndex()
	last, err2 := s.LastIndex()
	err = errors.Join(err1, err2)
	for i := first; err == nil && last > 0 && i <= last; i++ {
		all = append(all, new(raft.Log))
		err = s.GetLog(i, all[len(all)-1])
	}
	return all, err
}

func same(a, b []*raft.Log) bool {
	return slices.EqualFunc(a, b, func(a, b *raft.Log) bool { return a.Index == b.Index && bytes.Equal(a.Data, b.Data) })
}

// model is what a log may have: what was confirmed, or the results of an operation that failed.
type model struct {
	rng *rand.Rand
	may [][]*raft.Log
}

// check compares the log with the model, which then continues with what the log has.
func (m *model) check(s raft.LogStore) error {
	got, err := entriesOf(s)
	if err == nil && !slices.ContainsFunc(m.may, func(want []*raft.Log) bool { return same(got, want) }) {
		err = fmt.Errorf("the log has %d entries that are not the %d confirmed ones", len(got), len(m.may[0]))
	}
	m.may = [][]*raft.Log{got}
	return err
}

// change makes a random operation.
func (m *model) change(s raft.LogStore) (err error) {
	r, have := m.rng, slices.Clip(m.may[0])
	switch n, op := len(have), r.IntN(40); {
	case op == 0: // files end by age, and the journal is wiped
		time.Sleep(time.Duration(r.IntN(90)) * time.Second)
	case op == 1 && n > 1: // a snapshot replaces the first entries
		at := 1 + r.IntN(n-1)
		m.may, err = append(m.may, have[at:]), s.DeleteRange(have[0].Index, have[at-1].Index)
	case op == 2 && n > 1: // another leader replaces the last entries
		at := 1 + r.IntN(n-1)
		m.may, err = append(m.may, have[:at]), s.DeleteRange(have[at].Index, have[n-1].Index)
	case op == 3 && n > 0: // another node's snapshot replaces all
		m.may, err = append(m.may, nil), s.DeleteRange(have[0].Index, have[n-1].Index)
	default:
		next := 1 + r.Uint64N(1000)
		if n > 0 {
			next = have[n-1].Index + 1
		}
		for i := range 1 + r.Uint64N(3) {
			size := r.IntN(3000)
			if r.IntN(30) == 0 {
				size = r.IntN(1 << (16 + r.IntN(5)))
			}
			have = append(have, &raft.Log{Index: next + i, Term: 1, Data: bytes.Repeat([]byte{byte(4 + r.IntN(250))}, size)})
			m.may = append(m.may, have)
		}
		err = s.StoreLogs(have[n:])
	}
	if err == nil {
		m.may = m.may[len(m.may)-1:]
	}
	return err
}

// Groups change their logs at the same time, until the process is killed or the power fails: in any
// step, also of a start, a checkpoint or a stop. The next start finds all that was confirmed.
func TestLogsSurviveCrashes(t *testing.T) {
	simnet.Seeds(t, race.Less[uint64](6, 1), func(t *testing.T, seed uint64) {
		r, m := rand.New(rand.NewPCG(seed, 1)), newMachine(t.TempDir(), seed)
		models := make([]model, testMeta.Groups)
		for g := range models {
			models[g] = model{rand.New(rand.NewPCG(seed, uint64(2+g))), [][]*raft.Log{nil}}
		}
		for life := 12; life >= 0; life-- {
			steps := r.IntN([]int{60, 400, 400}[r.IntN(3)])
			if life == 0 {
				steps = -1
			}
			m.start(steps)
			p, err := startProcess(m, 4096<<(2+r.IntN(7)))
			errs := []error{err}
			if err == nil {
				errs = make([]error, len(models))
				var groups sync.WaitGroup
				for g, w := range p.wals {
					groups.Go(func() {
						if err := models[g].check(w); err != nil {
							t.Errorf("group %d, %d lives before the end: %v", g, life, err)
						}
						for i := 0; i < 40 && errs[g] == nil; i++ {
							errs[g] = models[g].change(w)
						}
					})
				}
				groups.Wait()
				errs = append(errs, p.stop())
			}
			if err := errors.Join(errs...); err != nil && (!m.dead || errors.Is(err, ErrCorrupt)) {
				t.Fatalf("%d lives before the end: %v", life, err)
			}
			if r.IntN(4) > 0 {
				m.losePower(t, m.dir, r.IntN(2) == 0)
			}
		}
	})
}

func metaOf(t *testing.T, dir string) (m Meta) {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(dir, "meta.json"))
	if err := errors.Join(err, json.Unmarshal(b, &m)); err != nil {
		t.Fatal(err)
	}
	return m
}

// withoutJournal uses the log of group 0 as the releases without a journal do.
func withoutJournal(t *testing.T, dir string, use func(raft.LogStore) error) {
	t.Helper()
	dir = filepath.Join(dir, "group-0000")
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	w, err := openWAL(dir, fs.New(), new(spaceWaiter), time.Hour, hclog.NewNullLogger())
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(use(w), w.Close()); err != nil {
		t.Fatal(err)
	}
}

// image copies the machine's folder, with group 0 alone, as it is after a power failure.
func image(t *testing.T, m *machine) string {
	t.Helper()
	dir := t.TempDir()
	top, _ := filepath.Glob(filepath.Join(m.dir, "[jm]*")) // the patterns are valid
	group, _ := filepath.Glob(filepath.Join(m.dir, "group-0000", "*"))
	err := os.Mkdir(filepath.Join(dir, "group-0000"), 0o700)
	for _, path := range append(top, group...) {
		b, read := os.ReadFile(path)
		to := filepath.Join(dir, strings.TrimPrefix(path, m.dir))
		err = errors.Join(err, read, os.WriteFile(to, b[:min(len(b), 128<<10)], 0o600)) // the rest is zeros
	}
	if err != nil {
		t.Fatal(err)
	}
	m.losePower(t, dir, true)
	return dir
}

func entry(i int) *raft.Log {
	return &raft.Log{Index: uint64(i), Term: 1, Data: fmt.Appendf(nil, "the record %d", i)}
}

// A folder of an older release is used, stopped, and recovered after a crash, and the power fails
// before each step of that. This build then has every confirmed entry. So have the logs alone, unless
// the format says that they need the journal.
func TestFormatChangesSurviveEveryStep(t *testing.T) {
	dir, want := t.TempDir(), []*raft.Log{entry(1)}
	if err := os.WriteFile(filepath.Join(dir, "meta.json"), []byte(`{"format":1,"node":"a","groups":3,"peers":["a","b"]}`), 0o600); err != nil {
		t.Fatal(err)
	}
	withoutJournal(t, dir, func(s raft.LogStore) error { return s.StoreLogs(want) })
	hasAll := func(s raft.LogStore) error {
		got, err := entriesOf(s)
		if err == nil && !same(got[:min(len(got), len(want))], want) {
			err = fmt.Errorf("the log has %d of %d confirmed entries", len(got), len(want))
		}
		return err
	}
	formats := map[int]int{}
	watched := func(dir string) *machine {
		m := newMachine(dir, 1)
		m.before = func() {
			dir := image(t, m)
			formats[metaOf(t, dir).Format]++
			if format := metaOf(t, dir).Format; format == 1 || format == 3 {
				withoutJournal(t, dir, hasAll)
			}
			d, err := OpenDir(dir, testMeta)
			if err != nil {
				t.Fatal(err)
			}
			d.Close()
			withoutJournal(t, dir, hasAll)
		}
		return m
	}
	var crashed string
	for _, dir := range []*string{&dir, &crashed} {
		m := watched(*dir)
		p, err := startProcess(m, 64<<10)
		if err != nil {
			t.Fatal(err)
		}
		for range 2 {
			e := entry(len(want) + 1)
			if err := p.wals[0].StoreLog(e); err != nil {
				t.Fatal(err)
			}
			want = append(want, e)
		}
		crashed = image(t, m)
		for _, w := range p.wals {
			_ = w.Close()
		}
		// Not by Logs.Close, whose goroutine could not fail the test.
		if err := errors.Join(p.logs.journal.Close(), p.logs.dir.endJournal(m.open)); err != nil {
			t.Fatal(err)
		}
		p.logs.dir.Close()
		m.before()
		if got := metaOf(t, m.dir); got.Format != 3 || !slices.Equal(got.Peers, testMeta.Peers) {
			t.Errorf("after a clean stop meta.json has %+v", got)
		}
		if _, err := os.Stat(filepath.Join(m.dir, journal.Name)); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("the journal after a clean stop: %v", err)
		}
	}
	if formats[1] == 0 || formats[1]+formats[3] < 10 || formats[4] < 10 || len(formats) != 3 {
		t.Errorf("steps by format: %v", formats)
	}
}

// Releases have left folders of all four formats. The even ones stand for a crash, after which the logs need the
// journal.
func TestEveryFormatOpens(t *testing.T) {
	m := newMachine(t.TempDir(), 1)
	p, err := startProcess(m, 64<<10)
	if err != nil {
		t.Fatal(err)
	}
	want := []*raft.Log{entry(1), entry(2), entry(3)}
	if err := p.wals[0].StoreLogs(want); err != nil {
		t.Fatal(err)
	}
	dirs := map[int]string{2: image(t, m), 4: image(t, m)}
	if err := p.stop(); err != nil {
		t.Fatal(err)
	}
	dirs[1], dirs[3] = image(t, m), image(t, m)
	for format, dir := range dirs {
		meta := fmt.Appendf(nil, `{"format":%d,"node":"a","groups":3,"peers":["a","b"],"boot":"an earlier one"}`, format)
		if err := os.WriteFile(filepath.Join(dir, "meta.json"), meta, 0o600); err != nil {
			t.Fatal(err)
		}
		d, err := OpenDir(dir, testMeta)
		if err != nil {
			t.Fatalf("format %d: %v", format, err)
		}
		d.Close()
		if !d.WasUnclean() || metaOf(t, dir).Boot == "" {
			t.Errorf("format %d: the folder has lost its boot id", format)
		}
		withoutJournal(t, dir, func(s raft.LogStore) error {
			got, err := entriesOf(s)
			if !same(got, want) {
				t.Errorf("format %d: the log has %d of %d entries", format, len(got), len(want))
			}
			return err
		})
	}
}

// Damage to the journal is an error that says what to do, unless it looks like a torn last write or
// hits bytes that are not needed. No other confirmed entry is ever missing.
func TestDamagedJournal(t *testing.T) {
	m := newMachine(t.TempDir(), 1)
	p, err := startProcess(m, 64<<10)
	if err != nil {
		t.Fatal(err)
	}
	want := []*raft.Log{entry(1), entry(2), entry(3)}
	for _, e := range want {
		err = errors.Join(err, p.wals[0].StoreLog(e))
	}
	whole, read := os.ReadFile(filepath.Join(m.dir, journal.Name))
	if err := errors.Join(err, read); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = p.stop() }()
	flip := func(at int) []byte {
		b := slices.Clone(whole)
		b[at] ^= 0x10
		return b
	}
	second, last := bytes.Index(whole, want[1].Data), bytes.Index(whole, want[2].Data)
	for name, c := range map[string]struct {
		file []byte
		has  int // entries; 0: it is refused
	}{
		"whole": {whole, 3}, "unused bytes": {flip(len(whole) - 1), 3}, "last batch": {flip(last), 2},
		"an earlier batch": {flip(second), 0}, "its length": {flip(second/4096*4096 + 5), 0}, "the mark": {flip(17), 0},
		"cut short": {whole[:len(whole)-4096], 0}, "empty": {[]byte{}, 0}, "missing": {nil, 0},
	} {
		dir := image(t, m)
		path := filepath.Join(dir, journal.Name)
		if err = os.Remove(path); c.file != nil {
			err = os.WriteFile(path, c.file, 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
		d, err := OpenDir(dir, testMeta)
		if (err != nil) != (c.has == 0) || err != nil && (!errors.Is(err, ErrCorrupt) || !strings.Contains(err.Error(), Remedy(dir))) {
			t.Errorf("%s: %v", name, err)
		}
		if err == nil {
			d.Close()
			withoutJournal(t, dir, (&model{may: [][]*raft.Log{want[:c.has]}}).check)
		}
	}
}

// An operator may remove the folder of a group after a crash, because an error says so. The journal
// must not bring parts of it back.
func TestRemovedGroupStaysEmpty(t *testing.T) {
	m := newMachine(t.TempDir(), 1)
	p, err := startProcess(m, 64<<10)
	if err != nil {
		t.Fatal(err)
	}
	err = p.wals[0].StoreLog(entry(1))
	crashed := image(t, m)
	if err := errors.Join(err, p.stop(), os.RemoveAll(filepath.Join(crashed, "group-0000"))); err != nil {
		t.Fatal(err)
	}
	if p, err = startProcess(newMachine(crashed, 1), 64<<10); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join((&model{may: [][]*raft.Log{nil}}).check(p.wals[0]), p.stop()); err != nil {
		t.Error(err)
	}
}

// A node was killed while a snapshot filled its disk. It makes room before it writes anything.
func TestUnfinishedSnapshotGoesBeforeTheReplay(t *testing.T) {
	m := newMachine(t.TempDir(), 1)
	p, err := startProcess(m, 64<<10)
	if err != nil {
		t.Fatal(err)
	}
	crashed := image(t, m)
	broken := filepath.Join(crashed, "group-0002", "snapshots", "2-5-1.tmp")
	if err := errors.Join(p.stop(), os.MkdirAll(broken, 0o700)); err != nil {
		t.Fatal(err)
	}
	d, err := openDir(crashed, testMeta, func(path string, mode journal.Mode) (journal.Handle, error) {
		if _, err := os.Stat(broken); err == nil {
			return nil, syscall.ENOSPC
		}
		return journal.Open(path, mode)
	})
	if err != nil {
		t.Fatal(err)
	}
	d.Close()
}

// A stop has several syncs. It is clean on a disk that needs nearly the timeout for each.
func TestStopOnASlowDisk(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		d, err := OpenDir(t.TempDir(), testMeta)
		if err != nil {
			t.Fatal(err)
		}
		l, err := d.Logs(time.Hour)
		if err != nil {
			t.Fatal(err)
		}
		l.cfg.Open = func(path string, mode journal.Mode) (journal.Handle, error) {
			time.Sleep(900 * time.Millisecond)
			return journal.Open(path, mode)
		}
		if err := l.Close(time.Second); err != nil {
			t.Error(err)
			time.Sleep(time.Minute) // until it has ended
		}
	})
}

// A disk that hangs does not keep a node from stopping. The folder stays locked meanwhile.
func TestStopWhileTheDiskHangs(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		dir, hang := t.TempDir(), make(chan struct{})
		d, err := OpenDir(dir, testMeta)
		if err != nil {
			t.Fatal(err)
		}
		l, err := d.Logs(time.Hour)
		if err != nil {
			t.Fatal(err)
		}
		l.cfg.Open = func(path string, mode journal.Mode) (journal.Handle, error) {
			<-hang
			return journal.Open(path, mode)
		}
		if err := l.Close(time.Second); !errors.Is(err, ErrWriteTimeout) {
			t.Errorf("close: %v", err)
		}
		if _, err := OpenDir(dir, testMeta); !errors.Is(err, ErrInUse) {
			t.Errorf("open meanwhile: %v", err)
		}
		close(hang)
		time.Sleep(time.Second)
		if d, err = OpenDir(dir, testMeta); err != nil {
			t.Fatal(err)
		}
		d.Close()
	})
}

// BenchmarkLogs writes a record to each of eight logs at once, as after a fetch from Kafka.
func BenchmarkLogs(b *testing.B) {
	for _, name := range []string{"alone", "shared"} {
		b.Run(name, func(b *testing.B) {
			d, err := OpenDir(b.TempDir(), testMeta)
			if err != nil {
				b.Fatal(err)
			}
			l, err := d.Logs(time.Hour)
			if err != nil {
				b.Fatal(err)
			}
			defer func() { _ = l.Close(time.Minute) }()
			var logs []*LogStore
			for g := range bridge.GroupID(8) {
				dir, err := d.Group(g)
				var s Stores
				if err == nil && name == "shared" {
					s, err = l.Open(dir, hclog.NewNullLogger())
				} else if err == nil {
					s, err = Open(dir, time.Hour, hclog.NewNullLogger())
				}
				if err != nil {
					b.Fatal(err)
				}
				log := NewLogStore(s.Log, LogConfig{Timeout: time.Minute, Failed: func(err error) { b.Error(err) }})
				defer func() { log.Close(); _ = s.Close() }()
				logs = append(logs, log)
			}
			data, index := make([]byte, 1024), uint64(0)
			b.ReportAllocs()
			for b.Loop() {
				index++
				var groups sync.WaitGroup
				for _, log := range logs {
					groups.Go(func() { _ = log.StoreLog(&raft.Log{Index: index, Term: 1, Data: data}) }) // Failed reports
				}
				groups.Wait()
			}
		})
	}
}
