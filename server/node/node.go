// Package node assembles a node of Tidewire, and has its readiness, status and metrics.
// `tidewire`, the demo and the cluster tests all start it.
//
//	Kafka ─▶ topics ─▶ bridge ◀─ feed ◀─ Kafka
//	                    │  ▲
//	        propose ────┘  └──── apply
//	                 replication ◀─▶ other nodes
//	                    │
//	                  cache ─▶ edge ─▶ clients
//
// parts.go has the list of all parts, in the order in which they start. They stop in the reverse
// order.
package node

import (
	"context"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/internal/sched"
	"github.com/tidewire/tidewire/kafkaio"
	"github.com/tidewire/tidewire/kafkaio/schema"
	"github.com/tidewire/tidewire/replication"
	"github.com/tidewire/tidewire/replication/peertls"
	"github.com/tidewire/tidewire/server/admin"
	"github.com/tidewire/tidewire/server/certs"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/server/kafkaid"
	"github.com/tidewire/tidewire/server/survey"
	"github.com/tidewire/tidewire/server/traces"
	"github.com/tidewire/tidewire/server/warnings"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/audit"
	"github.com/tidewire/tidewire/wsedge/jwtauth"
	"github.com/tidewire/tidewire/wsedge/presence"
	"github.com/tidewire/tidewire/wsedge/protocol/native"
	"github.com/tidewire/tidewire/wsedge/webhook"
)

// Node is one node of a cluster. New makes it, and Run runs it once.
type Node struct {
	cfg     config.Config
	log     zerolog.Logger
	metrics *metrics
	created time.Time

	store       *cache.Store
	bridge      *bridge.Bridge
	encoder     *native.FrameEncoder // of records for clients
	edge        *wsedge.Server
	cpu         *sched.Scheduler  // edge and verifier share it
	verifier    *jwtauth.Verifier // nil: clients need no token
	tokens      *revocationGate   // wraps verifier; nil without it
	webhook     *webhook.Client   // nil: no service decides about rights
	audit       *audit.Log        // nil: there is no audit log
	presence    *presence.Service // nil: connections hold no keys
	traces      *traces.Traces    // nil: no traces are sent
	replication cluster           // nil before it is open
	voter       *replication.Node // the same as replication; nil on an edge node
	kafkaGate   *kafkaid.Gate
	client      *kafkaio.Client
	topics      *kafkaio.Topics
	reach       *kafkaio.Reach
	feed        *kafkaio.Feed
	offsets     *kafkaio.Offsets
	replayer    *kafkaio.Replayer
	producer    *kafkaio.Producer
	registry    *schema.Registry // nil: no topic has schemas
	group       *kafkaio.Group   // nil on an edge node, and before replication is open
	groupTopics groupTopics
	survey      *survey.Poller
	warnings    *warnings.Watcher
	refusals    warnings.Refusals
	userless    warnings.UserlessTokens
	quota       warnings.Quota
	adminServer *admin.Server // nil before it starts

	kafkaTopics atomic.Pointer[map[string]port.TopicMeta] // the last list

	// acme is nil if the client port has certificates from files, or no TLS.
	acme                    *certs.ACME
	fileChecks              []func() // each checks files that may change
	clients, admin, cluster net.Listener
	security                peertls.Security // of the cluster port
	edgeSecurity            peertls.Security // between voters and edge nodes; nil: there are none

	built       int            // how many parts were built and must be stopped
	running     sync.WaitGroup // goroutines of the parts
	cancelTasks func()         // ends the context of the tasks
	failed      chan error     // one slot: why the node must stop

	ready           chan struct{} // closed when the node was ready for the first time
	readyOnce       sync.Once
	topicsListed    chan struct{} // closed when Kafka has listed its topics once
	topicsOnce      sync.Once
	partitionStarts progress // of the partitions that the cluster must still start
	lag             lagTracker

	stopping atomic.Bool // it has been asked to stop, and is no longer ready

	mu sync.Mutex
	up bool // replication is open, and everything that needs it may be used
}

