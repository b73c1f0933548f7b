package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/replication"
)

// nodes are the nodes of the demo. Each is a process (process.go), so that it can be killed like a real one.
type nodes struct {
	cfg     options
	brokers []string
	dir     string
	web     http.Handler
	server  *http.Server // server serves web to the nodes, which pass it on at their client addresses.
	client  http.Client  // client asks the nodes' admin ports.
	all     []*demoNode
	failed  chan error  // one slot: why a node has ended by itself
	isUp    atomic.Bool // isUp is set once all nodes have been ready.
}

// States of a demoNode, as in /demo/status.
const (
	stopped  = "stopped"
	starting = "starting"
	running  = "running"
	stopping = "stopping"
)

// closeTimeout is how long the nodes may take to stop at the demo's end, before it kills them. After a crash, the
// consumer group waits ten seconds for the dead member, and the others cannot leave it meanwhile.
const closeTimeout = 2 * time.Second

// demoNode is one node. While it is stopped, a stand-in serves the page at its client address, so
// that a page from there continues to work and can be loaded again. Clients cannot connect to the
// stand-in.
type demoNode struct {
	nodes *nodes
	index int
	id    string

	standIn *http.Server // owned by run, and by close after run has ended

	mu         sync.Mutex
	state      string
	hasCrashed bool          // hasCrashed says that the node is stopped, and did not stop in good order.
	closed     bool          // the node must not start again
	ready      chan struct{} // closed when the node serves
	done       chan struct{} // closed when run has ended
	cancel     context.CancelFunc
	process    *os.Process // nil: not running
}

func newNodes(cfg options, brokers []string, dir string) (*nodes, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, fmt.Errorf("serve the page to the nodes: %w", err)
	}
	ns := &nodes{cfg: cfg, brokers: brokers, dir: dir, failed: make(chan error, 1)}
	ns.client = http.Client{Timeout: time.Second, Transport: &http.Transport{}}
	ns.web = newWeb(ns)
	for i := range cfg.clientPorts {
		ns.all = append(ns.all, &demoNode{nodes: ns, index: i, id: fmt.Sprintf("n%d", i+1), state: stopped})
	}
	ns.server = &http.Server{Addr: l.Addr().String(), Handler: ns.web, ReadHeaderTimeout: 5 * time.Second}
	go ns.server.Serve(l) // Serve returns when close closes the server.
	return ns, nil
}

func (n *demoNode) clientAddr() string {
	return net.JoinHostPort(n.nodes.cfg.host, strconv.Itoa(n.nodes.cfg.clientPorts[n.index]))
}

func (n *demoNode) adminAddr() string {
	return net.JoinHostPort(n.nodes.cfg.adminHost(), strconv.Itoa(n.nodes.cfg.adminPorts[n.index]))
}

func (n *demoNode) spec() nodeSpec {
	ns := n.nodes
	loopback := func(i int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(ns.cfg.clusterPorts[i])) }
	s := nodeSpec{
		ID: bridge.NodeID(n.id), DataDir: filepath.Join(ns.dir, n.id), Brokers: ns.brokers, Web: ns.server.Addr,
		Clients: n.clientAddr(), Admin: n.adminAddr(), Cluster: loopback(n.index), IsOpen: !ns.cfg.onLoopback(),
		HasOrders: ns.cfg.hasOrders(), HasTrades: ns.cfg.hasTrades(), LogLevel: ns.cfg.log.GetLevel(),
	}
	for i, other := range ns.all {
		s.Peers = append(s.Peers, replication.Peer{ID: bridge.NodeID(other.id), Addr: loopback(i)})
	}
	// On loopback, nodes accept pages from all ports by default.
	if len(ns.cfg.extraOrigins) > 0 || !ns.cfg.onLoopback() {
		s.AllowedOrigins = append(ns.cfg.origins(), ns.cfg.extraOrigins...)
	}
	return s
}

// start starts the node if it is stopped. It does not wait until the node is ready. It refuses a node that is
// still stopping, which can take ten seconds, because that node would stay down.
func (n *demoNode) start() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.state == stopping {
		return errors.New("the node is still stopping: start it when it has stopped")
	}
	if n.state != stopped || n.closed {
		return nil
	}
	ctx, cancel := context.WithCancel(context.Background())
	n.cancel, n.ready, n.done = cancel, make(chan struct{}), make(chan struct{})
	n.state, n.hasCrashed = starting, false
	go n.run(ctx, n.ready, n.done)
	return nil
}

