package kafkatest

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/internal/child"
	"github.com/tidewire/tidewire/internal/wait"
)

const (
	// startTimeout limits the wait until all brokers of a cluster answer. That takes two to four
	// seconds, but it took 86 on a machine whose processors were busy.
	startTimeout = 5 * time.Minute
	// stopGrace is how long a broker may take to shut down normally.
	stopGrace = 30 * time.Second
	// adminTimeout limits an administrative step, such as creating a topic.
	adminTimeout = 2 * time.Minute
	// clusterID is the default of Options.ClusterID.
	clusterID = "dGlkZXdpcmUtdGVzdC0wMQ"
)

// Options say which Kafka to start. The zero value starts one broker of the newest 4.x without TLS.
type Options struct {
	Version string            // "4", "3.9" or a release such as "3.9.2"; "" means "4"
	Brokers int               // number of brokers, each also a controller; 0 means 1
	Config  map[string]string // properties for every broker, which override those of this package, or extend a list if they start with a comma
	SASL    bool              // adds the listeners of SASLBrokers and TLSBrokers
	// ClusterID is 16 bytes in base64, for a test that needs two clusters with different ids.
	ClusterID string
	// ZooKeeper replaces KRaft, and chooses the cluster id itself. Kafka 2 always has it, and Kafka 4 cannot.
	ZooKeeper bool
}

// Cluster is a real Kafka, together with the test that uses it.
//
// Brokers are counted from 0. Broker i has the Kafka node id i+1.
//
// Methods that fail end the test with t.Fatal, so call them from the test's goroutine.
type Cluster struct {
	// Set with Options.SASL, otherwise empty.
	CAFile         string // PEM of the authority that signed the brokers' certificates
	ClientCertFile string // PEM certificate that the listener of TLSBrokers accepts
	ClientKeyFile  string // PEM of its private key
	Username       string // for PLAIN, SCRAM-SHA-256 and SCRAM-SHA-512
	Password       string

	t testing.TB
	k *cluster
}

// cluster is the part that all views of one Kafka share.
type cluster struct {
	// Set once.
	external  []string // TIDEWIRE_TEST_BROKERS; if set, the fields below are not
	source    *source
	dir       string
	options   Options
	nodes     []*node
	zookeeper *node // nil with KRaft
	certs     certFiles
	training  bool // may write a class archive, see archive.go
	jvm       []string

	mu sync.Mutex // guards node.proc
}

// node is one broker. Its ports and folder stay the same when its process is replaced.
type node struct {
	id                            int // Kafka node id
	plain, controller, sasl, mtls int // ports; sasl and mtls are 0 without Options.SASL
	dir                           string
	log                           string // file with its output
	starts                        int
	proc                          *process // nil while stopped
}

// Start starts a Kafka for this test only, and waits until all its brokers answer. It ends with the
// test. If no Kafka is available, the test is skipped or fails, see the package comment.
func Start(t testing.TB, o Options) *Cluster {
	t.Helper()
	external := externalBrokers(t)
	if external != nil {
		if o.SASL || o.ZooKeeper || o.Brokers > 1 || len(o.Config) > 0 {
			t.Skipf("REAL KAFKA NOT RUN: %s is set, and this test needs a Kafka of its own (%+v)", envBrokers, o)
		}
		return At(t, external)
	}
	begin := time.Now()
	k, err := start(o, t.TempDir(), false)
	if err != nil {
		fail(t, err)
	}
	t.Cleanup(k.kill)
	t.Logf("Kafka %s: %d broker(s) ready after %v", k.options.Version, k.options.Brokers, time.Since(begin).Round(time.Millisecond))
	return k.view(t)
}

// At returns a Kafka that is already running, which may be a [Fake]. Methods that need the brokers'
// processes skip the test.
func At(t testing.TB, brokers []string) *Cluster {
	return &Cluster{t: t, k: &cluster{external: brokers}}
}

// externalBrokers returns the addresses in TIDEWIRE_TEST_BROKERS, or nil. It skips the test if real
// Kafkas are turned off.
func externalBrokers(t testing.TB) []string {
	t.Helper()
	switch mode := os.Getenv(envMode); mode {
	case "", "required":
	case "off":
		t.Skipf("REAL KAFKA NOT RUN: %s=off", envMode)
	default:
		t.Fatalf("%s=%q: must be required, off or unset", envMode, mode)
	}
	return splitList(os.Getenv(envBrokers))
}

// fail ends a test whose Kafka could not be started. It skips the test only if this machine has no
// Kafka and none is required. If a Kafka is available but does not start, the test fails.
func fail(t testing.TB, err error) {
	t.Helper()
	if errors.Is(err, errNoKafka) {
		err = fmt.Errorf("%w\nInstall Java 25 and Maven, start Docker, or list running brokers in %s", err, envBrokers)
		if os.Getenv(envMode) != "required" {
			t.Skipf("REAL KAFKA NOT RUN: %v", err)
		}
	}
	if errors.Is(err, context.DeadlineExceeded) {
		wait.Late(t, "real Kafka: %v", err)
	}
	t.Fatalf("real Kafka: %v", err)
}

