package node

import (
	"fmt"
	"slices"
	"time"
)

// A rowVersion is what a key was from one write on.
type rowVersion struct {
	generatedRow
	place     topicPartition
	offset    int64
	sent      time.Time // No node can have applied the record before this time.
	confirmed time.Time // zero while it is under way
}

type topicPartition struct {
	topic     string
	partition int32
}

// A deskNode is a node from one start to its end, as the judge knows it.
type deskNode struct {
	*Node
	name    string
	started time.Time
	down    bool
	// blindUntil is when the node last was, or will cease to be, cut off from Kafka.
	blindUntil time.Time
	read       map[topicPartition][]reading
}

// A reading says that a node's ledger had the records before an offset at a time.
type reading struct {
	next int64
	at   time.Time
}

const (
	// removalTime is the second of guarantee I8, less the time between two looks at the ledgers.
	removalTime = time.Second - deskLookEvery
	// lagTime is how long a node that reaches Kafka may go by a table without a record: the 30 seconds of
	// I8, one pause between its questions, one more until it judges, and removalTime.
	lagTime = 35 * time.Second
	// reconnectTime is how long a node may need for its first answer from Kafka after a cut.
	reconnectTime = 10 * time.Second
)

// isDue reports whether guarantee I8 makes a node know a version by now. delivered is a record that the node has
// just delivered, or nil. The node must know that record, and all that it had applied before it.
func (n *deskNode) isDue(v, delivered *rowVersion) bool {
	if v == delivered {
		return true
	}
	if v.confirmed.IsZero() {
		return false
	}
	hasRead := func(r reading) bool {
		return r.next > v.offset && (time.Since(r.at) > removalTime || delivered != nil && r.at.Before(delivered.sent))
	}
	isOld := time.Since(v.confirmed) > lagTime && time.Since(n.blindUntil) > lagTime+reconnectTime
	return v.confirmed.Before(n.started) || isOld || slices.ContainsFunc(n.read[v.place], hasRead)
}

// deskModel has all versions of each row, by topic and key.
type deskModel map[string][]*rowVersion

// values returns what a node may take a row for now.
func (m deskModel) values(n *deskNode, row string, delivered *rowVersion) (values []string) {
	for _, v := range slices.Backward(m[row]) {
		values = append(values, v.meaning)
		if n.isDue(v, delivered) {
			return values
		}
	}
	return append(values, "")
}

// A deskView is something that a user may want: the queue of a team, or the comments or the row of a ticket.
type deskView struct {
	user, team, ticket string
	isRow              bool
}

func (v deskView) subject() string {
	if v.isRow {
		return "/tickets/" + v.ticket
	}
	if v.ticket != "" {
		return "/comments/" + v.ticket + "/*"
	}
	return "/queue/" + v.team + "/*"
}

func (v deskView) String() string { return fmt.Sprintf("%s at %s", v.user, v.subject()) }

// answers returns whether a node may now allow a view, and whether it may refuse it for good. Topics have no
// common order, so any version of a ticket goes with any of a membership.
func (m deskModel) answers(n *deskNode, v deskView, delivered *rowVersion) (mayAllow, mayRefuse bool) {
	teams := []string{v.team}
	if v.ticket != "" {
		teams = m.values(n, "tickets/"+v.ticket, delivered)
	}
	for _, team := range teams {
		for _, membership := range m.values(n, "members/"+v.user+"/"+team, delivered) {
			mayAllow = mayAllow || membership != ""
			mayRefuse = mayRefuse || membership == ""
		}
	}
	return mayAllow, mayRefuse
}

// allows reports whether the newest rows allow a view.
func (m deskModel) allows(v deskView) bool {
	newest := func(row string) string {
		if versions := m[row]; len(versions) > 0 {
			return versions[len(versions)-1].meaning
		}
		return ""
	}
	if v.ticket != "" {
		v.team = newest("tickets/" + v.ticket)
	}
	return newest("members/"+v.user+"/"+v.team) != ""
}
