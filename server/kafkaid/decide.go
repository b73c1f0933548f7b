// Package kafkaid keeps a node from using another Kafka cluster than the one that its Tidewire cluster belongs to.
//
// Each voter stores Kafka's cluster id in its data directory, and tells it to the other nodes with its survey.Setup.
// The id is not in the Raft log, because released builds could not follow such a log: edges would have to be upgraded
// first, and there would be no way back.
package kafkaid

// placeholderID is what a new Redpanda answers until it has a cluster id. Release 0.6.0 has stored it as one.
const placeholderID = "redpanda.initializing"

// A Binding names the Kafka that a cluster belongs to. It is stored and sent as JSON, so no field may be renamed.
type Binding struct {
	ID string `json:"id"` // ID is Kafka's cluster id. It is empty while the node has none.
	// Failover is when an operator last moved the cluster to another Kafka, in Unix milliseconds, or 0.
	Failover uint64 `json:"failover,omitempty"`
	// SkipsSurplus is whether that operator gave the flag -skip-surplus.
	SkipsSurplus bool `json:"skips_surplus,omitempty"`
}

// A Report is what a node tells the others.
type Report struct {
	Binding Binding `json:"binding"`
	// Reached is the cluster id of the last broker that the node has connected to, if any.
	Reached string `json:"reached,omitempty"`
}

// Voters is what a node has just heard from the voters of its cluster.
type Voters struct {
	Count   int      // Count includes the voters that have not answered.
	IsVoter bool     // IsVoter means that the node itself is one of them.
	Reports []Report // Reports are those of the other voters.
}

// Decide returns the binding that a node must have. The first of these rules that applies gives it:
//
//  1. The latest failover counts. An edge has no say in that, because it may outlive the disks of all voters.
//  2. The binding of a majority of the voters counts. That corrects a node which has adopted a wrong id.
//  3. A voter keeps its binding.
//  4. A voter adopts the id that a majority has or, lacking one, reaches.
//  5. An edge takes the binding of the voters that answer, if they agree.
func Decide(own Report, voters Voters) Binding {
	reports := voters.Reports
	if voters.IsVoter {
		reports = append([]Report{own}, reports...)
	}
	var latest Binding
	stored := map[string]int{}
	votes := map[string]int{}
	for _, r := range reports {
		if r.Binding.isLaterThan(latest) {
			latest = r.Binding
		}
		if r.Binding.ID == "" {
			votes[r.Reached]++
			continue
		}
		stored[r.Binding.ID]++
		votes[r.Binding.ID]++
	}
	switch {
	case latest.Failover != 0:
		return latest
	case majority(stored, voters.Count) != "":
		return Binding{ID: majority(stored, voters.Count)}
	case own.Binding.ID != "":
		return own.Binding
	case voters.IsVoter:
		return Binding{ID: majority(votes, voters.Count)}
	case len(stored) == 1:
		return Binding{ID: majority(stored, 0)}
	}
	return Binding{}
}

// isLaterThan orders failovers. The id decides between two of the same millisecond, so that all nodes choose the same.
func (b Binding) isLaterThan(other Binding) bool {
	return b.Failover > other.Failover || b.Failover == other.Failover && b.ID > other.ID
}

// majority returns the id that has the votes of more than half of the voters, if any.
func majority(votes map[string]int, voters int) string {
	for id, count := range votes {
		if id != "" && 2*count > voters {
			return id
		}
	}
	return ""
}
