package faults

import (
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/lab/rig"
)

// pageIntro describes the runs. attacksIntro is for a page that has only attacks.
const (
	pageIntro = `# Faults: what we broke, and what clients saw

Each scenario below breaks real processes of Tidewire or a real Kafka with three brokers, while producers, transactions, publishers and subscribers of
every kind work. Afterwards a checker compares everything that every client saw with what Kafka has.

"Passed" means for every record and every client: nothing was lost, repeated or out of order; nothing was reported lost that was not; all nodes gave
the same positions; Kafka has every acknowledged publish once; and nothing was stuck.
After the loss of all disks, or with older disks, a client may get records again if the node said so.
`
	attacksIntro = `# Attacks: what a hostile crowd did, and what honest clients felt

A checker compares everything that every honest client saw with what Kafka has: nothing may be lost, repeated or out of order.
`
	attacksNote = `
Three nodes with tokens and compression serve honest clients, while others attack. The [threat model](../e2e/threats.md) says what protects against
each attack.

During an attack no honest client may lose its connection. The nodes and the kernel keep to a limit of memory. Afterwards the nodes must have as many
goroutines and file descriptors as before, or 64 more. The p99 of the honest clients' records is the median of its values for each second.
An attack that no defence answered counts as a failure, unless its figures say that it was too weak on this machine to test the defence.

Limits have their defaults, except TIDEWIRE_MAX_PENDING_BYTES and TIDEWIRE_CACHE_BYTES, whose defaults depend on the machine's memory, and
TIDEWIRE_MAX_USER_PUBLISHES_PER_SECOND and TIDEWIRE_MAX_REPLAY_BYTES_PER_SECOND, whose defaults are more than two cores and one Kafka can do.

Attackers share the cores with the nodes, so each attack keeps to a rate, and its processes run at the lowest priority. What slows honest clients is then
the nodes' work. Crowds with machines of their own can send more; the same limits stop them, after the network and the kernel have taken their share.
`
)

// WriteMarkdown writes the results as a page for people who want to know whether Tidewire is
// reliable enough for them. It says what was done and with what, the results, and how to repeat the
// runs. Runs of the same scenario are combined.
func WriteMarkdown(path string, run *Runner, seed uint64, begun time.Time, results []Result) error {
	var b strings.Builder
	groups := byScenario(results)
	n, kills, delivered := count(results), 0, 0
	for _, r := range results {
		kills += r.Kills
		delivered += r.Report.Delivered
	}
	intro := pageIntro
	if !slices.ContainsFunc(results, func(r Result) bool { return r.Scenario.Family != attacks }) {
		intro = attacksIntro
	}
	fmt.Fprintf(&b, "%s\n**%d runs of %d scenarios: %d passed, %d failed, %d not run. %d processes killed, %d records delivered.**%s\n\n",
		intro, len(results), len(groups), n.passed, n.failed, n.notRun, kills, delivered, shown(n, groups))
	about := rig.Table{Rows: [][]string{{"", ""}}}
	about.Row("date", begun.UTC().Format("2006-01-02 15:04 UTC"))
	about.Row("Tidewire", tidewireVersion(run.Tidewire))
	about.Row("Kafka", run.Kafka()+": 3 brokers, 3 copies of each partition, 2 in sync to acknowledge")
	about.Row("first seed", seed)
	about.Row("network", run.Network())
	about.Row("machine", fmt.Sprintf("%d cores for nodes, brokers, clients and checker together; %s, %s", runtime.NumCPU(), runtime.GOOS, runtime.Version()))
	about.WriteMarkdown(&b)
	b.WriteString(`
You can repeat this on Linux. As root the tests use network namespaces and a disk for each node; otherwise they use proxies, and say what they could not
run. They need Go and a JVM, and fetch Kafka:

`)
	commands := rig.Table{Rows: [][]string{{"command", ""}}}
	commands.Row(fmt.Sprintf("`make faults SEED=%d DOC=lab/faults/faults.md`", seed), "writes the report of faults")
	commands.Row("`make faults SCENARIO=kill-coordinator`", "runs one scenario")
	commands.Row("`make faults SOAK=2h`", "runs for two hours with new seeds")
	commands.Row("`make faults SCENARIO=edges SOAK=10m`", "lets edges come and go for ten minutes")
	commands.Row("`make faults SLICE=3m`", "is what `.ci/run all` runs")
	commands.Row("`make abuse`", "runs the attacks alone")
	commands.WriteMarkdown(&b)
	fmt.Fprintf(&b, `
A failed run prints its seed and keeps the logs of all processes. Scenario and seed determine what happens, to whom and when.

- **Silence** is how long a record that Kafka had acknowledged waited for a subscriber whose node was alive.
- **Resume** is the time from a disconnect to the next subscription on any node, whatever the cause. Roaming clients cut their own connections all the
  time.
- **Stuck** is a silence, a resume, a publish or a step of a node that takes more than %v. It fails the run.

The table shows the longest of all runs. Shorter times depend on the machine, and do not fail a run. Two cores are fully busy, so there they are mostly waits for a core.
`, rig.StuckTimeout)
	for from := 0; from < len(groups); {
		family := groups[from].s.Family
		fmt.Fprintf(&b, "\n## %s\n", family)
		if family == attacks {
			b.WriteString(attacksNote)
		}
		t := rig.Table{Rows: [][]string{{"scenario", "what happens", "runs", "kills", "delivered", "longest silence", "resume: median, p99, longest", "result"}}}
		for ; from < len(groups) && groups[from].s.Family == family; from++ {
			t.Rows = append(t.Rows, groups[from].row())
		}
		b.WriteString("\n")
		t.WriteMarkdown(&b)
	}
	writeFigures(&b, groups)
	return os.WriteFile(path, []byte(b.String()), 0o644)
}

