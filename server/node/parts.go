package node

import (
	"cmp"
	"context"
	"errors"
	"net"
	"path/filepath"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/kafkaio"
	"github.com/tidewire/tidewire/replication"
	"github.com/tidewire/tidewire/replication/disk"
	"github.com/tidewire/tidewire/server/admin"
	"github.com/tidewire/tidewire/server/kafkaid"
	"github.com/tidewire/tidewire/server/survey"
	"github.com/tidewire/tidewire/server/traces"
	"github.com/tidewire/tidewire/server/warnings"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/delivery"
	"github.com/tidewire/tidewire/wsedge/jwtauth"
	"github.com/tidewire/tidewire/wsedge/protocol/native"
	"github.com/tidewire/tidewire/wsedge/webhook"
)

// A part is a piece of a node. A nil function means that there is nothing to do.
type part struct {
	name  string
	build func() error
	start func() error
	// stop is called if the part was built, even if it was not started. ctx limits how long it may
	// wait for others.
	stop func(ctx context.Context) error
}

// parts returns the parts of a node. New builds them in this order, Run starts them in the same
// order, and Close stops them in the reverse order:
//
//   - Leaderships are handed over first. After that, nobody's records wait for this node.
//   - Clients are sent to other nodes while everything that they may still request is there.
//   - The last changes of the keys that they held are written while the node can still publish.
//   - The consumer group makes a last commit before the sources of its offsets end.
//   - Replication ends StateMachine.Lead, which uses the offsets, and then closes the storage.
func (n *Node) parts() []part {
	return []part{
		{"admin port", nil, n.startAdmin, func(context.Context) error { return n.stopAdmin() }},
		{"traces", n.buildTraces, nil, func(context.Context) error { n.traces.Close(); return nil }},
		{"cache", n.buildCache, nil, nil},
		{"connections to Kafka", n.buildClient, nil, func(context.Context) error { return n.client.Close() }},
		{"offsets", n.buildOffsets, nil, func(context.Context) error { n.offsets.Close(); return nil }},
		{"replication", nil, n.startReplication, n.stopReplication},
		{"replays", n.buildReplayer, nil, func(context.Context) error { n.replayer.Close(); return nil }},
		{"producer", n.buildProducer, nil, func(context.Context) error { return n.producer.Close() }},
		{"bridge", n.buildBridge, nil, nil},
		{"warnings", n.buildWarnings, nil, nil},
		{"survey", n.buildSurvey, nil, nil},
		{"tasks", nil, n.startTasks, func(context.Context) error { n.cancelTasks(); return nil }},
		{"consumer group", nil, nil, n.leaveGroup}, // replication starts it
		{"audit log", n.openAudit, nil, func(context.Context) error { return n.closeAudit() }},
		{"rights", n.buildRights, nil, func(context.Context) error { n.closeWebhook(); return nil }},
		{"presence", n.buildPresence, n.startPresence, n.stopPresence},
		{"clients", n.buildEdge, n.startClients, n.stopClients},
		{"leaderships", nil, nil, n.handOver},
	}
}

// startAdmin serves the admin port. /healthz answers from then on. All parts are built by now, but none has started.
func (n *Node) startAdmin() (err error) {
	api := &admin.API{
		Config: &n.cfg, Log: n.log, Metrics: n.metrics.registry, ClientAddr: n.Addr(),
		Bridge: n.bridge, Cache: n.store, Edge: n.edge, Encoder: n.encoder, Catalogue: (*catalogue)(n),
		Topics: n.topics, Offsets: n.offsets, Replayer: n.replayer, Replication: (*adminReplication)(n), Mover: n.mover(),
		Status: n.Status, ClusterStatus: n.ClusterStatus, NotReady: n.readiness, KafkaTopics: n.listedTopics, CheckFiles: n.checkFiles,
	}
	n.adminServer, err = api.Start(n.admin)
	return err
}

func (n *Node) mover() *admin.Mover {
	return &admin.Mover{
		Config: &n.cfg, Log: n.log, Bridge: n.bridge, KafkaGate: n.kafkaGate, Replication: (*adminReplication)(n),
		KafkaTopics: n.listedTopics, OtherKafka: n.otherKafka,
	}
}

func (n *Node) stopAdmin() error {
	if n.adminServer == nil {
		return nil
	}
	return n.adminServer.Close()
}

func (n *Node) buildTraces() (err error) {
	if n.cfg.Traces {
		n.traces, err = traces.Open(string(n.cfg.NodeID), Version(), n.component("traces"))
	}
	return err
}

