package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httputil"
	"os"
	"os/signal"
	"syscall"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/kafkaio"
	"github.com/tidewire/tidewire/replication"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/server/node"
)

// This file is what runs in the process of a node. The demo starts its own program with nodeArgument, and writes a
// nodeSpec to its standard input. The node writes readyLine to its standard output, and at last why it has failed.
const (
	nodeArgument = "run-node"
	readyLine    = "ready"
)

// A nodeSpec has the settings that the demo gives a node.
type nodeSpec struct {
	ID                      bridge.NodeID
	Clients, Admin, Cluster string
	Peers                   []replication.Peer
	DataDir                 string
	Brokers, AllowedOrigins []string
	HasOrders, HasTrades    bool
	IsOpen                  bool // IsOpen is set if -host has opened the demo to other machines.
	LogLevel                zerolog.Level
	Web                     string // Web is the address at which the demo serves the page to its nodes.
}

// exitIfNode runs a node and ends the process, if the demo has started this process as one.
func exitIfNode() {
	if len(os.Args) != 2 || os.Args[1] != nodeArgument {
		return
	}
	err := runNode()
	if err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
	os.Exit(0)
}

// runNode runs a node until SIGTERM.
func runNode() error {
	// A terminal sends Ctrl-C and its hangup to the nodes too, but the demo must stop its parts in order.
	signal.Ignore(os.Interrupt, syscall.SIGHUP)
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	var spec nodeSpec
	if err := json.NewDecoder(os.Stdin).Decode(&spec); err != nil {
		return fmt.Errorf("read the node's settings: %w", err)
	}
	// The kernel closes the pipe however the demo ends, so no node outlives it, also on macOS.
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		os.Exit(1)
	}()
	cfg, err := spec.config()
	if err != nil {
		return err
	}
	n, err := node.New(cfg)
	var listen *net.OpError
	if errors.As(err, &listen) && errors.Is(err, syscall.EADDRINUSE) {
		return fmt.Errorf("%v is in use: choose other ports with -client-ports, -admin-ports or -cluster-ports; for make run: DEMOFLAGS='-client-ports 9080,9180,9280'", listen.Addr)
	}
	if err != nil {
		return err
	}
	go func() {
		<-n.Ready()
		fmt.Println(readyLine)
	}()
	return n.Run(ctx)
}

func (s *nodeSpec) config() (config.Config, error) {
	c := config.Defaults()
	c.NodeID, c.Peers, c.DataDir = s.ID, s.Peers, s.DataDir
	c.Listen, c.AdminListen, c.IsOpen = s.Clients, s.Admin, s.IsOpen
	c.ClusterListen, c.ClusterAdvertise = s.Cluster, s.Cluster
	c.KafkaBrokers = s.Brokers
	c.KafkaGroupID = "tidewire-demo" // not the default: a real cluster may use the same Kafka
	var err error
	exposed := "prices,chat"
	if s.HasOrders {
		exposed += ",orders"
	}
	if s.HasTrades {
		exposed += ",trades"
		if err := exposeTrades(&c); err != nil {
			return c, err
		}
	}
	if c.Topics, err = kafkaio.ParseSelectors(exposed); err != nil {
		return c, err
	}
	if c.PublishTopics, err = kafkaio.ParseSelectors("chat"); err != nil {
		return c, err
	}
	c.CacheBytes = 64 << 20 // Three nodes share this machine.
	if len(s.AllowedOrigins) > 0 {
		c.AllowedOrigins = s.AllowedOrigins
	}
	c.HTTP = proxyTo(s.Web)
	c.Traces = os.Getenv("OTEL_EXPORTER_OTLP_ENDPOINT") != ""
	c.Log = newLog(os.Stderr, s.LogLevel).With().Str("node", string(s.ID)).Logger()
	return c, nil
}

// proxyTo passes requests for the page on to the demo. They keep their Host, because the demo checks it.
func proxyTo(addr string) http.Handler {
	return &httputil.ReverseProxy{
		Rewrite:   func(r *httputil.ProxyRequest) { r.Out.URL.Scheme, r.Out.URL.Host = "http", addr },
		Transport: &http.Transport{},
		// The default handler would log each request that a browser cancels.
		ErrorHandler: func(rw http.ResponseWriter, _ *http.Request, err error) {
			http.Error(rw, "the demo does not answer: "+err.Error(), http.StatusBadGateway)
		},
	}
}
