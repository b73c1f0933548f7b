package admin

import (
	"context"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/wsedge"
)

// SessionList is the answer to GET /sessions.
type SessionList struct {
	Node bridge.NodeID `json:"node"`
	Now  int64         `json:"now"` // unix milliseconds, like since
	wsedge.SessionPage
}

const (
	sessionsTimeout = 5 * time.Second
	sessionsLimit   = 50 // sessions listed by default
	sessionsSubs    = 5  // subscriptions listed for each by default
)

// sessions answers GET /sessions?limit=&offset=&subscriptions=&session=&user=.
func (a *API) sessions(w http.ResponseWriter, r *http.Request, listing chan struct{}) {
	q := wsedge.SessionQuery{ID: r.URL.Query().Get("session"), User: r.URL.Query().Get("user")}
	for _, p := range []struct {
		name  string
		to    *int
		value int
		most  int
	}{
		{"limit", &q.Limit, sessionsLimit, wsedge.MaxSessionsListed},
		{"offset", &q.Offset, 0, wsedge.MaxSessionsListed},
		{"subscriptions", &q.Subscriptions, sessionsSubs, wsedge.MaxSubscriptionsListed},
	} {
		*p.to = p.value
		text := r.URL.Query().Get(p.name)
		if text == "" {
			continue
		}
		v, err := strconv.Atoi(text)
		if err != nil || v < 0 || v > p.most {
			http.Error(w, fmt.Sprintf("%s=%.40q: want a number from 0 to %d", p.name, text, p.most), http.StatusBadRequest)
			return
		}
		*p.to = v
	}
	ctx, cancel := context.WithTimeout(r.Context(), sessionsTimeout)
	defer cancel()
	select {
	case listing <- struct{}{}:
		defer func() { <-listing }()
	case <-ctx.Done():
		http.Error(w, "another request is listing the sessions; try again", http.StatusServiceUnavailable)
		return
	}
	page, err := a.Edge.Sessions(ctx, q)
	if err != nil {
		http.Error(w, fmt.Sprintf("could not list the sessions within %s; try again", sessionsTimeout), http.StatusServiceUnavailable)
		return
	}
	w.Header().Set("Cache-Control", "no-store")
	writeJSON(w, SessionList{Node: a.Config.NodeID, Now: time.Now().UnixMilli(), SessionPage: page})
}
