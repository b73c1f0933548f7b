// Package config reads a node's variables and checks them: FromEnv returns a Config, or one line
// for each problem. It starts nothing. The tags of env are the table of variables, with their
// defaults.
package config

import (
	"cmp"
	"context"
	"crypto/x509"
	"net"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/fields"
	"github.com/tidewire/tidewire/internal/secret"
	"github.com/tidewire/tidewire/kafkaio"
	"github.com/tidewire/tidewire/kafkaio/schema"
	"github.com/tidewire/tidewire/replication"
	"github.com/tidewire/tidewire/replication/disk"
	"github.com/tidewire/tidewire/replication/peertls"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/httpapi"
	"github.com/tidewire/tidewire/wsedge/jwtauth"
	"github.com/tidewire/tidewire/wsedge/limits"
	"github.com/tidewire/tidewire/wsedge/protocol/native"
	"github.com/tidewire/tidewire/wsedge/webhook"
)

// Config of a node: the variables of `tidewire -h`, parsed. FromEnv returns one. Tests and the demo
// start from Defaults.
type Config struct {
	NodeID           bridge.NodeID
	Listen           string // for clients
	AdminListen      string
	Admin            AdminAccess
	ClusterListen    string
	ClusterAdvertise string
	Peers            []replication.Peer // empty: a cluster of one
	// The cluster port is protected by a secret or by certificates. Without either it is on
	// loopback, or insecure.
	ClusterSecret   secret.Secret
	ClusterTLS      peertls.Files
	ClusterInsecure bool
	// Edge: the node has no vote and no disk, and Peers are voters. EdgeSecret authenticates edge
	// nodes and voters to each other. Without it a voter refuses edge nodes.
	Edge       bool
	EdgeSecret secret.Secret
	Groups     int
	DataDir    string
	// WriteBehind lets entries with only records commit before they are synced.
	WriteBehind bool

	KafkaBrokers   []string
	Topics         kafkaio.Selectors
	PublishTopics  kafkaio.Selectors
	State          kafkaio.Selectors // topics with state, besides compacted ones
	StateDiskBytes int64             // limit for the copies of all states; 0: by the free space
	KeyIndexBytes  int64             // This limits the index of keys. With 0, the free space does.
	NoKeyIndex     bool
	NoState        bool   // no topic has state
	Presence       string // the topic of held keys, see SetPresence; empty: there is none
	KafkaGroupID   string
	Start          bridge.StartPolicy
	Formats        map[string]native.Format
	SchemaKeys     map[string]bool // topics whose keys have schemas
	pinned         map[string]uint32
	Patterns       *FormatPatterns // of Formats and SchemaKeys; nil: there are none
	Records        *RecordFormats  // nil: no format converts records
	formatEntries  []formatEntry   // all of them, as they were given
	waivers        []formatEntry   // These entries waive the conditions of schemas.
	Decimals       []formatEntry   // These are the entries topic/decimal=, which formatEntries lacks: see DecimalLength.
	Mappings       []*bridge.Mapping
	Fields         *fields.Projections    // what clients see of topics and mappings
	Registry       *schema.RegistryConfig // nil: no topic has schemas
	AnyPartition   bool                   // producers may put a key into any partition
	Librdkafka     bool                   // publishes choose partitions as librdkafka does
	Security       kafkaio.Security
	KafkaTLSNames  []string // see kafkaio.Config
	KafkaClientID  string   // empty: one for each node

	TLS    TLSConfig // of the client port
	Limits limits.Limits

	CacheTTL         time.Duration
	CacheBytes       int64
	CacheRecordBytes int64 // the most of CacheBytes that records take
	MaxFrameBytes    int
	Heartbeat        time.Duration
	IsolationGrace   time.Duration
	// Hosts are the operator's names for the ports. ClientHosts says what applies if there are none.
	Hosts          httpapi.Hosts
	AllowedOrigins []string // empty: only the same host
	// DrainDelay: how long a stopping node still serves clients while it is not ready.
	DrainDelay time.Duration

	// IsLocalContainer is the operator's statement that the client port is published on loopback only.
	IsLocalContainer bool
	// IsOpen is the operator's choice, with TIDEWIRE_AUTH=none, that clients need no token.
	IsOpen    bool
	Auth      *jwtauth.Config // nil: clients need no token
	Anonymous auth.Rights     // rights of all clients; only with Auth
	Webhook   *webhook.Config // nil: no service decides about rights
	// AuthRoots: authorities for the sources of keys and decisions; nil: the system's.
	AuthRoots   func() *x509.CertPool
	Centrifuge  bool               // serve Centrifugo's SDKs too
	Compression wsedge.Compression // of WebSocket messages
	// NoFlowControl lets only their sockets limit what WebSockets are sent.
	NoFlowControl bool

	// Uncompressed are the topics whose records are never compressed.
	Uncompressed      kafkaio.Selectors
	Audit             Audit
	Ineffective       []IneffectiveSetting // settings that were given and have no effect
	Misconfigurations []Misconfiguration   // settings that hardly do what was meant
	oddSecrets        [][2]string          // see secrets.odd
	Traces            bool                 // send them as OpenTelemetry's variables say

	// PermissionTopics are the topics in Kafka that the permissions and rules of the settings name, sorted.
	PermissionTopics []string

	// Shared has a digest of each variable that should be the same on all nodes, by its name.
	Shared map[string]string

	// ClientNodes are the addresses that a draining node gives to its clients. Empty: clients use
	// their own lists.
	ClientNodes []string
	// HTTP serves the paths of the client port that the node itself does not serve. Nil: not found.
	HTTP http.Handler
	Log  zerolog.Logger

	// KeepEntries shortens the hour of replication.Config.KeepEntries in tests.
	KeepEntries time.Duration
	// SnapshotEntries lowers replication.Config.SnapshotEntries in tests.
	SnapshotEntries uint64
	// KeyIndexFileEntries makes the files of the key index small in tests.
	KeyIndexFileEntries int
	// Network replaces TCP in tests.
	Network Network
}

