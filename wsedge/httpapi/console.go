package httpapi

import (
	"context"
	"net/http"

	"github.com/tidewire/tidewire/internal/refusals"
)

// consoleKey marks the context of a request that came from the console's live view. No client can set it.
type consoleKey struct{}

// ServeConsole is like ServeWS, but marks the session as the console's.
func (a *API) ServeConsole(w http.ResponseWriter, r *http.Request) {
	a.ServeWS(w, r.WithContext(context.WithValue(r.Context(), consoleKey{}, true)))
}

func isConsole(r *http.Request) bool { return r.Context().Value(consoleKey{}) != nil }

// trackerOf returns nil for the console, because what an operator tries there says nothing about the apps.
func (a *API) trackerOf(r *http.Request) *refusals.Tracker {
	if isConsole(r) {
		return nil
	}
	return a.Refusals
}
