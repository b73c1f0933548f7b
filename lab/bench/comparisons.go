package bench

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// A comparison is a chart of Tidewire beside other servers. Its text describes the settings of `make charts`.
type comparison struct {
	file, title, intro string
	panels             []panel
	method             string // This text says what else a reader must know about the figures.
}

// A panel has one figure of Tidewire and of another server.
type panel struct {
	scenario, metric string
	nodes            int // A scenario may have been measured with several sizes of the cluster.
	other            string
	heading          string
	note             func(*Report, panel) string // The function, which may be nil, says what qualifies the figure.
}

var comparisons = []comparison{
	{
		file: "throughput.svg", title: "Throughput (more is better)",
		panels: []panel{
			{"wake-cached-16", "phones_s", 1, ServerCentrifugo, "Phones that catch up each second, and memory", missedRecords},
			{"fanout-max", "rate", 1, ServerCentrifugo, "One server: deliveries/s to 1,000 clients", recordsOfFanout},
			{"peer-max", "timely_rate", 1, ServerCentrifugo, "One server: 512-byte records/s from Kafka", nil},
			{"peer-max", "timely_rate", 3, ServerCentrifugo, "Three servers: 512-byte records/s from Kafka", sharedRedis},
		},
		method: "A rate from Kafka is the highest with a p99 of at most 100\u00a0ms during two seconds. " +
			"The search has steps of 6%, and stalls can end it early.",
	},
	{
		file: "reads.svg", title: "What a read takes (less is better)",
		panels: []panel{
			{"wake-cached-lone", "lone_ms", 1, ServerCentrifugo, "A lone phone catches up, ms", missedRecords},
			{"lists", usualGet.cpuMetric(), 1, ServerPostgres, "CPU for a list of 50 rows, ms", nil},
		},
	},
	{
		file: "latency.svg", title: "Latency and its cost (less is better)",
		intro: "Latency is from producer to client, through one Kafka broker. No server waits for an fsync.",
		panels: []panel{
			{"peer-200", "p50_ms", 3, ServerCentrifugo, "Three servers, 200 records/s: median, ms", nil},
			{"peer-200", "p99_ms", 3, ServerCentrifugo, "The same: p99, ms", nil},
			{"peer-200", "cpu_record_us", 3, ServerCentrifugo, "The same: CPU for a record, µs", nil},
			{"peer-5000", "p50_ms", 1, ServerCentrifugo, "One server, 5,000 records/s: median, ms", nil},
			{"peer-5000", "p99_ms", 1, ServerCentrifugo, "The same: p99, ms", nil},
			{"peer-5000", "cpu_record_us", 1, ServerCentrifugo, "The same: CPU for a record, µs", nil},
		},
	},
	{
		file: "links.svg", title: "Age of a live list, s (less is better)",
		intro: "All changes need about 600\u00a0kbit/s from Tidewire, and 450 from Centrifugo. " +
			"Where Tidewire is ahead, it wins by skipping changes: it sends only the newest " +
			"record of each key. Centrifugo queues them all, and loses them when it disconnects.",
		panels: []panel{
			{"mobile/100k/cubic/direct", "age_p50_s", 1, ServerCentrifugo, "100 kbit/s", skippedChanges},
			{"mobile/20m-slows/cubic/direct", "age_p50_s", 1, ServerCentrifugo, "20 Mbit/s, then 100 kbit/s", skippedChanges},
			{"mobile/1m/cubic/direct", "age_p50_s", 1, ServerCentrifugo, "1 Mbit/s", skippedChanges},
			{"mobile/5m-loss/cubic/direct", "age_p50_s", 1, ServerCentrifugo, "5 Mbit/s with 5% loss", skippedChanges},
			{"mobile/50m-batch4/cubic/direct", "age_p50_s", 1, ServerCentrifugo, "50 Mbit/s, with pauses of 4 s between reads", skippedChanges},
		},
		method: "The age is the median for the list's oldest row. The links are emulated, and neither server compresses.",
	},
	{
		file: "crowds.svg", title: "15,000 clients at once (less is better)",
		intro: "They connect to a server with one core and 1\u00a0GiB: one of three Tidewire nodes, or one Centrifugo.",
		panels: []panel{
			{"crowds-plain", "resume_s", 3, ServerCentrifugo, "No TLS: until all are subscribed, s", loadGenerator},
			{"crowds-plain", "p99_ms", 3, ServerCentrifugo, "No TLS: earlier clients' p99 meanwhile, ms", nil},
			{"crowds-p256", "resume_s", 3, ServerCentrifugo, "TLS with P-256: until all are subscribed, s", loadGenerator},
			{"crowds-p256", "p99_ms", 3, ServerCentrifugo, "TLS: earlier clients' p99 meanwhile, ms", nil},
		},
	},
}

