package httpapi

import (
	"errors"
	"net/http"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/wsedge/internal/hints"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/rights"
)

// URLSubs are the subscriptions that the URL of a WebSocket asks for, with the parameters of an event stream.
type URLSubs struct {
	Ops []rights.Request
	// Err says why the URL cannot be read. It is sent in the session, because neither browsers nor wscat show the body
	// of a refused handshake.
	Err *protocol.Error
	// Warnings are about a URL without a subject, and go into the welcome.
	Warnings protocol.Warnings
}

// urlSubs reads the query of a handshake. It returns nil if there is none.
func (a *API) urlSubs(r *http.Request) *URLSubs {
	if r.URL.RawQuery == "" || r.URL.Path == PathCentrifuge {
		return nil
	}
	subs := new(URLSubs)
	if hasSubject(r.URL.RawQuery) {
		var err error
		subs.Ops, err = a.streamOps(r)
		if oe, ok := errors.AsType[*protocol.Error](err); ok {
			own := *oe // Some errors are shared by all sessions.
			if subjects := r.URL.Query()["subject"]; len(subjects) == 1 {
				own.Subject = subjects[0]
			}
			subs.Err = &own
		}
		return subs
	}
	for _, name := range unknownParameters(r.URL.Query(), nil) {
		instead := hints.Instead(name, streamParameters)
		if slices.Contains(streamParameters, name) {
			instead = "add subject=/topic/*, or send it as a field of sub"
		}
		subs.Warnings.Add(ignored(name, instead))
	}
	return subs
}

// hasSubject also finds a subject that is wrongly escaped, which url.ParseQuery would drop.
func hasSubject(query string) bool { return strings.Contains("&"+query, "&subject=") }
