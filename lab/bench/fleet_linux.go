package bench

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/internal/timetext"
	"github.com/tidewire/tidewire/internal/topology"
	"github.com/tidewire/tidewire/lab/rig"
)

// A fleet is a cluster with more clients than one process can hold: each voter but the last, and as many edges as
// it takes, has the clients of one worker. Each client has a key of its own.
type fleet struct {
	measurement
	plan    fleetPlan
	t       *tidewire
	workers []*worker
	servers []netip.AddrPort // of the workers
}

const (
	// The bench adds no clients if it would leave less memory than this, or if the cores are busier than this, in percent.
	spareMemory, fullCores = 1 << 30, 75
	// clientMemory is what a client is expected to take on the whole machine: in its node, its worker and the kernel.
	clientMemory = 16 << 10
	// fewClients cannot fill the cores. If these are busy with fewer, another program is the reason.
	fewClients = 50_000
	// fleetTime is how much longer than others such a scenario may take.
	fleetTime = time.Hour
)

// A fleetPlan has the numbers of voters and edges, and of the clients of each.
type fleetPlan struct{ voters, edges, each int }

// planFleet divides clients among processes that may open so many sockets. It adds voters if they cannot feed the edges.
func planFleet(clients, files, voters int) (fleetPlan, error) {
	const fewestNodes, peerFiles, mostVoters = 4, 100, 9
	each := min(files-peerFiles, (clients+fewestNodes-1)/fewestNodes)
	for ; each > 0 && voters <= mostVoters; voters += 2 {
		if edges := max(0, (clients+each-1)/each-max(1, voters-1)); edges <= voters*topology.MaxEdges {
			return fleetPlan{voters, edges, each}, nil
		}
	}
	return fleetPlan{}, fmt.Errorf("a process may open too few files for %d clients: raise ulimit -Hn", clients)
}

func (b *bench) fleet(ctx context.Context, s *Scenario, server string) (map[string]map[string]float64, error) {
	plan, err := planFleet(b.scaled(s.Clients), b.files, b.o.ClusterSize)
	if err != nil {
		return nil, err
	}
	if asked := b.o.ClusterSize; plan.voters != asked {
		b.problem("%s: %d voters instead of %d: the limit on open files requires %d edges, and a voter accepts %d", s.Name, plan.voters, asked, plan.edges, topology.MaxEdges)
		b.o.ClusterSize = plan.voters
		defer func() { b.o.ClusterSize = asked }()
	}
	// Every node has every record, so usual caches would take the clients' memory.
	t, err := b.startTidewire(ctx, 0, walls{old: server == ServerOld, env: []string{"TIDEWIRE_CACHE_BYTES=16MiB"}})
	if err != nil {
		return nil, err
	}
	f := &fleet{measurement: measurement{b: b, s: s, server: server, sys: t}, plan: plan, t: t}
	defer func() {
		t.close() // first, so that the nodes need not see their clients leave
		for _, w := range f.workers {
			w.close()
		}
	}()
	v := map[string]float64{}
	for _, step := range []func(context.Context, map[string]float64) error{f.connect, f.hold, f.killVoter, f.drain} {
		if err := step(ctx, v); err != nil {
			return nil, errors.Join(err, t.died())
		}
	}
	return map[string]map[string]float64{server: v}, errors.Join(t.died(), t.edges.Died())
}