// fromKafka has the scenario of a third bar, in which a node fetches from Kafka what the others have in memory.
var fromKafka = map[string]string{"wake-cached-16": "wake-2ms-phones-16", "wake-cached-lone": "wake-2ms-phones-lone"}

// serverNames has the names of the servers in charts, which are also their keys in Report.Machine.
var serverNames = map[string]string{ServerTidewire: "Tidewire", ServerCentrifugo: "Centrifugo", ServerPostgres: "PostgreSQL"}

// minRuns is the least number of runs that gives a median and a spread.
const minRuns = 3

// WriteComparisons draws the comparisons into dir. It writes none unless the reports have all their figures.
func WriteComparisons(dir string, reports []*Report) error {
	var charts []chart
	for _, c := range comparisons {
		drawn, err := c.chart(reports)
		if err != nil {
			return fmt.Errorf("%s %w: `make charts` measures them", c.file, err)
		}
		charts = append(charts, drawn)
	}
	return writeCharts(dir, charts)
}

func (c comparison) chart(reports []*Report) (chart, error) {
	hasSeveralMetrics := slices.ContainsFunc(c.panels, func(p panel) bool { return p.metric != c.panels[0].metric })
	drawn := chart{file: c.file, title: c.title, intro: c.intro, scalesGroups: hasSeveralMetrics}
	var setup chartSetup
	wasBusy := false
	for _, p := range c.panels {
		r, err := p.reportIn(reports)
		if err != nil {
			return chart{}, err
		}
		g, isBusy, err := p.group(r)
		if err != nil {
			return chart{}, err
		}
		g.heading = p.heading + busyMark(isBusy)
		if p.note != nil {
			g.note = p.note(r, p)
		}
		drawn.add(g)
		setup.add(r, p)
		wasBusy = wasBusy || isBusy
	}
	legend := "A bar is the median of " + strings.Join(setup.runs, " or ") + " runs, and its line their range."
	if hasSeveralMetrics {
		legend += " Each panel has its own scale, from zero."
	}
	if wasBusy {
		legend += " " + busyLegend
	}
	drawn.notes = []string{legend + " " + c.method, setup.String()}
	return drawn, nil
}

// group returns the panel's bars and verdict, and whether the load generator may have limited one of them.
func (p panel) group(r *Report) (g barGroup, isBusy bool, _ error) {
	f := r.figure(p.scenario, p.metric)
	isBusy = f.Busy[ServerTidewire] || f.Busy[p.other]
	ours := bar{label: serverNames[ServerTidewire], class: ServerTidewire, spread: f.Servers[ServerTidewire]}
	theirs := bar{label: serverNames[p.other], class: p.other, spread: f.Servers[p.other]}
	verdict := standing(f.Ratios[p.other], f.Metric)
	scenario, hasThird := fromKafka[p.scenario]
	if !hasThird {
		return barGroup{verdict: "Tidewire is " + verdict, bars: []bar{ours, theirs}}, isBusy, nil
	}
	fetched := r.figure(scenario, p.metric)
	third := bar{label: "Tidewire, Kafka 2 ms away", class: ServerTidewire, spread: fetched.Servers[ServerTidewire]}
	if third.spread.Runs < minRuns {
		return g, false, fmt.Errorf("needs %s of %s from %d runs, in the report of %s", p.metric, scenario, minRuns, p.scenario)
	}
	ours.label, theirs.label = ours.label+", in memory", theirs.label+", in memory"
	ours.cost, theirs.cost = memoryOf(r, p.scenario, ServerTidewire), memoryOf(r, p.scenario, p.other)
	third.cost = memoryOf(r, scenario, ServerTidewire)
	// These runs are not in pairs, so each must beat all of the other server's.
	a, b := third.spread, theirs.spread
	unpaired := Spread{Min: a.Min / b.Max, Median: a.Median / b.Median, Max: a.Max / b.Min}
	g.verdict = fmt.Sprintf("Tidewire is %s, from its cache and from Kafka.", verdict)
	if other := standing(unpaired, f.Metric); other != verdict {
		g.verdict = fmt.Sprintf("From its cache, Tidewire is %s. From Kafka it is %s.", verdict, other)
	}
	g.bars = []bar{theirs, ours, third}
	return g, isBusy || fetched.Busy[ServerTidewire], nil
}

func memoryOf(r *Report, scenario, server string) string {
	if s, ok := r.spread(scenario, "rss_mb", server); ok {
		return significant(s.Median/1000, 2) + "\u00a0GB"
	}
	return "memory not measured"
}

