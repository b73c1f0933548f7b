package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cmd/internal/health"
	"github.com/tidewire/tidewire/replication"
)

// adminHandler serves the admin port.
func (n *Node) adminHandler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Vary", "Accept")
		if wantsPage(r) {
			http.Redirect(w, r, "/console/", http.StatusSeeOther)
			return
		}
		fmt.Fprintf(w, "tidewire %s, node %s\n\n/console/  the cluster, its rates and sessions, to look at in a browser\n/healthz   the process runs\n/readyz    it can serve\n/status    what it knows (?cluster=true: all nodes)\n/sessions  its clients, the furthest behind first\n/explain   why a user lacks a record (?subject=/orders/17&user=anna)\n/members   the members of the cluster\n/metrics   for Prometheus\n/debug/pprof/  profiles, for go tool pprof\n/admin/revocations  revoked tokens\n", Version(), n.cfg.NodeID)
	})
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "ok") })
	guard := newGuard(&n.cfg.Admin)
	guard.cas, guard.log = n.adminCAs, n.component("admin")
	mux.HandleFunc("POST /console/login", guard.login)
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, r *http.Request) {
		if why := n.notReady(); len(why) > 0 {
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
	mux.Handle("GET /metrics", promhttp.HandlerFor(n.metrics.registry, promhttp.HandlerOpts{}))
	view := n.consoleView()
	mux.HandleFunc("GET /status", func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Get("view") == "console" {
			w.Header().Set("Cache-Control", "no-store")
			writeJSON(w, view.Status(r.Context(), r.URL.Query().Get("topic"), r.URL.Query().Get("order")))
			return
		}
		if r.URL.Query().Get("cluster") == "true" {
			writeJSON(w, n.ClusterStatus(r.Context()))
			return
		}
		writeJSON(w, n.Status())
	})
	n.membersRoutes(mux)
	n.revokeRoutes(mux)
	n.kafkaRoutes(mux)
	n.consoleRoutes(mux)
	n.profileRoutes(mux)
	return n.checkHost(guard.protect(mux))
}

// warner logs each line of the HTTP server as a warning, such as failed handshakes and handlers
// that panicked. Otherwise these lines would be plain text among lines of JSON.
type warner struct{ log zerolog.Logger }

func (w *warner) Write(line []byte) (int, error) {
	w.log.Warn().Msg(strings.TrimSpace(string(line)))
	return len(line), nil
}

func writeJSON(w http.ResponseWriter, v any) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	enc := json.NewEncoder(w)
	enc.SetIndent("", "  ")
	_ = enc.Encode(v) // an error means that the client has gone
}

// Status returns this node's own status.
func (n *Node) Status() bridge.NodeStatus {
	s := bridge.NodeStatus{
		Node:          n.cfg.NodeID,
		Version:       Version(),
		Formats:       replication.Formats(),
		UptimeSeconds: int64(time.Since(n.created).Seconds()),
		Client:        n.Addr(),
		NotReady:      n.notReady(),
		KafkaCluster:  n.kafkaGate.Report().Binding.ID,
	}
	s.Ready = len(s.NotReady) == 0
	for _, e := range n.cfg.Exposures() {
		if e.Warn {
			s.Open = append(s.Open, e.String())
		}
	}
	edge, store := n.edge.Stats(), n.store.Stats()
	s.Connections, s.Subscriptions, s.Blocked, s.Away = edge.Connections, edge.Subscriptions, edge.Blocked, edge.NotServing
	s.Counters = &bridge.Counters{
		Records: n.metrics.records.Load(), RecordBytes: n.metrics.recordBytes.Load(),
		Delivered: edge.Delivered, DeliveredBytes: edge.Bytes, Publishes: edge.Acked, NotPublished: edge.NotAcked,
		SlowCloses: edge.SlowCloses,

		RecordAgeMillis: n.metrics.ageMillis.Load(), RecordAgeSamples: n.metrics.ageSamples.Load(),
		DeliveredAgeMillis: edge.AgeMillis, DeliveredAgeSamples: edge.AgeSamples,
	}
	s.Cache = bridge.CacheStatus{Bytes: store.Bytes, Budget: store.Budget, Records: store.Records}
	if n.isUp() {
		if e, ok := n.replication.(*replication.Edge); ok {
			s.Role, s.Source = "edge", e.Source()
		}
		if n.voter != nil {
			s.Edges = n.voter.Edges()
		}
		s.Kafka = n.kafkaStatus()
		s.Groups = n.replication.Groups()
		s.ClusterPort = n.replication.Protection()
		s.Partitions = n.bridge.PartitionStatuses()
		_, stuck := n.stuck()
		s.State = n.bridge.StateTopics()
		s.Cache.Indexes = n.bridge.IndexMemory()
		s.NotServed = slices.Concat(n.topics.Missing(), stuck)
		s.Warnings = append(n.kafkaWarnings(), n.topicWarnings()...)
		s.Differs = n.surveyed.Load().Differs
		s.Unlisted = n.bridge.Unlisted()
	}
	return s
}

