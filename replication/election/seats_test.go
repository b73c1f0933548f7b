package election

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/tidewire/tidewire/bridge"
)

func seatsOf(nodes, groups int) Seats {
	var members []bridge.NodeID
	for i := range nodes {
		members = append(members, bridge.NodeID(fmt.Sprintf("n%d", i)))
	}
	s := Seats{Candidates: map[bridge.GroupID][]bridge.NodeID{}, Now: map[bridge.GroupID]bridge.NodeID{}}
	for g := range bridge.GroupID(groups) {
		s.Candidates[g] = Preference(g, members)
	}
	return s
}

// tally counts groups by node.
func tally(at map[bridge.GroupID]bridge.NodeID) map[bridge.NodeID]int {
	counts := map[bridge.NodeID]int{}
	for _, id := range at {
		counts[id]++
	}
	return counts
}

func TestSeatsAtFirst(t *testing.T) {
	s := seatsOf(3, 8)
	for g, id := range s.Assign() {
		if id != s.Candidates[g][0] {
			t.Errorf("group %d at %s, its first choice is %s", g, id, s.Candidates[g][0])
		}
	}
}

// If the groups are spread evenly, none moves, even if other nodes are their first choices.
func TestSeatsAtRest(t *testing.T) {
	s := seatsOf(3, 6)
	s.Now = map[bridge.GroupID]bridge.NodeID{0: "n2", 1: "n2", 2: "n1", 3: "n0", 4: "n1", 5: "n0"}
	if got := s.Assign(); !maps.Equal(got, s.Now) {
		t.Errorf("%v", got)
	}
}

// A node comes back: it gets its share, and nothing else moves.
func TestSeatsForOneThatReturns(t *testing.T) {
	s := seatsOf(3, 8)
	for g := range bridge.GroupID(8) {
		s.Now[g] = bridge.NodeID(fmt.Sprintf("n%d", g%2))
	}
	at := s.Assign()
	if counts := tally(at); counts["n2"] != 2 {
		t.Errorf("%v leads to %v", at, counts)
	}
	moved := 0
	for g, id := range at {
		if id != s.Now[g] {
			moved++
		}
	}
	if moved > 2 {
		t.Errorf("%d groups move: %v", moved, at)
	}
}

// For any input, no node gets a group that it may not lead. If all nodes may lead all groups, the
// numbers of their groups differ by one at most. With the result as the current state, nothing
// moves.
func TestSeatsAlways(t *testing.T) {
	rng := rand.New(rand.NewPCG(3, 4))
	moved := 0
	for range 3000 {
		nodes, groups := 1+rng.IntN(5), 1+rng.IntN(16)
		s := seatsOf(nodes, groups)
		picky := rng.IntN(2) == 0
		for g := range bridge.GroupID(groups) {
			if rng.IntN(4) > 0 {
				s.Now[g] = bridge.NodeID(fmt.Sprintf("n%d", rng.IntN(nodes+1))) // or one that is not there
			}
			if c := s.Candidates[g]; picky && rng.IntN(4) == 0 { // somebody may not
				i := rng.IntN(len(c))
				s.Candidates[g] = append(c[:i:i], c[i+1:]...)
			}
		}
		at := s.Assign()
		if !maps.Equal(at, s.Assign()) {
			t.Fatal("not a function")
		}
		counts := tally(at)
		for g, id := range at {
			if !slices.Contains(s.Candidates[g], id) {
				t.Fatalf("group %d at %s, which may not", g, id)
			}
			if id != s.Now[g] {
				moved++
			}
		}
		if !picky {
			for i := range nodes {
				for j := range nodes {
					a, b := bridge.NodeID(fmt.Sprintf("n%d", i)), bridge.NodeID(fmt.Sprintf("n%d", j))
					if counts[a] > counts[b]+1 {
						t.Fatalf("%s leads %d, %s %d", a, counts[a], b, counts[b])
					}
				}
			}
		}
		if s.Now = at; !maps.Equal(s.Assign(), at) {
			t.Fatalf("not at rest: %v, then %v", at, s.Assign())
		}
	}
	if moved < 1000 {
		t.Fatalf("only %d moves", moved)
	}
}
