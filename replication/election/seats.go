package election

import (
	"maps"
	"slices"

	"github.com/tidewire/tidewire/bridge"
)

// Seats decides which node should lead each group. It is a pure function of the current leaders and
// the possible ones.
//
// It starts with the current leaders, so nothing moves when nothing is wrong. Then, while one node
// leads at least two groups more than another, one group moves. Every leader computes this for
// itself, from views that may differ by a second, and moves only its own groups. If two leaders
// disagree, the worst result is one unnecessary move, because each starts from what the other has
// moved.
//
// Rejected: to weigh groups by their records. A node that coordinates them all needs a fifth more
// processor time than one that only follows. So it matters little who leads the busy groups, and
// each move is a pause for clients.
type Seats struct {
	Now map[bridge.GroupID]bridge.NodeID // the leader; missing: none is known
	// Candidates: possible leaders, in the group's order of preference.
	Candidates map[bridge.GroupID][]bridge.NodeID
}

// Assign returns who should lead each group that has candidates.
func (s Seats) Assign() map[bridge.GroupID]bridge.NodeID {
	at, count := map[bridge.GroupID]bridge.NodeID{}, map[bridge.NodeID]int{}
	// Sorted, because the result must not depend on the order of a map.
	groups := slices.Sorted(maps.Keys(s.Candidates))
	for _, g := range groups {
		c := s.Candidates[g]
		if len(c) == 0 {
			continue
		}
		if at[g] = c[0]; slices.Contains(c, s.Now[g]) {
			at[g] = s.Now[g]
		}
		count[at[g]]++
	}
	const rest = 1 // A node may lead this many more groups than another.
	for {
		// Choose the move with the largest difference between the two nodes. Of equal moves, choose
		// the one to the node that the group prefers most.
		var move bridge.GroupID
		var to bridge.NodeID
		most, least := rest, 0
		for _, g := range groups {
			for rank, id := range s.Candidates[g] {
				if diff := count[at[g]] - count[id]; diff > most || diff == most && diff > rest && rank < least {
					move, to, most, least = g, id, diff, rank
				}
			}
		}
		if most == rest {
			return at
		}
		count[at[move]]--
		count[to]++
		at[move] = to
	}
}
