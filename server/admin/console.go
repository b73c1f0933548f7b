package admin

import (
	"context"
	"fmt"
	"net/http"
	"strings"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/fields"
	"github.com/tidewire/tidewire/server/console"
	"github.com/tidewire/tidewire/server/health"
)

// consoleRoutes adds the console, and the paths that it requests, to the admin port.
func (a *API) consoleRoutes(mux *http.ServeMux) {
	mux.Handle("GET /console", http.RedirectHandler("/console/", http.StatusMovedPermanently))
	mux.Handle("GET /console/", console.Handler())
	mux.Handle("GET /console/ws", http.HandlerFunc(a.Edge.ServeConsole))
	mux.HandleFunc("GET /console/schema", a.topicSchema)
	mux.HandleFunc("GET /console/topics", a.consoleTopics)
	mux.HandleFunc("GET /console/offsets", a.consoleOffsets)
	mux.Handle("GET /explain", a.explainHandler())
	listing := make(chan struct{}, 1) // one at a time, because a list goes through every session
	mux.HandleFunc("GET /sessions", func(w http.ResponseWriter, r *http.Request) { a.sessions(w, r, listing) })
}

// consoleView returns what answers GET /status?view=console.
func (a *API) consoleView(ask func(context.Context) health.Cluster, hidden *fields.Projections) *console.View {
	return &console.View{Ask: ask, HidesFields: hidden.Has, Mappings: a.Config.Mappings, KafkaTopics: func() map[string]bridge.TopicMeta {
		topics, _ := a.KafkaTopics()
		return topics
	}}
}

// consoleTopics answers GET /console/topics?topic=.
func (a *API) consoleTopics(w http.ResponseWriter, r *http.Request) {
	if !a.Replication.IsUp() {
		http.Error(w, "the node is starting", http.StatusServiceUnavailable)
		return
	}
	c := console.Catalogue{Config: a.Config, Bridge: a.Bridge, Cache: a.Cache, ClientAddr: a.ClientAddr}
	_, isListed := a.KafkaTopics()
	c.IsKafkaUnknown = !isListed
	for _, absent := range a.Topics.Absent() {
		c.Missing = append(c.Missing, bridge.NotServed{Topic: absent.Topic, Message: absent.Message})
	}
	c.Missing = append(c.Missing, a.Topics.Missing()...)
	w.Header().Set("Cache-Control", "no-store")
	writeJSON(w, c.List(r.Context(), r.URL.Query().Get("topic")))
}

// consoleOffsets answers GET /console/offsets?topic=&at=partition-epoch-seqno with Kafka's offset for each at, or null.
// The live view is an ordinary client, and those get only positions. The server's MaxHeaderBytes limits their number.
func (a *API) consoleOffsets(w http.ResponseWriter, r *http.Request) {
	query := r.URL.Query()
	offsets := make([]*bridge.Offset, len(query["at"]))
	for i, text := range query["at"] {
		tp := bridge.TopicPartition{Topic: query.Get("topic")}
		var at bridge.Position
		if _, err := fmt.Sscanf(text, "%d-%d-%d", &tp.Partition, &at.Epoch, &at.Seqno); err != nil {
			http.Error(w, "at must have the form partition-epoch-seqno", http.StatusBadRequest)
			return
		}
		if offset, ok := a.Bridge.KafkaOffset(tp, at); ok {
			offsets[i] = &offset
		}
	}
	w.Header().Set("Cache-Control", "no-store")
	writeJSON(w, offsets)
}

// topicSchema answers GET /console/schema?topic=. The console shows the same model that apps get in
// /asyncapi.json.
func (a *API) topicSchema(w http.ResponseWriter, r *http.Request) {
	model, err := a.Catalogue.Model(r.Context(), r.URL.Query().Get("topic"))
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	writeJSON(w, model)
}

// wantsPage reports whether the client that asks for / is a browser.
func wantsPage(r *http.Request) bool {
	return strings.Contains(r.Header.Get("Accept"), "text/html")
}
