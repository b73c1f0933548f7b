package health

import (
	"slices"
	"strings"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/refusals"
)

// refusedKey begins the keys of the problems of findRefusals.
const refusedKey = refusals.WarningKind + " "

// findRefusals adds a problem for each reason for which nodes refuse most of their clients.
func (d *diagnosis) findRefusals() {
	for {
		i := slices.IndexFunc(d.symptoms, func(s symptom) bool { return s.is(refusals.WarningKind) })
		if i < 0 {
			return
		}
		first := d.symptoms[i]
		var ids []port.NodeID
		for _, s := range d.symptoms {
			if first.explains(s) {
				ids = append(ids, s.node)
			}
		}
		reason := refusals.Reason(first.Key)
		p := Problem{
			Key: refusedKey + first.Key, Level: Degraded, Stage: Apps, Title: "Most clients are refused on " + names(ids),
			Effect: "These apps do not get what they ask for.",
			Cause:  strings.TrimSpace(strings.TrimSuffix(first.Message, reason.Remedy())), Remedy: reason.Remedy(),
		}
		if reason.Cause() != "" {
			p.Title += ": " + reason.Cause()
		}
		d.add(p, first.explains)
	}
}

func (p Problem) isRefusal() bool { return strings.HasPrefix(p.Key, refusedKey) }

// escalateRefusals marks refusals as an outage if they are the reason why no app gets records.
func (d *diagnosis) escalateRefusals() {
	if d.isDownBeforeApps() || d.mayHaveSubscribers() {
		return
	}
	for i := range d.problems {
		if p := &d.problems[i]; p.isRefusal() {
			p.Level, p.Effect = Down, "No app has a subscription, so none gets new records."
		}
	}
}

// mayHaveSubscribers is also true if the status lacks a node. It has no edge but the one that was asked.
func (d *diagnosis) mayHaveSubscribers() bool {
	missingEdges := 0
	for _, n := range d.Nodes {
		if n.Subscriptions > 0 {
			return true
		}
		missingEdges += n.Edges
		if n.Role != "" {
			missingEdges--
		}
	}
	return missingEdges > 0 || len(d.Unreachable) > 0
}