// A ClusterStatus has every node's own status, and the reasons for those that are missing.
type ClusterStatus = health.Cluster

// peerStatusTimeout limits the request to each other node.
const peerStatusTimeout = 2 * time.Second

// ClusterStatus asks all members, by name, and also this node if it is not a member.
func (n *Node) ClusterStatus(ctx context.Context) ClusterStatus {
	if !n.isUp() {
		return ClusterStatus{Nodes: []bridge.NodeStatus{n.Status()}}
	}
	members := n.replication.MemberIDs()
	if !slices.Contains(members, n.cfg.NodeID) {
		members = append(members, n.cfg.NodeID)
	}
	ctx, cancel := context.WithTimeout(ctx, peerStatusTimeout)
	defer cancel()
	nodes := make([]bridge.NodeStatus, len(members))
	errs := make([]error, len(members))
	var wg sync.WaitGroup
	for i, id := range members {
		wg.Go(func() {
			if id == n.cfg.NodeID {
				nodes[i] = n.Status()
				return
			}
			nodes[i], errs[i] = n.replication.Status(ctx, id)
		})
	}
	wg.Wait()
	out := ClusterStatus{}
	for i, id := range members {
		if errs[i] == nil {
			out.Nodes = append(out.Nodes, nodes[i])
			continue
		}
		if out.Unreachable == nil {
			out.Unreachable = make(map[bridge.NodeID]string)
		}
		switch {
		case errors.Is(errs[i], bridge.ErrNotCoordinator):
			// The request was not sent, because there is no connection.
			out.Unreachable[id] = fmt.Sprintf("%s does not answer", id)
		case ctx.Err() != nil:
			out.Unreachable[id] = fmt.Sprintf("%s does not answer within %v", id, peerStatusTimeout)
		default:
			out.Unreachable[id] = errs[i].Error()
		}
	}
	return out
}

// peerService answers the requests of other nodes.
type peerService Node

// Publish writes a record to a partition that this node coordinates.
func (s *peerService) Publish(ctx context.Context, tp bridge.TopicPartition, req bridge.PublishRequest) (bridge.PublishResult, error) {
	return s.bridge.LocalPublish(ctx, tp, req)
}

// Head returns the head of a partition that this node coordinates.
func (s *peerService) Head(ctx context.Context, tp bridge.TopicPartition) (bridge.Position, error) {
	return s.bridge.LocalHead(ctx, tp)
}

// Revoke revokes tokens, as the leader of group 0.
func (s *peerService) Revoke(ctx context.Context, r bridge.Revocation) error {
	return s.bridge.LocalRevoke(ctx, r)
}

// Cached returns what this node's cache has of a partition.
func (s *peerService) Cached(ctx context.Context, tp bridge.TopicPartition, to bridge.Position, emit func(bridge.CachedRun) error) error {
	return s.bridge.LocalCached(ctx, tp, to, emit)
}

// Status returns this node's own status.
func (s *peerService) Status(context.Context) (bridge.NodeStatus, error) {
	return (*Node)(s).Status(), nil
}
