package faults

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/lab/verify"
)

// diskBytes is the size of a node's disk. It has room for the logs of all groups, but can be filled
// quickly.
const diskBytes = 256 << 20

// diskScenarios break the disks of nodes.
func diskScenarios() []Scenario {
	return []Scenario{
		{Name: "disk-full", About: "a coordinator's disk is full: it exits and says so, and comes back when there is room",
			Silence: 5 * time.Second, Disk: diskBytes, Env: []string{"TIDEWIRE_GROUPS=3"}, Load: noSlowReaders, Run: diskFull},
		{Name: "disk-full-briefly", About: "a coordinator's disk is full for some seconds: it waits, and continues when there is room", Slice: true,
			Silence: 5 * time.Second, Disk: diskBytes, Env: []string{"TIDEWIRE_GROUPS=3"}, Load: noSlowReaders, Run: diskFullBriefly},
		{Name: "disk-hangs", About: "a coordinator's disk hangs for 20 s: it hands over its leaderships and continues when the disk does",
			Silence: 5 * time.Second, Disk: diskBytes, DiskHangs: true, Load: noSlowReaders, Run: diskHangs(false), Measure: othersSilence},
		{Name: "disk-hangs-kill", About: "a coordinator's disk hangs for 20 s, and it is killed meanwhile",
			Silence: 5 * time.Second, Disk: diskBytes, DiskHangs: true, Load: noSlowReaders, Run: diskHangs(true), Measure: othersSilence},
		{Name: "disk-flip", About: "a byte flips in the Raft log of a node that is down, and in that of one that runs",
			Silence: 5 * time.Second, Load: noSlowReaders, Run: diskFlip},
		{Name: "disk-torn", About: "kill −9, and the newest part of the Raft log is cut in the middle of an entry", Slice: true,
			Silence: 5 * time.Second, Run: repeat(3, diskTorn)},
		{Name: "disk-snapshot", About: "the snapshots of a node that is down are cut short, the newest alone or all",
			Silence: 5 * time.Second, Load: noSlowReaders, Env: []string{"TIDEWIRE_GROUPS=1"}, Run: diskSnapshot},
	}
}

// noSlowReaders is for scenarios with so many records that slow readers could not read them in
// time.
func noSlowReaders(o *verify.Options) { o.SlowSubs = -1 }

// fillCoordinator fills a coordinator's disk, and returns that node when it waits for space. It can still write to space
// that it has already allocated, so this writes more records than fit there.
func fillCoordinator(ctx context.Context, r *Rig) (int, error) {
	err := r.Pause(ctx, 500*time.Millisecond, 2*time.Second)
	if err != nil {
		return 0, err
	}
	i, err := r.Coordinator(ctx)
	if err != nil {
		return 0, err
	}
	r.Note("the disk of %s is full", r.Nodes.Name(i))
	r.Nodes.Down(i)
	for range 40 {
		// The node frees some space whenever it empties a file.
		err = errors.Join(r.Disks[i].fill(), r.Load.Burst(ctx, 20, 100<<10), r.Sleep(ctx, 250*time.Millisecond))
		if err != nil {
			return 0, err
		}
		log, err := os.ReadFile(r.Nodes.List[i].Log)
		if err != nil || strings.Contains(string(log), "the Raft log waits for space") {
			return i, err
		}
	}
	return 0, fmt.Errorf("%s does not say that it waits for space", r.Nodes.Name(i))
}

func diskFullBriefly(ctx context.Context, r *Rig) error {
	i, err := fillCoordinator(ctx, r)
	if err != nil {
		return err
	}
	err = r.Sleep(ctx, 4*time.Second)
	r.Note("make room")
	err = errors.Join(err, r.Disks[i].makeRoom(), r.Sleep(ctx, time.Second))
	if !r.Nodes.List[i].Proc.Running() {
		return errors.Join(err, fmt.Errorf("%s has ended", r.Nodes.Name(i)))
	}
	return errors.Join(err, restart(ctx, r, false, i))
}

