package bench

import (
	"fmt"
	"slices"
)

// A comparison is a chart of Tidewire beside centrifuge. Its text describes the settings with which `make charts` measures.
type comparison struct {
	file, title string
	panels      []panel
}

// A panel has one figure of Tidewire and of centrifuge.
type panel struct{ scenario, metric, heading string }

var comparisons = []comparison{
	{"throughput.svg", "Throughput of one server (more is better)", []panel{
		{"fanout-max", "rate", "Messages a second, one subject for 1,000 clients"},
		{"peer-max", "timely_rate", "Records a second from Kafka, 512 bytes each"},
		{"peer-table", "timely_rate", "Debezium events a second from Kafka, 3.6 KB each"},
	}},
	{"latency.svg", "Latency from producer to client, and its cost (less is better)", []panel{
		{"peer-200", "p50_ms", "Three servers, 200 records/s: median, ms"},
		{"peer-200", "p99_ms", "Three servers, 200 records/s: p99, ms"},
		{"peer-200", "cpu_record_us", "Three servers, 200 records/s: CPU for a record, µs"},
		{"peer-5000", "p50_ms", "One server, 5,000 records/s: median, ms"},
		{"peer-5000", "p99_ms", "One server, 5,000 records/s: p99, ms"},
		{"peer-5000", "cpu_record_us", "One server, 5,000 records/s: CPU for a record, µs"},
	}},
	{"links.svg", "Median age of a live list by link, in seconds (less is better)", []panel{
		{"mobile/100k/cubic/direct", "age_p50_s", "100 kbit/s"},
		{"mobile/20m-slows/cubic/direct", "age_p50_s", "20 Mbit/s, then 100 kbit/s"},
		{"mobile/1m/cubic/direct", "age_p50_s", "1 Mbit/s"},
		{"mobile/5m-loss/cubic/direct", "age_p50_s", "5 Mbit/s with 5% loss"},
		{"mobile/50m-batch4/cubic/direct", "age_p50_s", "50 Mbit/s, and the client works for 4 s between reads"},
	}},
	{"crowds.svg", "15,000 clients connect at once (less is better)", []panel{
		{"crowds-plain", "resume_s", "No TLS: until all are subscribed, s"},
		{"crowds-plain", "p99_ms", "No TLS: earlier clients' p99 meanwhile, ms"},
		{"crowds-p256", "resume_s", "TLS with P-256: until all are subscribed, s"},
		{"crowds-p256", "p99_ms", "TLS with P-256: earlier clients' p99 meanwhile, ms"},
	}},
}

// minRuns is the least number of runs that gives a median and a spread.
const minRuns = 3

// WriteComparisons draws the comparisons into dir. It writes none unless the report has all their figures.
func (r *Report) WriteComparisons(dir string) error {
	var charts []chart
	for _, c := range comparisons {
		drawn, err := c.chart(r)
		if err != nil {
			return err
		}
		charts = append(charts, drawn)
	}
	return writeCharts(dir, charts)
}

func (c comparison) chart(r *Report) (chart, error) {
	hasSeveralMetrics := slices.ContainsFunc(c.panels, func(p panel) bool { return p.metric != c.panels[0].metric })
	legend := "A bar is the median of the runs, and its line their range."
	if hasSeveralMetrics {
		legend += " Each pair has its own scale, which begins at zero."
	}
	drawn := chart{file: c.file, title: c.title, scalesGroups: hasSeveralMetrics, notes: []string{legend}}
	wasBusy := false
	for _, p := range c.panels {
		f := r.figure(p.scenario, p.metric)
		if runs := f.Ratios[ServerCentrifuge].Runs; runs < minRuns {
			return chart{}, fmt.Errorf("%s needs %s of %s from %d runs with both servers, but has %d: `make charts` measures them", c.file, p.metric, p.scenario, minRuns, runs)
		}
		heading := p.heading
		if f.Busy[ServerTidewire] || f.Busy[ServerCentrifuge] {
			heading, wasBusy = heading+" †", true
		}
		heading += " — " + standing(f)
		drawn.bars = append(drawn.bars,
			bar{heading, "Tidewire", ServerTidewire, f.Servers[ServerTidewire]}, bar{heading, "centrifuge", ServerCentrifuge, f.Servers[ServerCentrifuge]})
	}
	if wasBusy {
		drawn.notes = append(drawn.notes, busyLegend)
	}
	return drawn, nil
}

// clearRatio is the least difference that counts, because three runs often agree on a smaller one by chance.
const clearRatio = 1.1

// standing says which server is better, if every run agrees.
func standing(f Figure) string {
	ratio := f.Ratios[ServerCentrifuge]
	isHigher, isLower := ratio.Min > 1 && ratio.Median > clearRatio, ratio.Max < 1 && ratio.Median < 1/clearRatio
	switch {
	case !isHigher && !isLower:
		return "no clear difference"
	case isHigher == (f.Metric.Better > 0):
		return "Tidewire is ahead"
	}
	return "Tidewire is behind"
}
