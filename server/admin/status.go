package admin

import (
	"context"
	"fmt"
	"net/http"
	"slices"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/fields"
	"github.com/tidewire/tidewire/server/health"
)

// statusHandler answers GET /status without the names of fields that the projections hide.
func (a *API) statusHandler(hidden *fields.Projections) http.Handler {
	cluster := func(ctx context.Context) health.Cluster {
		c := a.ClusterStatus(ctx)
		for i, n := range c.Nodes {
			c.Nodes[i] = redact(hidden, n)
		}
		return c
	}
	view := a.consoleView(cluster, hidden)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		q := r.URL.Query()
		switch {
		case q.Get("view") == "console":
			w.Header().Set("Cache-Control", "no-store")
			writeJSON(w, view.Status(r.Context(), q.Get("topic"), q.Get("order")))
		case q.Get("cluster") == "true":
			writeJSON(w, cluster(r.Context()))
		default:
			writeJSON(w, withWarnings(redact(hidden, a.Status())))
		}
	})
}

// withWarnings gives a status the member warnings even if there are none, so that a script which reads that list does
// not fail when the last warning ends.
func withWarnings(s bridge.NodeStatus) any {
	return struct {
		bridge.NodeStatus
		Warnings []port.TopicWarning `json:"warnings"`
	}{s, append([]port.TopicWarning{}, s.Warnings...)}
}

// warningsWithoutFields are the keys of the warnings that never name a field. Any other one might.
var warningsWithoutFields = []string{"unreadable_batch", "partitioner", "retention"}

// redact replaces the messages about the records of projected topics, because they may name any field. It looks at kinds
// and not at texts, so it also covers the messages of other releases.
func redact(p *fields.Projections, s bridge.NodeStatus) bridge.NodeStatus {
	const why = "the details may name fields that TIDEWIRE_FIELDS hides, so they need TIDEWIRE_ADMIN_TOKEN, or see the node's log"
	s.Warnings, s.Unlisted = slices.Clone(s.Warnings), slices.Clone(s.Unlisted)
	unmapped := func(topic, reason string) string {
		return fmt.Sprintf("records of %s are unmapped (%s): %s", topic, reason, why)
	}
	for i, w := range s.Warnings {
		switch {
		case !p.Has(w.Topic):
		case w.Kind == port.ProblemUnmapped:
			s.Warnings[i].Message = unmapped(w.Topic, w.Key)
		case w.Kind == "" && !slices.Contains(warningsWithoutFields, w.Key):
			s.Warnings[i].Message = fmt.Sprintf("there is a warning about %s: %s", w.Topic, why)
		}
	}
	for i, u := range s.Unlisted {
		if p.Has(u.Topic) {
			s.Unlisted[i].Message = unmapped(u.Topic, u.Reason)
		}
	}
	return s
}
