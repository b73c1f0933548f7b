package election

import (
	"testing"

	"github.com/tidewire/tidewire/bridge"
)

func TestRecovery(t *testing.T) {
	complete := Standing{LastTerm: 2, GroupStatus: bridge.GroupStatus{Last: 10}}
	recovering := Standing{LastTerm: 2, GroupStatus: bridge.GroupStatus{Last: 8}, Recovering: true, NotCandidate: true}
	leader := complete
	leader.Leader = "c"
	newcomer := Standing{NotCandidate: true}
	for name, tc := range map[string]struct {
		standings                   map[bridge.NodeID]Standing
		needed, reachesAll, longest bool // longest: the log of a recovering voter
	}{
		"one lost power":          {map[bridge.NodeID]Standing{"a": recovering, "b": complete, "c": complete}, false, true, false},
		"two lost power":          {map[bridge.NodeID]Standing{"a": recovering, "b": recovering, "c": complete}, true, true, false},
		"all lost power":          {map[bridge.NodeID]Standing{"a": recovering, "b": recovering, "c": recovering}, true, true, true},
		"and another is down":     {map[bridge.NodeID]Standing{"a": recovering, "b": complete}, true, false, false},
		"and another has no disk": {map[bridge.NodeID]Standing{"a": recovering, "b": complete, "c": newcomer}, true, true, false},
		"the leader has stayed":   {map[bridge.NodeID]Standing{"a": recovering, "b": recovering, "c": leader}, false, true, false},
		"two are down":            {map[bridge.NodeID]Standing{"a": complete}, false, false, false},
		"nonvoters do not count":  {map[bridge.NodeID]Standing{"a": recovering, "x": complete, "y": complete}, true, false, true},
	} {
		r := Recovery{Voters: []bridge.NodeID{"a", "b", "c"}, Views: map[bridge.NodeID]View{}}
		for id, s := range tc.standings {
			r.Views[id] = View{Groups: []Standing{s}}
		}
		if r.IsNeeded() != tc.needed || r.ReachesAll() != tc.reachesAll || r.IsLongest(recovering) != tc.longest {
			t.Errorf("%s: needed %v, reaches all %v, longest %v", name, r.IsNeeded(), r.ReachesAll(), r.IsLongest(recovering))
		}
	}
}

func TestHasAllEntries(t *testing.T) {
	log := func(last uint64) Standing {
		return Standing{LastTerm: 1, GroupStatus: bridge.GroupStatus{Last: last}, NotCandidate: true}
	}
	for name, tc := range map[string]struct {
		own    uint64
		others map[bridge.NodeID]uint64
		want   bool
	}{
		"the longest log":          {10, map[bridge.NodeID]uint64{"b": 8, "c": 10}, true},
		"another is longer":        {10, map[bridge.NodeID]uint64{"b": 8, "c": 11}, false},
		"a voter has not said":     {10, map[bridge.NodeID]uint64{"b": 8}, false},
		"the cluster is a new one": {1, map[bridge.NodeID]uint64{"b": 1, "c": 1}, false},
	} {
		r := Recovery{Voters: []bridge.NodeID{"a", "b", "c"}, HasWaited: true, Views: map[bridge.NodeID]View{"a": {Groups: []Standing{log(tc.own)}}}}
		for id, last := range tc.others {
			r.Views[id] = View{Groups: []Standing{log(last)}}
		}
		if got := r.HasAllEntries(log(tc.own)); got != tc.want {
			t.Errorf("%s: %v", name, got)
		}
	}
	for _, voters := range [][]bridge.NodeID{nil, {"a"}} {
		r := Recovery{Voters: voters, Views: map[bridge.NodeID]View{"a": {Groups: []Standing{log(10)}}}}
		if r.HasAllEntries(log(10)) {
			t.Errorf("a log that was compared with no other has all entries of the voters %v", voters)
		}
	}
}

// A voter whose disk hangs answers, but can neither vote nor lead. It must not hold up the others for ever.
func TestRecoveryBesideAHangingDisk(t *testing.T) {
	log := func(last uint64) Standing { return Standing{LastTerm: 2, GroupStatus: bridge.GroupStatus{Last: last}} }
	recovering, hanging := log(8), log(12)
	recovering.Recovering, hanging.NotCandidate = true, true
	r := Recovery{Voters: []bridge.NodeID{"a", "b", "c"}, Views: map[bridge.NodeID]View{
		"a": {Groups: []Standing{recovering}}, "b": {Groups: []Standing{log(10)}}, "c": {Groups: []Standing{hanging}},
	}}
	for _, r.HasWaited = range []bool{false, true} {
		if !r.IsNeeded() || r.IsLongest(log(10)) != r.HasWaited || r.IsLongest(recovering) {
			t.Errorf("after the wait %v: needed %v, b may lead %v, a may lead %v", r.HasWaited, r.IsNeeded(), r.IsLongest(log(10)), r.IsLongest(recovering))
		}
	}
}