// A Network listens on a node's three ports, and dials Kafka and other nodes. A nil function means
// TCP.
type Network struct {
	Listen func(network, addr string) (net.Listener, error)
	Dial   func(ctx context.Context, network, addr string) (net.Conn, error)
	// Edges is what EdgeSecret becomes, which takes as long as all else that a node does in a test.
	// nil: each node makes it.
	Edges peertls.Security
}

// Defaults returns the configuration for an empty environment, without the required settings:
// brokers and topics. Its log is silent, and its limits are zero, which leaves them to the edge.
func Defaults() Config {
	var e env
	e.complete()
	e.DrainDelay.value = "0s" // a node inside another program is no pod of its own
	c := ofMachine()
	var p problems // that the required settings are missing
	e.parseNode(&c, &p)
	e.parseKafka(&c, &p)
	e.parseCache(&c, &p)
	e.parseEdge(&c, &p)
	return c
}

// ofMachine returns a Config with the defaults that depend on the machine.
func ofMachine() Config {
	host, err := os.Hostname()
	if err != nil || host == "" {
		host = "tidewire"
	}
	return Config{
		NodeID: bridge.NodeID(host), ClusterListen: clusterListenSelf,
		CacheBytes: percentOfMemory(cachePercent), CacheRecordBytes: percentOfMemory(recordsPercent), Log: zerolog.Nop(),
	}
}

// defaultDrainDelay is for Kubernetes, which asks a pod to stop and other programs to send it no
// more clients at the same time. The latter takes some seconds to have an effect.
func defaultDrainDelay() string {
	if os.Getenv("KUBERNETES_SERVICE_HOST") != "" { // set in every container
		return "5s"
	}
	return "0s"
}

// ValidNodeName reports whether a node may have this name.
func ValidNodeName(s string) bool { return nodeName.MatchString(s) }

