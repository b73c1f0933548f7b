package keyindex

import (
	"maps"
	"math"
	"math/rand/v2"
	"testing"
)

// readWithEviction reads until[p] records of each partition p in random order. After each record it evicts the
// tombstones that the filter selects.
func (tp *topic) readWithEviction(r *rand.Rand, until [partitions]int, filter TombstoneFilter) *node {
	n := &node{topic: tp, x: New(tp.mapped)}
	for n.read != until {
		if p := r.IntN(partitions); n.read[p] < until[p] {
			n.step(p)
		}
		for key := range n.x.Snapshot().Tombstones(filter) {
			n.x.EvictTombstone(key, filter)
		}
	}
	return n
}

func (n *node) matchesModel(t *testing.T) bool {
	c := &client{}
	if err := n.list(t, c, false); err != nil {
		t.Fatal(err)
	}
	return maps.Equal(c.state, n.expectedState(n.read))
}

// The first pass evicts all tombstones. The second pass must be correct in whatever order it reads, even if the topic
// has meanwhile got more records with later timestamps.
func TestSecondPassAgainstModel(t *testing.T) {
	wrong, saved := 0, 0
	for seed := range uint64(300) {
		r := rand.New(rand.NewPCG(seed, 38))
		tp := newTopic(r)
		var old, all [partitions]int
		later := newTopic(r)
		for p, log := range tp.logs {
			old[p] = len(log)
			for _, w := range later.logs[p][:r.IntN(1+len(later.logs[p])/2)] {
				w.Key, w.Timestamp, w.Offset = []byte{w.Key[0] + 2}, w.Timestamp+100, tp.offset(len(tp.logs[p]))
				tp.logs[p] = append(tp.logs[p], w)
			}
			all[p] = len(tp.logs[p])
		}
		first := tp.readWithEviction(r, old, TombstonesUntil(math.MaxInt64))
		if !first.matchesModel(t) {
			wrong++
		}
		liveKeys := first.x.Snapshot().LiveKeys()
		second := tp.readWithEviction(r, all, liveKeys.UnneededTombstones())
		if !second.matchesModel(t) || !liveKeys.Covers(second.x.Snapshot()) {
			t.Fatalf("seed %d: the second pass is wrong, or is taken to be", seed)
		}
		if second.x.Counts().Tombstones < tp.readWithEviction(r, all, TombstonesUntil(math.MinInt64)).x.Counts().Tombstones {
			saved++
		}
	}
	if wrong < 20 || saved < 20 {
		t.Errorf("%d first passes were wrong, and %d second ones have evicted a tombstone", wrong, saved)
	}
}

// The first pass could not decode a key, so the second pass may have evicted that key's tombstone and must not be
// trusted.
func TestLiveKeysThatLackAKey(t *testing.T) {
	first, second := New(false), New(false)
	w := testRecord{}
	w.Value = []byte("v")
	first.Add(0, nil, &w.Record)
	second.Add(0, []byte("a"), &w.Record)
	if first.Snapshot().LiveKeys().Covers(second.Snapshot()) {
		t.Error("the second pass is trusted")
	}
}
