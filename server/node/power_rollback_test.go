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

// wantRollback checks whether 0.6.0 starts on a node's directory, by the formats that it knows.
func (c *aCluster) wantRollback(i int, when string, want bool) {
	c.t.Helper()
	var meta disk.Meta
	b, err := os.ReadFile(filepath.Join(c.nodes[i].cfg.DataDir, "meta.json"))
	err = errors.Join(err, json.Unmarshal(b, &meta))
	if err != nil {
		c.t.Fatal(err)
	}
	got := meta.Format <= 2
	if got != want {
		c.t.Errorf("%s, 0.6.0 accepts the directory: %v, want %v", when, got, want)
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
		p.wantRollback(0, "after a crash", false)

		p.aCluster.stop(1)
		p.aCluster.stop(2)
		p.wantRollback(1, "after a clean stop", true)
		p.start(0)
		time.Sleep(time.Second)
		p.aCluster.stop(0)
		p.wantRollback(0, "before it has caught up", true)

		restart(1, 2)
		restart(0)
		p.aCluster.stop(0)
		p.wantRollback(0, "when it has caught up", true)

		p.crash(1, 2)
		restart(0, 1, 2)
		p.aCluster.stop(0)
		p.wantRollback(0, "after a recovery", true)
		restart(0)
		p.check(true)
	})
}
