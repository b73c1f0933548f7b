package replication

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/replication/disk"
	"github.com/tidewire/tidewire/replication/internal/raftlog"
)

// Two of three nodes are restored from an old copy of their disks while the third is cut off, and
// continue from there. The third node has applied entries that are lost now, so it must end with
// ErrLogConflict. Before, it never applied the entries in their place, but continued with those
// after them.
func TestLogConflict(t *testing.T) {
	for name, cut := range map[string]bool{"": false, "with a snapshot of them": true} {
		t.Run(name, func(t *testing.T) {
			simnet.Bubble(t, func(t *testing.T) {
				l := newLinks()
				c := newCluster(t, 3, 1, l.all)
				c.waitLeader(0)
				c.propose(0, "a")
				c.waitSame(0, 1)
				yesterday := t.TempDir()
				for _, i := range []int{0, 1} {
					c.stop(i, 0)
					if err := os.CopyFS(filepath.Join(yesterday, string(c.peers[i].ID)), os.DirFS(c.configs[i].Dir)); err != nil {
						t.Fatal(err)
					}
				}
				c.start(0)
				c.start(1)
				for _, e := range []string{"b", "c", "d"} {
					c.propose(0, e)
				}
				c.waitSame(0, 4)
				lost := c.appliedOnce(2, 0)
				if cut {
					if err := c.nodes[2].groups[0].raft.Snapshot().Error(); err != nil {
						t.Fatal(err)
					}
				}
				for _, i := range []int{0, 1} {
					l.cut("n2", c.peers[i].ID)
					c.stop(i, 0)
					if err := errors.Join(os.RemoveAll(c.configs[i].Dir), os.CopyFS(c.configs[i].Dir, os.DirFS(filepath.Join(yesterday, string(c.peers[i].ID))))); err != nil {
						t.Fatal(err)
					}
				}
				c.start(0)
				c.start(1)
				eventually(t, "the two are in a later term than the third", func() bool {
					g := c.nodes[0].groups[0]
					if g.raft.CurrentTerm() > c.nodes[2].groups[0].raft.CurrentTerm() {
						return true
					}
					g.campaign(time.Second)
					return false
				})
				c.propose(0, "x") // in the same term, it would look like the lost entry
				c.propose(0, "y")
				l.mend("n2", "n0")
				l.mend("n2", "n1")
				var err error
				eventually(t, "the third node ends", func() bool { err = runErr(c.nodes[2]); return err != nil })
				if !errors.Is(err, ErrLogConflict) || !strings.Contains(err.Error(), "start this node again") {
					t.Error(err)
				}
				if ok, _ := c.nodes[2].CaughtUp(); ok {
					t.Error("it says that it has caught up")
				}
				c.propose(0, "z")
				if got := c.appliedOnce(2, 0); !slices.Equal(got, lost) {
					t.Errorf("it applied more: %q", got)
				}
				c.stop(2, 0)
				c.start(2)
				c.waitSame(0, 4)
				if got := slices.Compact(c.toys[2].applied(0)); !slices.Equal(got, []string{"a", "x", "y", "z"}) {
					t.Errorf("it came back with %q", got)
				}
				eventually(t, "it has caught up", func() bool { ok, _ := c.nodes[2].CaughtUp(); return ok })
			})
		})
	}
}

// A node has entries at the end of its log that nobody else got. While it was down, the others
// replaced them, and made a snapshot that ends before they do. The node must notice the conflict,
// and work after the next start.
func TestSnapshotThatEndsWithinTheLog(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		c := newCluster(t, 3, 1, func(_ int, c *Config) { c.TrailingLogs = 1 })
		c.waitConnected()
		c.elect(0, 0)
		c.propose(0, "a")
		c.waitSame(0, 1)
		term := c.nodes[0].groups[0].raft.CurrentTerm()
		c.stop(0, 0)
		// Write entries as if the node had been the leader for a moment.
		s, err := disk.Open(filepath.Join(c.configs[0].Dir, "group-0000"), time.Hour, raftlog.New(testLog(), 0))
		if err != nil {
			t.Fatal(err)
		}
		last, _ := s.Log.LastIndex()
		for i := range uint64(100) {
			if err := s.Log.StoreLog(&raft.Log{Index: last + i + 1, Term: term, Data: []byte("nobody else got it")}); err != nil {
				t.Fatal(err)
			}
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		want := []string{"a"}
		for _, e := range []string{"b", "c", "d", "e"} {
			c.propose(0, e)
			want = append(want, e)
		}
		for _, n := range c.nodes[1:] {
			eventually(t, "it has applied all, and cuts its log", func() bool {
				_ = n.groups[0].raft.Snapshot().Error() // fails if there is nothing new; then try again
				first, err := n.groups[0].log.FirstIndex()
				return err == nil && first > last+1
			})
		}
		for i := range c.nodes[1:] { // otherwise the leader may still be sending what follows the end of the node's old log
			c.stop(i+1, 0)
			c.start(i + 1)
		}
		c.elect(0, 1)
		c.start(0)
		eventually(t, "it ends", func() bool { return errors.Is(runErr(c.nodes[0]), ErrLogConflict) })
		c.stop(0, 0)
		c.start(0)
		c.propose(0, "f")
		want = append(want, "f")
		eventually(t, "it has what the others have", func() bool { return slices.Equal(c.appliedOnce(0, 0), want) })
	})
}
