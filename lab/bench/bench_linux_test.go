package bench

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/tidewire/tidewire/kafkaio"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
	"github.com/tidewire/tidewire/server/config"
)

// These tests run whole benches, but tiny ones. They check what was counted, and ignore what was
// timed.

// tiny returns o with settings for a very short bench.
func tiny(t *testing.T, o Options) Options {
	o.Runs, o.Duration, o.Warmup, o.Scale = 1, 400*time.Millisecond, 100*time.Millisecond, 0.02
	o.Progress = func(format string, args ...any) { t.Logf(format, args...) }
	return o
}

// runEnough runs a bench. If the machine stands still for a moment, a window this short may have
// nothing to count. Then runEnough runs the whole bench again, with longer windows.
func runEnough(t *testing.T, o Options, enough func(Sample) bool) (*Report, error) {
	t.Helper()
	for {
		r, err := Run(t.Context(), o)
		short := r != nil && (slices.ContainsFunc(r.Failed, func(why string) bool { return strings.HasSuffix(why, errNothing.Error()) }) ||
			slices.ContainsFunc(r.Samples, func(s Sample) bool { return !enough(s) }))
		if !short || o.Duration > 5*time.Second {
			return r, err
		}
		o.Duration *= 4
		t.Logf("once more, with windows of %v: %v", o.Duration, err)
	}
}

func whatever(Sample) bool { return true }

// check fails the test if a report lacks a measurement, or if records were missed or repeated.
func check(t *testing.T, r *Report, err error, want []string) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
	// A bench this short may report that something was too slow. These tests ignore what was timed.
	problems := slices.DeleteFunc(slices.Clone(r.Problems), func(p string) bool {
		return strings.HasPrefix(p, "ingest: ") || strings.Contains(p, "did not keep up")
	})
	_, err = os.ReadFile("/sys/kernel/tracing/events/raw_syscalls/sys_enter/id")
	if err != nil { // The tests must need neither root nor tracefs.
		problems = slices.DeleteFunc(problems, func(p string) bool { return strings.HasPrefix(p, "system calls were not counted") })
	}
	if len(problems) > 0 || len(r.Failed) > 0 || r.Cut {
		t.Errorf("problems %q, failed %q, cut %v", r.Problems, r.Failed, r.Cut)
	}
	var got []string
	for _, s := range r.Samples {
		got = append(got, s.Scenario+" "+s.Server)
		if s.Values["missing"] != 0 || s.Values["repeated"] != 0 || s.Values["not_resumed"] != 0 {
			t.Errorf("%s on %s: %s", s.Scenario, s.Server, oneLine(s.Values))
		}
		if _, counted := s.Values["rate"]; counted && s.Values["rate"] <= 0 {
			t.Errorf("%s on %s delivered nothing: %s", s.Scenario, s.Server, oneLine(s.Values))
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("measured %q, want %q", got, want)
	}
}

// The bench can measure a cluster that runs already. Here, this is one node in this process.
func TestBenchOfARunningCluster(t *testing.T) {
	brokers := kafkatest.Fake(t, kfake.SeedTopics(6, "bench")).Brokers()
	n := nodetest.Serve(t, 1, brokers, "bench", func(c *config.Config) { c.PublishTopics = kafkaio.Selectors{} })[0]
	o := tiny(t, Options{Nodes: []string{n.Addr()}, Admin: []string{n.AdminAddr()}, Brokers: brokers, Topic: "bench", Create: true})
	cpuKnown := func(s Sample) bool { return !strings.HasPrefix(s.Scenario, "fanout") || s.Values["cpu_us"] > 0 }
	r, err := runEnough(t, o, cpuKnown)
	var want []string
	for _, s := range Scenarios() {
		if s.LocalOnly {
			continue
		}
		want = append(want, s.Name+" tidewire")
		if s.kind == kindLatency {
			want = append(want, s.Name+" consumer")
		}
	}
	check(t, r, err, want)
	for _, s := range r.Samples {
		if !cpuKnown(s) {
			t.Errorf("%s: no CPU time: %s", s.Scenario, oneLine(s.Values))
		}
	}

	// If no node exposes the topic, the error says so, and no scenario counts as measured.
	o.Topic, o.Create, o.Scenarios = "other", false, "fanout-50"
	if r, err := Run(t.Context(), o); err == nil || len(r.Failed) != 1 || !strings.Contains(err.Error(), "there is no topic other") {
		t.Error(err, r)
	}

	// After Ctrl-C the bench ends soon, and reports what it has measured.
	ctx2, stop := context.WithCancel(t.Context())
	o = tiny(t, Options{Nodes: []string{n.Addr()}, Brokers: brokers, Topic: "bench", Scenarios: "fanout-50|fanout-200"})
	o.Duration = time.Hour
	o.Progress = func(format string, args ...any) { stop() }
	if r, err := Run(ctx2, o); !errors.Is(err, context.Canceled) || !r.Cut || len(r.Failed) > 0 {
		t.Error(err, r)
	}
}