// writeFigures writes the figures that scenarios measured. Scenarios with the same figures share a
// table.
func writeFigures(b *strings.Builder, groups []runsOf) {
	var tables []*rig.Table
	for _, g := range groups {
		for _, r := range g.runs {
			if len(r.Figures) == 0 {
				continue
			}
			head, row := []string{"scenario, seed"}, []string{fmt.Sprintf("%s, %d", g.s.Name, r.Seed)}
			for _, f := range r.Figures {
				value := f.Value
				if f.Breach != "" {
					value += " (**" + f.Breach + "**)"
				}
				head, row = append(head, f.Name), append(row, value)
			}
			i := slices.IndexFunc(tables, func(t *rig.Table) bool { return slices.Equal(t.Rows[0], head) })
			if i < 0 {
				i, tables = len(tables), append(tables, &rig.Table{Rows: [][]string{head}})
			}
			tables[i].Rows = append(tables[i].Rows, row)
		}
	}
	for i, t := range tables {
		if i == 0 {
			b.WriteString("\n## Figures\n")
		}
		b.WriteString("\n")
		t.WriteMarkdown(b)
	}
}

// shown says which scenarios have no results on the page: those that this machine does not allow,
// and those that were not selected.
func shown(n tally, groups []runsOf) string {
	var b strings.Builder
	if len(n.unseen) > 0 {
		fmt.Fprintf(&b, "\n\n**NOT RUN on this machine: %s.**", strings.Join(n.unseen, ", "))
	}
	var others []string
	for _, s := range Scenarios() {
		if !slices.ContainsFunc(groups, func(g runsOf) bool { return g.s.Name == s.Name }) {
			others = append(others, s.Name)
		}
	}
	if len(others) > 0 {
		fmt.Fprintf(&b, "\n\nNot selected: %s.", strings.Join(others, ", "))
	}
	return b.String()
}

// runsOf has the runs of one scenario.
type runsOf struct {
	s    Scenario
	runs []Result
}

// byScenario groups runs by scenario. Families stay in their order, and scenarios in the order of
// their first runs.
func byScenario(results []Result) []runsOf {
	var out []runsOf
	var families []string
	for _, r := range results {
		if !slices.Contains(families, r.Scenario.Family) {
			families = append(families, r.Scenario.Family)
		}
		i := slices.IndexFunc(out, func(g runsOf) bool { return g.s.Name == r.Scenario.Name })
		if i < 0 {
			i = len(out)
			out = append(out, runsOf{s: r.Scenario})
		}
		out[i].runs = append(out[i].runs, r)
	}
	slices.SortStableFunc(out, func(a, b runsOf) int {
		return slices.Index(families, a.s.Family) - slices.Index(families, b.s.Family)
	})
	return out
}

func (g *runsOf) row() []string {
	var silence, p99, longest time.Duration
	var delivered, kills int
	var bad []string
	var skipped string
	var medians []time.Duration
	for _, r := range g.runs {
		if why := r.NotRun(); why != "" {
			skipped = why
			continue
		}
		p := r.Report.ToResume["all"]
		silence, p99, longest = max(silence, r.Report.Silence.For), max(p99, p.P99), max(longest, p.Max)
		medians = append(medians, p.P50)
		delivered += r.Report.Delivered
		kills += r.Kills
		if !r.Passed() {
			bad = append(bad, fmt.Sprint(r.Seed))
		}
	}
	verdict := "passed"
	switch {
	case bad != nil:
		verdict = "**failed**, seed " + strings.Join(bad, ", ")
	case medians == nil:
		return []string{g.s.Name, g.s.About + ", " + g.s.size(), "0", "", "", "", "", skipped}
	}
	if n := len(g.runs) - len(medians); n > 0 {
		verdict += fmt.Sprintf("; %d NOT RUN", n)
	}
	slices.Sort(medians)
	return []string{g.s.Name, g.s.About + ", " + g.s.size(), fmt.Sprint(len(medians)), fmt.Sprint(kills), fmt.Sprint(delivered), ms(silence).String(),
		fmt.Sprintf("%v, %v, %v", ms(medians[len(medians)/2]), ms(p99), ms(longest)), verdict}
}

// size returns a text with the number of nodes.
func (s *Scenario) size() string {
	if s.Edges > 0 {
		return fmt.Sprintf("%d voters, %d edges", s.Nodes, s.Edges)
	}
	return fmt.Sprintf("%d nodes", s.Nodes)
}
