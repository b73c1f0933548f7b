package rig

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/child"
	"github.com/tidewire/tidewire/internal/wait"
)

// Config has the settings that all nodes of a cluster share.
type Config struct {
	Program string  // path of the program
	Dir     string  // folder for data and logs; it must exist
	Network Network // has the hosts n1… and e1…; nil: all nodes are on 127.0.0.1
	// Brokers returns the addresses at which a host reaches Kafka.
	Brokers func(host string) ([]string, error)
	Topics  string   // clients may read them and publish to them
	Group   string   // the consumer group
	Secret  string   // protects the cluster ports; empty: nothing does. Edge nodes do not get it
	Env     []string // more variables, as NAME=value; they override the others
	// Thread, if not nil, is called on the thread that starts node i. The node inherits settings of
	// the thread, such as its processors.
	Thread func(i int) error
}

// Nodes are the processes of either the voters or the edge nodes of a cluster. Different goroutines
// may use different nodes at the same time.
type Nodes struct {
	Config
	List  []*Node
	Kills atomic.Int64

	voters *Nodes // the voters that these edge nodes follow; nil: these are voters
	http   http.Client

	mu    sync.Mutex // guards the rest
	watch Watcher
	down  map[string]bool
}

// A Node is one process of Nodes.
type Node struct {
	Name                   string
	Client, Admin, Cluster string // addresses of its ports, for use by this process
	Dir, Log               string
	Program                string         // if it differs from Config.Program
	Env                    []string       // its own variables; they override those of Config
	Proc                   *child.Process // nil: the node is not running

	removed bool // it was removed from the cluster
}

// A Watcher is notified when a node can no longer serve its clients, and when it can again. The
// Driver of package verify is one.
type Watcher interface {
	NodeDown(node string)
	NodeUp(node string)
}

const (
	clientPort  = 8080
	AdminPort   = 8081 // for operators
	clusterPort = 7070
	edgeSecret  = "between-voters-and-edges-of-one-proof-0123456789"
	// AdminToken is the token for the admin ports. It is required when they are not on the loopback
	// interface.
	AdminToken = "of the operators of nodes that a proof starts"
	// statusTime is how long Coordinators waits for one node. A frozen one never answers.
	statusTime = 2 * time.Second
	// maxAnswer limits how much of an answer is read, in bytes.
	maxAnswer = 16 << 20
)

// Names returns the names n1 to nN.
func Names(n int) []string { return numbered("n", 0, n) }

func numbered(letter string, from, to int) (out []string) {
	for i := from; i < to; i++ {
		out = append(out, fmt.Sprintf("%s%d", letter, i+1))
	}
	return out
}

// Voters prepares a cluster without starting it.
func Voters(c Config, count int) (*Nodes, error) { return newNodes(c, nil, numbered("n", 0, count)) }

// Edges prepares edge nodes that follow the voters in of.
func Edges(of *Nodes, count int) (*Nodes, error) {
	return newNodes(of.Config, of, numbered("e", 0, count))
}

func newNodes(c Config, voters *Nodes, names []string) (*Nodes, error) {
	if c.Network == nil {
		c.Network = &Loopback{}
	}
	nodes := &Nodes{Config: c, voters: voters, down: map[string]bool{}}
	nodes.http = http.Client{Transport: withAdminToken{&http.Transport{DisableKeepAlives: true}}}
	for _, name := range names {
		if _, err := nodes.add(name); err != nil {
			return nil, err
		}
	}
	return nodes, nil
}

func (c *Nodes) add(name string) (i int, err error) {
	n := &Node{Name: name, Dir: filepath.Join(c.Dir, name), Log: filepath.Join(c.Dir, name+".log")}
	for port, addr := range map[int]*string{clientPort: &n.Client, AdminPort: &n.Admin, clusterPort: &n.Cluster} {
		if *addr, err = c.Network.Dial(Driver, name, port); err != nil {
			return 0, err
		}
	}
	c.List = append(c.List, n)
	return len(c.List) - 1, nil
}

