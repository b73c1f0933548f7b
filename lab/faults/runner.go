package faults

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"

	"github.com/tidewire/tidewire/lab/rig"
	"github.com/tidewire/tidewire/lab/verify"
)

// Runner starts Kafka once and then runs scenarios. Each gets its own cluster and topic.
type Runner struct {
	Root     string // source tree; its get-kafka.sh finds Kafka
	Tidewire string // path of the program
	Old      string // path of the last release's program; empty: there is none
	Oldest   string // path of the first release's program; empty: there is none
	TooOld   string // TooOld is the program of the release before the last one, or empty.
	Version  string // Kafka's release line: 4 or 3.9
	Dir      string // folder for logs and data; each run gets a folder in it
	Progress io.Writer
	Loopback bool // use proxies even if namespaces are allowed
	Keep     bool // also keep the folders of runs that passed
	Brief    bool // short runs, for little time: nothing is repeated more than once
	// Soak is the time for all runs together. Zero: each scenario runs once. Scenarios without a
	// fixed duration get a part of this time.
	Soak time.Duration

	net   Network
	kafka *Kafka
	runs  int
	edges int // number of edge nodes that have a host
}

// Result is the result of one run of a scenario.
type Result struct {
	Scenario Scenario
	Seed     uint64
	Report   verify.Report
	Figures  []Figure
	Kills    int
	Took     time.Duration
	Err      error  // the run could not be judged, or a check of the scenario failed
	Dir      string // folder that was kept; empty: none
}

// Passed reports whether nothing was lost, repeated, wrong or stuck. Targets do not count.
func (r *Result) Passed() bool { return r.Err == nil && r.Report.Clean() && r.Breach() == "" }

// ErrNotRun means that this machine does not allow a scenario. Then its result says nothing about
// Tidewire.
var ErrNotRun = errors.New("NOT RUN")

// NotRun returns why the scenario did not run, or "" if it did.
func (r *Result) NotRun() string {
	if errors.Is(r.Err, ErrNotRun) {
		return r.Err.Error()
	}
	return ""
}

// Breach returns the first figure that fails the run, or "".
func (r *Result) Breach() string {
	for _, f := range r.Figures {
		if f.Breach != "" {
			return f.Name + " " + f.Value + ": " + f.Breach
		}
	}
	return ""
}

// clusterSecret protects the cluster ports, which may not be on the loopback interface.
const clusterSecret = "between-the-nodes-of-one-scenario-0123456789"

// stateParts is the number of partitions of the topic whose state clients follow.
const stateParts = 3

// maxNodes is the largest number of voters in a scenario.
const maxNodes = 5

// The duration of scenarios without a fixed one, and its maximum with Soak. The maximum is low
// because everything that clients receive stays in memory.
const (
	short = 15 * time.Second
	long  = 10 * time.Minute
)

// Open creates the network and starts Kafka. Call Close even if it fails.
func (r *Runner) Open(ctx context.Context) error {
	if err := os.MkdirAll(r.Dir, 0o755); err != nil {
		return err
	}
	var err error
	if !r.Loopback {
		if ns, nsErr := newNetns(); nsErr == nil {
			r.net = ns
		} else {
			r.logf("NO NETWORK NAMESPACES (%v): using the loopback interface with proxies, which is less realistic", nsErr)
		}
	}
	if r.net == nil {
		r.net = newLoopback()
	}
	for _, n := range rig.Names(maxNodes) {
		if err := r.net.Add(n); err != nil {
			return err
		}
	}
	sweepDisks()
	r.logf("network: %v; Kafka is starting, logs in %s", r.net, r.Dir)
	begin := time.Now()
	r.kafka, err = startKafka(ctx, r.net, r.Root, r.Version, filepath.Join(r.Dir, "kafka"), rig.Names(maxNodes))
	if err != nil {
		return fmt.Errorf("kafka: %w", err)
	}
	r.logf("Kafka %s with three brokers is ready after %v", r.kafka.Release(), time.Since(begin).Round(100*time.Millisecond))
	return nil
}