func (n *Node) buildCache() error {
	n.store = cache.NewStore(cache.Config{Budget: n.cfg.CacheBytes, RecordBytes: n.cfg.CacheRecordBytes, TTL: n.cfg.CacheTTL})
	n.metrics.watchCache(n.store)
	return nil
}

func (n *Node) buildClient() error {
	security := n.cfg.Security
	security.Log = n.component("kafka")
	security.RefusalFile = n.inDataDir("kafka-login.json")
	tlsConfig, mechanism, err := security.Build()
	if err != nil {
		return err
	}
	warnings.WatchKafkaCertificate(tlsConfig, n.metrics.registry, n.checkFiles, n.component("kafka"))
	n.kafkaGate = kafkaid.NewGate(n.inDataDir(""), n.component("kafka"))
	clientID := cmp.Or(n.cfg.KafkaClientID, "tidewire-"+string(n.cfg.NodeID))
	n.client, err = kafkaio.NewClient(kafkaio.Config{
		Brokers: n.cfg.KafkaBrokers, ClientID: clientID,
		TLS: tlsConfig, TLSNames: n.cfg.KafkaTLSNames, SASL: mechanism,
		DialNet: n.cfg.Network.Dial, Admit: n.kafkaGate.Admit, Log: n.component("kafka"),
		Throttled: func(d time.Duration) {
			n.metrics.throttled.Add(d.Seconds())
			n.quota.Throttled(&security.Log, clientID)
		},
	})
	return err
}

func (n *Node) buildOffsets() error {
	n.topics = kafkaio.NewTopics(n.client, kafkaio.TopicsConfig{
		Expose: n.cfg.Topics, Publish: n.cfg.PublishTopics, Presence: n.cfg.Presence, Listener: n.topicsChanged,
		WasRead: func(topic string) (bridge.TopicID, bool) { return n.bridge.WasRead(topic) }, // The bridge is built later.
	})
	n.reach = kafkaio.NewReach(n.client, n.topics, func(tp bridge.TopicPartition) bridge.GroupID { return bridge.GroupOf(tp, n.cfg.Groups) })
	n.offsets = kafkaio.NewOffsets(n.client, n.topics)
	return nil
}

func (n *Node) buildReplayer() error {
	n.replayer = kafkaio.NewReplayer(n.client, n.topics, n.offsets)
	n.metrics.registry.MustRegister(fetchQueueMetrics{n.replayer.Queues()})
	return nil
}

func (n *Node) buildProducer() (err error) {
	n.producer, err = kafkaio.NewProducer(kafkaio.ProducerConfig{Client: n.client, Leaders: n.topics, Log: n.component("producer")})
	return err
}

// buildBridge builds the bridge and the feed, which need each other.
func (n *Node) buildBridge() error {
	cfg := &n.cfg
	n.encoder = native.NewFrameEncoder(cfg.Formats).Only(cfg.Fields)
	if cfg.Patterns != nil {
		n.encoder = n.encoder.With(cfg.Patterns)
	}
	settings, registry, err := withDecoding(cfg, n.kafkaID, bridge.Config{
		Mappings: cfg.Mappings, MissingFormat: cfg.MissingFormat, Node: cfg.NodeID, Groups: cfg.Groups,
		Cache: n.store, CacheTTL: cfg.CacheTTL, Encoder: n.encoder,
		Offsets: n.offsets, TopicIDs: n.topics, Leader: n.topics.Leader, Replayer: n.replayer, Producer: n.traces.Producer(n.producer),
		Policies: n.producer, State: func(topic string) bool { return cfg.State.Match(topic, false) }, NoState: cfg.NoState,
		Deciding:      cfg.Rules().Tables(),
		TimeIndexFile: n.inDataDir("timeindex"), Failover: func() uint64 { return n.kafkaGate.Report().Binding.Failover },
		SkipsSurplus: func() bool { return n.kafkaGate.Report().Binding.SkipsSurplus },
		StateDir:     n.inDataDir("state"), StateDiskBytes: cfg.StateDiskBytes, Restarted: disk.FolderOf(cfg.DataDir) != "",
		Start: cfg.Start, AnyPartitioner: cfg.AnyPartition, Librdkafka: cfg.Librdkafka, Arriving: n.arriving, Presence: cfg.Presence,
		KeyIndexDir: n.inDataDir("key-index"), KeyIndexBytes: cfg.KeyIndexBytes, NoKeyIndex: cfg.NoKeyIndex,
		KeyIndexFileEntries: cfg.KeyIndexFileEntries, MaxSince: cfg.Limits.Since, Metrics: n.metrics, Log: n.component("bridge"),
	})
	if err != nil {
		return err
	}
	n.registry = registry
	n.bridge = bridge.New(settings)
	n.feed = kafkaio.NewFeed(n.client, n.topics, n.offsets, n.traces.Sink(n.bridge), kafkaio.FeedConfig{})
	n.feed.OnLagUnknown(n.bridge.LagUnknown)
	n.bridge.SetFeed(n.feed)
	n.metrics.watchStuck(n.stuck)
	n.metrics.watchRevocations(n.bridge)
	n.metrics.watchState(n.bridge)
	n.metrics.watchKeyIndex(n.bridge)
	return nil
}

