package node

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/tidewire/tidewire/replication/disk"
)

func (c *aCluster) snapshotFiles(i int) []string {
	names, _ := filepath.Glob(filepath.Join(c.nodes[i].cfg.DataDir, "group-0000", "snapshots", "*", "state.bin"))
	return names
}

// wantRollback checks which is the oldest release that starts on a node's directory, by the formats that the releases know.
func (c *aCluster) wantRollback(i int, when, want string) {
	c.t.Helper()
	var meta disk.Meta
	b, err := os.ReadFile(filepath.Join(c.nodes[i].cfg.DataDir, "meta.json"))
	err = errors.Join(err, json.Unmarshal(b, &meta))
	if err != nil {
		c.t.Fatal(err)
	}
	got := "0.1.0"
	for k, name := range c.snapshotFiles(i) {
		b, err := os.ReadFile(name)
		if err != nil {
			c.t.Fatal(err)
		}
		const head = 9
		release := []string{1: "0.1.0", "0.1.0", "0.2.0", "0.2.0", "0.6.0", "0.6.0"}[b[head]]
		if k == 0 || release < got {
			got = release
		}
	}
	if meta.Format > 2 {
		got = "none"
	}
	if got != want {
		c.t.Errorf("%s, the oldest release that accepts the directory is %s, want %s", when, got, want)
	}
}

func TestRollbackAfterACrash(t *testing.T) {
	inPowerTest(t, 3, nil, func(p *aPowerTest) {
		restart := func(nodes ...int) {
			for _, i := range nodes {
				p.start(i)
			}
			p.waitReady()
		}
		p.crash(0)
		p.wantRollback(0, "after a crash", "none")

		p.aCluster.stop(1)
		p.aCluster.stop(2)
		p.wantRollback(1, "after a clean stop", "0.2.0")
		p.start(0)
		time.Sleep(time.Second)
		p.aCluster.stop(0)
		p.wantRollback(0, "before it has caught up", "0.6.0")

		restart(1, 2)
		restart(0)
		p.aCluster.stop(0)
		p.wantRollback(0, "when it has caught up", "0.2.0")

		p.crash(1, 2)
		restart(0, 1, 2)
		p.aCluster.stop(0)
		p.wantRollback(0, "after a recovery", "0.6.0")
		restart(0)
		p.check(true)
	})
}

func TestRollbackAfterASeek(t *testing.T) {
	inBlackoutTest(t, func(b *aBlackoutTest) {
		to, _ := b.backInTime()
		b.seek(to)
		b.write("fresh", 2)
		for i := range b.nodes {
			b.stop(i)
			b.wantRollback(i, "after a seek", "0.6.0")
		}
		// 0.6.0 leaves no snapshot, and a voter without a leader applies nothing.
		for _, name := range b.snapshotFiles(0) {
			err := os.RemoveAll(filepath.Dir(name))
			if err != nil {
				b.t.Fatal(err)
			}
		}
		b.start(0)
		time.Sleep(time.Second)
		b.stop(0)
		b.wantRollback(0, "with a seek that is only in the log", "0.6.0")
	})
}
