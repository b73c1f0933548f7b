package explain

import (
	"encoding/json"
	"net/http"
	"slices"

	"github.com/tidewire/tidewire/wsedge/subject"
)

// Handler answers GET /explain?subject=&user=&asked= with a report. asked, which may be repeated, names
// nodes whose sessions the caller knows; if this node is among them, the answer is 204. up reports
// whether the node's parts may be used.
func (n *Node) Handler(up func() bool) http.Handler {
	turn := make(chan struct{}, 1) // one at a time, because each reads from Kafka and goes through every session
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		q := r.URL.Query()
		asked, err := subject.Parse(q.Get("subject"))
		switch {
		case err != nil:
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		case asked.IsPattern():
			http.Error(w, "name one record, such as /orders/17, and not a pattern", http.StatusBadRequest)
			return
		case slices.Contains(q["asked"], string(n.Config.NodeID)):
			w.WriteHeader(http.StatusNoContent)
			return
		case !up():
			http.Error(w, "the node is starting; try again", http.StatusServiceUnavailable)
			return
		}
		select {
		case turn <- struct{}{}:
			defer func() { <-turn }()
		case <-r.Context().Done():
			return
		}
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("X-Content-Type-Options", "nosniff")
		w.Header().Set("Cache-Control", "no-store")
		_ = json.NewEncoder(w).Encode(n.Explain(r.Context(), asked, q.Get("user"), q["asked"])) // an error means that the client has gone
	})
}