// Network returns the kind of network that is used.
func (r *Runner) Network() string { return r.net.String() }

// Kafka returns the release of Kafka that is used.
func (r *Runner) Kafka() string { return r.kafka.Release() }

// Close stops everything that Open has started.
func (r *Runner) Close() error {
	var errs []error
	if r.kafka != nil {
		errs = append(errs, r.kafka.Close())
	}
	if r.net != nil {
		errs = append(errs, r.net.Close())
	}
	return errors.Join(errs...)
}

func (r *Runner) logf(format string, args ...any) { fmt.Fprintf(r.Progress, format+"\n", args...) }

// Run runs a scenario with a seed.
func (r *Runner) Run(ctx context.Context, s Scenario, seed uint64) Result {
	begin := time.Now()
	r.runs++
	res := Result{Scenario: s, Seed: seed}
	r.logf("== %s (seed %d): %s", s.Name, seed, s.About)
	dir := filepath.Join(r.Dir, fmt.Sprintf("%03d-%s-%d", r.runs, s.Name, seed))
	res.Err = r.run(ctx, s, seed, dir, &res)
	res.Took = time.Since(begin)
	if (res.Passed() || res.NotRun() != "") && !r.Keep {
		_ = os.RemoveAll(dir)
	} else {
		res.Dir = dir
	}
	return res
}

func (r *Runner) run(ctx context.Context, s Scenario, seed uint64, dir string, res *Result) (err error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	if err := r.kafka.Repair(ctx); err != nil {
		return fmt.Errorf("before the run: %w", err)
	}
	topic := fmt.Sprintf("f%d-%s", r.runs, s.Name)
	if err := r.kafka.Admin().CreateTopic(ctx, topic, s.Partitions, s.Copies, s.TopicConfig); err != nil {
		return err
	}
	state := topic + "-state"
	defer func() { // clean up for the next run; errors do not affect this one
		_ = r.kafka.Repair(context.WithoutCancel(ctx))
		_ = r.kafka.Admin().DeleteTopic(context.WithoutCancel(ctx), topic)
		_ = r.kafka.Admin().DeleteTopic(context.WithoutCancel(ctx), state)
	}()
	if err := r.kafka.Admin().CreateTopic(ctx, state, stateParts, kafkaBrokers, verify.Compacted); err != nil {
		return err
	}
	nodes, err := rig.Voters(rig.Config{Program: r.Tidewire, Dir: dir, Network: r.net, Brokers: r.kafka.Addrs, Topics: topic + "," + state, Group: "tidewire-" + topic,
		Secret: clusterSecret, Env: append([]string{"TIDEWIRE_ADMIN_TOKEN=" + rig.AdminToken, "TIDEWIRE_CACHE_BYTES=256MiB", "GOTRACEBACK=all"}, s.Env...)}, s.Nodes)
	if err != nil {
		return err
	}
	edges, err := r.edgesOf(nodes, s.Edges)
	if err != nil {
		return err
	}
	disks, err := r.equip(s, nodes, dir)
	defer func() { err = errors.Join(err, r.net.Heal(), disks.end(edges, nodes), disks.close()) }()
	if err != nil {
		return err
	}
	if s.Clock {
		if err := r.giveClocks(ctx, nodes); err != nil {
			return err
		}
	}
	if err := nodes.StartAll(ctx); err != nil {
		return err
	}
	if !s.Old { // edge nodes would have to wait until the voters are upgraded
		if err := edges.StartAll(ctx); err != nil {
			return err
		}
	}
	clients, err := nodes.Clients(s.Spare)
	if err != nil {
		return err
	}
	more, err := edges.Clients(0)
	if err != nil {
		return err
	}
	brokers, err := r.kafka.Addrs(rig.Driver)
	if err != nil {
		return err
	}
	o := verify.Options{Nodes: append(clients, more...), Brokers: brokers, Topics: []string{topic}, State: state, Partitions: s.Partitions,
		Duration: 24 * time.Hour, Settle: settleTime, Seed: seed | 1, Limits: stuckLimits}
	if s.Load != nil {
		s.Load(&o)
	}
	load, err := verify.New(o)
	if err != nil {
		return err
	}
	nodes.Watch(load)
	edges.Watch(load)
	at := &Rig{Net: r.net, Kafka: r.kafka, Nodes: nodes, Edges: edges, Disks: disks, Load: load, Topic: topic, Parts: s.Partitions, logf: r.logf, Brief: r.Brief, Rand: rngOf(s.Name, seed),
		For: min(max(r.Soak, short), long)}
	history, err := r.drive(ctx, at, s)
	// Stop the nodes, because the judge needs the cores.
	err = errors.Join(err, nodes.Died(), edges.Died(), disks.end(edges, nodes))
	res.Kills = int(nodes.Kills.Load() + edges.Kills.Load())
	// Judge an interrupted run too: its report may show the reason.
	if len(history.Subscribers) > 0 {
		res.Report = verify.Judge(history)
	}
	res.Figures = at.figures
	if err == nil && s.Measure != nil {
		res.Figures = append(res.Figures, s.Measure(at, history)...)
	}
	return errors.Join(err, stuckPublish(history),
		write(filepath.Join(dir, "history.json"), history), write(filepath.Join(dir, "report.json"), res.Report), write(filepath.Join(dir, "events.json"), at.Events))
}

