package follow

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/mono"
)

// An edge node knows the cluster from the last state that the followed voter sent.

// stateAge is how old that state may be. Changing to another voter takes less time.
const stateAge = 2 * time.Second

// fresh returns that state, or nil if it is too old.
func (f *Follower) fresh() *source {
	if s := f.source.Load(); s != nil && time.Duration(mono.Now()-s.at) < stateAge {
		return s
	}
	return nil
}

// Source returns the voter that is followed, or nothing if there is none.
func (f *Follower) Source() bridge.NodeID {
	if s := f.fresh(); s != nil {
		return s.id
	}
	return ""
}

// Leader returns the group's leader, as far as it is known.
func (f *Follower) Leader(g bridge.GroupID) (bridge.NodeID, bool) {
	s := f.fresh()
	if s == nil || int(g) >= len(s.Groups) {
		return "", false
	}
	id := s.Groups[g].Leader
	return bridge.NodeID(id), id != ""
}

// Groups returns the state of all groups on this node, by id.
func (f *Follower) Groups() []bridge.GroupStatus {
	out := make([]bridge.GroupStatus, len(f.groups))
	for i := range out {
		g := bridge.GroupID(i)
		leader, _ := f.Leader(g)
		at := f.groups[i].at.Load()
		out[i] = bridge.GroupStatus{Group: g, Leader: leader, Term: bridge.Term(at.GetTerm()), Applied: at.GetIndex(), Last: at.GetIndex()}
	}
	return out
}

// CaughtUp reports whether the followed voter has caught up, and this node has applied what that
// voter had applied a moment ago. If not, the strings say what is missing.
func (f *Follower) CaughtUp() (bool, []string) {
	s := f.fresh()
	if s == nil {
		return false, []string{f.alone()}
	}
	lacks := make([]string, len(f.groups))
	for i, g := range s.Groups {
		switch at := f.groups[i].at.Load(); {
		case g.Lacks != "":
			lacks[i] = fmt.Sprintf("%s: %s", s.id, g.Lacks)
		case at == nil:
			lacks[i] = "no snapshot yet"
		case at.Index < g.Applied:
			lacks[i] = fmt.Sprintf("%d entries behind %s", g.Applied-at.Index, s.id)
		case !f.HasCaughtUp(bridge.GroupID(i)):
			lacks[i] = fmt.Sprintf("%s has not applied its leader's log yet", s.id)
		}
	}
	return Gather(lacks)
}

// HasCaughtUp implements bridge.Replicator. It needs UpToDate, because a voter of 0.12.0 or older says that it lacks
// nothing while it still applies its log.
func (f *Follower) HasCaughtUp(g bridge.GroupID) bool {
	has := &f.groups[g].hasCaughtUp
	if !has.Load() && f.UpToDate(g) {
		has.Store(true)
	}
	return has.Load()
}

// Gather combines what the groups lack into few strings. An empty string means that a group lacks
// nothing. Gather reports whether that is so for all groups.
func Gather(lacks []string) (bool, []string) {
	var reasons []string
	groups := map[string][]int{} // by reason, because usually all groups have the same one
	for g, why := range lacks {
		if why == "" {
			continue
		}
		if groups[why] == nil {
			reasons = append(reasons, why)
		}
		groups[why] = append(groups[why], g)
	}
	for i, why := range reasons {
		switch ids := groups[why]; len(ids) {
		case 1:
			reasons[i] = fmt.Sprintf("group %d: %s", ids[0], why)
		case len(lacks):
			reasons[i] = "all groups: " + why
		default:
			reasons[i] = fmt.Sprintf("groups %s: %s", strings.Trim(fmt.Sprint(ids), "[]"), why)
		}
	}
	return len(reasons) == 0, reasons
}

// UpToDate reports whether this node has everything that was committed in a group when its leader
// was last asked.
func (f *Follower) UpToDate(g bridge.GroupID) bool {
	s := f.fresh()
	at := f.groups[g].at.Load()
	return s != nil && at != nil && s.Groups[g].Current && at.Index >= s.Groups[g].Applied
}

// Isolated returns why clients would be better served by another node, or nothing if they would
// not.
func (f *Follower) Isolated() string {
	if s := f.fresh(); s != nil {
		return s.Isolated
	}
	return f.alone()
}

// alone returns why no voter is followed.
func (f *Follower) alone() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	var each []string
	for _, id := range slices.Sorted(maps.Keys(f.refused)) {
		each = append(each, fmt.Sprintf("%s: %s", id, f.refused[id].why))
	}
	return strings.TrimSuffix("no voter can be followed: "+strings.Join(each, "; "), ": ")
}
