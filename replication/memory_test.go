package replication

import (
	"errors"
	"runtime"
	"testing"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/race"
)

// heap returns how many bytes of memory this process keeps.
func heap() int64 {
	runtime.GC()
	runtime.GC() // for what sync.Pool keeps through the first
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// The memory that a node keeps must not depend on the entries that have passed through it. Before,
// files of the log and the entries at its end kept buffers as large as the largest entry. After
// these entries, three voters and an edge node kept 500 MB, and more after each further one.
func TestLargeEntriesLeaveNoMemory(t *testing.T) {
	const groups, most = 4, 40 << 20
	keepNothing := func(_ int, c *Config) { c.Machine = sink{c.Machine.(*toy)} }
	c := newCluster(t, 3, groups, calm, withEdges, withSecret, keepNothing)
	e := c.edge("e1", func(c *EdgeConfig) { c.Machine = sink{c.Machine.(*toy)} })
	c.waitConnected()
	e.waitCaughtUp(t)
	before := heap()
	for _, size := range race.Less([]int{10 << 20, 10 << 20, 3 << 20}, []int{1 << 20}) { // the last ones do not fill a file
		large := string(make([]byte, size))
		for g := range bridge.GroupID(groups) {
			c.propose(g, large)
		}
		for _, to := range c.peers[1:] {
			r := bridge.PublishRequest{Topic: "chat", Value: []byte(large)}
			_, err := c.nodes[0].Publish(t.Context(), to.ID, bridge.TopicPartition{Topic: "chat"}, r)
			if !errors.Is(err, bridge.ErrNotExposed) { // what the service answers
				t.Errorf("a large publish: %v", err)
			}
		}
	}
	var kept int64
	defer func() { t.Logf("%d MiB are kept", kept>>20) }()
	eventually(t, "all have applied the entries and dropped them", func() bool {
		for _, n := range c.nodes {
			if ok, _ := n.CaughtUp(); !ok {
				return false
			}
		}
		kept = heap() - before
		return kept < most
	})
	e.waitCaughtUp(t)
}