// environ returns the environment of a node. It includes that of this process, except the variables
// of nodes.
func (c *Nodes) environ(n *Node) ([]string, error) {
	voters, host := c.List, n.Name
	if c.voters != nil {
		// Edge nodes reach Kafka like this process, because no scenario cuts them off from it.
		voters, host = c.voters.List, Driver
	}
	var peers []string
	for _, p := range voters {
		if p.removed {
			continue
		}
		addr, err := c.Network.Dial(n.Name, p.Name, clusterPort)
		if p == n {
			addr, err = c.Network.Listen(n.Name, clusterPort)
		}
		if err != nil {
			return nil, err
		}
		peers = append(peers, p.Name+"="+addr)
	}
	brokers, err := c.Brokers(host)
	if err != nil {
		return nil, err
	}
	var listen [3]string
	for i, port := range []int{clientPort, AdminPort, clusterPort} {
		if listen[i], err = c.Network.Listen(n.Name, port); err != nil {
			return nil, err
		}
	}
	env := slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "TIDEWIRE_") })
	env = append(env,
		"TIDEWIRE_NODE_ID="+n.Name, "TIDEWIRE_LISTEN="+listen[0], "TIDEWIRE_ADMIN_LISTEN="+listen[1], "TIDEWIRE_AUTH=none",
		"TIDEWIRE_CLUSTER_PEERS="+strings.Join(peers, ","), "TIDEWIRE_EDGE_SECRET="+edgeSecret,
		"TIDEWIRE_KAFKA_BROKERS="+strings.Join(brokers, ","), "TIDEWIRE_KAFKA_GROUP_ID="+c.Group, "TIDEWIRE_KAFKA_START=earliest",
		"TIDEWIRE_KAFKA_TOPICS="+c.Topics, "TIDEWIRE_KAFKA_PUBLISH_TOPICS="+c.Topics,
		// All clients have the same address, so turn off the limits for one address.
		"TIDEWIRE_MAX_CONNECTIONS_PER_IP=0", "TIDEWIRE_MAX_USER_PUBLISHES_PER_SECOND=0")
	if c.voters != nil {
		env = append(env, "TIDEWIRE_ROLE=edge")
	} else {
		env = append(env, "TIDEWIRE_CLUSTER_LISTEN="+listen[2], "TIDEWIRE_CLUSTER_ADVERTISE="+listen[2], "TIDEWIRE_DATA_DIR="+n.Dir)
		if c.Secret != "" {
			env = append(env, "TIDEWIRE_CLUSTER_SECRET="+c.Secret)
		}
	}
	return slices.Concat(env, c.Env, n.Env), nil
}

// Watch sets the Watcher.
func (c *Nodes) Watch(w Watcher) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.watch = w
}

// Len returns the number of nodes.
func (c *Nodes) Len() int { return len(c.List) }

// Name returns the name of node i, counted from 0.
func (c *Nodes) Name(i int) string { return c.List[i].Name }

// Names returns the names of all nodes.
func (c *Nodes) Names() (out []string) {
	for _, n := range c.List {
		out = append(out, n.Name)
	}
	return out
}

// Index returns the number of the node with a name, or -1.
func (c *Nodes) Index(name string) int {
	return slices.IndexFunc(c.List, func(n *Node) bool { return n.Name == name })
}

// Running reports whether node i has been started, and not been killed or stopped since.
func (c *Nodes) Running(i int) bool { return c.List[i].Proc != nil }

// Clients returns the client addresses of the nodes, and of as many that Join may start later.
func (c *Nodes) Clients(later int) (out []string, err error) {
	for _, n := range c.List {
		out = append(out, n.Client)
	}
	for _, name := range numbered("n", len(c.List), len(c.List)+later) {
		addr, err := c.Network.Dial(Driver, name, clientPort)
		if err != nil {
			return nil, err
		}
		out = append(out, addr)
	}
	return out, nil
}

