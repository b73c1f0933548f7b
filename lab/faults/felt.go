package faults

import (
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tidewire/tidewire/lab/faults/attack"
	"github.com/tidewire/tidewire/lab/rig"
	"github.com/tidewire/tidewire/lab/verify"
)

// felt has the effects of an attack on the nodes.
type felt struct {
	memory        []int64 // the most resident memory of each node, in bytes
	kernel        int64   // growth of the kernel's memory for TCP, in bytes
	before, after []held
	returned      time.Duration // time until the nodes had no more open than before
	// Events that attackers counted, and metrics of nodes with the names in attack.Attack.Meets.
	counted       map[string]int64
	nodes, others float64 // cores that the nodes and the attackers used
}

// held is what a node has open.
type held struct{ goroutines, files int }

// back reports whether the nodes have no more open than before the attack.
func (f *felt) back() bool {
	for i, h := range f.after {
		if b := f.before[i]; h.goroutines > b.goroutines+slack || h.files > b.files+slack {
			return false
		}
	}
	return len(f.after) == len(f.before)
}

// strengths has three quarters of what these attacks plan to do at least. They reach their defence
// only by numbers, and on a busy machine their processes get too little time for that.
var strengths = map[string]struct {
	what  string
	least int64
}{
	"half-open":   {"connections", 15000},
	"random-subs": {"subscriptions asked for", 21000},
}

// mostHandshakes is the default of TIDEWIRE_MAX_HANDSHAKES. No node may have more, however weak the
// attack was.
const mostHandshakes = 8192

// figures compares the effects with their limits and targets. latency has the latency of honest
// clients for each kind of Mark, and thrown is how many of them were disconnected.
func (f *felt) figures(s Siege, a attack.Attack, latency map[string]time.Duration, thrown int) []Figure {
	breach := func(is bool, format string, args ...any) string {
		if !is {
			return ""
		}
		return fmt.Sprintf(format, args...)
	}
	quiet, attacked := latency["quiet"], latency["attack"]
	memory := int64(0)
	if len(f.memory) > 0 {
		memory = slices.Max(f.memory)
	}
	met := slices.ContainsFunc(a.Meets, func(trace string) bool { return f.counted[trace] > 0 })
	var counted []string
	for _, what := range slices.Sorted(maps.Keys(f.counted)) {
		if !strings.Contains(what, "tidewire_") || slices.Contains(a.Meets, what) {
			counted = append(counted, fmt.Sprintf("%s %d", what, f.counted[what]))
		}
	}
	effects := Figure{Name: "counted", Value: strings.Join(counted, ", ")}
	handshakes := f.counted["peak tidewire_handshakes"]
	need := strengths[a.Name]
	switch did := f.counted[need.what]; {
	case handshakes > mostHandshakes:
		effects.Breach = fmt.Sprintf("a node had %d handshakes at once, but the limit is %d", handshakes, mostHandshakes)
	case met:
	case did > 0 && did < need.least:
		effects.Target = fmt.Sprintf("%s %d, or the defence is not tested", need.what, need.least)
		effects.Missed = true
		effects.Value += "; too weak to test the defence" // The report shows no targets, and must not imply that it held.
	default:
		effects.Breach = fmt.Sprintf("it had none of its expected effects (%q): it was no attack", a.Meets)
	}
	back := timed("back after", f.returned, returnTarget)
	back.Breach = breach(!f.back(), "the nodes hold %v (goroutines and files), and held %v before", f.after, f.before)
	return []Figure{
		{Name: "99% of honest clients: in quiet, attacked", Value: fmt.Sprintf("%v, %v", ms(quiet), ms(attacked)),
			Target: fmt.Sprintf("%d times that in quiet", slowdown), Missed: attacked > slowdown*quiet,
			Breach: breach(quiet <= 0, "nothing was measured")},
		{Name: "thrown out", Value: fmt.Sprint(thrown), Breach: breach(thrown > 0, "none may be")},
		{Name: "most memory: node, kernel", Value: mib(memory) + ", +" + mib(f.kernel),
			Breach: breach(memory <= 0 || memory > s.Memory || f.kernel > kernelBytes, "at most %s and %s", mib(s.Memory), mib(kernelBytes))},
		back,
		{Name: "cores: nodes, attackers", Value: fmt.Sprintf("%.2f, %.2f", f.nodes, f.others)},
		effects,
	}
}