// view returns the cluster for use by one test.
func (k *cluster) view(t testing.TB) *Cluster {
	t.Cleanup(func() {
		if t.Failed() {
			for _, n := range k.nodes {
				t.Logf("broker %d printed (end of %s):\n%s", n.id-1, n.log, logTail(n.log))
			}
		}
	})
	c := &Cluster{t: t, k: k}
	if k.options.SASL {
		c.CAFile, c.ClientCertFile, c.ClientKeyFile = k.certs.ca, k.certs.clientCert, k.certs.clientKey
		c.Username, c.Password = saslUser, saslPassword
	}
	return c
}

// start creates a cluster in dir and waits for it. Another program may take its free ports first.
// In that case it tries again. training lets it write a class archive.
func start(o Options, dir string, training bool) (*cluster, error) {
	return startWith(o, dir, training, nil)
}

// startWith is start with additional flags for the JVMs.
func startWith(o Options, dir string, training bool, jvm []string) (*cluster, error) {
	if o.Version == "" {
		o.Version = "4"
	}
	o.Brokers = max(o.Brokers, 1)
	src, err := findSource(o.Version)
	if err != nil {
		return nil, err
	}
	for try := 1; ; try++ {
		k := &cluster{source: src, options: o, training: training, jvm: jvm, dir: filepath.Join(dir, "try"+strconv.Itoa(try))}
		err := k.start()
		if err == nil {
			return k, nil
		}
		k.kill()
		taken := false
		for _, n := range k.nodes {
			printed, _ := os.ReadFile(n.log)
			taken = taken || bytes.Contains(printed, []byte("Address already in use"))
			err = fmt.Errorf("%w\nbroker %d printed:\n%s", err, n.id-1, logTail(n.log))
		}
		if !taken || try == 3 {
			return nil, err
		}
	}
}

