package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/tidewire/tidewire/internal/usertext"
	"github.com/tidewire/tidewire/lab/bench"
)

const benchSynopsis = `bench [flags]

Measures a Tidewire cluster with many WebSocket clients and prints a table. Each figure is the median of several
runs, with the least and the greatest. Linux only.

Against a running cluster, it writes its own records to a topic, which the nodes must expose, and spreads its
subscribers over the nodes. With -admin it also reports the nodes' CPU time and memory. Use a separate topic.

  tidectl bench -nodes a:8080,b:8080,c:8080 -kafka k:9092 -topic bench
  tidectl bench -nodes live.example.com:443 -tls -token-file token -kafka k:9092 -topic bench
  tidectl bench -topic bench -scenario 'fanout-200|latency' -duration 30s -o json

With -local, it starts everything on this machine, as "make bench" does: a real Kafka, three nodes, a program that
only writes ready frames (the floor), and with -centrifugo also Centrifugo. tidewire+sdk is Tidewire for
clients that speak as Centrifugo's SDKs do. The node under test, the floor and Centrifugo have the cores
of -server-cpus; Kafka, the other nodes and the load share those of -load-cpus. "make bench" builds what that needs into
bin/. The scenarios secure-… compare Tidewire with tokens, TLS, or both with Tidewire that is open to all. They create
their certificate and tokens.

  tidectl bench -local -scenario 'keys-.*'
  tidectl bench -local -doc bench.md -json bench.json

Exit codes: 0 measured, also if a target was missed, 1 something could not be measured, 2 wrong usage.
Ctrl-C ends it and prints the results so far. Press it twice to stop at once.`

