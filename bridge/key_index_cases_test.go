package bridge_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/bridge/port"
)

func withKeyIndex(t *testing.T) Option {
	return func(c *bridge.Config) { c.KeyIndexDir, c.MaxSince = t.TempDir(), 100*365*24*time.Hour }
}

func startAtTheEnd(c *bridge.Config) { c.Start = bridge.StartPolicy{} }

// leadOrders makes the first node the coordinator of the orders, and waits until all have read them.
func leadOrders(nodes ...*Node) {
	for _, n := range nodes {
		n.TopicsChanged(TopicMap("orders", 1, 1))
	}
	nodes[0].TakeLead()
	settle()
}

// candidatesOf empties the cache of the orders, and returns the answer for a reader of a key from an offset on. An
// earlier question has given the backfill its chance.
func candidatesOf(t *testing.T, n *Node, key string, from bridge.Offset) (c port.Candidates) {
	n.EmptyCache()
	for range 2 {
		time.Sleep(time.Minute)
		c = n.Candidates(Context(t), Orders0, []byte(key), false, ledgerOf(n, Orders0).BeforeAny(from), from)
	}
	return c
}

func lists(c port.Candidates, offset bridge.Offset) bool {
	return c.Coverage == port.Sparse && slices.ContainsFunc(c.List, func(c port.Candidate) bool { return c.Offset == offset })
}

// The Raft log has the records as their coordinator saw them. Without the setting, it has left the ids in the headers.
func TestKeyIndexAfterSchemasWereTurnedOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k, r, f := NewKafka(), NewRaft(), NewSchemaRegistry(`"42"`)
		f.Plain = true
		k.Do(func() {
			header := bridge.Header{Key: "__key_schema_id", Value: []byte(Written(1, ""))}
			k.Part(Orders0).Append(bridge.Record{Key: []byte("encoded"), Value: []byte("v"), Headers: []bridge.Header{header}})
		})
		old, changed := r.AddNode(t, k, "n1"), r.AddNode(t, k, "n2", WithSchemaKeys(f), withKeyIndex(t))
		leadOrders(old, changed)
		if c := candidatesOf(t, changed, "42", 0); !lists(c, 0) {
			t.Errorf("a scan finds the key 42 at offset 0, but the index says %+v", c)
		}
	})
}

// A voter that has just restarted may be behind its edges. If it said that it has no index, their clients would stop
// scrolling back for good.
func TestAVoterThatIsBehindWillCoverTheRange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k, r := NewKafka(), NewRaft()
		k.Write(Orders0, "a", "v")
		n := r.AddNode(t, k, "n1", withKeyIndex(t))
		ask := func(when string) {
			found, err := n.LocalKeyOffsets(Context(t), port.OffsetQuery{TP: Orders0, Key: []byte("a"), To: 5, Newest: 1})
			if err != nil || found.Coverage != port.NotCovered || !found.IsBackfilling {
				t.Errorf("%s: %+v, %v", when, found, err)
			}
		}
		settle()
		ask("before the partition has started")
		leadOrders(n)
		ask("before the last records")
	})
}