// The bench can start the servers itself, as real processes. Only Kafka is embedded here, and
// Centrifugo is left out, because the repository does not build it. The test above runs the
// other scenarios.
func TestBenchOfThisMachine(t *testing.T) {
	o := local(t)
	t.Parallel() // most of the time it waits for nodes to start
	o.Scenarios = "fanout-1000|fanout-max|keys-5000|idle-10000|latency|ingest|storm|dead|edges|peer-5000|peer-compressed"
	r, err := runEnough(t, o, whatever)
	check(t, r, err, []string{
		"fanout-1000 tidewire", "fanout-1000 tidewire+sdk", "fanout-1000 floor", "fanout-max tidewire", "fanout-max tidewire+sdk", "fanout-max floor",
		"keys-5000 tidewire", "keys-5000 tidewire+sdk", "keys-5000 floor", "peer-5000 tidewire", "peer-compressed tidewire",
		"idle-10000 tidewire", "idle-10000 floor", "latency tidewire", "latency consumer", "ingest tidewire", "ingest consumer",
		"storm tidewire", "dead tidewire", "edges tidewire", "edges tidewire+4edges", "edges tidewire+12edges",
	})
	for _, s := range r.Samples {
		if v := s.Values; s.Scenario == "peer-5000" && (v["switches_record"] <= 0 || v["allocations_record"] <= 0 || v["busy"] <= 0) {
			t.Error(oneLine(v))
		}
	}
}

// The scenario state checks each list itself, and fails if one is wrong. An old build takes the same steps.
func TestBenchOfTheState(t *testing.T) {
	o := local(t)
	t.Parallel()
	o.Scenarios, o.Records, o.ClusterSize, o.Old = "state", 2000, 1, o.Tidewire
	r, err := Run(t.Context(), o)
	check(t, r, err, []string{
		"state tidewire", "state tidewire+edge", "state tidewire+mapping", "state tidewire+mapping+edge",
		"state old", "state old+edge", "state old+mapping", "state old+mapping+edge",
	})
	for _, s := range r.Samples {
		onDisk := !strings.HasSuffix(s.Server, onEdge)
		_, hasIngested := s.Values["cpu_record_us"]
		if hasIngested != onDisk {
			t.Errorf("%s: voters, and only those, have a cost per record: %s", s.Server, oneLine(s.Values))
		}
		if v := s.Values; v["lists_complete"] != 100 || v["fetched"] != 0 || v["crowd_ratio"] == 0 || v["key_bytes"] == 0 || v["disk_mb"] > 0 != onDisk {
			t.Errorf("%s: %s", s.Server, oneLine(v))
		}
	}
}

// The scenario lists counts the rows of each list itself, and fails if one is missing.
func TestBenchOfLists(t *testing.T) {
	o := local(t)
	t.Parallel()
	o.Scenarios, o.ClusterSize, o.Previous = "lists", 1, o.Tidewire
	want := []string{"lists tidewire", "lists previous"}
	if postgresPrograms() != "" {
		want = append(want, "lists postgres")
	}
	r, err := Run(t.Context(), o)
	check(t, r, err, want)
	for _, s := range r.Samples {
		if s.Server == ServerPostgres && s.Values[usualGet.cpuMetric()] == 0 || s.Server != ServerPostgres && s.Values[usualSub.rateMetric()] == 0 {
			t.Errorf("%s: %s", s.Server, oneLine(s.Values))
		}
	}
}

