package bench

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"time"
)

// bench has the state of a bench.
type bench struct {
	o       Options
	began   time.Time
	brokers []string
	kafka   *process
	prof    profiler
	topics  int   // number of topics so far, or of sets of keys if the topic is given
	run     int   // This is the number of the current run, from 1.
	files   int   // number of sockets that a process may open
	shared  []int // cores of all processes while they share them; nil: they have separate ones
	report  *Report
	syncs   *syncWatch // watches the nodes that start now; nil: nothing does

	books map[bool]*orderBook // the topics of the scenario state, by orders.mapped
	days  map[int]*day        // by Scenario.dayRecords
	apps  map[int]*appData    // by the number of clients

	listTable *listTable      // It is nil until the scenario lists runs.
	secure    *secureListener // It is nil unless a scenario needs TLS to Kafka.
	wakeData  *wakeData       // It is nil until one of the scenarios wake-… runs.
}

// Run measures what the options say and returns the report. If it returns an error, the report has
// everything that was measured before. If ctx ends, Run stops everything that it has started, and
// returns an incomplete report. If a scenario fails, the report says so, and Run continues with the
// next one.
func Run(ctx context.Context, o Options) (*Report, error) {
	if err := o.fill(); err != nil {
		return nil, err
	}
	b := &bench{o: o, began: time.Now(), prof: profiler{dir: o.Profiles}, books: make(map[bool]*orderBook), days: make(map[int]*day), apps: make(map[int]*appData)}
	scenarios := b.o.selected()
	if len(scenarios) == 0 {
		return nil, fmt.Errorf("%w: no scenario matches %q, or those that do need other options", ErrOptions, o.Scenarios)
	}
	if err := b.o.checkRedis(scenarios); err != nil {
		return nil, err
	}
	need := 0
	for _, s := range scenarios {
		need = max(need, b.scaled(s.Clients))
	}
	var err error
	if b.files, err = raiseFiles(need); err != nil {
		return nil, err
	}
	b.report = &Report{Began: b.began, Machine: map[string]string{}, Settings: b.settings()}
	// The producers run in this process with the load, which must not wait for garbage collection.
	// So collect between the runs, and during a run only if there is much garbage.
	defer debug.SetGCPercent(debug.SetGCPercent(400))
	if o.Local {
		if err := b.prepareLocal(); err != nil {
			return nil, err
		}
		if b.kafka != nil {
			defer b.kafka.stop(startWait)
		}
	} else {
		b.brokers = b.o.Brokers
	}
	defer func() {
		for _, book := range b.books {
			dropTopic(book.ordered)
		}
		if b.listTable != nil {
			b.listTable.close()
		}
		if b.wakeData != nil {
			b.wakeData.close()
		}
		for _, d := range b.apps {
			d.close()
		}
		for _, d := range b.days {
			d.close()
		}
	}()
	b.machine()
	if scenarios[0].kind == kindMobile {
		err = b.mobile(ctx, &scenarios[0])
		if err != nil && ctx.Err() == nil {
			b.report.Failed = append(b.report.Failed, "mobile: "+err.Error())
		}
		return b.finish(ctx, b.o.linkScenarios())
	}
	if b.kafka != nil && slices.ContainsFunc(b.o.Servers, isTidewire) {
		if err := b.warmKafka(ctx); err != nil {
			return nil, err
		}
	}
	// Scenarios whose nodes stay up have all their runs before the next nodes start, because a start takes long.
	for rest := scenarios; len(rest) > 0; {
		count := 1
		for count < len(rest) && rest[count].wake.sharesProcesses(rest[0].wake) {
			count++
		}
		b.runAll(ctx, rest[:count])
		rest = rest[count:]
	}
	return b.finish(ctx, scenarios)
}

// runAll makes all runs of some scenarios.
func (b *bench) runAll(ctx context.Context, scenarios []Scenario) {
	for run := 1; run <= b.o.Runs && ctx.Err() == nil; run++ {
		for i := range scenarios {
			for _, server := range orderOfRun(run, scenarios[i].possible(&b.o)) {
				if ctx.Err() != nil {
					break
				}
				b.one(ctx, &scenarios[i], server, run)
			}
		}
	}
}

// orderOfRun reverses the servers in every second run. A measurement leaves work to Kafka and the disk,
// and in a fixed order the same server would pay for that each time.
func orderOfRun(run int, servers []string) []string {
	servers = slices.Clone(servers)
	if run%2 == 0 {
		slices.Reverse(servers)
	}
	return servers
}

// finish completes the report.
func (b *bench) finish(ctx context.Context, scenarios []Scenario) (*Report, error) {
	b.report.Cut = ctx.Err() != nil
	b.report.Took = time.Since(b.began)
	b.report.summarize(scenarios)
	switch {
	case len(b.report.Samples) > 0:
		return b.report, nil
	case ctx.Err() != nil:
		return b.report, context.Cause(ctx)
	default:
		return b.report, fmt.Errorf("nothing was measured: %s", strings.Join(b.report.Failed, "; "))
	}
}

