package bench

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/lab/rig"
)

// Options say what to measure. Sizes are in bytes.
type Options struct {
	Scenarios string        // regular expression for whole names; empty: all possible scenarios
	Links     string        // regular expression for a part of the names of the cases of mobile; empty: all
	Runs      int           // runs of each scenario; zero: 3
	Duration  time.Duration // length of a measured window; zero: 10 s
	Warmup    time.Duration // time before the window; zero: 2 s
	Size      int           // size of a value; zero: 512
	Scale     float64       // factor for the numbers of clients and edge nodes; zero: 1
	Threads   int           // threads of the load; zero: 1
	Progress  func(format string, args ...any)

	// The following fields are for a cluster that is already running. The bench writes to Topic.
	Nodes []string // client addresses, as host:port
	Admin []string // admin addresses; empty: measure no CPU time or memory
	// AdminTransport authenticates requests to the admin ports; nil: not needed.
	AdminTransport http.RoundTripper
	Brokers        []string
	Kafka          []kgo.Opt // options for connecting to Kafka, such as TLS
	Topic          string
	Create         bool // create the topic if it is missing
	Token          string
	TLS            *tls.Config // for the client ports; nil: they have no TLS

	// The following fields are for Local, which runs everything on this machine. Then the fields
	// from Nodes to TLS are not used, except Brokers if KafkaPath is empty.
	Local       bool
	ClusterSize int      // number of nodes; zero: 3
	Servers     []string // tidewire, tidewire+sdk, floor, centrifugo; empty: all that are possible
	ServerCPUs  []int    // cores of the server under test; nil: the first available one
	LoadCPUs    []int    // cores of the rest; nil: the others, or the same if there is one
	CacheBytes  int64    // cache of each node; zero: 256 MiB
	NodeMemory  int64    // memory of each node in the scenarios state-memory and night-limit; zero: 1 GiB
	NodeEnv     []string // more variables for the nodes, as NAME=value
	Records     int      // number of records in the scenarios ingest, night, state and wake; zero: 1,000,000
	OrderSize   int      // size of a value in the scenario state; zero: 1,000
	Tidewire    string   // path of the program
	Old         string   // path of an older build; empty: do not measure one
	Previous    string   // path of a second older build, for the scenarios mobile, crowds, state, lists and wake; empty: do not measure one
	Centrifugo  string   // path of the program; empty: do not measure it
	KafkaPath   string   // path of benchkafka; empty: use Brokers, a Kafka only for this bench
	KafkaLine   string   // release line of Kafka; empty: 4
	// KafkaWarmup limits the time for which a new Kafka warms up. Zero means five minutes.
	KafkaWarmup time.Duration
	// FloorCommand runs the floor program. Flags are appended to it.
	FloorCommand []string
	// WorkerCommand runs the program Worker.
	WorkerCommand []string
	Dir           string // folder for logs and data
	Profiles      string // directory for the node's CPU and heap profiles, which slow it down; empty: none
}

// The servers that a local bench compares.
const (
	ServerTidewire   = "tidewire"
	ServerFloor      = "floor"
	ServerCentrifugo = "centrifugo"
	// ServerSDK is Tidewire with clients that use the protocol of Centrifugo's SDKs. It takes part
	// in the scenarios of fan-out.
	ServerSDK = "tidewire+sdk"
	// Tidewire with tokens, TLS or both, for scenarios that compare it with Tidewire without them.
	ServerJWT    = "tidewire+jwt"
	ServerTLS    = "tidewire+tls"
	ServerTLSJWT = "tidewire+tls+jwt"
	// Tidewire with schemas for its values, for the scenario that compares them with JSON.
	ServerAvro     = "tidewire+avro"
	ServerProtobuf = "tidewire+protobuf"
	// Tidewire with compression, for the scenarios that compare it with none. ServerDeflate
	// compresses each message separately, and ServerChained can refer to the previous message.
	ServerDeflate = "tidewire+deflate"
	ServerChained = "tidewire+chained"
	// Tidewire whose subscribers all have the same filter, a filter each, and a filter each that
	// hardly fits anything.
	ServerOneFilter   = "tidewire+1filter"
	ServerManyFilters = "tidewire+1000filters"
	ServerRareFilters = "tidewire+1000rare"
	// Tidewire with edge nodes that all follow the node under test.
	ServerFourEdges   = "tidewire+4edges"
	ServerTwelveEdges = "tidewire+12edges"
	// An older build. In the scenario state, it and Tidewire may have the suffixes below.
	ServerOld   = "old"
	withMapping = "+mapping" // clients use a mapping with +state
	onEdge      = "+edge"    // clients connect to an edge node
	// ServerPrevious is a second older build, in the scenarios mobile, crowds, state, lists and wake.
	ServerPrevious = "previous"
	// ServerPostgres is PostgreSQL, in the scenario lists.
	ServerPostgres = "postgres"
	// ServerConsumer is a plain Kafka consumer, in the scenarios that compare Tidewire with one.
	ServerConsumer = "consumer"
)