func diskFull(ctx context.Context, r *Rig) error {
	i, err := fillCoordinator(ctx, r)
	if err != nil {
		return err
	}
	name, disk := r.Nodes.Name(i), r.Disks[i]
	if _, err := r.exits(ctx, i, "no space left on device", "make room"); err != nil {
		return err
	}
	r.Note("start %s on the full disk", name)
	if err := r.Nodes.Start(i); err != nil {
		return err
	}
	if _, err := r.exits(ctx, i, "no space left on device", "make room"); err != nil {
		return err
	}
	if err := r.recovered(ctx); err != nil {
		return err
	}
	r.Note("make room")
	if err := disk.makeRoom(); err != nil {
		return err
	}
	return errors.Join(restart(ctx, r, false, i), r.Sleep(ctx, time.Second))
}

// exits waits until a node ends by itself, and checks that its error contains all of these texts.
// It returns the error.
func (r *Rig) exits(ctx context.Context, i int, says ...string) (said string, err error) {
	said, err = r.Nodes.WaitExit(ctx, i)
	if err != nil {
		return said, err
	}
	r.Note("%s ended: %s", r.Nodes.Name(i), said)
	for _, s := range says {
		if !strings.Contains(said, s) {
			return said, fmt.Errorf("%s ended, but its error does not say %q: %s", r.Nodes.Name(i), s, said)
		}
	}
	return said, nil
}

func diskHangs(killed bool) step {
	return func(ctx context.Context, r *Rig) error {
		if err := r.Pause(ctx, 500*time.Millisecond, 2*time.Second); err != nil {
			return err
		}
		i, err := r.Coordinator(ctx)
		if err != nil {
			return err
		}
		name, disk := r.Nodes.Name(i), r.Disks[i]
		by, err := r.Nodes.Coordinators(ctx, r.Topic, r.Parts)
		if err != nil {
			return err
		}
		for p, node := range by {
			if node == name {
				r.Led = append(r.Led, verify.Partition{Topic: r.Topic, Index: p}.String())
			}
		}
		r.Note("the disk of %s hangs", name)
		r.Nodes.Down(i)
		if err := disk.hang(); err != nil {
			return err
		}
		from := r.Load.Now()
		err = errors.Join(r.Sleep(ctx, 20*time.Second), r.recovered(ctx))
		r.Marks = append(r.Marks, Mark{"hang", from, r.Load.Now()})
		if err == nil {
			err = eventually(ctx, func(ctx context.Context) error { return r.servesNobody(ctx, i) })
		}
		if killed {
			r.Note("kill %s; it ends when its disk continues", name)
			r.Nodes.List[i].Proc.Signal(9)
			err = errors.Join(err, r.Sleep(ctx, 2*time.Second))
		}
		r.Note("its disk continues")
		err = errors.Join(err, disk.goOn())
		if killed {
			r.Nodes.Kill(i)
		}
		return errors.Join(err, restart(ctx, r, false, i), r.Sleep(ctx, time.Second))
	}
}

// othersSilence measures how long subscribers waited for records that other nodes coordinated. The
// node with the hanging disk is only a follower for them, and must not delay them.
func othersSilence(r *Rig, h verify.History) []Figure {
	var longest time.Duration
	for _, m := range r.Marks {
		for _, s := range verify.Silences(h, m.From, m.To) {
			if !slices.Contains(r.Led, s.Partition) {
				longest = max(longest, s.For)
			}
		}
	}
	return []Figure{timed("longest silence of what other nodes coordinated, while the disk hung", longest, othersTarget)}
}

// othersTarget is how much a busy machine can delay records without a fault.
const othersTarget = 2 * time.Second

// servesNobody checks that a node without new records has sent its clients to other nodes.
func (r *Rig) servesNobody(ctx context.Context, i int) error {
	s, err := r.Nodes.Status(ctx, i)
	if err != nil {
		return fmt.Errorf("status of %s, which has no new records: %w", r.Nodes.Name(i), err)
	}
	if s.Connections > 0 {
		return fmt.Errorf("%s has no new records, but still has %d clients", r.Nodes.Name(i), s.Connections)
	}
	r.Note("%s has no clients", r.Nodes.Name(i))
	return nil
}