// New checks the configuration, binds the node's three addresses and builds its parts, so that an
// address in use or a wrong setting is reported before anything starts. The caller must then call
// Close or Run.
func New(cfg config.Config) (*Node, error) {
	if name, value, right := cfg.Admin.Problem(cfg.AdminListen); name != "" {
		return nil, fmt.Errorf("%s=%q: %s", name, value, right)
	}
	n := &Node{
		cfg: cfg, log: cfg.Log, created: time.Now(), metrics: newMetrics(cfg.NodeID), cpu: sched.New(),
		failed: make(chan error, 1), cancelTasks: func() {}, ready: make(chan struct{}), topicsListed: make(chan struct{}),
	}
	n.keepStoredGroups()
	var err error
	if n.security, err = cfg.ClusterSecurity(); err != nil {
		return nil, err
	}
	if n.edgeSecurity = cfg.Network.Edges; cfg.EdgeSecret.IsSet() && n.edgeSecurity == nil {
		if n.edgeSecurity, err = peertls.FromEdgeSecret(cfg.EdgeSecret, n.component("replication")); err != nil {
			return nil, fmt.Errorf("TIDEWIRE_EDGE_SECRET: %w", err)
		}
	}
	if err := n.listen(); err != nil {
		n.closeListeners()
		return nil, err
	}
	for _, p := range n.parts() {
		if p.build != nil {
			if err := p.build(); err != nil {
				n.Close()
				return nil, err
			}
		}
		n.built++
	}
	return n, nil
}

func (n *Node) listenTCP(addr string, isForClients bool) (net.Listener, error) {
	if n.cfg.Network.Listen != nil {
		return n.cfg.Network.Listen("tcp", addr)
	}
	var cfg net.ListenConfig
	if isForClients { // The edge sets keepalive by itself, and Go's default would cost four system calls for each connection.
		cfg.KeepAlive = -1
	}
	return cfg.Listen(context.Background(), "tcp", addr)
}

// listen binds the node's addresses.
func (n *Node) listen() error {
	for _, l := range []struct {
		to   *net.Listener
		addr string
		name string
	}{
		{&n.admin, n.cfg.AdminListen, "TIDEWIRE_ADMIN_LISTEN"},
		{&n.cluster, n.cfg.ClusterListen, "TIDEWIRE_CLUSTER_LISTEN"},
		{&n.clients, n.cfg.Listen, "TIDEWIRE_LISTEN"},
	} {
		if l.to == &n.cluster && n.cfg.Edge {
			continue // nobody connects to an edge node's cluster port
		}
		ln, err := n.listenTCP(l.addr, l.to == &n.clients)
		if err != nil {
			return fmt.Errorf("%s=%q: %w", l.name, l.addr, err)
		}
		*l.to = ln
	}
	return nil
}

func (n *Node) closeListeners() {
	for _, l := range []net.Listener{n.admin, n.cluster, n.clients} {
		if l != nil {
			_ = l.Close()
		}
	}
}

// Ready returns a channel that is closed when the node is ready for the first time.
func (n *Node) Ready() <-chan struct{} { return n.ready }

// Addr returns the address for clients, and AdminAddr the one for operators.
func (n *Node) Addr() string      { return n.clients.Addr().String() }
func (n *Node) AdminAddr() string { return n.admin.Addr().String() }

// stopTimeout limits the parts of a clean stop that wait for others: for clients to leave, and for
// Kafka to accept the last commit.
const stopTimeout = 10 * time.Second

// Run runs the node until ctx ends, and returns when everything has stopped. The error says why the
// node could not start, or why it stopped by itself.
func (n *Node) Run(ctx context.Context) error {
	n.logStart()
	defer n.Close()
	for _, p := range n.parts() {
		if p.start != nil {
			if err := p.start(); err != nil {
				return err
			}
		}
	}
	return n.serve(ctx)
}