// connect adds nodes and clients until the scenario has enough, or the machine is full.
func (f *fleet) connect(ctx context.Context, v map[string]float64) (err error) {
	want, voters := f.b.scaled(f.s.Clients), max(1, f.plan.voters-1)
	if f.t.edges, err = rig.Edges(f.t.cluster, f.plan.edges); err != nil {
		return err
	}
	before, err := availableMemory()
	if err != nil {
		return err
	}
	began := time.Now()
	for i := 0; f.n < want; i++ {
		count := min(f.plan.each, want-f.n)
		full, err := f.whatIsFull(ctx, count)
		if err != nil {
			return err
		}
		if full != "" {
			f.b.problem("%s, %s: %d clients instead of %d: %s", f.s.Name, f.server, f.n, want, full)
			break
		}
		nodes, at := f.t.cluster, i
		if i >= voters {
			nodes, at = f.t.edges, i-voters
		}
		if err := f.addClients(ctx, nodes, at, count); err != nil {
			return fmt.Errorf("after %d clients: %w", f.n, err)
		}
		f.b.o.Progress("  %d clients on %d nodes", f.n, len(f.workers))
	}
	if f.n == 0 {
		return errors.New("the machine has no room for clients")
	}
	after, err := availableMemory()
	v["open_s"], v["nodes"], v["machine_kb_conn"] = time.Since(began).Seconds(), float64(len(f.workers)), float64(before-after)/1e3/float64(f.n)
	// In this order, the records of any moment go to all nodes.
	f.t.keys = f.n
	f.t.nameKeys(nil)
	keys := f.t.prod.keys
	rand.New(rand.NewPCG(1, 2)).Shuffle(len(keys), func(i, j int) { keys[i], keys[j] = keys[j], keys[i] })
	return err
}

// addClients starts node i if it is not running, and a worker with its clients.
func (f *fleet) addClients(ctx context.Context, nodes *rig.Nodes, i, count int) error {
	if err := nodes.Start(i); err != nil {
		return err
	}
	if err := nodes.WaitReady(ctx, i); err != nil {
		return err
	}
	node := nodes.List[i]
	addr, err := netip.ParseAddrPort(node.Client)
	if err != nil {
		return err
	}
	w, err := startWorker(f.b.o.WorkerCommand, filepath.Join(nodes.Dir, node.Name+"-clients.log"))
	if err != nil {
		return err
	}
	f.workers, f.servers = append(f.workers, w), append(f.servers, addr)
	if _, err := w.ask(ctx, workerOrder{Node: node.Client, Topic: f.t.topic, First: f.n, Count: count}); err != nil {
		return err
	}
	f.n += count
	return nil
}

// whatIsFull returns why the machine cannot take so many more clients, or nothing.
func (f *fleet) whatIsFull(ctx context.Context, more int) (string, error) {
	free, err := availableMemory()
	switch {
	case err != nil:
		return "", err
	case free-int64(more)*clientMemory < spareMemory && f.n > 0:
		return fmt.Sprintf("memory is nearly full, %d MB are left", free/1e6), nil
	case tracksTooMany(more):
		return "connection tracking is nearly full: run the bench in a network namespace, as make bench does", nil
	case !f.s.fills || f.n < fewClients:
		return "", nil
	}
	var busy float64
	for _, d := range []time.Duration{time.Second, 5 * time.Second} { // a longer look only if the short one finds them full
		before, err1 := ticksOf(f.b.measuredCPUs())
		err2 := mono.Sleep(ctx, d)
		after, err3 := ticksOf(f.b.measuredCPUs())
		busy = after.since(before)
		if err := errors.Join(err1, err2, err3); err != nil || busy <= fullCores {
			return "", err
		}
	}
	return fmt.Sprintf("the cores are %.0f%% busy without records: try a longer heartbeat, as in -env TIDEWIRE_HEARTBEAT=4m", busy), nil
}

// heartbeat returns the nodes' heartbeat interval.
func (b *bench) heartbeat() time.Duration {
	for _, v := range slices.Backward(b.o.NodeEnv) {
		text, found := strings.CutPrefix(v, "TIDEWIRE_HEARTBEAT=")
		if d, err := timetext.ParseDuration(text); found && err == nil {
			return d
		}
	}
	return 25 * time.Second
}

