package httpapi

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/wsedge/audit"
	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/describe"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

// A Catalogue knows which topics there are to describe. Any goroutine may call it.
type Catalogue interface {
	// Topics returns the topics that clients may use, sorted. It waits until the node knows them,
	// and returns an error if that takes longer than ctx.
	Topics(ctx context.Context) ([]string, error)
	Topic(name string) (t bridge.TopicView, ok bool)
	// Model describes a topic's values. It is zero if they may be anything. An error means that it
	// cannot be found out now.
	Model(ctx context.Context, topic string) (describe.Model, error)
}

// maxDescribing is how many descriptions are made at the same time, and describers how many topics
// are examined at the same time for each. Descriptions may need answers from a schema registry and
// a Decider, which must have time for other requests too.
const (
	maxDescribing = 4
	describers    = 8
)

// openAPI is the same for all clients.
var openAPI = sync.OnceValue(func() []byte { return slices.Clip(describe.OpenAPI()) })

// asyncAPI answers GET /asyncapi.json with what the client may use. Neither the registry nor the
// Decider is asked about topics to which it has no right. So neither the answer nor its duration
// shows that they exist.
func (a *API) asyncAPI(w http.ResponseWriter, r *http.Request) {
	id, oe := a.identify(r)
	if why := a.Sessions.NotServing(); why != "" {
		oe = a.notServingError(why)
	}
	if oe != nil {
		a.auditRequest(r, audit.Connect, id, "", oe)
		a.answerError(w, oe)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), a.ReadyTimeout)
	defer cancel()
	text, err := a.describe(ctx, r, id)
	if errors.As(err, &oe) {
		a.answerError(w, oe)
		return
	}
	a.Limits.Held.Add(int64(len(text)))
	defer a.Limits.Held.Add(-int64(len(text)))
	writeJSON(newDeadlineWriter(w, func() bool { return a.Guard.Invalid(id) != nil }), http.StatusOK, text)
}

func (a *API) describe(ctx context.Context, r *http.Request, id *auth.Identity) ([]byte, error) {
	who := a.userOf(r, id)
	if a.Limits.Full() || !a.describing.Take(who, 1, maxDescribing) {
		return nil, protocol.Unavailable("the node is busy; try again", nil)
	}
	defer a.describing.Release(who, 1)
	topics, err := a.topicsOf(ctx, id)
	if err != nil {
		return nil, err
	}
	secure := a.TLS || strings.Contains(strings.ToLower(strings.Join(r.Header.Values("X-Forwarded-Proto"), ",")), "https")
	return describe.AsyncAPI(describe.Server{Host: r.Host, TLS: secure, Token: a.Guard.Auth != nil}, topics), nil
}

// topicsOf returns the topics that a client may use. id may be nil.
func (a *API) topicsOf(ctx context.Context, id *auth.Identity) ([]describe.Topic, error) {
	if a.Catalogue == nil {
		return nil, nil
	}
	names, err := a.Catalogue.Topics(ctx)
	if err != nil {
		return nil, protocol.Unavailable("the node does not know its topics yet; try again", nil)
	}
	all := make([]describe.Topic, len(names))
	var oe *protocol.Error
	var asking errgroup.Group
	asking.SetLimit(describers)
	for i, name := range names {
		view, _ := a.Catalogue.Topic(name)
		t := &all[i]
		if t.Read, t.Publish, oe = a.permissionsIn(id, name); oe != nil {
			break
		}
		if !view.Exposed {
			t.Read = nil
		}
		if !view.Publish {
			t.Publish = nil
		}
		if len(t.Read)+len(t.Publish) == 0 {
			continue
		}
		t.Name = name
		asking.Go(func() error { return a.complete(ctx, id, t) })
	}
	if err = asking.Wait(); oe != nil {
		return nil, oe
	}
	return slices.DeleteFunc(all, func(t describe.Topic) bool { return len(t.Read)+len(t.Publish) == 0 }), err
}

// permissionsIn returns what a client may do in a topic by its token, and what rules may allow.
func (a *API) permissionsIn(id *auth.Identity, topic string) (sub, pub []string, oe *protocol.Error) {
	sub, pub = a.Guard.TopicRights(id, topic)
	moreSub, morePub, oe := a.Guard.RuleTargets(id, topic)
	return append(sub, moreSub...), append(pub, morePub...), oe
}

// complete removes from a topic what the Decider does not allow, and adds a description of its
// values.
func (a *API) complete(ctx context.Context, id *auth.Identity, t *describe.Topic) error {
	for action, list := range map[string]*[]string{auth.ActionSub: &t.Read, auth.ActionPub: &t.Publish} {
		var allowed []string
		for _, text := range *list {
			switch _, oe := a.Guard.Ask(ctx, id, "", action, text); {
			case oe == nil:
				allowed = append(allowed, text)
			case oe.Retry > 0:
				return oe
			}
		}
		*list = allowed
	}
	if len(t.Read)+len(t.Publish) == 0 {
		return nil
	}
	var err error
	if t.Model, err = a.Catalogue.Model(ctx, t.Name); err != nil {
		a.Log.Warn().Err(err).Str("topic", t.Name).Msg("could not describe the schema of a topic")
		return protocol.Unavailable("the schema registry is unavailable; try again", nil)
	}
	return nil
}
