package health

import (
	"fmt"
	"strings"

	"github.com/tidewire/tidewire/bridge/port"
)

// minCrowd is how many clients must wait on one node before that is worth a notice. A few always wait on a busy one.
const minCrowd = 100

// crowdWork has the keys of NodeStatus.Waiting for which clients wait only because of the node or the webhook. Replays
// also wait for clients that read slowly.
var crowdWork = []struct{ key, words string }{
	{"handshake", "a handshake"},
	{"request", "the start of an HTTP request"},
	{"token", "the check of a token"},
	{"subscription", "a subscription"},
	{"webhook", "the webhook"},
}

// findCrowds gives only a notice, because a crowd passes by itself.
func (d *diagnosis) findCrowds() {
	var ids []port.NodeID
	var all int64
	byWork := map[string]int64{}
	for _, n := range d.Nodes {
		var here int64
		for _, work := range crowdWork {
			here += n.Waiting[work.key]
		}
		if here < minCrowd {
			continue
		}
		ids, all = append(ids, n.Node), all+here
		for key, count := range n.Waiting {
			byWork[key] += count
		}
	}
	if all == 0 {
		return
	}
	var parts []string
	for _, work := range crowdWork {
		if byWork[work.key] > 0 {
			parts = append(parts, fmt.Sprintf("%d for %s", byWork[work.key], work.words))
		}
	}
	d.problems = append(d.problems, Problem{
		Key: "crowd", Level: Notice, Stage: Apps, Title: fmt.Sprintf("%d clients are waiting", all),
		Effect: "Connecting and subscribing take longer. Existing subscriptions get their records.",
		Cause:  "Clients arrive faster than they can be served. On " + names(ids) + " they wait: " + strings.Join(parts, ", ") + ".",
		Remedy: "After a node has failed, this passes. If it lasts, add cores or edge nodes, use an ECDSA certificate, or make the webhook faster.",
	})
}
