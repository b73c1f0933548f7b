// Command tidewire-demo runs a whole Tidewire cluster, to try it: an embedded Kafka, three nodes, producers of sample
// data and a page that shows them. Each node is a child process. The demo keeps nothing after its end.
//
//	producers ─▶ Kafka 9092 ─▶ n1 8080, n2 8180, n3 8280 ─▶ the page, tidectl, wscat
//
// It starts Kafka with its topics, then the nodes, then the producers, and stops them in the
// reverse order. If TIDEWIRE_KAFKA_BROKERS is set, nodes and producers use that Kafka.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"net/url"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/internal/usertext"
	"github.com/tidewire/tidewire/server/version"
)

func main() {
	exitIfNode()
	ctx, stop := signal.NotifyContext(untilHangup(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // a second Ctrl-C ends the process at once
	code := run(ctx, os.Args[1:], usertext.Value(os.Getenv("TIDEWIRE_KAFKA_BROKERS")), os.Stdout, os.Stderr)
	stop()
	os.Exit(code)
}

// untilHangup returns a context that ends when the terminal is closed, unless the demo runs under nohup. The signal
// stays caught, because both the shell and the kernel send it, and the second must not cut the cleanup short.
func untilHangup() context.Context {
	if signal.Ignored(syscall.SIGHUP) {
		return context.Background()
	}
	ctx, _ := signal.NotifyContext(context.Background(), syscall.SIGHUP)
	return ctx
}

// options configure the demo. Each list of ports has one for each node.
type options struct {
	host         string // host is where the page and the client ports listen.
	brokers      []string
	kafkaPort    int // of the embedded Kafka, if brokers is empty; 0: a free port
	clientPorts  []int
	adminPorts   []int
	clusterPorts []int
	rate         int      // records a second
	orders       bool     // also write sample orders to an existing Kafka
	admin        []string // admin addresses of a running cluster; empty: the demo starts one
	pagePort     int      // where the page is served for such a cluster
	registryPort int      // where the schema of trades is served for it; 0: no trades
	extraOrigins []string // other origins whose pages may connect as clients
	log          zerolog.Logger
}

// run is the whole program. It returns the exit code: 0 stopped by the user, 1 failed, 2 wrong
// usage.
func run(ctx context.Context, args []string, brokers string, stdout, stderr io.Writer) int {
	cfg := options{
		clientPorts: []int{8080, 8180, 8280}, adminPorts: []int{8081, 8181, 8281}, clusterPorts: []int{7070, 7170, 7270},
	}
	f := flag.NewFlagSet("tidewire-demo", flag.ContinueOnError)
	f.SetOutput(stderr)
	f.Usage = func() {
		fmt.Fprint(stderr, `tidewire-demo starts three nodes, writes sample prices to Kafka and serves a page that shows them.
It includes Kafka, unless TIDEWIRE_KAFKA_BROKERS has the brokers of yours.

`)
		f.PrintDefaults()
	}
	f.StringVar(&cfg.host, "host", "127.0.0.1", "`address` for the page and for clients, who need no login. The consoles stay on loopback")
	f.IntVar(&cfg.kafkaPort, "kafka-port", 9092, "`port` of the embedded Kafka")
	f.Var((*ports)(&cfg.clientPorts), "client-ports", "`ports` of the three nodes for clients")
	f.Var((*ports)(&cfg.adminPorts), "admin-ports", "admin `ports` of the three nodes")
	f.Var((*ports)(&cfg.clusterPorts), "cluster-ports", "`ports` on which the nodes reach each other")
	f.IntVar(&cfg.rate, "rate", 50, "sample `records` a second")
	f.Func("admin", "admin `addresses` of a running cluster, such as that of docker-compose.yml: the demo starts no nodes, but serves the page and writes sample prices", func(s string) (err error) {
		cfg.admin, err = addresses(s)
		return err
	})
	f.BoolVar(&cfg.orders, "orders", false, "with TIDEWIRE_KAFKA_BROKERS: write sample orders to the topic orders too")
	f.IntVar(&cfg.pagePort, "page-port", 8000, "`port` of the page, with -admin")
	f.IntVar(&cfg.registryPort, "registry-port", 0, "with -admin: write sample trades in Avro too, and serve their schema on this `port`")
	f.Func("origin", "another `origin` whose pages may connect, such as https://app.example.com; may be repeated. By default all pages on this machine may connect", func(s string) error {
		u, err := url.Parse(s)
		if err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" {
			return fmt.Errorf("%q is not an origin such as http://127.0.0.1:3000", s)
		}
		cfg.extraOrigins = append(cfg.extraOrigins, u.Scheme+"://"+u.Host) // Browsers send no path.
		return nil
	})
	level := f.String("log", "error", "`level` of the nodes' log: debug, info, warn, error")
	which := f.Bool("version", false, "print the version")
	if err := f.Parse(args); err != nil {
		if errors.Is(err, flag.ErrHelp) {
			return 0
		}
		return 2
	}
	if *which {
		fmt.Fprintln(stdout, version.Version())
		return 0
	}
	parsed, err := zerolog.ParseLevel(*level)
	switch {
	case err != nil || *level == "":
		fmt.Fprintf(stderr, "tidewire-demo: -log=%s: want debug, info, warn or error\n", *level)
		return 2
	case f.NArg() > 0:
		fmt.Fprintf(stderr, "tidewire-demo: unexpected argument %q\n", f.Arg(0))
		return 2
	case cfg.host == "":
		fmt.Fprintln(stderr, "tidewire-demo: -host is empty, which would open the demo to every network: write 127.0.0.1, or 0.0.0.0 if you want that")
		return 2
	case cfg.rate < 1 || cfg.rate > 10000:
		fmt.Fprintf(stderr, "tidewire-demo: -rate=%d: want 1 to 10000 records a second\n", cfg.rate)
		return 2
	case cfg.kafkaPort < 1 || cfg.kafkaPort > 65535:
		fmt.Fprintf(stderr, "tidewire-demo: -kafka-port=%d: want a port\n", cfg.kafkaPort)
		return 2
	}
	if len(cfg.admin) == 0 {
		cfg.pagePort, cfg.registryPort = 0, 0 // The nodes serve the page, and each has its own registry.
	} else if brokers == "" {
		fmt.Fprintln(stderr, "tidewire-demo: -admin: set TIDEWIRE_KAFKA_BROKERS to the brokers of that cluster")
		return 2
	}
	for b := range strings.SplitSeq(brokers, ",") {
		if b = strings.TrimSpace(b); b != "" {
			cfg.brokers = append(cfg.brokers, b)
		}
	}
	var given []string
	f.Visit(func(g *flag.Flag) { given = append(given, g.Name) })
	for _, warning := range ignoredSettings(cfg, given, os.Getenv) {
		fmt.Fprintln(stderr, "tidewire-demo: warning:", warning)
	}
	cfg.log = newLog(stderr, parsed)
	if len(cfg.admin) > 0 {
		err = serveExternal(ctx, cfg, func(page string) { fmt.Fprintln(stdout, "The demo's page: "+page) })
	} else {
		err = demo(ctx, cfg, func(d *runningDemo) { d.printWelcome(stdout) })
	}
	if err != nil {
		fmt.Fprintln(stderr, "tidewire-demo:", err)
		return 1
	}
	fmt.Fprintln(stdout, "Everything has stopped.")
	return 0
}

func newLog(w io.Writer, level zerolog.Level) zerolog.Logger {
	return zerolog.New(zerolog.ConsoleWriter{Out: w, TimeFormat: time.TimeOnly}).Level(level).With().Timestamp().Logger()
}

// ports is a flag with one port for each of the three nodes.
type ports []int

func (p *ports) String() string {
	return strings.Trim(strings.ReplaceAll(fmt.Sprint(*p), " ", ","), "[]")
}

func (p *ports) Set(text string) error {
	var list []int
	for part := range strings.SplitSeq(text, ",") {
		n, err := strconv.Atoi(strings.TrimSpace(part))
		if err != nil || n < 1 || n > 65535 || slices.Contains(list, n) {
			return errors.New("want three ports, such as 8080,8180,8280")
		}
		list = append(list, n)
	}
	if len(list) != 3 {
		return errors.New("want three ports, such as 8080,8180,8280")
	}
	*p = list
	return nil
}

// runningDemo describes a demo that is ready.
type runningDemo struct {
	cfg   options
	kafka string
	nodes *nodes
}

// demo runs the demo until ctx ends or something fails. It calls ready when all nodes are ready.
func demo(ctx context.Context, cfg options, ready func(*runningDemo)) (err error) {
	dir, err := os.MkdirTemp("", "tidewire-demo-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()

	k, err := startKafka(ctx, cfg)
	if err != nil {
		return err
	}
	defer k.close()

	ns, err := newNodes(cfg, k.brokers, dir)
	if err != nil {
		return err
	}
	defer ns.close()
	for _, n := range ns.all {
		if err := n.start(); err != nil {
			return err
		}
	}
	produce, stopProducing := context.WithCancel(ctx)
	var producers sync.WaitGroup
	producers.Go(func() { k.producePrices(produce, cfg.rate, cfg.log) })
	if cfg.hasTrades() {
		producers.Go(func() { k.produceTrades(produce) })
	}
	if cfg.hasOrders() {
		producers.Go(func() { k.produceOrders(produce) })
	}
	defer func() { stopProducing(); producers.Wait() }()

	if err := ns.waitReady(ctx); err != nil || ctx.Err() != nil {
		return err
	}
	ready(&runningDemo{cfg: cfg, kafka: strings.Join(k.brokers, ","), nodes: ns})
	<-ctx.Done()
	return nil
}

// printWelcome prints the addresses, and commands to try.
func (d *runningDemo) printWelcome(w io.Writer) {
	var addrs []string
	for _, p := range d.cfg.clientPorts {
		addrs = append(addrs, net.JoinHostPort(d.cfg.shownHost(), strconv.Itoa(p)))
	}
	var admin []string
	for _, p := range d.cfg.adminPorts {
		admin = append(admin, net.JoinHostPort(d.cfg.adminHost(), strconv.Itoa(p)))
	}
	flags, adminFlag := "", ""
	if list := strings.Join(admin, ","); list != "127.0.0.1:8081,127.0.0.1:8181,127.0.0.1:8281" {
		adminFlag = " -admin " + list
	}
	if list := strings.Join(addrs, ","); list != "127.0.0.1:8080,127.0.0.1:8180,127.0.0.1:8280" {
		flags = " -nodes " + list
	}
	fmt.Fprintf(w, `
Tidewire is up: three nodes, Kafka on %s.

  page       http://%s/
  consoles   http://%s/
  subscribe  bin/tidectl sub%s /prices/EURUSD
             bin/tidectl sub%s '/my-trades/anna/*'     Avro in Kafka, only Anna's
  publish    bin/tidectl pub%s /chat/general '{"from":"me","text":"hello"}'
  cluster    bin/tidectl status%s

Ctrl-C ends everything.
`, d.kafka, addrs[0], strings.Join(admin, "/  http://"), flags, flags, flags, adminFlag)
}

// shownHost returns an address that a browser on this machine can open.
func (c *options) shownHost() string {
	if ip := net.ParseIP(c.host); ip != nil && ip.IsUnspecified() {
		return "127.0.0.1"
	}
	return c.host
}

// adminHost returns where the nodes' admin ports listen. They have no token, so a node allows them only on loopback.
func (c *options) adminHost() string {
	if c.onLoopback() {
		return c.host
	}
	return "127.0.0.1"
}