// one runs a scenario once on one server.
func (b *bench) one(ctx context.Context, s *Scenario, server string, run int) {
	b.o.Progress("%s, %s, run %d of %d", s.Name, server, run, b.o.Runs)
	// If this scenario hangs, continue with the others.
	limit := b.o.Warmup + b.o.Duration*2 + 5*time.Minute + time.Duration(b.o.Records)*100*time.Microsecond
	if s.kind == kindFleet {
		limit += fleetTime + 2*b.heartbeat()
	}
	ctx, cancel := context.WithTimeoutCause(ctx, limit, errors.New("it took too long"))
	defer cancel()
	runtime.GC()
	b.run = run
	samples, err := b.measure(ctx, s, server)
	if err != nil {
		if ctx.Err() != nil && errors.Is(err, context.Canceled) {
			return // interrupted by the user
		}
		text := fmt.Sprintf("%s, %s, run %d: %v", s.Name, server, run, err)
		b.report.Failed = append(b.report.Failed, text)
		b.o.Progress("FAILED: %s", text)
		return
	}
	for _, name := range serverOrder {
		values := samples[name]
		if len(values) == 0 {
			continue
		}
		b.report.Samples = append(b.report.Samples, Sample{s.Name, name, run, values})
		b.o.Progress("  %s: %s", name, oneLine(values))
		for _, bad := range []string{"missing", "repeated"} {
			if n := values[bad]; n > 0 && (isTidewire(name) || name == ServerCentrifugo) {
				b.problem("%s, %s, run %d: %.0f %s", s.Name, name, run, n, metric(bad).Title)
			}
		}
	}
}

func (b *bench) problem(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	if !slices.Contains(b.report.Problems, text) {
		b.report.Problems = append(b.report.Problems, text)
		b.o.Progress("NOTE: %s", text)
	}
}

// scaled returns a number of clients multiplied by Options.Scale.
func (b *bench) scaled(n int) int { return max(1, int(float64(n)*b.o.Scale)) }

// clientsOf returns the number of clients in a scenario. It is lower if the limit of open files is
// too low.
func (b *bench) clientsOf(s *Scenario) int {
	n := b.scaled(s.Clients)
	if n > b.files {
		b.problem("%s: %d clients instead of %d: this user may open %d files per process (ulimit -Hn; to raise it takes CAP_SYS_RESOURCE)",
			s.Name, b.files, n, b.files+reservedFiles)
		n = b.files
	}
	return n
}

// keysOf returns the number of keys in a scenario. Like the clients it is scaled, unless there is
// only one key.
func (b *bench) keysOf(s *Scenario) int {
	if s.Keys == 1 {
		return 1
	}
	return b.scaled(s.Keys)
}

// rateOf returns the number of messages per second in a scenario. It grows with the number of keys.
func (b *bench) rateOf(s *Scenario) float64 {
	if s.Keys == 1 {
		return s.Rate
	}
	return max(1, s.Rate*b.o.Scale)
}

// shareProcessors lets all processes use all cores until restore is called.
func (b *bench) shareProcessors() (restore func() error, err error) {
	bind := func(cpus []int) error {
		pids := []int{os.Getpid()}
		if b.kafka != nil {
			kafka, err := descendants(b.kafka.Cmd.Process.Pid)
			if err != nil {
				return err
			}
			pids = append(pids, kafka...)
		}
		for _, pid := range pids {
			if err := pinProcess(pid, cpus); err != nil {
				return err
			}
		}
		return nil
	}
	b.shared = slices.Concat(b.o.ServerCPUs, b.o.LoadCPUs)
	return func() error {
		b.shared = nil
		return bind(b.o.LoadCPUs)
	}, bind(b.shared)
}

// measuredCPUs returns the cores of the server under test.
func (b *bench) measuredCPUs() []int {
	if b.shared != nil {
		return b.shared
	}
	return b.o.ServerCPUs
}

