package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/secret"
)

// externalCluster is a cluster that the demo has not started, such as that of docker-compose.yml.
// The demo writes sample prices for it, serves the page, and gets the cluster's status from the
// admin ports. The page cannot stop its nodes.
type externalCluster struct {
	cfg    options
	client http.Client
	token  string
}

// stoppedWith is the command with which users stop and start nodes.
const stoppedWith = "docker compose"

// serveExternal runs until ctx ends or something fails. It calls ready when the page can be loaded.
func serveExternal(ctx context.Context, cfg options, ready func(page string)) error {
	o := &externalCluster{cfg: cfg, client: http.Client{Timeout: 4 * time.Second}}
	if file := os.Getenv("TIDEWIRE_ADMIN_TOKEN_FILE"); file != "" {
		s, err := secret.FromFile(file, nil)
		if err != nil {
			return fmt.Errorf("TIDEWIRE_ADMIN_TOKEN_FILE: %w", err)
		}
		o.token = s.Value()
	}
	k, err := startKafka(ctx, cfg)
	if err != nil {
		return err
	}
	defer k.close()
	ctx, stop := context.WithCancel(ctx)
	var running sync.WaitGroup
	defer func() { stop(); running.Wait() }()
	failed := make(chan error, 2) // one for each server
	serve := func(flag string, port int, h http.Handler) error {
		l, err := net.Listen("tcp", net.JoinHostPort(cfg.host, strconv.Itoa(port)))
		if err != nil {
			return fmt.Errorf("%w: choose another port with %s", err, flag)
		}
		server := &http.Server{Handler: h, ReadHeaderTimeout: 5 * time.Second, IdleTimeout: 30 * time.Second}
		running.Go(func() { <-ctx.Done(); _ = server.Close() })
		running.Go(func() {
			if err := server.Serve(l); !errors.Is(err, http.ErrServerClosed) {
				failed <- err
			}
		})
		return nil
	}
	if err := serve("-page-port", cfg.pagePort, o.handler()); err != nil {
		return err
	}
	if cfg.hasTrades() {
		if err := serve("-registry-port", cfg.registryPort, demoRegistry{}); err != nil {
			return err
		}
		running.Go(func() { k.produceTrades(ctx) })
	}
	running.Go(func() { k.producePrices(ctx, cfg.rate, cfg.log) })
	if cfg.hasOrders() {
		running.Go(func() { k.produceOrders(ctx) })
	}
	ready(fmt.Sprintf("http://%s/", net.JoinHostPort(cfg.shownHost(), strconv.Itoa(cfg.pagePort))))
	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
		return nil
	}
}

func (o *externalCluster) handler() http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /", http.FileServerFS(pageFiles()))
	mux.HandleFunc("GET /demo/config", func(rw http.ResponseWriter, _ *http.Request) {
		reply(rw, map[string]any{"run": runID, "nodes": o.nodes(), "manual": stoppedWith, "orders": o.cfg.hasOrders()})
	})
	mux.HandleFunc("GET /demo/status", o.status)
	return guard(&o.cfg, mux)
}

// nodes returns the nodes in the flags, with their names in the compose file.
func (o *externalCluster) nodes() (out []nodeView) {
	for i, port := range o.cfg.clientPorts {
		out = append(out, nodeView{ID: fmt.Sprintf("n%d", i+1), Port: port, Admin: o.cfg.adminPorts[i], State: stopped})
	}
	return out
}

func (o *externalCluster) status(rw http.ResponseWriter, r *http.Request) {
	all, err := o.ask(r.Context())
	if err != nil {
		o.cfg.log.Warn().Err(err).Msg("could not get the status of any node")
	}
	out := statusView{Run: runID, Nodes: o.nodes(), Groups: []bridge.GroupStatus{}, Partitions: []bridge.PartitionStatus{}}
	for _, s := range all {
		for i := range out.Nodes {
			if v := &out.Nodes[i]; v.ID == string(s.Node) {
				v.State, v.Ready, v.Connections, v.Subscriptions = running, s.Ready, s.Connections, s.Subscriptions
			}
		}
	}
	out.merge(all)
	reply(rw, out)
}

// ask returns the status of all reachable nodes, from the first one that answers.
func (o *externalCluster) ask(ctx context.Context) ([]*bridge.NodeStatus, error) {
	var failed []error
	for _, addr := range o.cfg.admin {
		var status struct {
			Nodes []*bridge.NodeStatus `json:"nodes"`
		}
		err := getJSON(ctx, &o.client, "http://"+addr+"/status?cluster=true", o.token, &status)
		if err == nil {
			return status.Nodes, nil
		}
		failed = append(failed, err)
	}
	return nil, errors.Join(failed...)
}

// getJSON decodes the answer of an admin port into v. The token may be empty.
func getJSON(ctx context.Context, client *http.Client, url, token string, v any) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	res, err := client.Do(req)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	if res.StatusCode != http.StatusOK {
		return errors.New(req.Host + ": " + res.Status)
	}
	return json.NewDecoder(io.LimitReader(res.Body, 16<<20)).Decode(v)
}

// addresses parses a list of host:port.
func addresses(text string) (out []string, err error) {
	for part := range strings.SplitSeq(text, ",") {
		// SplitHostPort takes https://n1 for the host https, which would get the token unencrypted.
		if _, _, err := net.SplitHostPort(strings.TrimSpace(part)); err != nil || strings.Contains(part, "://") {
			return nil, errors.New("want addresses such as n1:8081,n2:8081")
		}
		out = append(out, strings.TrimSpace(part))
	}
	return out, nil
}
