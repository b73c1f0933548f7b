package election

import (
	"sync"
	"time"

	"github.com/tidewire/tidewire/bridge"
)

// A node that cannot reach Kafka cannot coordinate, however well connected it is to the other
// nodes. So each node asks Config.Fit whether it could lead a group, and tells the others (the call
// Groups). A leader that is ineligible hands its group to a node that is eligible (placement.go in package
// replication).
//
// If Kafka is down, all nodes become ineligible, and every group must keep its leader. The nodes notice
// it at nearly the same time, but not exactly. So a leader only counts as ineligible after
// IneligibleAfter, when the others have noticed too. And a node gets no group before it has been
// eligible for EligibleAfter. By then, a leader that reached Kafka again a little later is eligible too.
const (
	// IneligibleAfter is how much later than others a node may notice the same change.
	IneligibleAfter = 700 * time.Millisecond
	// EligibleAfter is how long a node must have been eligible before it gets a group. It doubles with
	// each loss within flapWindow, up to maxEligibleAfter. Each time that a node with a bad
	// connection to Kafka gets a group and loses it again, the group's subscribers get no records
	// for a while.
	EligibleAfter    = 2 * time.Second
	maxEligibleAfter = 30 * time.Second
	flapWindow       = time.Minute
)

// Eligibility says whether a node could lead a group.
type Eligibility int

const (
	Unknown    Eligibility = iota // the node does not say it, because Config.Fit is not set
	Settled                       // eligible, and has been for a while
	Unsettled                     // eligible or ineligible, but not for long
	Ineligible                    // ineligible, and has been for a while
)

// EligibilityTracker follows the results of Config.Fit.
type EligibilityTracker struct {
	eligible func(bridge.GroupID) bool // Config.Fit; may be nil

	mu     sync.Mutex
	groups []groupEligibility // by group
}

// groupEligibility is the last result for a group, and since when it holds.
type groupEligibility struct {
	eligible bool
	since    time.Time
	lost     time.Time     // when it last became ineligible
	steady   time.Duration // how long it must be eligible before it counts as Settled
}

// NewEligibilityTracker returns an EligibilityTracker in which every group is Unsettled at first, or
// always Unknown if eligible is nil.
func NewEligibilityTracker(groups int, eligible func(bridge.GroupID) bool, now time.Time) *EligibilityTracker {
	t := &EligibilityTracker{eligible: eligible, groups: make([]groupEligibility, groups)}
	for g := range t.groups {
		t.groups[g] = groupEligibility{eligible: eligible != nil && eligible(bridge.GroupID(g)), since: now, steady: EligibleAfter}
	}
	return t
}

// Update asks Config.Fit about all groups.
func (t *EligibilityTracker) Update(now time.Time) {
	if t.eligible == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for g := range t.groups {
		s := &t.groups[g]
		eligible := t.eligible(bridge.GroupID(g))
		if eligible == s.eligible {
			continue
		}
		s.eligible, s.since = eligible, now
		if eligible {
			continue
		}
		if !s.lost.IsZero() && now.Sub(s.lost) < flapWindow {
			s.steady = min(2*s.steady, maxEligibleAfter)
		} else {
			s.steady = EligibleAfter
		}
		s.lost = now
	}
}

// Of returns the eligibility of this node for a group.
func (t *EligibilityTracker) Of(g bridge.GroupID, now time.Time) Eligibility {
	if t.eligible == nil {
		return Unknown
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.groups[g]
	switch d := now.Sub(s.since); {
	case s.eligible && d >= s.steady:
		return Settled
	case !s.eligible && d >= IneligibleAfter:
		return Ineligible
	}
	return Unsettled
}

// IneligibleSince returns since when this node counts as ineligible for a group, and whether it does.
func (t *EligibilityTracker) IneligibleSince(g bridge.GroupID, now time.Time) (time.Time, bool) {
	if t.Of(g, now) != Ineligible {
		return time.Time{}, false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.groups[g].since.Add(IneligibleAfter), !t.groups[g].eligible
}
