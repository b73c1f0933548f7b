package main

import (
	"cmp"
	"crypto/rand"
	"embed"
	"encoding/json"
	"io/fs"
	"net"
	"net/http"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/wsedge/door"
)

//go:embed page
var page embed.FS

// runID tells the page that the demo has restarted, so that it drops the records and positions of the run before.
var runID = rand.Text()

// web serves the page, and its requests to the demo itself: /demo/config, /demo/status, and POST
// /demo/crash, /demo/stop and /demo/start with ?node=n1. A request that crashes the node through which it came may get
// no answer.
type web struct{ nodes *nodes }

func newWeb(ns *nodes) http.Handler {
	w := &web{nodes: ns}
	mux := http.NewServeMux()
	mux.Handle("GET /", http.FileServerFS(pageFiles()))
	mux.HandleFunc("GET /demo/config", w.config)
	mux.HandleFunc("GET /demo/status", w.status)
	mux.HandleFunc("POST /demo/crash", w.control(func(n *demoNode) error { n.crash(); return nil }))
	mux.HandleFunc("POST /demo/stop", w.control(func(n *demoNode) error { n.stop(); return nil }))
	mux.HandleFunc("POST /demo/start", w.control((*demoNode).start))
	return guard(&ns.cfg, mux)
}

// newStandIn returns the handler at a stopped node's address. It serves the page, and answers every other request with how
// to start the node again.
func newStandIn(id string, web http.Handler) http.Handler {
	return http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		_, err := fs.Stat(page, path.Join("page", r.URL.Path))
		if err == nil || strings.HasPrefix(r.URL.Path, "/demo/") {
			web.ServeHTTP(rw, r)
			return
		}
		rw.Header().Set("Access-Control-Allow-Origin", "*") // The page of another node asks why its WebSocket failed.
		http.Error(rw, "node "+id+" is stopped: start it again on the demo's page, or use another node's port", http.StatusServiceUnavailable)
	})
}

func pageFiles() fs.FS {
	files, err := fs.Sub(page, "page")
	if err != nil {
		panic(err) // the folder is part of the binary
	}
	return files
}

// guard refuses requests for other host names, because another site could point its name at the
// demo. It also prevents other pages from embedding the page. It refuses forwarded requests unless -host has opened the
// demo. Beside an external cluster -host shows no such choice, because a container must listen on all addresses.
func guard(cfg *options, next http.Handler) http.Handler {
	// If a node refuses a WebSocket, the client asks it for the reason over HTTP.
	sources := "'self' ws:"
	for _, port := range cfg.clientPorts {
		sources += " http://*:" + strconv.Itoa(port)
	}
	return http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		if !cfg.ownHost(r.Host) {
			http.Error(rw, "unknown host name "+strconv.Quote(r.Host)+": use one of the addresses that the demo has printed. To use a proxy, run your own nodes", http.StatusForbidden)
			return
		}
		if (cfg.onLoopback() || len(cfg.admin) > 0) && door.HasRemoteClient(r.Header, false) {
			http.Error(rw, "the demo has no login, so it refuses forwarded requests. To use a proxy, run your own nodes", http.StatusForbidden)
			return
		}
		if strings.EqualFold(r.Header.Get("Upgrade"), "websocket") {
			http.Error(rw, "this is the demo's page: open a WebSocket at a node's /ws, as in /ws?subject=/prices/*", http.StatusNotFound)
			return
		}
		h := rw.Header()
		h.Set("Content-Security-Policy", "default-src 'self'; connect-src "+sources+"; base-uri 'none'; form-action 'none'; frame-ancestors 'none'")
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("Referrer-Policy", "no-referrer")
		h.Set("Cache-Control", "no-store")
		next.ServeHTTP(rw, r)
	})
}

// control calls do with the node in ?node=. Only the demo's own page may use it.
func (w *web) control(do func(*demoNode) error) http.HandlerFunc {
	return func(rw http.ResponseWriter, r *http.Request) {
		if !slices.Contains(w.nodes.cfg.origins(), r.Header.Get("Origin")) && !fromOwnAddress(r) {
			http.Error(rw, "only the demo's own page may do that", http.StatusForbidden)
			return
		}
		if !w.nodes.isUp.Load() { // The demo would wait in vain for a crashed node, and then end.
			http.Error(rw, "the demo is still starting: try again in a moment", http.StatusConflict)
			return
		}
		id := r.URL.Query().Get("node")
		for _, n := range w.nodes.all {
			if n.id != id {
				continue
			}
			if err := do(n); err != nil {
				http.Error(rw, err.Error(), http.StatusConflict)
				return
			}
			rw.WriteHeader(http.StatusAccepted)
			return
		}
		http.Error(rw, "there is no node "+strconv.Quote(id), http.StatusNotFound)
	}
}

// fromOwnAddress reports whether the request comes from a page at its own Host, which guard has checked. The list of
// origins is not enough, because it has no IPv6 address, and not those of a demo on all addresses.
func fromOwnAddress(r *http.Request) bool { return r.Header.Get("Origin") == "http://"+r.Host }

