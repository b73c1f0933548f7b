package replication

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/printed"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/replication/disk"
)

// The starts of the library's lines, by level.
const (
	raftDebug = `"level":"debug","component":"raft"`
	raftWarn  = `"level":"warn","component":"raft"`
	raftError = `"level":"error","component":"raft"`
)

func wantNoFaults(t *testing.T, log *printed.Text) {
	t.Helper()
	for line := range strings.Lines(log.String()) {
		if strings.Contains(line, raftWarn) || strings.Contains(line, raftError) {
			t.Error(line)
		}
	}
}

// cutLogs makes the running nodes cut their logs, so that a stopped one needs a snapshot. Use it
// with inMemory: raft-wal can still read what was cut from its newest file.
func (c *cluster) cutLogs() {
	for i := range 2 * maxAppendEntries { // the leader may hold one message ready
		c.propose(0, fmt.Sprint("more", i))
	}
	for _, n := range c.nodes {
		if n != nil {
			if err := n.groups[0].snapshot(); err != nil {
				c.t.Fatal(err)
			}
		}
	}
}

// The leader dies and stays down until it needs a snapshot. Then the majority is lost, and both
// nodes come back. The library logs all of this at level debug.
func TestPeersThatAreDownLogNoFaults(t *testing.T) {
	const retries = 90 * time.Second // long enough for three attempts to send to a peer
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		var log printed.Text
		c := newCluster(t, 3, 1, inMemory, func(_ int, c *Config) { c.Log, c.TrailingLogs = zerolog.New(&log), 1 })
		c.propose(0, "first")
		first := c.waitLeader(0)
		c.kill(first)
		c.cutLogs()
		time.Sleep(retries)
		second := c.waitLeader(0)
		c.kill(second)
		time.Sleep(retries)
		c.start(second)
		c.waitLeader(0)
		time.Sleep(retries)
		c.start(first)
		c.waitSame(0, 1+2*maxAppendEntries)
		wantNoFaults(t, &log)
		if log.Count(raftDebug) == 0 {
			t.Error("the library has logged nothing")
		}
	})
}

func TestGarbageLogsNoFaults(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		var log printed.Text
		c := newCluster(t, 2, 1, inMemory, func(_ int, c *Config) { c.Log = zerolog.New(&log) })
		c.propose(0, "first")
		n, to := c.nodes[0], c.peers[1]
		addr, err := addresses{n.groups[0]}.ServerAddr(raft.ServerID(to.ID))
		if err != nil {
			t.Fatal(err)
		}
		conn, err := newStream(0, n.self, n.dialer, n.members.route).Dial(addr, waitTime)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = conn.Close() }()
		if _, err := conn.Write([]byte("\xffgarbage")); err != nil {
			t.Fatal(err)
		}
		eventually(t, "the library to refuse it", func() bool { return log.Count("unknown rpc type") > 0 })
		wantNoFaults(t, &log)
	})
}

// fullSnapshots has no room for another snapshot.
type fullSnapshots struct{ raft.SnapshotStore }

func (fullSnapshots) Create(raft.SnapshotVersion, uint64, uint64, raft.Configuration, uint64, raft.Transport) (raft.SnapshotSink, error) {
	return nil, syscall.ENOSPC
}

// A follower that cannot store a snapshot logs an error, and so does the leader that sends it.
func TestBrokenSnapshotStoreLogsErrors(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		var logs [3]printed.Text
		c := newCluster(t, 3, 1, inMemory, func(i int, c *Config) { c.Log, c.TrailingLogs = zerolog.New(&logs[i]), 1 })
		c.propose(0, "first")
		broken := (c.waitLeader(0) + 1) % 3
		c.stop(broken, 0)
		c.cutLogs()
		open := c.configs[broken].OpenStores
		c.configs[broken].OpenStores = func(g bridge.GroupID, dir string) (disk.Stores, error) {
			s, err := open(g, dir)
			s.Snapshots = fullSnapshots{s.Snapshots}
			return s, err
		}
		c.start(broken)
		eventually(t, "both to log an error", func() bool {
			l := c.leader(0)
			return l >= 0 && logs[l].Count(raftError) > 0 && logs[broken].Count(raftError) > 0
		})
	})
}

// A node can start without its older snapshot, but warns if that is unusable.
func TestUnusableSnapshotLogsAWarning(t *testing.T) {
	for _, meta := range []string{"not JSON", `{"Version":99}`} {
		cfg, files := twoSnapshots(t)
		if err := os.WriteFile(filepath.Join(filepath.Dir(files[0]), "meta.json"), []byte(meta), 0o600); err != nil {
			t.Fatal(err)
		}
		var log printed.Text
		cfg.Log, cfg.Machine = zerolog.New(&log), newToy()
		openClose(t, cfg)
		if log.Count(raftWarn) == 0 {
			t.Errorf("no warning about the metadata %s", meta)
		}
	}
}