func mib(n int64) string { return fmt.Sprintf("%d MiB", n>>20) }

// honestLatency returns, for each kind of Mark, how long 99% of the records took from their
// producer to honest clients. It is the median over the seconds of the Mark. A second without
// records counts as a latency of one second.
func honestLatency(h verify.History, marks []Mark) map[string]time.Duration {
	made := map[string]time.Time{}
	for _, k := range h.Kafka {
		made[k.ID] = time.UnixMilli(k.TS)
	}
	out := map[string]time.Duration{}
	for _, m := range marks {
		seconds := make([][]time.Duration, int((m.To-m.From)/time.Second))
		for _, s := range h.Subscribers {
			for _, e := range s.Events {
				if i := int((e.Time - m.From) / time.Second); e.Kind == verify.Msg && e.Time >= m.From && i < len(seconds) && !made[e.ID].IsZero() {
					seconds[i] = append(seconds[i], h.Began.Add(e.Time).Sub(made[e.ID]))
				}
			}
		}
		var p99 []time.Duration
		for _, took := range seconds {
			slices.Sort(took)
			if len(took) == 0 {
				took = []time.Duration{time.Second}
			}
			p99 = append(p99, took[(len(took)*99+99)/100-1])
		}
		slices.Sort(p99)
		if len(p99) > 0 {
			out[m.Kind] = p99[len(p99)/2]
		}
	}
	return out
}

// thrownOut returns how many connections of honest clients the nodes have closed since the first
// Mark.
func thrownOut(h verify.History, marks []Mark) (n int) {
	for _, s := range h.Subscribers {
		for _, e := range s.Events {
			if e.Kind == verify.Disconnect && e.Detail.By != verify.Ours && e.Time >= marks[0].From {
				n++
			}
		}
	}
	return n
}

func holds(metrics []rig.Metrics) (all []held) {
	for _, m := range metrics {
		all = append(all, held{int(m["go_goroutines"]), int(m["process_open_fds"])})
	}
	return all
}

// traces adds the effects of an attack on the nodes' metrics to counted: limits that were reached,
// counters that increased, and the highest values of gauges.
func traces(before, after []rig.Metrics, peaks map[string]float64, counted map[string]int64) {
	for i, m := range after {
		for name, v := range m {
			rose := int64(v - before[i][name])
			if rose <= 0 || !strings.Contains(name, "_total") || !strings.HasPrefix(name, "tidewire_") {
				continue
			}
			if limit, ok := strings.CutPrefix(name, `tidewire_limited_total{limit="`); ok {
				counted["limit "+strings.TrimSuffix(limit, `"}`)] += rose
			} else {
				counted["rise "+name] += rose
			}
		}
	}
	for name, v := range peaks {
		if v > 0 && strings.HasPrefix(name, "tidewire_") && !strings.Contains(name, "_total") && !strings.ContainsRune(name, '{') {
			counted["peak "+name] = int64(v)
		}
	}
}

// statusLine returns a size from /proc/PID/status, in bytes.
func statusLine(pid int, name string) (int64, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(string(text)) {
		if f := strings.Fields(line); len(f) == 3 && f[0] == name {
			kb, err := strconv.ParseInt(f[1], 10, 64)
			return kb << 10, err
		}
	}
	return 0, fmt.Errorf("/proc/%d/status has no %s", pid, name)
}

// kernelTCP returns how much memory the kernel uses for all TCP sockets, in bytes.
func kernelTCP() (int64, error) {
	text, err := os.ReadFile("/proc/net/sockstat")
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(string(text)) {
		f := strings.Fields(line)
		if i := slices.Index(f, "mem"); i > 0 && i+1 < len(f) && f[0] == "TCP:" {
			pages, err := strconv.ParseInt(f[i+1], 10, 64)
			return pages * int64(os.Getpagesize()), err
		}
	}
	return 0, fmt.Errorf("/proc/net/sockstat has nothing of TCP's memory: %q", text)
}

// metrics returns the metrics of each node.
func (r *Rig) metrics(ctx context.Context) (all []rig.Metrics, err error) {
	ctx, cancel := rig.WithStuckTimeout(ctx)
	defer cancel()
	for i := range r.Nodes.List {
		text, err := r.Nodes.Get(ctx, i, "/metrics")
		if err != nil {
			return nil, err
		}
		all = append(all, rig.ParseMetrics(text))
	}
	return all, nil
}