func (n *Node) logStart() {
	line := n.log.Info().Str("version", Version()).Str("clients", n.Addr()).Str("admin", n.AdminAddr())
	if n.cluster != nil {
		line = line.Str("cluster", n.cluster.Addr().String())
	}
	if module := FIPS(); module != "" {
		line = line.Str("fips140", module)
	}
	line.Msg("starting")
}

// serve returns when the node must stop: some time after ctx has ended, or at once after an error,
// which it returns. In between the node is not ready, but serves clients as before, until load
// balancers have noticed.
func (n *Node) serve(ctx context.Context) error {
	var delay <-chan time.Time
	for asked := ctx.Done(); ; {
		select {
		case <-asked:
			asked, delay = nil, time.After(n.cfg.DrainDelay)
			n.stopping.Store(true)
			n.edge.PrepareDrain()
			n.log.Info().Dur("drain_delay_ms", n.cfg.DrainDelay).Msg("stopping")
		case <-delay:
			return nil
		case err := <-n.failed:
			n.log.Error().Err(err).Msg("stopping")
			return err
		}
	}
}

// fail makes the node stop because of an error. Only the first one counts.
func (n *Node) fail(err error) {
	select {
	case n.failed <- err:
	default:
	}
}

// Close stops the parts and releases what they use. It is for a node that was not run: Run calls it
// itself.
func (n *Node) Close() {
	n.stopping.Store(true)
	ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
	defer cancel()
	parts := n.parts()[:n.built]
	n.built = 0
	for _, p := range slices.Backward(parts) {
		if p.stop == nil {
			continue
		}
		if err := p.stop(ctx); err != nil {
			n.log.Warn().Err(err).Str("part", p.name).Msg("could not stop a part cleanly")
		}
	}
	n.closeListeners()
	n.running.Wait()
	if n.adminServer != nil {
		n.log.Info().Msg("stopped")
	}
}

// component returns the logger of a part.
func (n *Node) component(name string) zerolog.Logger {
	return n.log.With().Str("component", name).Logger()
}

// topicsChanged passes the topics to the parts of the node that need them. The goroutine of
// n.topics calls it. That goroutine starts after all these parts were built.
func (n *Node) topicsChanged(topics map[string]bridge.TopicMeta) {
	before := n.bridge.Topics()
	n.bridge.TopicsChanged(topics)
	for _, name := range before {
		if _, there := n.bridge.Topic(name); !there {
			n.metrics.topicGone(name)
		}
	}
	exposed := make(map[string]int32)
	var publish []bridge.TopicPartition
	for name, m := range topics {
		if m.Exposed && !m.Hidden { // With a hidden topic in the group, every rebalance would fail.
			exposed[name] = m.Partitions
		}
		for i := int32(0); m.Publish && i < m.Partitions; i++ {
			publish = append(publish, bridge.TopicPartition{Topic: name, Partition: i})
		}
	}
	n.groupTopics.setTopics(exposed)
	n.kafkaTopics.Store(&topics)
	if !n.cfg.Edge {
		n.producer.Warm(publish)
	}
	n.topicsOnce.Do(func() { warnings.LogIneffectiveFormats(&n.cfg, topics, n.log); close(n.topicsListed) })
}

// listedTopics returns Kafka's last list of topics, if there has been one. The caller must not change it.
func (n *Node) listedTopics() (topics map[string]bridge.TopicMeta, isListed bool) {
	last := n.kafkaTopics.Load()
	if last == nil {
		return nil, false
	}
	return *last, true
}

// checkFiles registers a function that checks files while the node runs. The users of the files
// check them too, but a new certificate or key must be logged when it is written, and not when the
// next client connects. It must be called before the tasks start.
func (n *Node) checkFiles(check func()) { n.fileChecks = append(n.fileChecks, check) }

func (n *Node) runFileChecks(ctx context.Context) {
	for mono.Sleep(ctx, time.Second) == nil {
		for _, check := range n.fileChecks {
			check()
		}
	}
}