func runBench(ctx context.Context, args []string, e env) error {
	if len(args) > 0 && args[0] == "floor" {
		return runFloor(ctx, args[1:], e)
	}
	if len(args) == 1 && args[0] == "worker" { // only the bench starts it
		signal.Ignore(os.Interrupt)
		return bench.Worker(ctx, e.in, e.out)
	}
	f := flags("bench", benchSynopsis, e)
	var c clientFlags
	c.register(f, e)
	var k kafkaFlags
	k.register(f, e)
	var o bench.Options
	admin := f.String("admin", e.get("TIDECTL_ADMIN"), "`addresses` of the nodes' admin ports, for their CPU time and memory (TIDECTL_ADMIN)")
	f.StringVar(&o.Topic, "topic", "", "`topic` to write to")
	f.BoolVar(&o.Create, "create", false, "create the topic if it is missing")
	f.StringVar(&o.Scenarios, "scenario", "", "run only scenarios whose whole name matches this `expression`; -list lists them")
	f.StringVar(&o.Links, "links", "", "in the scenario mobile, run only the cases with this `expression` in their name, such as 100k/cubic/nginx")
	f.IntVar(&o.Runs, "runs", 3, "`runs` of each scenario")
	f.DurationVar(&o.Duration, "duration", 10*time.Second, "how long to measure")
	f.DurationVar(&o.Warmup, "warmup", 2*time.Second, "how long to run before measuring")
	f.IntVar(&o.Size, "size", 512, "`bytes` of a record's value")
	f.Float64Var(&o.Scale, "scale", 1, "`factor` for the numbers of clients, keys and edges")
	f.IntVar(&o.Threads, "threads", 1, "`threads` of the load")
	f.BoolVar(&o.Local, "local", false, "start everything on this machine and compare")
	f.IntVar(&o.ClusterSize, "cluster-size", 3, "nodes of a local cluster")
	servers := f.String("servers", "", "what to measure with -local, of tidewire, tidewire+sdk, floor and centrifugo; default: all")
	f.StringVar(&o.Centrifugo, "centrifugo", "", "`path` of Centrifugo's program, to measure it beside Tidewire")
	serverCPUs := f.String("server-cpus", "", "`cores` of the server under test, such as 0 or 0,1; default: the first")
	loadCPUs := f.String("load-cpus", "", "`cores` for everything else; default: the others")
	f.Int64Var(&o.CacheBytes, "cache-bytes", 256<<20, "cache of a local node")
	f.Int64Var(&o.NodeMemory, "node-memory", 1<<30, "`bytes` of memory of a node in the scenarios state-memory and night-limit, which need root")
	f.Func("env", "`NAME=value` for the local nodes; may be repeated", func(s string) error {
		if !strings.Contains(s, "=") {
			return errors.New("want NAME=value")
		}
		o.NodeEnv = append(o.NodeEnv, s)
		return nil
	})
	f.IntVar(&o.Records, "records", 1_000_000, "`records` in the scenarios ingest, night and wake, and keys in state")
	f.IntVar(&o.OrderSize, "order-size", 1000, "`bytes` of a value in the scenario state")
	f.StringVar(&o.Old, "old", "", "`path` of an older build of tidewire, to measure beside this one in the scenarios fanout, keys, peer, replicated, clients, crowds, mobile, idle, night, state and wake-dense")
	f.StringVar(&o.Previous, "previous", "", "`path` of a second older build, to measure beside this one in the scenarios mobile, crowds, state, lists and wake")
	f.StringVar(&o.Profiles, "profiles", "", "`directory` for CPU and heap profiles of the node under test, with -local; they slow it down by a few percent")
	bin := f.String("bin", "bin", "`directory` with tidewire and benchkafka, for -local")
	f.StringVar(&o.KafkaLine, "kafka-version", "4", "release `line` of the local Kafka")
	f.DurationVar(&o.KafkaWarmup, "kafka-warmup", 5*time.Minute, "how long the local Kafka may warm up, if its CPU is not steady sooner")
	f.StringVar(&o.Dir, "dir", "", "`directory` for the logs and data of -local; default: a new temporary one")
	output := f.String("o", "text", "`form` of the report: text or json")
	keep := f.String("json", "", "also write the report as JSON to this `file`")
	doc := f.String("doc", "", "write the report as Markdown to this `file`, with its charts in a directory of the same name")
	only := f.Bool("list", false, "list the scenarios")
	rest, err := parse(f, args)
	switch {
	case err != nil:
		return err
	case len(rest) > 0:
		return fmt.Errorf("%w: unexpected argument %q", errUsage, rest[0])
	case *output != "text" && *output != "json":
		return fmt.Errorf("%w: -o must be text or json, not %q", errUsage, *output)
	case *only:
		return listScenarios(e.out)
	case !o.Local && o.Topic == "":
		return fmt.Errorf("%w: name a topic to write to with -topic, or use -local", errUsage)
	}
	f.warnIgnored(o.Local, "with -local", "nodes", "admin", "token", "token-file", "tls", "ca", "kafka", "kafka-tls", "kafka-ca", "kafka-sasl")
	f.warnIgnored(!o.Local, "without -local", "servers", "centrifugo", "cluster-size", "cache-bytes", "node-memory", "env", "old", "profiles", "bin", "kafka-version", "kafka-warmup")
	f.warnIgnored(k.mechanism == "", "without -kafka-sasl", "kafka-user")
	if o.ServerCPUs, err = processors(*serverCPUs); err == nil {
		o.LoadCPUs, err = processors(*loadCPUs)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", errUsage, err)
	}
	o.Progress = func(format string, args ...any) { fmt.Fprintf(e.err, "tidectl: "+format+"\n", args...) }
	if o.Local {
		o.Servers = usertext.List(*servers)
		remove, err := localBench(&o, *bin)
		if err != nil {
			return err
		}
		defer remove()
	} else {
		o.Admin = usertext.List(*admin)
		if err := clusterBench(&o, &c, &k, e); err != nil {
			return err
		}
	}
	report, err := bench.Run(ctx, o)
	if report == nil || len(report.Samples) == 0 {
		if err != nil && ctx.Err() == nil && errors.Is(err, bench.ErrOptions) {
			return fmt.Errorf("%w: %w", errUsage, err)
		}
		if o.Local {
			return err
		}
		return c.tokenError(ctx, e, err)
	}
	if *output == "json" {
		err = errors.Join(err, writeJSON(e.out, report))
	} else {
		err = errors.Join(err, report.WriteText(e.out))
	}
	if *keep != "" {
		err = errors.Join(err, toFile(*keep, func(w io.Writer) error { return writeJSON(w, report) }))
	}
	if *doc != "" {
		err = errors.Join(err, report.WriteDoc(*doc))
	}
	if err == nil && len(report.Failed) > 0 && ctx.Err() == nil {
		return fmt.Errorf("%d measurements failed, the first: %s", len(report.Failed), report.Failed[0])
	}
	return err
}

