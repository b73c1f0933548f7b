package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"mime"
	"net/http"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/replication"
	"github.com/tidewire/tidewire/server/config"
)

// The admin port of any node shows and changes the members of the cluster:
//
//	GET  /members          {"members":[…]}
//	POST /members/add      {"node":"n4","addr":"10.0.0.4:7070"}
//	POST /members/remove   {"node":"n2"}
//
// A change has no time limit. The answer has a line of JSON for each step, and the last line is
// {"done":true} or {"error":"…"}. If the client disconnects, the change stops, and another request
// continues it. The Content-Type must be application/json, which a page of another site cannot send
// without permission.

// MembersStatus is the answer to GET /members.
type MembersStatus struct {
	Members []replication.Member `json:"members"`
}

// MembersChange is the body of a request to change the members.
type MembersChange struct {
	Node string `json:"node"`
	Addr string `json:"addr,omitempty"` // host:port that the other nodes can dial
}

// MembersEvent is one line of the answer.
type MembersEvent struct {
	Progress string `json:"progress,omitempty"`
	Error    string `json:"error,omitempty"`
	Done     bool   `json:"done,omitempty"`
	// Plan comes with the line of each topic in the plan of a failover or a seek.
	Plan *bridge.MovePlan `json:"plan,omitempty"`
}

// maxMembersChange limits the body of a request.
const maxMembersChange = 4096

func (a *API) membersRoutes(mux *http.ServeMux) {
	if a.Config.Edge {
		mux.HandleFunc("/members", refuseOnEdge)
		mux.HandleFunc("/members/", refuseOnEdge)
		return
	}
	mux.HandleFunc("GET /members", func(w http.ResponseWriter, r *http.Request) {
		if !a.Replication.IsUp() {
			http.Error(w, "starting", http.StatusServiceUnavailable)
			return
		}
		writeJSON(w, MembersStatus{Members: a.Replication.Voter().Members(r.Context())})
	})
	mux.Handle("POST /members/add", a.membersChange(func(ctx context.Context, c MembersChange, tell func(string)) error {
		return a.Replication.Voter().AddMember(ctx, replication.Peer{ID: bridge.NodeID(c.Node), Addr: c.Addr}, tell)
	}, true))
	mux.Handle("POST /members/remove", a.membersChange(func(ctx context.Context, c MembersChange, tell func(string)) error {
		return a.Replication.Voter().RemoveMember(ctx, bridge.NodeID(c.Node), tell)
	}, false))
}

// refuseOnEdge answers requests about the cluster's members on an edge node, which cannot handle
// them.
func refuseOnEdge(w http.ResponseWriter, _ *http.Request) {
	http.Error(w, "this node is an edge: ask a voter for the members of the cluster", http.StatusMisdirectedRequest)
}

// membersChange serves one kind of change.
func (a *API) membersChange(change func(context.Context, MembersChange, func(string)) error, addr bool) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if kind, _, err := mime.ParseMediaType(r.Header.Get("Content-Type")); err != nil || kind != "application/json" {
			http.Error(w, "want a body of application/json", http.StatusUnsupportedMediaType)
			return
		}
		var c MembersChange
		if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxMembersChange)).Decode(&c); err != nil {
			http.Error(w, "want a JSON object: "+err.Error(), http.StatusBadRequest)
			return
		}
		switch {
		case !config.ValidNodeName(c.Node):
			http.Error(w, fmt.Sprintf("node %q: want 1 to 63 letters, digits, dots, dashes or underscores", c.Node), http.StatusBadRequest)
			return
		case addr && !config.Dialable(c.Addr):
			http.Error(w, fmt.Sprintf("addr %q: want host:port that the other nodes can dial", c.Addr), http.StatusBadRequest)
			return
		case !a.Replication.IsUp():
			http.Error(w, "starting", http.StatusServiceUnavailable)
			return
		}
		send := progressLines(w)
		a.Log.Info().Str("path", r.URL.Path).Str("peer", c.Node).Str("addr", c.Addr).Msg("changing the members")
		if err := change(r.Context(), c, func(s string) { send(MembersEvent{Progress: s}) }); err != nil {
			a.Log.Warn().Err(err).Msg("could not finish changing the members")
			send(MembersEvent{Error: err.Error()})
			return
		}
		a.Log.Info().Str("path", r.URL.Path).Str("peer", c.Node).Msg("changed the members")
		send(MembersEvent{Done: true})
	}
}

// progressLines starts an answer, and returns the function that sends one line of it at once.
func progressLines(w http.ResponseWriter) func(MembersEvent) {
	w.Header().Set("Content-Type", "application/x-ndjson")
	enc, flush := json.NewEncoder(w), http.NewResponseController(w)
	return func(e MembersEvent) {
		if enc.Encode(e) == nil { // otherwise the client has gone, and its context ends too
			_ = flush.Flush()
		}
	}
}