// comesBack starts a node whose disk was damaged. Either it recovers, or its error says what to do,
// and comesBack does that.
func comesBack(ctx context.Context, r *Rig, i int) error {
	name := r.Nodes.Name(i)
	r.Note("start %s", name)
	if err := r.Nodes.Start(i); err != nil {
		return err
	}
	if err := r.Nodes.WaitReady(ctx); err == nil {
		r.Note("%s has recovered by itself", name)
		return r.Nodes.Settled(ctx, r.Topic, r.Parts)
	} else if r.Nodes.List[i].Proc.Running() {
		return err
	}
	return wipedAsTold(ctx, r, i)
}

// refuses starts a node whose disk is too damaged to recover. It checks that the node ends with an
// error, and does what the error says.
func refuses(ctx context.Context, r *Rig, i int) error {
	r.Note("start %s", r.Nodes.Name(i))
	if err := r.Nodes.Start(i); err != nil {
		return err
	}
	return wipedAsTold(ctx, r, i)
}

// gone reports whether none of the files exists any more.
func gone(files []string) bool {
	return !slices.ContainsFunc(files, func(f string) bool {
		_, err := os.Stat(f)
		return err == nil
	})
}

// wipedAsTold waits until a node ends because it cannot read its disk. It then deletes the folder
// that the error names, and starts the node again.
func wipedAsTold(ctx context.Context, r *Rig, i int) error {
	said, err := r.exits(ctx, i, "corrupt", "stop this node, remove "+r.Nodes.List[i].Dir)
	if err != nil {
		return err
	}
	_, what, _ := strings.Cut(said, "stop this node, remove ")
	what, _, _ = strings.Cut(what, " and start it again")
	if rel, err := filepath.Rel(r.Nodes.List[i].Dir, what); err != nil || !filepath.IsLocal(rel) {
		return fmt.Errorf("%s says that %q must be removed, which is not its own folder", r.Nodes.Name(i), what)
	}
	r.Note("remove %s", what)
	return errors.Join(os.RemoveAll(what), restart(ctx, r, false, i))
}

// diskFlip changes bytes on disks. First it does that on a stopped node, which reads its whole log
// when it starts. Then it does it on a running coordinator, which notices when a follower that was
// down needs the damaged entry.
func diskFlip(ctx context.Context, r *Rig) error {
	if err := r.Pause(ctx, 2*time.Second, 4*time.Second); err != nil {
		return err
	}
	i := r.Rand.IntN(r.Nodes.Len())
	r.Kill(i)
	logs, err := raftLogs(r.Nodes.List[i].Dir)
	if err != nil {
		return err
	}
	log := logs[r.Rand.IntN(len(logs))]
	used, err := usedBytes(log)
	if err != nil {
		return err
	}
	at := r.Rand.Int64N(used)
	r.Note("flip byte %d of %d in %s", at, used, log)
	if err := errors.Join(flipByte(log, at), tearJournal(r.Nodes.List[i].Dir, true), r.Pause(ctx, 0, 2*time.Second), comesBack(ctx, r, i)); err != nil {
		return err
	}

	i, err = r.Coordinator(ctx)
	if err != nil {
		return err
	}
	down := (i + 1 + r.Rand.IntN(r.Nodes.Len()-1)) % r.Nodes.Len()
	r.Kill(down)
	if logs, err = raftLogs(r.Nodes.List[i].Dir); err != nil {
		return err
	}
	from := make([]int64, len(logs))
	for k, log := range logs {
		if from[k], err = usedBytes(log); err != nil {
			return err
		}
	}
	// This is more than the leader keeps in memory, and less than a file of its log.
	if err := r.Load.Burst(ctx, 1800, 10<<10); err != nil {
		return err
	}
	if err := r.Sleep(ctx, 2*time.Second); err != nil {
		return err
	}
	flipped, err := flipWritten(logs, from)
	if err != nil {
		return err
	}
	r.Note("flip a byte in %d groups' logs of %s, which runs", len(flipped), r.Nodes.Name(i))
	r.Note("start %s", r.Nodes.Name(down))
	if err := r.Nodes.Start(down); err != nil {
		return err
	}
	// Node i leads some of the groups, so the node that has just started may request damaged
	// entries from it. Then node i notices the damage now, otherwise at its next start.
	noticed, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	select {
	case <-r.Nodes.List[i].Proc.Exited:
		r.Note("%s has noticed", r.Nodes.Name(i))
		if err := wipedAsTold(ctx, r, i); err != nil {
			return err
		}
	case <-noticed.Done():
		r.Note("%s has not noticed; SIGTERM", r.Nodes.Name(i))
		err := r.Nodes.WaitReady(ctx)
		if !r.Nodes.List[i].Proc.Running() { // On a busy machine, the other node has asked for the entries only now.
			return errors.Join(wipedAsTold(ctx, r, i), r.Sleep(ctx, time.Second))
		}
		if err != nil {
			return err
		}
		if err := r.Nodes.Stop(i); err != nil {
			return err
		}
		again := refuses // the node reads its whole log
		if gone(flipped) {
			again = comesBack // a snapshot has replaced the damaged entries
		}
		if err := again(ctx, r, i); err != nil {
			return err
		}
	}
	return r.Sleep(ctx, time.Second)
}

