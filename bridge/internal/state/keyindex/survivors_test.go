package keyindex

import (
	"maps"
	"math"
	"math/rand/v2"
	"testing"
)

// forgetful reads so many records of each partition in any order, and removes marks after each.
func (tp *topic) forgetful(r *rand.Rand, until [partitions]int, which Marks) *node {
	n := &node{topic: tp, x: New(tp.mapped)}
	for n.read != until {
		if p := r.IntN(partitions); n.read[p] < until[p] {
			n.step(p)
		}
		for key := range n.x.Snapshot().Marked(which) {
			n.x.Trim(key, which)
		}
	}
	return n
}

func (n *node) isRight(t *testing.T) bool {
	c := &client{}
	if err := n.list(t, c, false); err != nil {
		t.Fatal(err)
	}
	return maps.Equal(c.state, n.truth(n.read))
}

// The first reading forgets all marks. The second is right, in whatever order it reads, and also if the
// topic has got more records whose times are later.
func TestSecondReadingAgainstModel(t *testing.T) {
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
		first := tp.forgetful(r, old, Until(math.MaxInt64))
		if !first.isRight(t) {
			wrong++
		}
		survivors := first.x.Snapshot().Survivors()
		second := tp.forgetful(r, all, survivors.Others())
		if !second.isRight(t) || !survivors.Cover(second.x.Snapshot()) {
			t.Fatalf("seed %d: the second reading is wrong, or is taken to be", seed)
		}
		if second.x.Counts().Marks < tp.forgetful(r, all, Until(math.MinInt64)).x.Counts().Marks {
			saved++
		}
	}
	if wrong < 20 || saved < 20 {
		t.Errorf("%d first readings were wrong, and %d second ones have forgotten a mark", wrong, saved)
	}
}

// The first reading could not decode a key, so the second may have forgotten its deletion.
func TestSurvivorsThatLackAKey(t *testing.T) {
	first, second := New(false), New(false)
	w := written{}
	w.Value = []byte("v")
	first.Add(0, nil, &w.Record)
	second.Add(0, []byte("a"), &w.Record)
	if first.Snapshot().Survivors().Cover(second.Snapshot()) {
		t.Error("the second reading is trusted")
	}
}
