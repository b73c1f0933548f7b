package replication

import (
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
)

// keyedToy is a toy with record keys, which it has either from the start or from a restore.
type keyedToy struct {
	*toy
	keys *atomic.Value
}

func (m keyedToy) RecordKeys(bridge.GroupID) []byte { return []byte(m.keys.Load().(string)) }

func (m keyedToy) Restore(g bridge.GroupID, snapshot, keys []byte) error {
	m.keys.Store(string(keys))
	return m.toy.Restore(g, snapshot, keys)
}

func TestRecordKeysFollowEachSnapshot(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		want := strings.Repeat("keys", 700_000) // An edge node gets so many in several pieces.
		var keys [4]atomic.Value
		for i := range keys {
			keys[i].Store(want)
		}
		c := newCluster(t, 3, 1, withEdges, withSecret, func(_ int, c *Config) { c.TrailingLogs = 1 })
		restart := func(i int, has string) {
			c.stop(i, 0)
			keys[i].Store(has)
			c.startWith(i, func(m *toy) bridge.StateMachine { return keyedToy{m, &keys[i]} })
		}
		for i := range c.nodes {
			restart(i, want)
		}
		lost := (c.waitLeader(0) + 1) % 3
		c.stop(lost, 0)
		if err := os.RemoveAll(c.configs[lost].Dir); err != nil {
			t.Fatal(err)
		}
		for i := range 2 * maxAppendEntries {
			c.propose(0, fmt.Sprint(i))
		}
		for _, i := range []int{(lost + 1) % 3, (lost + 2) % 3} {
			if err := c.nodes[i].groups[0].snapshot(); err != nil {
				t.Fatal(err)
			}
			if restart(i, ""); keys[i].Load() != want {
				t.Fatal("a voter lacks the keys of its own snapshot after a restart")
			}
		}
		keys[lost].Store("")
		c.startWith(lost, func(m *toy) bridge.StateMachine { return keyedToy{m, &keys[lost]} })
		eventually(t, "a voter without a disk has the keys", func() bool { return keys[lost].Load() == want })
		if restart(lost, ""); keys[lost].Load() != want {
			t.Error("a voter lacks the keys of its leader's snapshot after a restart")
		}
		keys[3].Store("")
		c.edge("e1", func(cfg *EdgeConfig) { cfg.Machine = keyedToy{cfg.Machine.(*toy), &keys[3]} }).waitCaughtUp(t)
		if keys[3].Load() != want {
			t.Error("an edge node lacks the keys")
		}
	})
}
