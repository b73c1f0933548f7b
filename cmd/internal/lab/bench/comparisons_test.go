package bench

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// comparedReport gives every figure of centrifuge the value 10, and those of Tidewire one of ours in each run.
func comparedReport(ours ...float64) *Report {
	r := &Report{}
	for _, c := range comparisons {
		for _, p := range c.panels {
			for run, v := range ours {
				r.Samples = append(r.Samples,
					Sample{p.scenario, ServerTidewire, run, map[string]float64{p.metric: v, "busy": 90}},
					Sample{p.scenario, ServerCentrifuge, run, map[string]float64{p.metric: 10}})
			}
		}
	}
	r.summarize(append(Scenarios(), new(Options).linkScenarios()...))
	return r
}

func TestComparisonsSayWhoIsAhead(t *testing.T) {
	for _, c := range []struct {
		ours       []float64
		file, want string
	}{
		{[]float64{20, 40, 30}, "throughput.svg", "clients — Tidewire is ahead"},
		{[]float64{20, 40, 30}, "throughput.svg", ">30 (20–40)<"},
		{[]float64{20, 40, 30}, "latency.svg", "p99, ms † — Tidewire is behind"},
		{[]float64{2, 4, 3}, "throughput.svg", "Tidewire is behind"},
		{[]float64{2, 4, 3}, "links.svg", "Tidewire is ahead"},
		{[]float64{9, 40, 30}, "crowds.svg", "no clear difference"},
		{[]float64{10.1, 10.2, 10.3}, "crowds.svg", "no clear difference"},
	} {
		dir := t.TempDir()
		if err := comparedReport(c.ours...).WriteComparisons(dir); err != nil {
			t.Fatal(err)
		}
		if svg, err := os.ReadFile(filepath.Join(dir, c.file)); err != nil || !strings.Contains(string(svg), c.want) {
			t.Errorf("%v: %s lacks %q: %v\n%s", c.ours, c.file, c.want, err, svg)
		}
	}
}

func TestOnlyBarsOfOneMetricShareAScale(t *testing.T) {
	for _, c := range comparisons {
		report := comparedReport(20, 20, 20)
		first := report.figure(c.panels[0].scenario, c.panels[0].metric)
		first.Servers[ServerTidewire] = Spread{Median: 80, Min: 80, Max: 80, Runs: minRuns}
		drawn, err := c.chart(report)
		if err != nil {
			t.Fatal(err)
		}
		want := 4.0
		if c.file == "links.svg" {
			want = 1
		}
		if got := drawn.scale(drawn.bars[2].group) / drawn.scale(drawn.bars[0].group); got != want {
			t.Errorf("%s: the second pair has %v times the scale of the first, want %v", c.file, got, want)
		}
	}
}

func TestComparisonsNeedThreeRuns(t *testing.T) {
	dir := t.TempDir()
	err := comparedReport(20, 30).WriteComparisons(dir)
	if files, _ := os.ReadDir(dir); err == nil || !strings.Contains(err.Error(), "but has 2") || len(files) > 0 {
		t.Errorf("wrote %v: %v", files, err)
	}
}