// hold measures a window in which every client gets a heartbeat, unless the scenario is scaled down.
func (f *fleet) hold(ctx context.Context, v map[string]float64) error {
	beat := time.Duration(float64(f.b.heartbeat()) * min(1, f.b.o.Scale))
	if err := f.paceAt(ctx, f.s.Rate, max(f.b.o.Warmup, beat/2)); err != nil {
		return err
	}
	_, _, err1 := f.collect(ctx)
	from, err2 := f.sample()
	if err := errors.Join(err1, err2, f.paceAt(ctx, f.s.Rate, max(f.b.o.Duration, beat))); err != nil {
		return err
	}
	to, err1 := f.sample()
	_, h, err2 := f.collect(ctx)
	if err := errors.Join(err1, err2); err != nil {
		return err
	}
	if h.n == 0 {
		return errNothing
	}
	took := to.at.Sub(from.at).Seconds()
	latencies(v, "", h)
	v["cores"], v["busy_server"] = (to.nodes.cpu-from.nodes.cpu).Seconds()/took, to.cores.since(from.cores)
	v["busy"] = v["busy_server"]
	v["kb_conn"], v["probes_s"] = float64(to.nodes.rss)/1e3/float64(f.n), float64(to.probes-from.probes)/took
	if f.s.fills { // the kernel needs too long to list a million connections
		return nil
	}
	probed, err := withKeepalive(f.servers)
	v["probed"] = float64(probed)
	return err
}

// A fleetSample has the totals at one moment.
type fleetSample struct {
	at     time.Time
	nodes  usage
	cores  ticks
	probes int64
}

func (f *fleet) sample() (s fleetSample, err error) {
	for _, n := range slices.Concat(f.t.cluster.List, f.t.edges.List) {
		if n.Proc == nil {
			continue
		}
		u, err := usageOf(n.Proc.Cmd.Process.Pid)
		if err != nil {
			return s, err
		}
		s.nodes.cpu, s.nodes.rss = s.nodes.cpu+u.cpu, s.nodes.rss+u.rss
	}
	var err2 error
	s.at = time.Now()
	s.cores, err = ticksOf(f.b.measuredCPUs())
	s.probes, err2 = keepaliveProbes()
	return s, errors.Join(err, err2)
}

// killVoter kills the voter without clients while records flow. It leads its share of the groups, and edges follow it.
func (f *fleet) killVoter(ctx context.Context, _ map[string]float64) error {
	if !f.s.fills {
		return nil
	}
	f.t.cluster.Kill(f.t.cluster.Len() - 1)
	return f.paceAt(ctx, f.s.Rate, f.b.o.Duration)
}

// drain waits for the last records, and counts those that are missing.
func (f *fleet) drain(ctx context.Context, v map[string]float64) error {
	if err := f.t.awaitSent(ctx); err != nil {
		return err
	}
	for last, at := int64(-1), time.Now(); ; {
		sum, h, err := f.collect(ctx)
		if err != nil {
			return err
		}
		if f.s.fills {
			v["killed_max_ms"] = max(v["killed_max_ms"], millis(time.Duration(h.max)))
		}
		if sum.Messages != last {
			last, at = sum.Messages, time.Now()
		}
		missing := int64(f.sent) - (sum.Messages - sum.Repeated)
		if missing <= 0 || time.Since(at) > drainIdle {
			v["conns"], v["missing"], v["repeated"], v["closed"] = float64(sum.Ready), float64(missing), float64(sum.Repeated), float64(sum.Closed)
			return nil
		}
		if err := mono.Sleep(ctx, 200*time.Millisecond); err != nil {
			return err
		}
	}
}

// collect returns the totals of all workers, and the latencies since the last call.
func (f *fleet) collect(ctx context.Context) (sum workerResult, h *histogram, err error) {
	h = new(histogram)
	for _, w := range f.workers {
		r, err := w.ask(ctx, workerOrder{})
		if err != nil {
			return sum, h, err
		}
		sum.Ready, sum.Messages, sum.Repeated, sum.Closed = sum.Ready+r.Ready, sum.Messages+r.Messages, sum.Repeated+r.Repeated, sum.Closed+r.Closed
		h.max = max(h.max, r.Worst)
		for bucket, n := range r.Latencies {
			h.counts[bucket] += n
			h.n += n
		}
	}
	return sum, h, nil
}