// reportIn returns the report that has the panel's figure.
func (p panel) reportIn(reports []*Report) (*Report, error) {
	most := 0
	for _, r := range reports {
		if r.Settings["nodes"] != strconv.Itoa(p.nodes) {
			continue
		}
		if most = max(most, r.figure(p.scenario, p.metric).Ratios[p.other].Runs); most >= minRuns {
			return r, nil
		}
	}
	return nil, fmt.Errorf("needs %s of %s with a cluster of %d, from %d runs beside %s, but has %d",
		p.metric, p.scenario, p.nodes, minRuns, serverNames[p.other], most)
}

// A chartSetup has the machines, programs and numbers of runs behind a chart's figures. They come from the reports, so
// that a chart cannot name another setup than it shows.
type chartSetup struct{ machines, programs, runs []string }

var versionNumber = regexp.MustCompile(`\d+(\.\d+)+`)

func (s *chartSetup) add(r *Report, p panel) {
	addOnce := func(list *[]string, item string) {
		if !slices.Contains(*list, item) {
			*list = append(*list, item)
		}
	}
	cores, model, _ := strings.Cut(r.Machine["processors"], " × ")
	addOnce(&s.machines, fmt.Sprintf("%s cores (%s)", cores, model))
	addOnce(&s.runs, strconv.Itoa(r.figure(p.scenario, p.metric).Ratios[p.other].Runs))
	programs := []string{serverNames[ServerTidewire], serverNames[p.other], "Kafka"}
	if p.nodes > 1 && strings.HasPrefix(p.scenario, "peer-") { // Only there are several Centrifugo servers.
		programs = append(programs, "Redis")
	}
	for _, name := range programs {
		addOnce(&s.programs, name+"\u00a0"+versionNumber.FindString(r.Machine[name]))
	}
}

// String returns the sentences for a chart's footer.
func (s *chartSetup) String() string {
	return fmt.Sprintf("All servers, Kafka and clients share %s. %s.",
		strings.Join(s.machines, " or "), strings.Join(s.programs, ", "))
}

// clearRatio is the least difference that counts, because a smaller one may not repeat on another day.
const clearRatio = 4.0 / 3

// standing says where Tidewire is, by the ratio of its figures to another server's. Every run must agree.
func standing(ratio Spread, m Metric) string {
	isHigher, isLower := ratio.Min > 1 && ratio.Median > clearRatio, ratio.Max < 1 && ratio.Median < 1/clearRatio
	switch {
	case !isHigher && !isLower:
		return "not clearly different"
	case isHigher == (m.Better > 0):
		return "ahead"
	}
	return "behind"
}

// recordsOfFanout says how few records make the deliveries.
func recordsOfFanout(r *Report, p panel) string {
	const clients = 1000
	deliveries, _ := r.spread(p.scenario, p.metric, ServerTidewire)
	return fmt.Sprintf("Each record goes to all clients, so Tidewire takes in %s a second. It sends many in one write, "+
		"and Centrifugo's free version at most 16.", significant(deliveries.Median/clients, 2))
}

func missedRecords(r *Report, _ panel) string {
	records, _ := strconv.ParseInt(r.Settings["records of wake"], 10, 64) // The bench has written this number.
	return fmt.Sprintf("A phone has missed %d of %s orders of 400\u00a0bytes, which compress as real JSON does. "+
		"Tidewire's cache is enlarged for them, and no client has read them before. "+
		"For the third bar Kafka needs the same cores, and its memory is not counted.", wakeRecords, thousands(records))
}

func sharedRedis(*Report, panel) string {
	return "Tidewire replicates in batches. Centrifugo waits for Redis after each record, in each of 12 partitions."
}

func skippedChanges(r *Report, p panel) string {
	share := func(server string) string {
		if s, ok := r.spread(p.scenario, "skipped_share", server); ok {
			return fmt.Sprintf("%.0f%%", s.Median)
		}
		return "not measured"
	}
	return fmt.Sprintf("Changes skipped: Tidewire %s, %s %s.", share(ServerTidewire), serverNames[p.other], share(p.other))
}

// loadGenerator says whether the crowd's own process was so busy that it may have limited a server.
func loadGenerator(r *Report, p panel) string {
	var shares []string
	verdict := "is not the limit"
	for _, server := range []string{ServerTidewire, p.other} {
		cpu, ok := r.spread(p.scenario, "generator_s", server)
		if !ok {
			return "The load generator's CPU was not measured."
		}
		took, _ := r.spread(p.scenario, p.metric, server)
		share := 100 * cpu.Median / took.Median
		if share > maxBusy {
			verdict = "may be the limit here"
		}
		shares = append(shares, fmt.Sprintf("%.0f%% with %s", share, serverNames[server]))
	}
	return fmt.Sprintf("The load generator %s. Of one core it takes %s.", verdict, strings.Join(shares, ", and "))
}