// fill sets defaults, and returns an error for invalid options.
func (o *Options) fill() error {
	setDefault(&o.Runs, 3)
	setDefault(&o.Duration, 10*time.Second)
	setDefault(&o.Warmup, 2*time.Second)
	setDefault(&o.Size, 512)
	setDefault(&o.Scale, 1)
	setDefault(&o.Threads, 1)
	setDefault(&o.ClusterSize, 3)
	setDefault(&o.CacheBytes, 256<<20)
	setDefault(&o.NodeMemory, 1<<30)
	setDefault(&o.Records, 1_000_000)
	setDefault(&o.OrderSize, 1000)
	setDefault(&o.KafkaLine, "4")
	setDefault(&o.KafkaWarmup, 5*time.Minute)
	if o.Progress == nil {
		o.Progress = func(string, ...any) {}
	}
	var errs []error
	wrong := func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) }
	if o.Centrifugo == "" && slices.Contains(o.Servers, ServerCentrifugo) {
		wrong("to measure Centrifugo, give the path of its program with -centrifugo, or with CENTRIFUGO= to make")
	}
	if len(o.Servers) == 0 {
		o.Servers = []string{ServerTidewire, ServerSDK, ServerFloor, ServerCentrifugo}
	}
	if o.Runs < 1 || o.Duration < 0 || o.Warmup < 0 || o.Scale <= 0 || o.Threads < 1 || o.Threads > 64 || o.Records < 1000 {
		wrong("want runs, threads, scale and records above zero, and no negative duration: %d runs, %d threads, scale %v, %d records", o.Runs, o.Threads, o.Scale, o.Records)
	}
	if o.Size < MinSize || o.Size > rig.MaxFrame/2 {
		wrong("the size of a value is from %d to %d bytes, not %d", MinSize, rig.MaxFrame/2, o.Size)
	}
	if o.OrderSize < minOrder || o.OrderSize > rig.MaxFrame/2 {
		wrong("the size of an order is from %d to %d bytes, not %d", minOrder, rig.MaxFrame/2, o.OrderSize)
	}
	if _, err := regexp.Compile("^(?:" + o.Scenarios + ")$"); err != nil {
		wrong("the scenarios: %w", err)
	}
	if len(o.linkCases()) == 0 {
		wrong("the links: %q is no regular expression that matches a name such as 100k/cubic/nginx", o.Links)
	}
	for _, s := range o.Servers {
		if s != ServerTidewire && s != ServerSDK && s != ServerFloor && s != ServerCentrifugo {
			wrong("no server %q: there are tidewire, tidewire+sdk, floor and centrifugo", s)
		}
	}
	switch {
	case o.Local:
		if o.ClusterSize < 1 || o.ClusterSize > 9 {
			wrong("a cluster has 1 to 9 nodes here, not %d", o.ClusterSize)
		}
		if o.KafkaPath == "" && len(o.Brokers) == 0 {
			wrong("no Kafka: give the path of benchkafka or brokers")
		}
	case len(o.Nodes) == 0 || len(o.Brokers) == 0 || o.Topic == "":
		wrong("name the nodes, the brokers and a topic to write to")
	}
	if len(errs) > 0 {
		return fmt.Errorf("%w: %w", ErrOptions, errors.Join(errs...))
	}
	return nil
}

// ErrOptions means that the options are invalid. Nothing was started.
var ErrOptions = errors.New("wrong options")

func setDefault[T comparable](v *T, d T) {
	var zero T
	if *v == zero {
		*v = d
	}
}