var nodeName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$`)

// parse returns a Config, or one error for each problem.
func (e *env) parse() (Config, error) {
	var p problems
	c := ofMachine()
	checkProtectingNames(&p)
	e.readSecrets(&p)
	switch {
	case e.NodeID.isSet():
		c.NodeID = bridge.NodeID(e.NodeID.value)
	case !e.ClusterPeers.isSet(): // a new container has a new host name, but the old folder
		c.NodeID = cmp.Or(disk.FolderOf(e.DataDir.value), c.NodeID)
	}
	if !ValidNodeName(string(c.NodeID)) {
		p.add(e.NodeID.name, string(c.NodeID), "want 1 to 63 letters, digits, dots, dashes or underscores, such as n1")
	}
	e.parseNode(&c, &p)
	e.parseAdmin(&c, &p)
	e.parseCluster(&c, &p)
	e.parseKafka(&c, &p)
	e.parseCache(&c, &p)
	e.parseEdge(&c, &p)
	e.parseTLS(&c, &p)
	e.parseLimits(&c, &p)
	c.Log = e.logger(&c, &p)
	e.secrets.log.Store(&c.Log)
	e.logSuspiciousSecrets(&c.Log)
	e.parseAuthTLS(&c, &p)
	e.parseAuth(&c, &p)
	e.parseWebhook(&c, &p)
	e.parseMappings(&c, &p)
	c.checkPresence(&p)
	e.checkRuleTables(&c, &p)
	c.markEscapes()
	c.addConditionsToMappings()
	e.parseFields(&c, &p)
	e.checkProtectingValues(&c, &p)
	e.parseRegistry(&c, &p)
	e.parseSchemaFiles(&c, &p)
	if len(p) == 0 {
		e.checkFormatEffects(&c, &p)
	}
	e.parseAudit(&c, &p)
	e.parseTraces(&c)
	if len(p) == 0 {
		c.Ineffective = e.findIneffective(&c)
		c.Misconfigurations = e.findMisconfigurations(&c)
		c.PermissionTopics = e.permissionTopics(&c)
		c.Shared = e.shared(c.Edge)
		e.shareSchemaFiles(&c)
		c.oddSecrets = e.secrets.odd
	}
	return c, p.err()
}

func (e *env) parseNode(c *Config, p *problems) {
	c.Listen = p.address(e.Listen)
	c.AdminListen = p.address(e.AdminListen)
	var ok bool
	if c.WriteBehind, ok = onOff(e.WriteBehind.value); !ok {
		p.refuse(e.WriteBehind, "want true or false")
	}
	c.Groups = p.count(e.Groups) // Each group costs every node about 9 goroutines and 0.5 MB, so their number has a limit.
	c.DataDir = e.DataDir.value
}

func (e *env) parseCluster(c *Config, p *problems) {
	before := len(*p)
	self := false
	seen := map[string]bool{}
	for _, item := range e.ClusterPeers.list() {
		id, addr, ok := strings.Cut(item, "=")
		id, addr = strings.TrimSpace(id), strings.TrimSpace(addr)
		if !ok || !ValidNodeName(id) || !Dialable(addr) {
			p.add(e.ClusterPeers.name, item, "want name=host:port for each node, such as n1=10.0.0.1:7070")
			continue
		}
		if seen[id] || seen[addr] {
			p.add(e.ClusterPeers.name, item, "each node needs a unique name and a unique address")
			continue
		}
		seen[id], seen[addr] = true, true
		c.Peers = append(c.Peers, replication.Peer{ID: bridge.NodeID(id), Addr: addr})
		if bridge.NodeID(id) == c.NodeID {
			self = true
			c.ClusterAdvertise = addr
		}
	}
	if e.parseEdgeNode(c, p, self) {
		return
	}
	if len(c.Peers) > 0 && !self {
		p.refuse(e.ClusterPeers, "this node, %s (TIDEWIRE_NODE_ID), is missing: the list must name this node too", c.NodeID)
	}
	if e.ClusterAdvertise.isSet() {
		c.ClusterAdvertise = e.ClusterAdvertise.value
		if !Dialable(e.ClusterAdvertise.value) {
			p.refuse(e.ClusterAdvertise, "want host:port that the other nodes can dial")
		}
	}
	if e.ClusterListen.isSet() {
		c.ClusterListen = p.address(e.ClusterListen)
	}
	e.parseClusterSecurity(c, p)
	if len(*p) == before {
		e.chooseClusterListen(c, p)
	}
	if c.ClusterAdvertise == "" {
		c.ClusterAdvertise = c.ClusterListen
	}
}

func (e *env) parseKafka(c *Config, p *problems) {
	for _, item := range e.KafkaBrokers.list() {
		b, tls := broker(item)
		switch on, _ := onOff(e.KafkaTLS.value); {
		case !Dialable(b):
			p.add(e.KafkaBrokers.name, item, "want host:port, such as kafka:9092, with commas between several")
		case tls && !on:
			p.add(e.KafkaBrokers.name, item, "this is an address for TLS: set TIDEWIRE_KAFKA_TLS=on too")
		}
		c.KafkaBrokers = append(c.KafkaBrokers, b)
	}
	if len(c.KafkaBrokers) == 0 {
		p.refuse(e.KafkaBrokers, "required: the addresses of some brokers, such as kafka:9092")
	}
	var err error
	if c.Topics, err = kafkaio.ParseSelectors(e.KafkaTopics.value); err != nil {
		p.refuse(e.KafkaTopics, "%v", err)
	} else if c.Topics.Empty() {
		p.refuse(e.KafkaTopics, "required: topics to expose, such as prices,/^public[.].*/")
	}
	if c.PublishTopics, err = kafkaio.ParseSelectors(e.KafkaPublishTopics.value); err != nil {
		p.refuse(e.KafkaPublishTopics, "%v", err)
	}
	if c.NoState = strings.EqualFold(e.State.value, "off"); !c.NoState {
		if c.State, err = kafkaio.ParseSelectors(e.State.value); err != nil {
			p.refuse(e.State, "%v", err)
		}
	}
	if n, ok := parseBytes(e.StateDiskBytes.value); ok && n > 0 {
		c.StateDiskBytes = n
	} else if e.StateDiskBytes.isSet() {
		p.refuse(e.StateDiskBytes, "want a number of bytes above 0, or one with KiB, MiB or GiB")
	}
	if e.KeyIndexBytes.isSet() {
		const least = 64 << 20 // The index needs room for its journal and a few files.
		n, ok := parseBytes(e.KeyIndexBytes.value)
		if !ok || n > 0 && n < least {
			p.refuse(e.KeyIndexBytes, "want at least 64MiB, or 0 for no index")
		}
		c.KeyIndexBytes, c.NoKeyIndex = n, n == 0
	}
	e.parsePresence(c, p)
	c.KafkaGroupID = e.KafkaGroupID.value
	if c.Start, err = bridge.ParseStart(e.KafkaStart.value); err != nil {
		p.refuse(e.KafkaStart, "want earliest, latest or an age such as 10m")
	}
	e.parseFormats(c, p)
	switch e.KafkaPartitioner.value {
	case "murmur2":
	case "any":
		c.AnyPartition = true
	case "librdkafka":
		c.Librdkafka = true
	default:
		p.refuse(e.KafkaPartitioner, "want librdkafka, murmur2 or any")
	}
	c.Security = e.security(p)
	c.KafkaTLSNames, c.KafkaClientID = e.kafkaTLSNames(p), e.kafkaClientID(p)
}

func (e *env) parseCache(c *Config, p *problems) {
	c.CacheTTL = p.duration(e.CacheTTL)
	const minCache = 1 << 20
	if e.CacheBytes.isSet() {
		n, ok := parseBytes(e.CacheBytes.value)
		if !ok || n < minCache {
			p.refuse(e.CacheBytes, "want at least 1048576 (1MiB): a number of bytes, or one with KiB, MiB or GiB")
		}
		c.CacheBytes = n
		c.CacheRecordBytes = n
	}
}

func (e *env) parseEdge(c *Config, p *problems) {
	c.MaxFrameBytes = p.bytes(e.MaxFrameBytes)
	c.Heartbeat = p.duration(e.Heartbeat)
	c.IsolationGrace = p.duration(e.IsolationGrace)
	if !e.DrainDelay.isSet() {
		e.DrainDelay.value = defaultDrainDelay()
	}
	c.DrainDelay = p.duration(e.DrainDelay)
	var ok bool
	if c.Centrifuge, ok = onOff(e.Centrifuge.value); !ok {
		p.refuse(e.Centrifuge, "want on or off")
	}
	flowControl, ok := onOff(e.FlowControl.value)
	if !ok {
		p.refuse(e.FlowControl, "want on or off")
	}
	c.NoFlowControl = !flowControl
	if on, ok := onOff(e.Compression.value); on {
		c.Compression = wsedge.CompressAll
	} else if ok {
		c.Compression = wsedge.CompressNone
	} else if strings.EqualFold(e.Compression.value, "auto") {
		c.Compression = wsedge.CompressProven
	} else {
		p.refuse(e.Compression, "want auto, on or off")
	}
	var err error
	if c.Uncompressed, err = kafkaio.ParseSelectors(e.Uncompressed.value); err != nil {
		p.refuse(e.Uncompressed, "%v", err)
	}
	for _, h := range e.Hosts.list() {
		if strings.ContainsAny(h, ":/@[] ") || strings.Contains(strings.TrimPrefix(h, "*."), "*") {
			p.add(e.Hosts.name, h, "want names without scheme and port, such as live.example.com or *.example.com")
		}
		c.Hosts = append(c.Hosts, h)
	}
	for _, o := range e.AllowedOrigins.list() {
		u, err := url.Parse(o)
		isOrigin := err == nil && u.Scheme != "" && u.Host != "" && strings.Trim(u.Path, "/") == ""
		if o != "*" && !isOrigin {
			p.add(e.AllowedOrigins.name, o, "want * or origins such as https://app.example.com")
			continue
		}
		c.AllowedOrigins = append(c.AllowedOrigins, strings.TrimSuffix(o, "/"))
	}
}

func (e *env) logger(c *Config, p *problems) zerolog.Logger {
	level, err := zerolog.ParseLevel(e.LogLevel.value)
	if err != nil || !e.LogLevel.isSet() {
		p.refuse(e.LogLevel, "want trace, debug, info, warn or error")
	}
	log := zerolog.New(os.Stderr)
	switch e.LogFormat.value {
	case "json":
	case "console":
		log = zerolog.New(zerolog.ConsoleWriter{Out: os.Stderr, TimeFormat: time.TimeOnly})
	default:
		p.refuse(e.LogFormat, "want json or console")
	}
	return log.Level(level).With().Timestamp().Str("node", string(c.NodeID)).Logger()
}

// broker removes the scheme from a broker's address, and reports whether the scheme means TLS.
// Other programs write addresses with a scheme, and so do the brokers' own listener settings.
func broker(s string) (addr string, tls bool) {
	scheme, addr, ok := strings.Cut(strings.TrimSuffix(s, "/"), "://")
	if !ok {
		return scheme, false
	}
	switch strings.ToLower(scheme) {
	case "kafka", "plaintext", "sasl_plaintext":
	case "kafka+ssl", "ssl", "sasl_ssl":
		tls = true
	default:
		return s, false // not an address of a broker
	}
	return addr, tls
}

// Dialable reports whether s is host:port, with both parts.
func Dialable(s string) bool {
	host, port, err := net.SplitHostPort(s)
	return err == nil && host != "" && validPort(port) && port != "0"
}

func validPort(s string) bool {
	n, err := strconv.ParseUint(s, 10, 16)
	return err == nil && n <= 65535
}

func onOff(s string) (on, ok bool) {
	switch strings.ToLower(s) {
	case "on", "true", "1", "yes":
		return true, true
	case "off", "false", "0", "no", "":
		return false, true
	}
	return false, false
}

// parseBytes reads a number of bytes, such as 1048576, 1024k, 1MB, 1Mi or "1 MiB". All units are
// multiples of 1024, as usual for memory.
func parseBytes(s string) (int64, bool) {
	digits := strings.TrimRight(s, "KMGTBkmgtib ")
	unit := strings.TrimSuffix(strings.ToLower(strings.TrimSpace(s[len(digits):])), "b")
	shift, ok := map[string]int{"": 0, "k": 10, "ki": 10, "m": 20, "mi": 20, "g": 30, "gi": 30, "t": 40, "ti": 40}[unit]
	n, err := strconv.ParseInt(digits, 10, 64)
	if !ok || err != nil || n < 0 || n > 1<<(62-shift) {
		return 0, false
	}
	return n << shift, true
}

// NeverCompressed reports whether a topic's records are sent uncompressed on every path. A mapping has the
// values of its source, so their lengths would reveal as much.
func (c *Config) NeverCompressed(topic string) bool {
	return c.Compression == wsedge.CompressNone || c.Uncompressed.Match(topic, false) ||
		slices.ContainsFunc(c.Mappings, func(m *bridge.Mapping) bool { return m.Name == topic && c.Uncompressed.Match(m.Source, false) })
}

// isReadable reports whether the settings give clients a topic or mapping of this name.
func (c *Config) isReadable(topic string) bool {
	return c.Topics.Match(topic, false) || slices.ContainsFunc(c.Mappings, func(m *bridge.Mapping) bool { return m.Name == topic })
}