// diskTorn damages the end of each log, as if its last write had not reached the disk completely. The
// file is shorter, or ends with zeros. The journal has lost its last write too, or all of them.
func diskTorn(ctx context.Context, r *Rig) error {
	i, err := r.Coordinator(ctx)
	if err != nil {
		return err
	}
	r.Kill(i)
	logs, err := raftLogs(r.Nodes.List[i].Dir)
	if err != nil {
		return err
	}
	for _, log := range logs {
		used, err := usedBytes(log)
		if err != nil {
			return err
		}
		if used < 100 {
			continue // the file has only its header
		}
		cut := used - 1 - r.Rand.Int64N(60)
		if err := os.Truncate(log, cut); err != nil {
			return err
		}
		if r.Rand.IntN(2) == 0 { // as if the disk already had the new length of the file
			if err := os.Truncate(log, used+4096); err != nil {
				return err
			}
		}
	}
	r.Note("the last entry of each of its %d logs is cut", len(logs))
	all := r.Rand.IntN(2) == 0
	r.Note("its journal is torn; all of it: %v", all)
	if err := tearJournal(r.Nodes.List[i].Dir, all); err != nil {
		return err
	}
	return comesBack(ctx, r, i)
}

// diskSnapshot writes enough records for two snapshots. It then cuts the newest snapshot of a node,
// and in a second round all of them.
func diskSnapshot(ctx context.Context, r *Rig) error {
	i := r.Rand.IntN(r.Nodes.Len())
	for _, which := range []string{"newest", "all"} {
		if err := r.untilSnapshots(ctx, i, 2); err != nil {
			return err
		}
		r.Kill(i)
		cut, err := cutSnapshots(r.Nodes.List[i].Dir, which == "all")
		if err != nil {
			return err
		}
		r.Note("%d snapshots of %s are cut short: %s of each group", cut, r.Nodes.Name(i), which)
		again := comesBack
		if which == "all" {
			again = refuses // its log starts after the entries in the snapshots
		}
		if err := again(ctx, r, i); err != nil {
			return err
		}
	}
	return r.Sleep(ctx, time.Second)
}

// untilSnapshots writes records until a node has this number of snapshots of some group.
func (r *Rig) untilSnapshots(ctx context.Context, i, want int) error {
	for range 20 {
		files, err := snapshotFiles(r.Nodes.List[i].Dir)
		if err != nil {
			return err
		}
		for _, of := range files {
			if len(of) >= want {
				return nil
			}
		}
		if err := errors.Join(r.Load.Burst(ctx, 350, 100<<10), r.Sleep(ctx, 2*time.Second)); err != nil {
			return err
		}
	}
	return fmt.Errorf("%s has not made %d snapshots", r.Nodes.Name(i), want)
}
