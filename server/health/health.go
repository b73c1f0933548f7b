// Package health decides from the status of all nodes whether data flows, and if not, where it stops. Each node reports
// every symptom that it sees, so one outage causes dozens of messages. This package returns one problem for each cause,
// with the symptoms as its details. Its functions are pure, and go by kinds and keys, never by the text of a message.
package health

import (
	"cmp"
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge/port"
)

// A Cluster has every node's own status, and the reasons for those that are missing.
type Cluster struct {
	Nodes       []port.NodeStatus      `json:"nodes"`
	Unreachable map[port.NodeID]string `json:"unreachable,omitempty"`
	// SilentSeconds says how long ago the unreachable nodes last answered. It lacks those that never have.
	SilentSeconds map[port.NodeID]int64 `json:"silent_seconds,omitempty"`
	// Incompatible has the unreachable nodes that were refused for their version or their number of groups.
	Incompatible []port.NodeID `json:"incompatible,omitempty"`
}

// Progress says how well the cluster keeps up with a topic in Kafka.
type Progress struct {
	Topic      string
	Partitions int
	Unknown    int           // This many partitions have no known lag, so no node is known to read them.
	Lag        int64         // It is the sum over the other partitions.
	Behind     time.Duration // The oldest unread record has been in Kafka for at least this long.
}

// A Level is the severity of a problem, or of the worst among several.
type Level string

// These are the levels, from the best to the worst.
const (
	OK       Level = "ok"
	Notice   Level = "notice"   // Data flows, but something is probably not as intended.
	Degraded Level = "degraded" // Some data is late or missing, or the cluster has lost redundancy.
	Down     Level = "down"     // No new record reaches any app.
)

// Unknown is the level of a report from a node that cannot ask the others yet. No problem has it.
const Unknown Level = "unknown"

func (l Level) rank() int { return slices.Index([]Level{OK, Notice, Degraded, Down}, l) }

// A Stage is a place on a record's way.
type Stage string

// These are the stages, in the order in which a record passes them.
const (
	Kafka  Stage = "kafka"
	Ingest Stage = "ingest" // It lies between Kafka and the nodes.
	Nodes  Stage = "nodes"
	Apps   Stage = "apps"
)

// A Problem is one cause with all its symptoms.
type Problem struct {
	Key     string   `json:"key"` // It is unique in a report, and stays the same while the cause lasts.
	Level   Level    `json:"level"`
	Stage   Stage    `json:"stage"`
	Title   string   `json:"title"`
	Effect  string   `json:"effect,omitempty"`
	Cause   string   `json:"cause"`
	Remedy  string   `json:"remedy,omitempty"`  // It is empty if Cause is a node's message that includes the remedy.
	Details []string `json:"details,omitempty"` // These are the other messages that this problem explains.
	// Seconds is the longest time for which a node has reported one of the symptoms. It is 0 if no node times them.
	Seconds int64 `json:"-"`
}

// A Report says whether data flows.
type Report struct {
	Level    Level     `json:"level"`
	Headline string    `json:"headline"`
	Problems []Problem `json:"problems"` // The worst comes first.
}

// A diagnosis moves symptoms into problems until none is left.
type diagnosis struct {
	Cluster
	topics   []Progress
	symptoms []symptom
	problems []Problem
	// explainsUnread is set once a problem accounts for partitions that are not read.
	explainsUnread bool
}

func diagnoseOutages(c Cluster, topics []Progress) *diagnosis {
	c.Nodes = slices.SortedFunc(slices.Values(c.Nodes), func(a, b port.NodeStatus) int { return cmp.Compare(a.Node, b.Node) })
	d := &diagnosis{Cluster: c, topics: topics, symptoms: symptomsOf(c.Nodes), problems: []Problem{}}
	d.findUnreachableNodes()
	for _, failure := range []port.KafkaFailure{port.KafkaUnreachable, port.KafkaRefusesLogin, port.KafkaIsAnother} {
		d.findKafkaFailure(failure)
	}
	d.findRefusals()
	return d
}

// Outages returns only the problems in which nodes are unreachable, cannot use Kafka at all, or refuse most clients.
func Outages(c Cluster) []Problem { return diagnoseOutages(c, nil).problems }

// Diagnose returns all problems. topics has the topics that the cluster should read, without mappings.
func Diagnose(c Cluster, topics []Progress) Report {
	d := diagnoseOutages(c, topics)
	d.groupSymptoms()
	d.findBacklogs()
	d.findUnread()
	d.findBlockedClients()
	d.findCrowds()
	d.escalateRefusals()
	slices.SortStableFunc(d.problems, func(a, b Problem) int { return cmp.Compare(b.Level.rank(), a.Level.rank()) })

	r := Report{Level: OK, Headline: "Data flows", Problems: d.problems}
	if len(d.problems) > 0 {
		r.Level = d.problems[0].Level
	}
	switch {
	case d.isStarting():
		r.Level, r.Headline = Unknown, "Starting"
	case d.isDownBeforeApps():
		r.Level, r.Headline = Down, "No data flows"
	case r.Level != OK && d.problems[0].isRefusal():
		r.Headline = "Clients are refused"
	case r.Level == Degraded:
		r.Headline = "Degraded"
	}
	return r
}

// isStarting reports whether the only status is that of a starting node. Its peers may well be serving.
func (d *diagnosis) isStarting() bool {
	return len(d.Nodes) == 1 && d.Nodes[0].Kafka == nil && !d.Nodes[0].Ready
}

// isDownBeforeApps reports whether the nodes get no new records.
func (d *diagnosis) isDownBeforeApps() bool {
	return d.readsNothing() || slices.ContainsFunc(d.problems, func(p Problem) bool { return p.Level == Down && p.Stage != Apps })
}

func (d *diagnosis) readsNothing() bool {
	return !slices.ContainsFunc(d.topics, func(t Progress) bool { return t.Unknown < t.Partitions })
}

// add adds a problem, and makes the symptoms that it explains its details.
func (d *diagnosis) add(p Problem, explains func(symptom) bool) {
	d.symptoms = slices.DeleteFunc(d.symptoms, func(s symptom) bool {
		if !explains(s) {
			return false
		}
		p.Seconds = max(p.Seconds, s.Seconds)
		if s.Message != p.Cause {
			p.Details = append(p.Details, s.Message)
		}
		return true
	})
	slices.Sort(p.Details)
	p.Details = slices.Compact(p.Details)
	d.problems = append(d.problems, p)
}