// Start starts node i if it is not running.
func (c *Nodes) Start(i int) error {
	n := c.List[i]
	if n.Proc != nil && n.Proc.Running() {
		return nil
	}
	env, err := c.environ(n)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(n.Dir, 0o755); err != nil {
		return err
	}
	program := c.Program
	if n.Program != "" {
		program = n.Program
	}
	cmd := c.Network.Command(n.Name, program)
	cmd.Env = env
	n.Proc, err = child.Start(cmd, n.Log, func() error {
		if c.Thread == nil {
			return nil
		}
		return c.Thread(i)
	})
	return err
}

// StartAll starts all nodes and waits until they are ready.
func (c *Nodes) StartAll(ctx context.Context) error {
	for i := range c.List {
		if err := c.Start(i); err != nil {
			return err
		}
	}
	return c.WaitReady(ctx)
}

// WaitReady waits until the given nodes are ready, or all running ones if none are given.
func (c *Nodes) WaitReady(ctx context.Context, nodes ...int) error {
	for i, n := range c.List {
		if n.Proc == nil || len(nodes) > 0 && !slices.Contains(nodes, i) {
			continue
		}
		if err := c.waitReady(ctx, i); err != nil {
			return err
		}
	}
	return nil
}

// waitReady waits until node i is ready. It must be running.
func (c *Nodes) waitReady(ctx context.Context, i int) error {
	ctx, cancel := WithStuckTimeout(ctx)
	defer cancel()
	n := c.List[i]
	err := wait.Poll(ctx, func() error {
		if !n.Proc.Running() {
			return fmt.Errorf("%w: its process ended (%w): see %s", wait.ErrStop, n.Proc.Err, n.Log)
		}
		s, err := c.Status(ctx, i)
		if err == nil && !s.Ready {
			err = fmt.Errorf("not ready: %s", strings.Join(s.NotReady, "; "))
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("node %s: %w", n.Name, err)
	}
	c.Up(i)
	return nil
}

// Died returns an error for each node that has ended unexpectedly.
func (c *Nodes) Died() error {
	var errs []error
	for _, n := range c.List {
		if n.Proc != nil && !n.Proc.Running() {
			errs = append(errs, fmt.Errorf("node %s ended by itself (%w): see %s", n.Name, n.Proc.Err, n.Log))
		}
	}
	return errors.Join(errs...)
}

// Kill kills node i with SIGKILL.
func (c *Nodes) Kill(i int) {
	c.Down(i)
	if n := c.List[i]; n.Proc != nil {
		c.Kills.Add(1)
		n.Proc.Kill()
		n.Proc = nil
	}
}

// Stop stops the given nodes at the same time with SIGTERM and waits for them. It returns an error
// for each that had to be killed or did not exit with 0.
func (c *Nodes) Stop(nodes ...int) error {
	for _, i := range nodes {
		c.Down(i)
		if p := c.List[i].Proc; p != nil {
			p.Signal(syscall.SIGTERM)
		}
	}
	var errs []error
	stopCtx, cancel := WithStuckTimeout(context.Background())
	defer cancel()
	for _, i := range nodes {
		n := c.List[i]
		if n.Proc == nil {
			continue
		}
		select { // only one SIGTERM: a second one would end the process at once
		case <-n.Proc.Exited:
		case <-stopCtx.Done():
			n.Proc.Kill()
		}
		if n.Proc.Err != nil {
			errs = append(errs, fmt.Errorf("node %s did not stop cleanly within %v after SIGTERM: %w", n.Name, StuckTimeout, n.Proc.Err))
		}
		n.Proc = nil
	}
	return errors.Join(errs...)
}

// Freeze pauses the process of node i with SIGSTOP.
func (c *Nodes) Freeze(i int) {
	c.Down(i)
	if p := c.List[i].Proc; p != nil {
		p.Signal(syscall.SIGSTOP)
	}
}

// Thaw lets a frozen node continue.
func (c *Nodes) Thaw(i int) {
	if p := c.List[i].Proc; p != nil {
		p.Signal(syscall.SIGCONT)
	}
	c.Up(i)
}

// Wipe deletes the data folder of node i, which must not be running.
func (c *Nodes) Wipe(i int) error { return os.RemoveAll(c.List[i].Dir) }

// Down notifies the Watcher that node i cannot serve its clients from now on.
func (c *Nodes) Down(i int) { c.mark(i, true, Watcher.NodeDown) }

// Up notifies the Watcher that node i can serve its clients again.
func (c *Nodes) Up(i int) { c.mark(i, false, Watcher.NodeUp) }

func (c *Nodes) mark(i int, down bool, say func(Watcher, string)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if name := c.List[i].Name; c.watch != nil && c.down[name] != down {
		c.down[name] = down
		say(c.watch, name)
	}
}

// Close kills all nodes.
func (c *Nodes) Close() {
	for _, n := range c.List {
		if n.Proc != nil {
			n.Proc.Signal(syscall.SIGCONT)
			n.Proc.Kill()
			n.Proc = nil
		}
	}
}

// withAdminToken adds the token of the admin ports to each request.
type withAdminToken struct{ http.RoundTripper }

func (t withAdminToken) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Header.Set("Authorization", "Bearer "+AdminToken)
	return t.RoundTripper.RoundTrip(r)
}

// Get requests a path of the admin port of node i and returns the answer.
func (c *Nodes) Get(ctx context.Context, i int, path string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+c.List[i].Admin+path, nil)
	if err != nil {
		return nil, err
	}
	resp, err := c.http.Do(req)
	if err != nil {
		return nil, err
	}
	defer func() { _ = resp.Body.Close() }()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswer))
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s of %s: %s: %.200s", path, c.List[i].Name, resp.Status, body)
	}
	return body, err
}

