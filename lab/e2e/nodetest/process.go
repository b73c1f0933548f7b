package nodetest

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/child"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/rig"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/server/node"
	"github.com/tidewire/tidewire/wsedge"
)

// asNode is set in the processes that Start starts: they run the test's own program as a node.
const asNode = "NODETEST_NODE"

// Main is the TestMain of packages that call Start.
func Main(m *testing.M) {
	if os.Getenv(asNode) == "" {
		os.Exit(kafkatest.Main(m))
	}
	if err := beNode(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func beNode() error {
	cfg, err := config.FromEnv()
	if err != nil {
		return err
	}
	n, err := node.New(cfg)
	if err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	return n.Run(ctx)
}

// A Node is a node in its own process.
type Node struct {
	*rig.Node
	of *rig.Nodes
	i  int
}

// Start starts a cluster of size nodes that expose the topics, and waits until they are ready. env
// has more variables for them. The nodes end with the test.
func Start(t testing.TB, size int, brokers []string, topics string, env ...string) (nodes []*Node) {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	// There are no edge nodes. With their secret, each node would stretch it, which is most of its start.
	env = append([]string{asNode + "=1", "TIDEWIRE_GROUPS=3", "TIDEWIRE_CACHE_BYTES=64MiB", "TIDEWIRE_EDGE_SECRET="}, env...)
	of, err := rig.Voters(rig.Config{Program: self, Dir: t.TempDir(), Brokers: func(string) ([]string, error) { return brokers, nil }, Topics: topics,
		Group: "test", Env: env}, size)
	if err != nil {
		t.Fatal(err)
	}
	return startAll(t, of)
}

// StartWithEdge starts a cluster as Start does, and returns an edge node of it that is ready.
func StartWithEdge(t testing.TB, voters int, brokers []string, topics string) *Node {
	t.Helper()
	nodes := Start(t, voters, brokers, topics, "TIDEWIRE_EDGE_SECRET=between-the-voters-and-the-edge-of-a-test")
	edges, err := rig.Edges(nodes[0].of, 1)
	if err != nil {
		t.Fatal(err)
	}
	return startAll(t, edges)[0]
}

func startAll(t testing.TB, of *rig.Nodes) (nodes []*Node) {
	t.Helper()
	t.Cleanup(func() {
		of.Close()
		for _, n := range nodes {
			showLog(t, n.Name, n.Log)
		}
	})
	for i, n := range of.List {
		nodes = append(nodes, &Node{n, of, i})
	}
	if err := of.StartAll(t.Context()); err != nil {
		t.Fatal(err)
	}
	return nodes
}

// Start starts a stopped node again.
func (n *Node) Start(t testing.TB) {
	t.Helper()
	if err := n.of.Start(n.i); err != nil {
		t.Fatal(err)
	}
}

// Signal sends the node's process a signal.
func (n *Node) Signal(s syscall.Signal) { n.Proc.Signal(s) }

// End sends the node's process a signal that ends it, and waits until it has ended.
func (n *Node) End(how syscall.Signal) {
	n.Signal(how)
	<-n.Proc.Exited
}

// Ready reports whether the node may serve clients.
func (n *Node) Ready() bool { return n.Get("/readyz") != nil }

// Get returns the answer of the admin port, or nil if its status is not 200.
func (n *Node) Get(path string) []byte {
	ctx, cancel := context.WithTimeout(context.Background(), waitTime)
	defer cancel()
	body, err := n.of.Get(ctx, n.i, path)
	if err != nil {
		return nil
	}
	return body
}

// Status returns the node's status, which is empty if the node does not answer.
func (n *Node) Status() (s bridge.NodeStatus) {
	_ = json.Unmarshal(n.Get("/status"), &s)
	return s
}

// Sessions returns the sessions of the node's clients, or none if the node does not answer.
func (n *Node) Sessions() []wsedge.SessionInfo {
	var page wsedge.SessionPage
	_ = json.Unmarshal(n.Get("/sessions"), &page)
	return page.Sessions
}

// Addresses returns the client addresses of the nodes.
func Addresses(nodes []*Node) (addrs []string) {
	for _, n := range nodes {
		addrs = append(addrs, n.Client)
	}
	return addrs
}

// Program starts a program that ends with the test. If the test fails, the end of its output is
// shown.
func Program(t testing.TB, name string, cmd *exec.Cmd) *child.Process {
	t.Helper()
	log := filepath.Join(t.TempDir(), "log")
	p, err := child.Start(cmd, log)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		p.Signal(syscall.SIGCONT) // the test may have paused it with SIGSTOP
		p.Kill()
		showLog(t, name, log)
	})
	return p
}

// showLog prints the end of a log if the test has failed.
func showLog(t testing.TB, name, file string) {
	if t.Failed() {
		printed, _ := os.ReadFile(file)
		t.Logf("%s printed:\n%s", name, printed[max(0, len(printed)-8000):])
	}
}