// run runs the node until it ends, and then starts the stand-in.
func (n *demoNode) run(ctx context.Context, ready, done chan struct{}) {
	defer close(done)
	n.stopStandIn()
	err := n.serve(ctx, ready)
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cancel() // releases the context if the node has ended by itself
	if !n.closed {
		n.startStandIn()
	}
	var exit *exec.ExitError
	wasKilled := errors.As(err, &exit) && !exit.Exited()
	if err != nil && !(wasKilled && n.state == stopping) {
		n.nodes.report(n.id, err)
	}
	n.state, n.hasCrashed, n.process = stopped, err != nil, nil
}

// serve runs the node's process until it ends, and sends it SIGTERM when ctx ends. It returns nil after a clean stop.
func (n *demoNode) serve(ctx context.Context, ready chan struct{}) error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, program, nodeArgument)
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.Stderr = os.Stderr
	in, err := cmd.StdinPipe() // The pipe stays open, because the node ends with it.
	if err != nil {
		return err
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	n.mu.Lock()
	err = cmd.Start()
	n.process = cmd.Process
	n.mu.Unlock()
	var failure string
	if err == nil {
		_ = json.NewEncoder(in).Encode(n.spec()) // Writing fails only if the process has ended, which Wait reports.
		failure = n.follow(out, ready)
		err = cmd.Wait()
	}
	switch {
	case failure != "":
		return errors.New(failure)
	case errors.Is(err, context.Canceled):
		return nil
	}
	return err
}

// follow reads the node's output until the process ends, and returns why the node has failed, if it has said so.
func (n *demoNode) follow(out io.Reader, ready chan struct{}) string {
	var failure []string
	for lines := bufio.NewScanner(out); lines.Scan(); {
		if lines.Text() != readyLine {
			failure = append(failure, lines.Text())
			continue
		}
		n.mu.Lock()
		if n.state == starting {
			n.state = running
		}
		n.mu.Unlock()
		close(ready)
	}
	return strings.Join(failure, "\n")
}

// startStandIn serves the page at the stopped node's client address.
func (n *demoNode) startStandIn() {
	l, err := net.Listen("tcp", n.clientAddr())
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

// stop stops the node in good order, with SIGTERM. It does not wait.
func (n *demoNode) stop() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.state == starting || n.state == running {
		n.state = stopping
		n.cancel()
	}
}

// crash kills the node with SIGKILL, so that it tells nobody and saves nothing. It does not wait.
func (n *demoNode) crash() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.state == stopped {
		return
	}
	n.state = stopping
	if n.process != nil {
		_ = n.process.Kill() // Kill fails only if the process has ended.
	}
	n.cancel() // A process that has not started yet must not start.
}

// view returns what the demo knows of the node without asking it.
func (n *demoNode) view() nodeView {
	n.mu.Lock()
	defer n.mu.Unlock()
	v := nodeView{ID: n.id, Port: n.nodes.cfg.clientPorts[n.index], State: n.state, HasCrashed: n.hasCrashed}
	if n.process != nil {
		v.PID = n.process.Pid
	}
	return v
}

// status asks the node for its status. It returns nil if the node does not answer.
func (n *demoNode) status(ctx context.Context) *bridge.NodeStatus {
	var s bridge.NodeStatus
	if getJSON(ctx, &n.nodes.client, "http://"+n.adminAddr()+"/status", "", &s) != nil {
		return nil
	}
	return &s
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
			if s := n.status(ctx); s != nil {
				why = s.NotReady
			}
			return fmt.Errorf("node %s is not ready after %s: %v (see its log with -log=info)", n.id, timeout, why)
		}
	}
	ns.isUp.Store(true)
	return nil
}

// report logs why a node has ended by itself. Until the demo is up, waitReady returns that instead.
func (ns *nodes) report(id string, err error) {
	if ns.isUp.Load() {
		ns.cfg.log.Error().Err(err).Str("node", id).Msg("node stopped unexpectedly")
		return
	}
	select {
	case ns.failed <- fmt.Errorf("node %s did not start: %w", id, err):
	default:
	}
}

// close stops all nodes and waits for them.
func (ns *nodes) close() {
	defer ns.client.CloseIdleConnections()
	defer ns.server.Close()
	for _, n := range ns.all {
		n.mu.Lock()
		n.closed = true
		n.mu.Unlock()
		n.stop()
		defer time.AfterFunc(closeTimeout, n.crash).Stop()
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
