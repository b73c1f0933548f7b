package replication

import (
	"slices"
	"sync/atomic"
	"testing"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/replication/election"
)

// A node that lacks a topic used to get its share of the groups, whose partitions nobody read then.
func TestGroupsGoToNodesThatMissLeast(t *testing.T) {
	for name, tc := range map[string]struct {
		missed [3]int
		want   func(spread []int) bool
	}{
		"one lacks a topic":    {missed: [3]int{1, 0, 0}, want: func(s []int) bool { return slices.Equal(s, []int{0, 3, 3}) }},
		"each lacks something": {missed: [3]int{1, 2, 1}, want: func(s []int) bool { return slices.Equal(s, []int{3, 0, 3}) }},
	} {
		t.Run(name, func(t *testing.T) {
			simnet.Bubble(t, func(t *testing.T) {
				var differ atomic.Bool
				c := newCluster(t, 3, 6, inMemory, newFits(3).option, func(_ int, cfg *Config) {
					cfg.Coverage = func(id bridge.NodeID, _ bridge.GroupID) election.Coverage {
						if !differ.Load() {
							return election.Coverage{}
						}
						node := id[1] - '0'
						return election.Coverage{Known: true, Missed: tc.missed[node]}
					}
				})
				even := func() bool { return slices.Equal(c.spread(6), []int{2, 2, 2}) }
				c.seat(6)
				eventually(t, "two groups each", even)
				differ.Store(true)
				eventually(t, "the groups have moved", func() bool { return tc.want(c.spread(6)) })
				changes := c.changes()
				rounds(15)
				if c.changes() != changes {
					t.Errorf("%d more changes, to %v", c.changes()-changes, c.spread(6))
				}
				differ.Store(false)
				eventually(t, "two groups each again", even)
			})
		})
	}
}

// A node that has all topics is of no use while it cannot reach Kafka.
func TestNodeThatLacksATopicLeadsIfNoOtherCan(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		f := newFits(3)
		c := newCluster(t, 3, 6, inMemory, f.option, func(_ int, cfg *Config) {
			cfg.Coverage = func(id bridge.NodeID, _ bridge.GroupID) election.Coverage {
				return election.Coverage{Known: true, Missed: min(1, int(id[1]-'0'))}
			}
		})
		eventually(t, "n0 leads all groups", func() bool { return slices.Equal(c.spread(6), []int{6, 0, 0}) })
		f[0].Store(false)
		eventually(t, "the others lead them", func() bool { return slices.Equal(c.spread(6), []int{0, 3, 3}) })
	})
}