// edgesOf prepares edge nodes, and adds hosts for them if there are not enough.
func (r *Runner) edgesOf(nodes *rig.Nodes, count int) (*rig.Nodes, error) {
	for ; r.edges < count; r.edges++ {
		if err := r.net.Add(fmt.Sprintf("e%d", r.edges+1)); err != nil {
			return nil, err
		}
	}
	return rig.Edges(nodes, count)
}

// equip gives the nodes the disks or the program that the scenario needs. The error is ErrNotRun if
// that is not possible.
func (r *Runner) equip(s Scenario, nodes *rig.Nodes, dir string) (disks disks, err error) {
	for _, n := range nodes.List {
		if s.Disk > 0 {
			d, err := newDisk(dir, n.Name, s.Disk, !s.DiskHangs)
			if err != nil {
				return disks, err
			}
			disks, n.Dir = append(disks, d), d.path()
		}
		if s.Old {
			flag, program := "-old", r.Old
			if s.Oldest {
				flag, program = "-oldest", r.Oldest
			} else if s.TooOld {
				flag, program = "-too-old", r.TooOld
			}
			if _, err := os.Stat(program); program == "" || err != nil {
				return disks, fmt.Errorf("%w: there is no earlier build (%s %q): `make faults` builds one if the repository has its history", ErrNotRun, flag, program)
			}
			n.Program = program
		}
	}
	return disks, nil
}

// drive runs the scenario under load.
func (r *Runner) drive(ctx context.Context, at *Rig, s Scenario) (verify.History, error) {
	loadCtx, endLoad := context.WithCancel(ctx)
	defer endLoad()
	type outcome struct {
		h   verify.History
		err error
	}
	ended := make(chan outcome, 1)
	go func() {
		h, err := at.Load.Run(loadCtx)
		ended <- outcome{h, err}
	}()
	select {
	case o := <-ended:
		return o.h, fmt.Errorf("the load could not start: %w", errors.Join(o.err, ctx.Err()))
	case <-at.Load.Loading():
	}
	err := s.Run(ctx, at)
	if err == nil {
		err = at.Net.Heal()
	}
	at.Note("end of the load")
	if ctx.Err() != nil {
		r.logf("stopping: clients get the last records, which may take a minute; a second Ctrl-C ends everything at once")
	}
	endLoad()
	o := <-ended
	return o.h, errors.Join(err, o.err, ctx.Err())
}

func rngOf(name string, seed uint64) *rand.Rand {
	h := fnv.New64a()
	_, _ = io.WriteString(h, name) // writing to a hash cannot fail
	return rand.New(rand.NewPCG(seed, h.Sum64()))
}

// write writes a value to a file as JSON.
func write(path string, v any) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	return errors.Join(json.NewEncoder(f).Encode(v), f.Close())
}