func TestBenchOfListsBesideWrites(t *testing.T) {
	o := local(t)
	t.Parallel()
	o.Scenarios = "lists-writes"
	r, err := Run(t.Context(), o)
	check(t, r, err, []string{"lists-writes tidewire"})
	for _, s := range r.Samples {
		if s.Values["ack_ms"] == 0 || s.Values["lag_list_ms"] == 0 {
			t.Errorf("%s: %s", s.Server, oneLine(s.Values))
		}
	}
}

func TestServersTakeTurnsInGoingFirst(t *testing.T) {
	servers := []string{"a", "b", "c"}
	for i, want := range []string{"abc", "cba", "abc", "cba"} {
		got := strings.Join(orderOfRun(i+1, servers), "")
		if got != want {
			t.Errorf("run %d has the order %s, want %s", i+1, got, want)
		}
	}
}

// The scenario million has clients on voters and edges, in several processes, and they get every record.
func TestBenchOfAFleet(t *testing.T) {
	o := local(t)
	t.Parallel()
	o.Scenarios, o.Scale = "million", 0.0002
	r, err := runEnough(t, o, whatever)
	check(t, r, err, []string{"million tidewire"})
	for _, s := range r.Samples {
		if v := s.Values; v["nodes"] != 4 || v["p50_ms"] == 0 || v["conns"]+v["closed"] != 200 {
			t.Error(oneLine(v))
		}
	}
	o.Scenarios = ""
	if slices.ContainsFunc(o.selected(), func(s Scenario) bool { return s.kind == kindFleet }) {
		t.Error("a bench of all scenarios fills the machine")
	}
}

// A crowd comes back, with and without TLS, and the backend's publishes succeed.
func TestBenchOfCrowds(t *testing.T) {
	o := local(t)
	t.Parallel()
	o.Scenarios, o.ClusterSize = "crowds-plain|crowds-rsa2048", 1
	r, err := runEnough(t, o, whatever)
	check(t, r, err, []string{"crowds-plain tidewire", "crowds-rsa2048 tidewire"})
	for _, s := range r.Samples {
		if v := s.Values; v["conns"] != 300 || v["not_back"] != 0 || v["publish_max_s"] == 0 || v["publish_failed"] != 0 ||
			v["other_resume_s"] == 0 || v["other_resume_failed"] != 0 || v["peak_ratio"] == 0 {
			t.Error(oneLine(v))
		}
	}
}

// The bench itself checks each client's rows and records.
func TestBenchOfMixedCrowds(t *testing.T) {
	o := local(t)
	t.Parallel()
	o.Scenarios, o.ClusterSize = "crowds-mixed-p256-1|crowds-busy", 1
	r, err := runEnough(t, o, whatever)
	check(t, r, err, []string{"crowds-mixed-p256-1 tidewire", "crowds-busy tidewire"})
	for _, s := range r.Samples {
		if v := s.Values; v["conns"] == 0 || v["not_back"] != 0 || v["closed"] != 0 || v["other_resume_failed"] != 0 {
			t.Error(oneLine(v))
		}
	}
}

// The bench itself checks that each client of a replaying crowd gets all its records once.
func TestBenchOfReplaysAndSlowLists(t *testing.T) {
	o := local(t)
	t.Parallel()
	o.Scenarios, o.ClusterSize = "crowds-replay-2000|crowds-slow-lists", 1
	r, err := runEnough(t, o, whatever)
	check(t, r, err, []string{"crowds-replay-2000 tidewire", "crowds-slow-lists tidewire"})
	for i, figure := range []string{"fewer_ratio", "fast_p99_ms"} {
		if i < len(r.Samples) && (r.Samples[i].Values[figure] == 0 || r.Samples[i].Values["peak_mb"] == 0 || r.Samples[i].Values["not_back"] != 0) {
			t.Error(oneLine(r.Samples[i].Values))
		}
	}
}

