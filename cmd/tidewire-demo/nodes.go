package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cmd/internal/config"
	"github.com/tidewire/tidewire/cmd/internal/node"
	"github.com/tidewire/tidewire/kafkaio"
	"github.com/tidewire/tidewire/replication"
)

// nodes are the nodes of the demo. Each can be stopped and started again.
type nodes struct {
	cfg     options
	brokers []string
	dir     string
	web     http.Handler
	all     []*demoNode
	failed  chan error // one slot: why a node has ended by itself
}

// States of a demoNode, as in /demo/status.
const (
	stopped  = "stopped"
	starting = "starting"
	running  = "running"
	stopping = "stopping"
)

// demoNode is one node. While it is stopped, a stand-in serves the page at its client address, so
// that a page from there continues to work and can be loaded again. Clients cannot connect to the
// stand-in.
type demoNode struct {
	nodes *nodes
	index int
	id    string

	standIn *http.Server // owned by run, and by close after run has ended

	mu      sync.Mutex
	state   string
	closed  bool          // the node must not start again
	ready   chan struct{} // closed when the node serves
	done    chan struct{} // closed when run has ended
	cancel  context.CancelFunc
	running *node.Node // nil: not running
}

func newNodes(cfg options, brokers []string, dir string) *nodes {
	ns := &nodes{cfg: cfg, brokers: brokers, dir: dir, failed: make(chan error, 1)}
	ns.web = newWeb(ns)
	for i := range cfg.clientPorts {
		ns.all = append(ns.all, &demoNode{nodes: ns, index: i, id: fmt.Sprintf("n%d", i+1), state: stopped})
	}
	return ns
}

func (n *demoNode) addr(ports []int) string {
	return net.JoinHostPort(n.nodes.cfg.host, strconv.Itoa(ports[n.index]))
}

// config returns the node's configuration.
func (n *demoNode) config() (config.Config, error) {
	ns := n.nodes
	c := config.Defaults()
	c.NodeID = bridge.NodeID(n.id)
	c.Listen, c.AdminListen = n.addr(ns.cfg.clientPorts), n.addr(ns.cfg.adminPorts)
	loopback := func(i int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(ns.cfg.clusterPorts[i])) }
	c.ClusterListen, c.ClusterAdvertise = loopback(n.index), loopback(n.index)
	for i, other := range ns.all {
		c.Peers = append(c.Peers, replication.Peer{ID: bridge.NodeID(other.id), Addr: loopback(i)})
	}
	c.DataDir = filepath.Join(ns.dir, n.id)
	c.KafkaBrokers = ns.brokers
	c.KafkaGroupID = "tidewire-demo" // not the default: a real cluster may use the same Kafka
	var err error
	exposed := "prices,chat"
	if ns.cfg.hasOrders() {
		exposed += ",orders"
	}
	if ns.cfg.hasTrades() {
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
	c.CacheBytes = 64 << 20 // three nodes share this process
	// On loopback, nodes accept pages from all ports by default.
	if len(ns.cfg.extraOrigins) > 0 || !ns.cfg.onLoopback() {
		c.AllowedOrigins = append(ns.cfg.origins(), ns.cfg.extraOrigins...)
	}
	c.HTTP = ns.web
	c.Traces = os.Getenv("OTEL_EXPORTER_OTLP_ENDPOINT") != ""
	c.Log = ns.cfg.log.With().Str("node", n.id).Logger()
	return c, nil
}

// start starts the node if it is stopped. It does not wait until the node is ready.
func (n *demoNode) start() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.state != stopped || n.closed {
		return nil
	}
	ctx, cancel := context.WithCancel(context.Background())
	n.cancel, n.ready, n.done, n.state = cancel, make(chan struct{}), make(chan struct{}), starting
	go n.run(ctx, n.ready, n.done)
	return nil
}