// prepareLocal divides the cores and starts Kafka.
func (b *bench) prepareLocal() error {
	cpus, err := allowedCPUs()
	if err != nil {
		return err
	}
	if len(b.o.ServerCPUs) == 0 {
		b.o.ServerCPUs = cpus[:1]
	}
	if len(b.o.LoadCPUs) == 0 {
		for _, c := range cpus {
			if !slices.Contains(b.o.ServerCPUs, c) {
				b.o.LoadCPUs = append(b.o.LoadCPUs, c)
			}
		}
		if len(b.o.LoadCPUs) == 0 {
			b.o.LoadCPUs = cpus
			b.problem("the server and the load share the only core, so the figures say little")
		}
	}
	for _, c := range append(slices.Clone(b.o.ServerCPUs), b.o.LoadCPUs...) {
		if !slices.Contains(cpus, c) {
			return fmt.Errorf("this process may not use core %d, only %v", c, cpus)
		}
	}
	for _, path := range []string{b.o.Tidewire, b.o.KafkaPath} {
		if _, err := os.Stat(path); err != nil && path != "" {
			return fmt.Errorf("%w: `make bench` builds it", err)
		}
	}
	if _, err := exec.LookPath(b.o.Centrifugo); err != nil && b.o.Centrifugo != "" {
		return fmt.Errorf("the program of Centrifugo: %w", err)
	}
	for _, path := range []string{b.o.Old, b.o.Previous} {
		_, err := os.Stat(path)
		if err != nil && path != "" {
			return fmt.Errorf("%w: `make old OLD=commit` builds bin/tidewire-commit", err)
		}
	}
	// A new folder, because the data of an earlier bench is useless here.
	b.o.Dir = filepath.Join(b.o.Dir, fmt.Sprintf("bench-%d", b.began.Unix()))
	if err := os.MkdirAll(b.o.Dir, 0o755); err != nil {
		return err
	}
	if err := pinProcess(os.Getpid(), b.o.LoadCPUs); err != nil {
		return err
	}
	// A thread that waits in epoll_wait keeps its slot in Go's scheduler, so add slots for the
	// producers.
	runtime.GOMAXPROCS(max(runtime.GOMAXPROCS(0), len(b.o.LoadCPUs)+b.o.Threads))
	b.report.Settings["server's processors"] = fmt.Sprint(b.o.ServerCPUs)
	b.report.Settings["processors of load, Kafka and the other nodes"] = fmt.Sprint(b.o.LoadCPUs)
	b.brokers = b.o.Brokers
	if b.o.KafkaPath == "" {
		return nil
	}
	b.o.Progress("Kafka is starting; logs are in %s", b.o.Dir)
	args := []string{"-version", b.o.KafkaLine, "-dir", filepath.Join(b.o.Dir, "kafka")}
	if slices.ContainsFunc(b.o.selected(), func(s Scenario) bool { return s.wake.isSecure }) {
		if b.secure, err = newSecureListener(b.o.Dir); err != nil {
			return err
		}
		args = append(args, b.secure.kafkaFlags()...)
	}
	if b.kafka, err = spawn(b.o.LoadCPUs, filepath.Join(b.o.Dir, "kafka.log"), os.Environ(), b.o.KafkaPath, args...); err != nil {
		return err
	}
	// Long, because the first start may have to download Kafka.
	line, err := b.kafka.line(10 * time.Minute)
	if err != nil {
		b.kafka.Kill()
		return fmt.Errorf("kafka: %w", err)
	}
	brokers, release, _ := strings.Cut(line, " ")
	b.brokers = strings.Split(brokers, ",")
	b.report.Machine["Kafka"] = release + ", one broker"
	if b.secure != nil {
		if err := b.secure.createUser(b.brokers); err != nil {
			b.kafka.stop(startWait)
			return fmt.Errorf("kafka's user for SCRAM: %w", err)
		}
	}
	return nil
}

func (b *bench) settings() map[string]string {
	s := map[string]string{
		"runs": fmt.Sprint(b.o.Runs), "window": b.o.Duration.String(), "warm-up": b.o.Warmup.String(),
		"value": fmt.Sprintf("%d bytes", b.o.Size), "load threads": fmt.Sprint(b.o.Threads),
	}
	if b.o.Scale != 1 {
		s["clients"] = fmt.Sprintf("× %v", b.o.Scale)
	}
	if b.o.Local {
		s["nodes"] = fmt.Sprint(b.o.ClusterSize)
		s["cache per node"] = fmt.Sprintf("%d MiB", b.o.CacheBytes>>20)
	}
	if slices.ContainsFunc(b.o.selected(), func(s Scenario) bool { return s.kind == kindState || s.kind == kindMemory }) {
		s["orders of state"] = fmt.Sprintf("%d of %d bytes", b.o.Records, b.o.OrderSize)
		if b.o.Old != "" {
			s["old build"] = filepath.Base(b.o.Old)
		}
	}
	if slices.ContainsFunc(b.o.selected(), func(s Scenario) bool { return s.kind == kindWake }) {
		s["records of wake"] = fmt.Sprint(b.o.Records)
	}
	if slices.ContainsFunc(b.o.selected(), func(s Scenario) bool { return s.kind == kindNight }) {
		s["records of night"] = fmt.Sprint(b.o.Records)
	}
	if len(b.o.NodeEnv) > 0 {
		s["more variables of the nodes"] = strings.Join(b.o.NodeEnv, " ")
	}
	return s
}