func TestCrowdsSelectsItsParts(t *testing.T) {
	for expression, want := range map[string]string{
		"":             "storm",
		"storm":        "storm",
		"crowds-nginx": "crowds-nginx",
		"crowds": "storm crowds-plain crowds-p256 crowds-rsa2048 crowds-nginx crowds-haproxy crowds-replay-200 crowds-replay-2000 crowds-replay-large crowds-slow-lists " +
			"crowds-mixed-plain-1 crowds-mixed-plain-2 crowds-mixed-p256-1 crowds-mixed-p256-2 crowds-busy",
	} {
		o := Options{Local: true, ClusterSize: 3, Scenarios: expression}
		var got []string
		for _, s := range o.selected() {
			if s.group == "crowds" {
				got = append(got, s.Name)
			}
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%q selects %v", expression, got)
		}
	}
}

// The scenario mobile needs a network namespace, so no expression for several scenarios includes it.
func TestMobileRunsOnlyAlone(t *testing.T) {
	for expression, want := range map[string]bool{"": false, "m.*": false, "mobile": true} {
		o := Options{Local: true, Scenarios: expression}
		got := slices.ContainsFunc(o.selected(), func(s Scenario) bool { return s.kind == kindMobile })
		if got != want {
			t.Errorf("%q selects it: %v", expression, got)
		}
	}
}

func TestPlanFleet(t *testing.T) {
	for _, tc := range []struct {
		clients, files int
		want           fleetPlan
	}{
		{150_000, 19_700, fleetPlan{voters: 3, edges: 6, each: 19_600}},
		{980_000, 19_700, fleetPlan{voters: 3, edges: 48, each: 19_600}},
		{1_000_000, 19_700, fleetPlan{voters: 5, edges: 48, each: 19_600}},
		{1_000_000, 1 << 20, fleetPlan{voters: 3, edges: 2, each: 250_000}},
		{1_000_000, 724, fleetPlan{}},
	} {
		if got, err := planFleet(tc.clients, tc.files, 3); got != tc.want || (err != nil) != (got == fleetPlan{}) {
			t.Errorf("%d clients with %d files: %+v, %v", tc.clients, tc.files, got, err)
		}
	}
}

// local returns options for a tiny bench that starts the servers itself.
func local(t *testing.T) Options {
	t.Helper()
	bin := filepath.Join(programs, "tidewire") // Go links it only if it is not there
	if out, err := exec.Command("go", "build", "-o", bin, "github.com/tidewire/tidewire/cmd/tidewire").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	cpus, err := allowedCPUs()
	if err != nil {
		t.Fatal(err)
	}
	return tiny(t, Options{
		Local: true, Brokers: kafkatest.Fake(t).Brokers(), Tidewire: bin, FloorCommand: []string{os.Args[0], "floor"}, Dir: t.TempDir(),
		WorkerCommand: []string{os.Args[0], "worker"},
		ServerCPUs:    cpus, LoadCPUs: cpus, CacheBytes: 16 << 20, Records: 20_000,
	})
}

func TestResolve(t *testing.T) {
	for _, bad := range []string{"", "localhost", "localhost:x", "localhost:70000"} {
		if _, err := resolve(t.Context(), bad); err == nil {
			t.Errorf("%q was accepted", bad)
		}
	}
	if a, err := resolve(t.Context(), "127.0.0.1:80"); err != nil || a.String() != "127.0.0.1:80" {
		t.Error(a, err)
	}
}

// All measurements of a running cluster use the same topic. Each has subjects of its own, so that
// it does not count the records of an earlier one.
func TestMeasurementsShareNoSubject(t *testing.T) {
	b := &bench{began: time.Now(), o: Options{Nodes: []string{"127.0.0.1:1"}, Brokers: kafkatest.Fake(t, kfake.SeedTopics(6, "bench")).Brokers(), Topic: "bench"}}
	seen := map[string]bool{}
	for range 3 {
		sys, err := b.joinTidewire(t.Context(), 50)
		if err != nil {
			t.Fatal(err)
		}
		for key := range 50 {
			if s := sys.subject(key); seen[s] {
				t.Errorf("%s is in two measurements", s)
			} else {
				seen[s] = true
			}
		}
		sys.close()
	}
}