func (k *cluster) start() error {
	if err := os.MkdirAll(k.dir, 0o700); err != nil {
		return err
	}
	perNode := 2
	if k.options.SASL {
		perNode = 4
		var err error
		if k.certs, err = writeCerts(k.dir); err != nil {
			return err
		}
	}
	ports, err := freePorts(perNode * k.options.Brokers)
	if err != nil {
		return err
	}
	for i := range k.options.Brokers {
		p := ports[i*perNode:]
		n := &node{id: i + 1, plain: p[0], controller: p[1]}
		if k.options.SASL {
			n.sasl, n.mtls = p[2], p[3]
		}
		n.dir = filepath.Join(k.dir, "broker"+strconv.Itoa(i))
		n.log = filepath.Join(k.dir, "broker"+strconv.Itoa(i)+".log")
		k.nodes = append(k.nodes, n)
	}
	if k.options.ZooKeeper || isKafka2(k.options.Version) {
		if err := k.startZooKeeper(); err != nil {
			return err
		}
	}
	for _, n := range k.nodes {
		if err := k.layOut(n, cmp.Or(k.options.ClusterID, clusterID)); err != nil {
			return err
		}
	}
	for _, n := range k.nodes {
		if err := k.launch(n); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	if err := k.waitReady(ctx); err != nil {
		return err
	}
	if k.options.SASL {
		return k.createSCRAM(ctx)
	}
	return nil
}

// launch starts the node's process. It does not wait until the broker answers.
func (k *cluster) launch(n *node) error {
	n.starts++
	container := ""
	if k.source.image != "" {
		container = fmt.Sprintf("tidewire-test-%d-%d-%d", os.Getpid(), n.plain, n.starts)
	}
	cmd := k.source.broker(context.Background(), n.dir, k.dir, container, append(k.archiveFlags(), k.jvm...))
	p, err := child.Start(cmd, n.log)
	if err != nil {
		return err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	n.proc = &process{p, container}
	return nil
}

// process returns the node's process; nil while the node is stopped.
func (k *cluster) process(n *node) *process {
	k.mu.Lock()
	defer k.mu.Unlock()
	return n.proc
}

// kill kills all processes. Their data is not needed, so they need not shut down normally.
func (k *cluster) kill() {
	var wg sync.WaitGroup
	for _, n := range k.nodes {
		if p := k.process(n); p != nil {
			wg.Go(p.kill)
		}
	}
	if k.zookeeper != nil && k.process(k.zookeeper) != nil {
		wg.Go(k.process(k.zookeeper).kill)
	}
	wg.Wait()
}

// waitReady waits until each running broker lists all running brokers.
func (k *cluster) waitReady(ctx context.Context) error {
	running := make(map[int32]bool)
	for _, n := range k.nodes {
		if k.process(n) != nil {
			running[int32(n.id)] = true
		}
	}
	for _, n := range k.nodes {
		p := k.process(n)
		if p == nil {
			continue
		}
		if err := waitBroker(ctx, p, loopback(n.plain), running); err != nil {
			return fmt.Errorf("broker %d is not ready: %w", n.id-1, err)
		}
	}
	return nil
}

// waitBroker waits until the broker at addr lists all brokers of want in its metadata.
func waitBroker(ctx context.Context, p *process, addr string, want map[int32]bool) error {
	cl, err := kgo.NewClient(kgo.SeedBrokers(addr), kgo.DialTimeout(time.Second), kgo.RequestRetries(0))
	if err != nil {
		return err
	}
	defer cl.Close()
	return wait.Poll(ctx, func() error {
		if !p.Running() {
			return fmt.Errorf("%w: its process ended: %w", wait.ErrStop, p.Err)
		}
		req := kmsg.NewPtrMetadataRequest()
		req.Topics = []kmsg.MetadataRequestTopic{}
		attempt, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		resp, err := cl.SeedBrokers()[0].Request(attempt, req)
		if err != nil {
			return err
		}
		seen := 0
		meta := resp.(*kmsg.MetadataResponse)
		for _, b := range meta.Brokers {
			if want[b.NodeID] {
				seen++
			}
		}
		if seen < len(want) || meta.ControllerID < 0 {
			return fmt.Errorf("it knows of %d of %d brokers", seen, len(want))
		}
		return nil
	})
}

// Brokers returns the host:port of every broker's listener without security.
func (c *Cluster) Brokers() []string {
	if c.k.external != nil {
		return c.k.external
	}
	return c.k.addresses(func(n *node) int { return n.plain })
}

// SASLBrokers returns the host:port of every broker's SASL_SSL listener. It accepts Username and
// Password with PLAIN, SCRAM-SHA-256 and SCRAM-SHA-512, and an UnsignedToken with OAUTHBEARER.
func (c *Cluster) SASLBrokers() []string {
	return c.k.addresses(func(n *node) int { return n.sasl })
}

// TLSBrokers returns the host:port of every broker's SSL listener, which requires a client
// certificate.
func (c *Cluster) TLSBrokers() []string {
	return c.k.addresses(func(n *node) int { return n.mtls })
}

func (k *cluster) addresses(port func(*node) int) []string {
	var out []string
	for _, n := range k.nodes {
		if p := port(n); p != 0 {
			out = append(out, loopback(p))
		}
	}
	return out
}

// StopBroker shuts down broker i normally (SIGTERM) and waits until it has ended.
func (c *Cluster) StopBroker(i int) {
	c.t.Helper()
	p := c.takeProcess(i)
	if !p.stop(stopGrace) {
		c.t.Logf("broker %d did not shut down within %v and was killed", i, stopGrace)
	}
}

// KillBroker kills broker i (SIGKILL) and waits until it has ended.
func (c *Cluster) KillBroker(i int) {
	c.t.Helper()
	c.takeProcess(i).kill()
}

// takeProcess marks broker i as stopped and returns its process.
func (c *Cluster) takeProcess(i int) *process {
	c.t.Helper()
	c.ownOnly("stop a broker")
	c.k.mu.Lock()
	defer c.k.mu.Unlock()
	n := c.k.nodes[i]
	p := n.proc
	if p == nil {
		c.t.Fatalf("broker %d is stopped already", i)
	}
	n.proc = nil
	return p
}

// StartBroker starts broker i again after StopBroker or KillBroker, with the same ports and data.
// It waits until all running brokers know each other.
func (c *Cluster) StartBroker(i int) {
	c.t.Helper()
	c.ownOnly("start a broker")
	n := c.k.nodes[i]
	if c.k.process(n) != nil {
		c.t.Fatalf("broker %d is running", i)
	}
	if err := c.k.launch(n); err != nil {
		c.t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	if err := c.k.waitReady(ctx); err != nil {
		c.t.Fatal(err)
	}
}

// ownOnly skips the test, with a message, if the cluster is an external one.
func (c *Cluster) ownOnly(what string) {
	c.t.Helper()
	if c.k.external != nil {
		c.t.Skipf("REAL KAFKA NOT RUN: cannot %s of the cluster in %s", what, envBrokers)
	}
}

// logTail returns the last lines of a broker's log, and the warnings before them.
func logTail(file string) string {
	const lastLines, warnings = 30, 30
	b, err := os.ReadFile(file)
	if err != nil {
		return err.Error()
	}
	lines := strings.Split(strings.TrimSpace(string(b)), "\n")
	end := max(0, len(lines)-lastLines)
	var loud []string
	for _, l := range lines[:end] {
		if strings.Contains(l, " WARN ") || strings.Contains(l, " ERROR ") || strings.Contains(l, " FATAL ") {
			loud = append(loud, l)
		}
	}
	if len(loud) > warnings {
		loud = loud[len(loud)-warnings:]
	}
	return strings.Join(append(loud, lines[end:]...), "\n")
}
