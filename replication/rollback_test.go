package replication

import (
	"testing"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
)

type newerFormats struct{}

func (newerFormats) EntryNeeds([]byte) bridge.Knowledge { return 0 }

func (newerFormats) SnapshotFor([]byte, bridge.Knowledge) ([]byte, error) {
	return []byte("newer"), nil
}

// An older build that cannot read the newest snapshot would start from the one before it.
func TestStopLeavesNoSnapshotForOlderBuilds(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		c := newCluster(t, 1, 1, func(_ int, c *Config) {
			c.Stored, c.Needs = newerFormats{}, func() bridge.Knowledge { return bridge.KnowsMoves }
		})
		g := c.nodes[0].groups[0]
		for _, entry := range []string{"first", "second"} {
			c.propose(0, entry)
			err := g.snapshot()
			if err != nil {
				t.Fatal(err)
			}
		}
		last := g.raft.LastIndex()
		c.stop(0, 0)
		all, err := g.stores.Snapshots.List()
		if err != nil || len(all) != 1 || all[0].Index != last {
			t.Fatalf("the snapshots are %v, want one of entry %d: %v", all, last, err)
		}
		_, state, err := g.readSnapshot(all[0].ID)
		if err != nil || string(state) != "newer" {
			t.Errorf("the snapshot has %q: %v", state, err)
		}
	})
}