func (n *Node) buildWarnings() error {
	n.warnings = &warnings.Watcher{Config: &n.cfg, Log: n.log, Bridge: n.bridge, Client: n.client, Producer: n.producer, KafkaTopics: n.listedTopics}
	n.metrics.registry.MustRegister(n.warnings.Collectors()...)
	n.metrics.registry.MustRegister(&n.refusals)
	return nil
}

func (n *Node) buildSurvey() error {
	own := survey.Config{
		Node: n.cfg.NodeID, Groups: n.cfg.Groups, Settings: n.cfg.Shared, HasStarted: n.bridge.HasStarted,
		Selects: func(topic string) (read, publish bool) {
			return n.cfg.Topics.Match(topic, false), n.cfg.PublishTopics.Match(topic, false)
		},
	}
	n.survey = survey.NewPoller(survey.PollerConfig{Config: own, Log: n.log, Bridge: n.bridge, KafkaGate: n.kafkaGate, KafkaTopics: n.listedTopics, Fail: n.fail})
	n.metrics.registry.MustRegister(n.survey.Collector())
	return nil
}

// inDataDir returns the path of a name in the data directory. It is empty on an edge, which has none.
func (n *Node) inDataDir(name string) string {
	if n.cfg.Edge {
		return ""
	}
	return filepath.Join(n.cfg.DataDir, name)
}

// startReplication loads the ledgers and joins the cluster.
func (n *Node) startReplication() error {
	if err := n.join(); err != nil {
		return err
	}
	if err := n.kafkaGate.Restore(); err != nil {
		return err
	}
	n.bridge.Wire(n.replication, n.replication)
	n.mu.Lock()
	defer n.mu.Unlock()
	n.up = true
	return nil
}

func (n *Node) isUp() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.up
}

func (n *Node) stopReplication(ctx context.Context) error {
	if n.replication == nil {
		return nil
	}
	return n.replication.Close(ctx)
}

func (n *Node) leaveGroup(ctx context.Context) error {
	if n.group == nil {
		return nil
	}
	return n.group.Close(ctx)
}

// startTasks starts what runs as long as the node. The tasks start before the first client
// connects, because that client may need a key that the verifier fetches.
func (n *Node) startTasks() error {
	tasks := []func(context.Context){
		n.runFileChecks, n.topics.Run, n.bridge.Run, n.sweepCache, n.packCache,
		n.watchReady, n.watchIsolation, n.logCoordinators, n.warnings.Run, n.watchRefusals,
		func(ctx context.Context) { warnings.LogExposures(ctx, &n.cfg, n.log) },
		func(ctx context.Context) { n.survey.Run(ctx, n.replication) },
		func(ctx context.Context) {
			if err := n.replication.Run(ctx); err != nil {
				n.fail(err)
			}
		},
	}
	if n.voter != nil {
		tasks = append(tasks, n.reach.Run, n.feed.Run, n.watchMembership,
			func(ctx context.Context) { n.warnings.LogIgnoredCommits(ctx, n.group, n.topicsListed, n.ready) })
	}
	if n.verifier != nil {
		tasks = append(tasks, n.verifier.Run)
	}
	if n.acme != nil {
		tasks = append(tasks, n.acme.Run)
	}
	ctx, cancel := context.WithCancel(context.Background())
	n.cancelTasks = cancel
	for _, run := range tasks {
		n.running.Go(func() { run(ctx) })
	}
	return nil
}

// CachedBytes returns the memory of the cache's records. It leaves out the states' indexes, because those consist of
// many small objects, which the garbage collector must visit. Any goroutine may call it.
func (n *Node) CachedBytes() int64 { return n.store.LogBytes() }

func (n *Node) sweepCache(ctx context.Context) {
	for mono.Sleep(ctx, time.Second) == nil {
		n.store.Sweep()
	}
}

