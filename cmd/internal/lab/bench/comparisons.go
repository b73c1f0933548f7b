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
		file: "throughput.svg", title: "Catching up, throughput and lists",
		panels: []panel{
			{"wake-lone", "lone_ms", 1, ServerCentrifugo, "A phone catches up, ms (less is better)", missedRecords},
			{"wake-16", "phones_s", 1, ServerCentrifugo, "Phones a second, 16 at a time", replayRate},
			{"wake-16", "rss_mb", 1, ServerCentrifugo, "Memory for that, MB (less is better)", placeOfRecords},
			{"fanout-max", "rate", 1, ServerCentrifugo, "One server: deliveries/s to 1,000 clients", recordsOfFanout},
			{"peer-max", "timely_rate", 1, ServerCentrifugo, "One server: 512-byte records/s from Kafka", nil},
			{"peer-max", "timely_rate", 3, ServerCentrifugo, "Three servers: 512-byte records/s from Kafka", sharedRedis},
			{"lists", usualGet.cpuMetric(), 1, ServerPostgres, "CPU for a list of 50 rows, ms (less is better)", nil},
		},
		method: "A rate from Kafka is the highest with a p99 of at most 100\u00a0ms during two seconds. " +
			"The search has steps of 6%, and stalls can end it early.",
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
		f := r.figure(p.scenario, p.metric)
		isBusy := f.Busy[ServerTidewire] || f.Busy[p.other]
		g := barGroup{heading: p.heading + busyMark(isBusy), verdict: standing(f, p.other)}
		for _, server := range []string{ServerTidewire, p.other} {
			g.bars = append(g.bars, bar{serverNames[server], server, f.Servers[server]})
		}
		if p.note != nil {
			g.note = p.note(r, p)
		}
		drawn.add(g)
		setup.add(r, p)
		wasBusy = wasBusy || isBusy
	}
	legend := "A bar is the median of " + strings.Join(setup.runs, " or ") + " runs, and its line their range."
	if hasSeveralMetrics {
		legend += " Each pair has its own scale, from zero."
	}
	if wasBusy {
		legend += " " + busyLegend
	}
	drawn.notes = []string{legend + " " + c.method, setup.String()}
	return drawn, nil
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

// clearRatio is the least difference that counts, because three runs often agree on a smaller one by chance.
const clearRatio = 1.1

// standing says which server is better, if every run agrees.
func standing(f Figure, other string) string {
	ratio := f.Ratios[other]
	isHigher, isLower := ratio.Min > 1 && ratio.Median > clearRatio, ratio.Max < 1 && ratio.Median < 1/clearRatio
	switch {
	case !isHigher && !isLower:
		return "No clear difference"
	case isHigher == (f.Metric.Better > 0):
		return "Tidewire is ahead"
	}
	return "Tidewire is behind"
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
	return fmt.Sprintf("It has missed %d of %s records of 512\u00a0bytes.", wakeRecords, thousands(records))
}

func placeOfRecords(*Report, panel) string {
	return "Centrifugo keeps all records in memory. Tidewire, here with a cache of three seconds, " +
		"reads them from Kafka, whose memory is not counted."
}

func replayRate(*Report, panel) string {
	return "By default, Tidewire limits what it reads from Kafka."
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