// clusterBench completes the options for a running cluster: how to reach it and authenticate.
func clusterBench(o *bench.Options, c *clientFlags, k *kafkaFlags, e env) (err error) {
	o.Brokers = usertext.List(k.brokers)
	if o.Token, err = c.fixedToken(e); err != nil {
		return err
	}
	if o.Nodes, o.TLS, err = c.hosts(); err != nil {
		return err
	}
	admin := adminFlags{list: strings.Join(o.Admin, ","), env: e} // Here -ca is for the client ports.
	o.Admin = admin.urls()
	if o.AdminTransport, err = admin.transport(&http.Transport{DisableKeepAlives: true}); err != nil {
		return err
	}
	o.Kafka, err = k.options(e)
	return err
}

// localBench completes the options for -local. remove deletes the folder for logs and data, unless
// the user has chosen it. If the bench is killed, the folder stays in the system's temporary
// folder.
func localBench(o *bench.Options, bin string) (remove func(), err error) {
	remove = func() {}
	if o.Dir == "" {
		if o.Dir, err = os.MkdirTemp("", "tidewire-bench-"); err != nil {
			return nil, err
		}
		dir := o.Dir
		remove = func() { _ = os.RemoveAll(dir) }
	}
	self, err := os.Executable()
	for _, path := range []*string{&o.Dir, &bin} {
		if err == nil {
			*path, err = filepath.Abs(*path)
		}
	}
	for _, optional := range []*string{&o.Old, &o.Previous, &o.Centrifugo} {
		if err == nil && *optional != "" {
			*optional, err = filepath.Abs(*optional)
		}
	}
	if err != nil {
		remove()
		return nil, err
	}
	o.FloorCommand, o.WorkerCommand = []string{self, "bench", "floor"}, []string{self, "bench", "worker"}
	o.Tidewire, o.KafkaPath = filepath.Join(bin, "tidewire"), filepath.Join(bin, "benchkafka")
	return remove, nil
}

const floorSynopsis = `bench floor [flags]

The floor of the bench, which "tidectl bench -local" starts. It answers WebSocket handshakes and writes ready frames.
It reads commands from standard input, one a line: "send N" sends N messages, "flood MS" sends as much as the
sockets take for MS milliseconds. It exits at the end of its input.`

func runFloor(ctx context.Context, args []string, e env) error {
	f := flags("bench floor", floorSynopsis, e)
	var o bench.FloorOptions
	f.StringVar(&o.Listen, "listen", "127.0.0.1:0", "`address` for clients; it is printed")
	f.IntVar(&o.Size, "size", 512, "`bytes` of a message's value")
	f.IntVar(&o.Keys, "keys", 1, "message i goes to the clients that asked for the path /(i modulo this number)")
	if rest, err := parse(f, args); err != nil {
		return err
	} else if len(rest) > 0 {
		return fmt.Errorf("%w: unexpected argument %q", errUsage, rest[0])
	}
	signal.Ignore(os.Interrupt) // the bench stops this process
	return bench.Floor(ctx, o, e.in, e.out)
}

func listScenarios(w io.Writer) error {
	for _, s := range bench.Scenarios() {
		where := ""
		if s.LocalOnly {
			where = " (-local)"
		}
		if _, err := fmt.Fprintf(w, "%-12s %s%s\n", s.Name, s.About, where); err != nil {
			return err
		}
	}
	return nil
}

// processors parses numbers separated by commas.
func processors(s string) ([]int, error) {
	var out []int
	for _, part := range usertext.List(s) {
		n, err := strconv.Atoi(part)
		if err != nil || n < 0 || n > 1023 {
			return nil, fmt.Errorf("%q is not a list of cores such as 0 or 0,1", s)
		}
		out = append(out, n)
	}
	return out, nil
}

func writeJSON(w io.Writer, v any) error {
	enc := json.NewEncoder(w)
	enc.SetIndent("", "  ")
	return enc.Encode(v)
}

func toFile(name string, write func(io.Writer) error) (err error) {
	file, err := os.Create(name)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	return write(file)
}
