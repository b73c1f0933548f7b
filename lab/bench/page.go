package bench

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/tidewire/tidewire/lab/rig"
)

// WriteDoc writes the report as a page in Markdown. Its charts go to a folder with the same name.
func (r *Report) WriteDoc(file string) error {
	dir := strings.TrimSuffix(file, filepath.Ext(file))
	var page bytes.Buffer
	r.writePage(&page, filepath.Base(dir))
	return errors.Join(writeCharts(dir, r.charts()), os.WriteFile(file, page.Bytes(), 0o644))
}

func writeCharts(dir string, charts []chart) error {
	errs := []error{os.MkdirAll(dir, 0o755)}
	for _, c := range charts {
		var svg bytes.Buffer
		errs = append(errs, c.write(&svg), os.WriteFile(filepath.Join(dir, c.file), svg.Bytes(), 0o644))
	}
	return errors.Join(errs...)
}

// pageIntro says how the values were measured.
const pageIntro = `# Benchmarks

Written by ` + "`tidectl bench -doc`" + `. In Tidewire's repository, lab/bench/README.md explains the method and how to read the
figures.

Each figure is the median of the runs, with the lowest and the highest in brackets. ÷ is Tidewire's figure divided by another server's in the same
run. *÷ without* is Tidewire with TLS, tokens or another protocol divided by Tidewire without them.
` + busyLegend + `

Everything ran on one machine. The measured server had cores to itself; the load, Kafka and the other nodes shared the rest, so latencies
are longer than on separate machines. All servers got the same messages at the same pace. CPU time and memory are the server process's, as the kernel counts
them.

| | what it is | latency counts from |
| --- | --- | --- |
| **tidewire** | the first node of a cluster with a real Kafka, its cache, ledger and replication. With one subject, this node coordinates its partition | the producer: writing to Kafka is included |
| **+jwt**, **+tls** | the same; each client shows its own JSON Web Token, or uses TLS | the same |
| **+sdk** | the same; clients speak as Centrifugo's SDKs do | the same |
| **+mapping**, **+edge** | the same; clients use a mapping with +state, or connect to an edge | the same |
| **floor** | a program that answers the handshake and writes ready frames of the same size; no subscriptions, positions or Kafka | that program |
| **centrifugo** | Centrifugo with its own Kafka consumer, and a channel for each key. It keeps history in *peer-…* and *wake-…*; several servers keep it in Redis | the producer |
| **consumer** | a plain consumer of the same topic, in the load's process | the producer |

`

// writePage writes the page. folder has its charts.
func (r *Report) writePage(w io.Writer, folder string) {
	fmt.Fprint(w, pageIntro)
	fmt.Fprintf(w, "%s, %v.\n\n", r.Began.UTC().Format(time.DateOnly), r.Took.Round(time.Second))
	about := rig.Table{Rows: [][]string{{"", ""}}}
	for _, m := range []map[string]string{r.Machine, r.Settings} {
		for _, k := range sortedKeys(m) {
			about.Row(k, m[k])
		}
	}
	about.WriteMarkdown(w)
	if r.Cut {
		fmt.Fprint(w, "\n**Stopped early: scenarios or runs are missing.**\n")
	}
	for _, list := range []struct {
		title string
		items []string
	}{{"Notes on the figures:", r.Problems}, {"Not measured:", r.Failed}} {
		if len(list.items) > 0 {
			fmt.Fprintf(w, "\n%s\n\n", list.title)
			for _, p := range list.items {
				fmt.Fprintf(w, "- %s\n", strings.ReplaceAll(p, "\n", " "))
			}
		}
	}
	fmt.Fprint(w, "\n`make faults SCENARIO=speed-kill` measures how long subscribers wait when a coordinator is killed.\n")
	if charts := r.charts(); len(charts) > 0 {
		fmt.Fprint(w, "\n## Plots\n\n")
		for _, c := range charts {
			fmt.Fprintf(w, "![%s](%s/%s)\n\n", c.title, folder, c.file)
		}
	}
	fmt.Fprint(w, "## Figures\n")
	for _, o := range r.Outcomes {
		fmt.Fprintf(w, "\n### %s\n\n%s.\n\n", o.Scenario, strings.ToUpper(o.About[:1])+o.About[1:])
		o.table().WriteMarkdown(w)
	}
}

// charts returns the charts of a report. Charts without values are left out.
func (r *Report) charts() []chart {
	var out []chart
	byServer := func(file, title, name string, scenarios ...string) {
		c := chart{file: file, title: title, unit: metric(name).Unit}
		for _, sc := range scenarios {
			g := barGroup{heading: sc}
			for _, server := range serverOrder {
				if s, ok := r.spread(sc, name, server); ok {
					class, _, _ := strings.Cut(server, "+")
					g.bars = append(g.bars, bar{label: server, class: class, spread: s})
				}
			}
			c.add(g)
		}
		if len(c.groups) > 0 {
			out = append(out, c)
		}
	}
	byServer("fanout-cpu.svg", "CPU per delivered message, 1 subject to 1,000 subscribers", "cpu_us", "fanout-50", "fanout-200", "fanout-1000", "fanout-max")
	byServer("fanout-max.svg", "Messages delivered per second on one core, 1 subject to 1,000 subscribers", "rate", "fanout-max")
	byServer("keys-cpu.svg", "CPU per delivered message, one key per client", "cpu_us", "keys-5000", "keys-20000")
	byServer("keys-p99.svg", "Latency, 99%, one key per client", "p99_ms", "keys-2000")
	byServer("idle.svg", "Memory per connection with one subscription", "kb_conn", "idle-10000", "idle-100000")
	byServer("storm.svg", "10,000 clients move at once: until all are subscribed again", "resume_s", "storm")
	byServer("secure-cpu.svg", "TLS and tokens: CPU per delivered message, 1 subject to 1,000 subscribers", "cpu_us", "secure-50", "secure-200")
	byServer("secure-p99.svg", "TLS and tokens: latency, 99%, 1 subject to 1,000 subscribers", "p99_ms", "secure-50", "secure-200")
	byServer("secure-idle.svg", "TLS and tokens: memory per connection with one subscription", "kb_conn", "secure-idle")
	c := chart{file: "latency.svg", title: "From Kafka to a subscriber, 1,000 records/s, next to a plain consumer", unit: "ms"}
	for _, q := range []struct{ name, group string }{{"p50_ms", "median"}, {"p99_ms", "99%"}} {
		g := barGroup{heading: q.group}
		if s, ok := r.spread("latency", q.name, ServerConsumer); ok {
			g.bars = append(g.bars, bar{label: ServerConsumer, class: ServerConsumer, spread: s})
		}
		for _, node := range []string{"n1", "n2", "n3"} {
			if s, ok := r.spread("latency", node+"_"+q.name, ServerTidewire); ok {
				g.bars = append(g.bars, bar{label: node, class: ServerTidewire, spread: s})
			}
		}
		c.add(g)
	}
	if len(c.groups) > 0 {
		out = append(out, c)
	}
	return out
}