func (c *options) onAllAddresses() bool {
	ip := net.ParseIP(c.host)
	return ip != nil && ip.IsUnspecified()
}

func (c *options) onLoopback() bool {
	ip := net.ParseIP(c.host)
	return c.host == "localhost" || ip != nil && ip.IsLoopback()
}

// ownHost reports whether a request's Host is an address of this demo.
func (c *options) ownHost(host string) bool {
	name, port, err := net.SplitHostPort(host)
	if err != nil {
		return false
	}
	if n, err := strconv.Atoi(port); err != nil || !slices.Contains(c.clientPorts, n) && n != c.pagePort {
		return false
	}
	return slices.Contains(c.names(), name) || c.onAllAddresses() && net.ParseIP(name) != nil
}

func (c *options) names() []string { return []string{c.shownHost(), "127.0.0.1", "localhost", "::1"} }

// origins returns the origins of the page, which the nodes must accept. A demo on all addresses
// accepts every page.
func (c *options) origins() []string {
	var out []string
	if c.onAllAddresses() {
		out = append(out, "*")
	}
	for _, port := range c.clientPorts {
		for _, name := range c.names() {
			if !strings.Contains(name, ":") { // not IPv6: nodes would read its brackets as a pattern
				out = append(out, "http://"+name+":"+strconv.Itoa(port))
			}
		}
	}
	return out
}

type nodeView struct {
	ID            string `json:"id"`
	Port          int    `json:"port"`
	Admin         int    `json:"admin,omitempty"`
	State         string `json:"state"`
	HasCrashed    bool   `json:"crashed,omitempty"`
	PID           int    `json:"pid,omitempty"`
	Ready         bool   `json:"ready"`
	Connections   int64  `json:"connections"`
	Subscriptions int64  `json:"subscriptions"`
}

func (w *web) config(rw http.ResponseWriter, r *http.Request) {
	cfg := &w.nodes.cfg
	// The page links to the consoles under its own host name, so it gets their ports only if they listen there.
	name, _, _ := net.SplitHostPort(r.Host) // guard has checked the host.
	hasConsoles := cfg.onLoopback() || name == "127.0.0.1" || name == "localhost"
	var out []nodeView
	for _, n := range w.nodes.all {
		v := nodeView{ID: n.id, Port: cfg.clientPorts[n.index]}
		if hasConsoles {
			v.Admin = cfg.adminPorts[n.index]
		}
		out = append(out, v)
	}
	reply(rw, map[string]any{"run": runID, "nodes": out, "orders": w.nodes.cfg.hasOrders()})
}

// statusView is the answer to /demo/status. Groups and partitions are as the node with the latest
// state sees them.
type statusView struct {
	Run        string                   `json:"run"`
	Nodes      []nodeView               `json:"nodes"`
	Groups     []bridge.GroupStatus     `json:"groups"`
	Partitions []bridge.PartitionStatus `json:"partitions"`
}

func (w *web) status(rw http.ResponseWriter, r *http.Request) {
	var all []*bridge.NodeStatus
	out := statusView{Run: runID, Groups: []bridge.GroupStatus{}, Partitions: []bridge.PartitionStatus{}}
	for _, n := range w.nodes.all {
		v := n.view()
		var s *bridge.NodeStatus
		if v.State == running {
			s = n.status(r.Context())
		}
		if s != nil {
			v.Ready, v.Connections, v.Subscriptions = s.Ready, s.Connections, s.Subscriptions
			all = append(all, s)
		}
		out.Nodes = append(out.Nodes, v)
	}
	out.merge(all)
	reply(rw, out)
}

// merge adds groups and partitions. For each group the highest term counts, for each partition the
// highest position.
func (v *statusView) merge(all []*bridge.NodeStatus) {
	groups := map[bridge.GroupID]int{}
	partitions := map[bridge.TopicPartition]int{}
	for _, s := range all {
		for _, g := range s.Groups {
			i, ok := groups[g.Group]
			if !ok {
				groups[g.Group] = len(v.Groups)
				v.Groups = append(v.Groups, g)
			} else if old := v.Groups[i]; g.Term > old.Term || g.Term == old.Term && old.Leader == "" {
				v.Groups[i] = g
			}
		}
		for _, p := range s.Partitions {
			tp := bridge.TopicPartition{Topic: p.Topic, Partition: p.Partition}
			i, ok := partitions[tp]
			if !ok {
				partitions[tp] = len(v.Partitions)
				v.Partitions = append(v.Partitions, p)
			} else if old := v.Partitions[i]; p.Epoch > old.Epoch || p.Epoch == old.Epoch && p.Seqno > old.Seqno {
				v.Partitions[i] = p
			}
		}
	}
	slices.SortFunc(v.Groups, func(a, b bridge.GroupStatus) int { return cmp.Compare(a.Group, b.Group) })
	slices.SortFunc(v.Partitions, func(a, b bridge.PartitionStatus) int {
		return cmp.Or(strings.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
}

func reply(rw http.ResponseWriter, v any) {
	rw.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(rw).Encode(v) // an error means that the browser has disconnected
}