// run runs the node until it ends, and then starts the stand-in.
func (n *demoNode) run(ctx context.Context, ready, done chan struct{}) {
	defer close(done)
	err := n.serve(ctx, ready)
	n.mu.Lock()
	n.running = nil
	closed := n.closed
	n.mu.Unlock()
	if !closed {
		n.startStandIn()
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cancel() // releases the context if the node has ended by itself
	if n.state != stopping || err != nil {
		select {
		case <-ready:
			n.nodes.cfg.log.Error().Err(err).Str("node", n.id).Msg("node stopped unexpectedly")
		default: // waitReady reports it
		}
		select {
		case n.nodes.failed <- fmt.Errorf("node %s did not start: %v", n.id, err):
		default:
		}
	}
	n.state = stopped
}

// serve creates the node and runs it until ctx ends.
func (n *demoNode) serve(ctx context.Context, ready chan struct{}) error {
	cfg, err := n.config()
	if err != nil {
		return err
	}
	n.stopStandIn()
	made, err := node.New(cfg)
	var listen *net.OpError
	if errors.As(err, &listen) && errors.Is(err, syscall.EADDRINUSE) {
		return fmt.Errorf("%v is in use: choose other ports with -client-ports, -admin-ports or -cluster-ports; for make run: DEMOFLAGS='-client-ports 9080,9180,9280'", listen.Addr)
	}
	if err != nil {
		return err
	}
	n.mu.Lock()
	n.running = made
	n.mu.Unlock()
	ended, watched := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(watched)
		select {
		case <-made.Ready():
			n.mu.Lock()
			if n.state == starting {
				n.state = running
			}
			n.mu.Unlock()
			close(ready)
		case <-ended:
		}
	}()
	err = made.Run(ctx)
	close(ended)
	<-watched
	return err
}

// startStandIn serves the page at the stopped node's client address.
func (n *demoNode) startStandIn() {
	l, err := net.Listen("tcp", n.addr(n.nodes.cfg.clientPorts))
	if err != nil {
		n.nodes.cfg.log.Warn().Err(err).Str("node", n.id).Msg("could not serve the page at the stopped node's address")
		return
	}
	server := &http.Server{Handler: newStandIn(n.id, n.nodes.web), ReadHeaderTimeout: 5 * time.Second, IdleTimeout: 30 * time.Second}
	n.standIn = server
	go server.Serve(l) // returns when stopStandIn closes the server
}

// stopStandIn releases the address. First it lets the stand-in answer its open requests, because
// one of them may be the request to start this node.
func (n *demoNode) stopStandIn() {
	if n.standIn == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	if n.standIn.Shutdown(ctx) != nil {
		n.standIn.Close()
	}
	n.standIn = nil
}

// stop tells the node to stop, like SIGTERM. It does not wait.
func (n *demoNode) stop() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.state == starting || n.state == running {
		n.state = stopping
		n.cancel()
	}
}

// view returns the node's state and, while it runs, its status.
func (n *demoNode) view() (state string, status *bridge.NodeStatus) {
	n.mu.Lock()
	state, made := n.state, n.running
	n.mu.Unlock()
	if made != nil {
		s := made.Status()
		status = &s
	}
	return state, status
}

// waitReady waits until all nodes are ready. It returns nil if ctx ends.
func (ns *nodes) waitReady(ctx context.Context) error {
	const timeout = time.Minute
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	for _, n := range ns.all {
		n.mu.Lock()
		ready := n.ready
		n.mu.Unlock()
		select {
		case <-ready:
		case err := <-ns.failed:
			return err
		case <-ctx.Done():
			return nil
		case <-timer.C:
			why := []string{"it has not started"}
			if _, s := n.view(); s != nil {
				why = s.NotReady
			}
			return fmt.Errorf("node %s is not ready after %s: %v (see its log with -log=info)", n.id, timeout, why)
		}
	}
	return nil
}

// close stops all nodes and waits for them.
func (ns *nodes) close() {
	for _, n := range ns.all {
		n.mu.Lock()
		n.closed = true
		n.mu.Unlock()
		n.stop()
	}
	for _, n := range ns.all {
		n.mu.Lock()
		done := n.done
		n.mu.Unlock()
		if done != nil {
			<-done
		}
		n.stopStandIn()
	}
}
