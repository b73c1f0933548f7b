// Package admin serves a node's admin port: health, status, metrics, the console and profiles, and the requests
// with which operators change the members, revoke tokens, seek, and fail over to another Kafka.
//
// A request passes the check of its host name (hosts.go) and authentication (auth.go) before it reaches its
// route. The tests that need a whole node are in package node.
package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/kafkaio"
	"github.com/tidewire/tidewire/replication"
	"github.com/tidewire/tidewire/server/certs"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/server/health"
	"github.com/tidewire/tidewire/server/version"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/httpapi"
	"github.com/tidewire/tidewire/wsedge/protocol/native"
)

// An API has what the admin port uses of a node. All fields must be set, and none changes afterwards.
type API struct {
	Config     *config.Config
	Log        zerolog.Logger
	Metrics    prometheus.Gatherer
	ClientAddr string // of the client port

	Bridge      *bridge.Bridge
	Cache       *cache.Store
	Edge        *wsedge.Server
	Encoder     *native.FrameEncoder
	Catalogue   httpapi.Catalogue
	Topics      *kafkaio.Topics
	Offsets     port.Offsets
	Replayer    port.Replayer
	Replication Replication
	Mover       *Mover

	Status        func() bridge.NodeStatus
	ClusterStatus func(context.Context) health.Cluster
	// NotReady returns why the node is not ready, or nothing if it is.
	NotReady func() []string
	// KafkaTopics returns Kafka's last list of topics, if there has been one.
	KafkaTopics func() (topics map[string]bridge.TopicMeta, isListed bool)
	// CheckFiles registers a function that the node calls regularly, to reload files that have changed.
	CheckFiles func(check func())
}

// Replication leads to the node's part in the cluster. The admin port answers before that part exists,
// because opening it can take long. So Cluster and Voter may be called only after IsUp has returned true.
type Replication interface {
	IsUp() bool
	Cluster() Cluster
	// Voter returns nil on an edge node.
	Voter() *replication.Node
}

// A Cluster is what voters and edge nodes alike know of the other nodes.
type Cluster interface {
	bridge.Replicator
	MemberIDs() []bridge.NodeID
	Sessions(ctx context.Context, node bridge.NodeID, inquiry []byte) ([]byte, error)
}

func (a *API) component(name string) zerolog.Logger {
	return a.Log.With().Str("component", name).Logger()
}

// handler returns all routes behind their authentication. cas is nil if the port requests no client certificates.
func (a *API) handler(cas *certs.CAs) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Vary", "Accept")
		if wantsPage(r) {
			http.Redirect(w, r, "/console/", http.StatusSeeOther)
			return
		}
		fmt.Fprintf(w, "tidewire %s, node %s\n\n/console/  the cluster, its rates and sessions, to look at in a browser\n/healthz   the process runs\n/readyz    it can serve\n/status    what it knows (?cluster=true: all nodes)\n/sessions  its clients, the furthest behind first\n/explain   why a user lacks a record (?subject=/orders/17&user=anna)\n/members   the members of the cluster\n/metrics   for Prometheus\n/debug/pprof/  profiles, for go tool pprof\n/admin/revocations  revoked tokens\n", version.Version(), a.Config.NodeID)
	})
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "ok") })
	guard := newGuard(&a.Config.Admin)
	guard.cas, guard.log, guard.limits = cas, a.component("admin"), a.Config.Limits
	mux.HandleFunc("POST /console/login", guard.login)
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, r *http.Request) {
		if why := a.NotReady(); len(why) > 0 {
			if !guard.authenticated(r) {
				// The reasons name nodes and groups.
				http.Error(w, "not ready", http.StatusServiceUnavailable)
				return
			}
			http.Error(w, "not ready: "+strings.Join(why, "; "), http.StatusServiceUnavailable)
			return
		}
		fmt.Fprintln(w, "ready")
	})
	mux.Handle("GET /metrics", promhttp.HandlerFor(a.Metrics, promhttp.HandlerOpts{}))
	whole, redacted := a.statusHandler(nil), a.statusHandler(a.Config.Fields)
	mux.HandleFunc("GET /status", func(w http.ResponseWriter, r *http.Request) {
		if guard.authentication(r) == byReadToken {
			redacted.ServeHTTP(w, r)
			return
		}
		whole.ServeHTTP(w, r)
	})
	a.membersRoutes(mux)
	a.revokeRoutes(mux)
	a.Mover.routes(mux)
	a.consoleRoutes(mux)
	profileRoutes(mux)
	return guard.protect(mux)
}

func writeJSON(w http.ResponseWriter, v any) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	enc := json.NewEncoder(w)
	enc.SetIndent("", "  ")
	_ = enc.Encode(v) // an error means that the client has gone
}