// Status returns the status of node i.
func (c *Nodes) Status(ctx context.Context, i int) (s bridge.NodeStatus, err error) {
	ctx, cancel := WithStuckTimeout(ctx)
	defer cancel()
	body, err := c.Get(ctx, i, "/status")
	if err == nil {
		err = json.Unmarshal(body, &s)
	}
	return s, err
}

// Coordinators waits until each partition of a topic has a coordinator, and returns them by
// partition. A node counts as coordinator if its own status says so.
func (c *Nodes) Coordinators(ctx context.Context, topic string, partitions int) (map[int32]string, error) {
	ctx, cancel := WithStuckTimeout(ctx)
	defer cancel()
	var out map[int32]string
	err := wait.Poll(ctx, func() error {
		out = map[int32]string{}
		for i, n := range c.List {
			if n.Proc == nil || !n.Proc.Running() {
				continue
			}
			attempt, cancel := context.WithTimeout(ctx, statusTime)
			s, err := c.Status(attempt, i)
			cancel()
			if err != nil {
				continue // the node is frozen or still starting
			}
			for _, p := range s.Partitions {
				if p.Topic == topic && string(p.Coordinator) == n.Name {
					out[p.Partition] = n.Name
				}
			}
		}
		if len(out) < partitions {
			return fmt.Errorf("%d of %d partitions of %s have a coordinator", len(out), partitions, topic)
		}
		return nil
	})
	return out, err
}

// Settled waits until every partition has a coordinator, and every running node leads its share of
// the Raft groups.
func (c *Nodes) Settled(ctx context.Context, topic string, partitions int) error {
	if _, err := c.Coordinators(ctx, topic, partitions); err != nil {
		return err
	}
	ctx, cancel := WithStuckTimeout(ctx)
	defer cancel()
	return wait.Poll(ctx, func() error {
		for i, n := range c.List {
			if n.Proc == nil || !n.Proc.Running() {
				continue
			}
			s, err := c.Status(ctx, i)
			if err != nil {
				return err
			}
			leads := 0
			for _, g := range s.Groups {
				if string(g.Leader) == n.Name {
					leads++
				}
			}
			if leads < len(s.Groups)/len(c.List) {
				return fmt.Errorf("%s leads %d of %d groups", n.Name, leads, len(s.Groups))
			}
		}
		return nil
	})
}