// packCache has a goroutine of its own, so that a backlog of old segments does not delay expiry.
func (n *Node) packCache(ctx context.Context) {
	for mono.Sleep(ctx, time.Second) == nil {
		n.store.Pack(ctx)
	}
}

// buildRights builds what decides about the rights of clients.
func (n *Node) buildRights() (err error) {
	cfg := &n.cfg
	if cfg.AuthRoots != nil {
		n.checkFiles(func() { cfg.AuthRoots() })
	}
	if cfg.Webhook != nil {
		n.webhook = webhook.New(*cfg.Webhook)
	}
	if cfg.Auth == nil {
		return nil
	}
	settings := *cfg.Auth
	settings.CPU = n.cpu
	n.verifier, err = jwtauth.New(settings)
	if err != nil {
		return err
	}
	n.userless.Next, n.userless.Log = n.verifier, n.component("auth")
	n.tokens = &revocationGate{Authenticator: &n.userless, upToDate: n.knowsRevoked}
	for _, secret := range []func() []byte{cfg.Auth.Secret, cfg.Auth.SecondSecret} {
		if secret != nil {
			n.checkFiles(func() { secret() })
		}
	}
	if cfg.Auth.Keys != nil {
		n.checkFiles(func() { cfg.Auth.Keys() })
	}
	return nil
}

func (n *Node) closeWebhook() {
	if n.webhook != nil {
		n.webhook.Close()
	}
}

// buildEdge builds the server for clients. An interface stays nil if there is nothing behind it: a nil
// pointer in it would count as set.
func (n *Node) buildEdge() error {
	cfg := &n.cfg
	clientTLS, err := n.buildTLS()
	if err != nil {
		return err
	}
	var tokens auth.Authenticator
	if n.tokens != nil {
		tokens = n.tokens
	}
	var decider auth.Decider
	if n.webhook != nil {
		decider = n.webhook
	}
	var tables auth.Tables
	if cfg.Rules() != nil {
		tables = n.warnings.WatchRules(n.bridge)
	}
	var tracer delivery.Tracer
	if n.traces != nil {
		tracer = n.traces
	}
	n.edge, err = wsedge.New(wsedge.Config{
		Backend: n.traces.Backend(n.bridge), Cache: n.store, Encoder: n.encoder, Catalogue: (*catalogue)(n),
		Node: string(cfg.NodeID), Nodes: cfg.ClientNodes,
		TLS: clientTLS, Hosts: cfg.ClientHosts(), IsLocalOnly: cfg.IsLocalOnly(), AllowedOrigins: cfg.AllowedOrigins, HTTP: cfg.HTTP,
		Heartbeat: cfg.Heartbeat, MaxFrameBytes: int64(cfg.MaxFrameBytes), Limits: cfg.Limits,
		Compression: cfg.Compression, Uncompressed: cfg.NeverCompressed, Centrifuge: cfg.Centrifuge, NoFlowControl: cfg.NoFlowControl,
		Auth: tokens, Anonymous: cfg.Anonymous, Revoked: n.isRevoked, Tables: tables, Decider: decider,
		Audit: n.audit, Presence: n.presence, Tracer: tracer, Logger: cfg.Log, Registerer: n.metrics.registry,
		Refusals: &n.refusals.Tracker, CPU: n.cpu, Fetches: n.replayer.Queues(),
	})
	if err != nil {
		return err
	}
	n.bridge.OnTopics(n.edge.TopicsChanged)
	n.bridge.OnOutdated(n.edge.Outdated)
	n.bridge.OnKeyLost(n.edge.KeyLost)
	n.bridge.OnRevoked(n.endRevoked)
	return nil
}

// startClients accepts clients. The node is ready later, when its cache is filled.
func (n *Node) startClients() error {
	n.running.Go(func() {
		if err := n.edge.Serve(n.clients); !errors.Is(err, net.ErrClosed) && !errors.Is(err, wsedge.ErrServerClosed) {
			n.fail(err)
		}
	})
	return nil
}

func (n *Node) stopClients(ctx context.Context) error {
	var err error
	if n.isUp() {
		err = n.edge.Drain(ctx)
	}
	_ = n.edge.Close()
	return err
}

// handOver gives this node's leaderships to other nodes.
func (n *Node) handOver(ctx context.Context) error {
	if n.voter == nil { // an edge node leads nothing
		return nil
	}
	err := n.voter.Drain(ctx)
	if errors.Is(err, replication.ErrNoSuccessor) {
		n.log.Info().Msg("no node can take over the leaderships: the others are down or stopping")
		return nil
	}
	return err
}
