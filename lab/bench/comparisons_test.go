package bench

import (
	"html"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// comparedReports gives every figure of the other servers the value 10. With one node, Tidewire's have one of ours in
// each run, and with three nodes three times that.
func comparedReports(ours ...float64) (reports []*Report) {
	for _, nodes := range []int{1, 3} {
		r := &Report{Settings: map[string]string{"nodes": strconv.Itoa(nodes), "records of wake": "2000000"}, Machine: map[string]string{
			"processors": "2 × Z80", "Tidewire": "v1.2.3+0123456789ab", "Centrifugo": "Centrifugo v6.9.1 (Go version: go1.26.8)", "Kafka": "4.4.0, one broker",
			"Redis": "Redis server v=7.0.15 sha=00000000:0 malloc=jemalloc-5.3.0", "PostgreSQL": "postgres (PostgreSQL) 15.8 (Debian 15.8-0+deb12u1)",
		}}
		for _, c := range comparisons {
			for _, p := range c.panels {
				for run, v := range ours {
					r.Samples = append(r.Samples,
						Sample{p.scenario, ServerTidewire, run, map[string]float64{p.metric: v * float64(nodes), "busy": 90, "skipped_share": 84.6}},
						Sample{p.scenario, p.other, run, map[string]float64{p.metric: 10}})
					if scenario, ok := fromKafka[p.scenario]; ok {
						r.Samples = append(r.Samples, Sample{scenario, ServerTidewire, run, map[string]float64{p.metric: v / 10, "rss_mb": 214}})
					}
				}
			}
		}
		r.summarize(append(Scenarios(), new(Options).linkScenarios()...))
		reports = append(reports, r)
	}
	return reports
}

// drawnText draws the charts, and returns the lines of one, separated by spaces.
func drawnText(t *testing.T, reports []*Report, file string) (text string) {
	t.Helper()
	dir := t.TempDir()
	if err := WriteComparisons(dir, reports); err != nil {
		t.Fatal(err)
	}
	svg, err := os.ReadFile(filepath.Join(dir, file))
	if err != nil {
		t.Fatal(err)
	}
	for _, line := range regexp.MustCompile(`<text class="(\w*)" x="([\d.]+)"[^>]*>(.*)</text>`).FindAllStringSubmatch(string(svg), -1) {
		words := html.UnescapeString(line[3])
		if x, _ := strconv.ParseFloat(line[2], 64); x+textWidth(line[1], words) > svgWidth {
			t.Errorf("%s: %q does not fit", file, words)
		}
		text += strings.ReplaceAll(words, "\u00a0", " ") + " "
	}
	return text
}

func TestComparisonsSayWhoIsAhead(t *testing.T) {
	for _, c := range []struct {
		ours       []float64
		file, want string
	}{
		{[]float64{20, 40, 30}, "throughput.svg", "clients Tidewire is ahead Tidewire: 30 (20–40) Centrifugo: 10"},
		{[]float64{20, 40, 30}, "throughput.svg", "Tidewire is ahead. From Kafka it is behind. Centrifugo, in memory: 10, memory not measured " +
			"Tidewire, in memory: 30 (20–40), memory not measured Tidewire, Kafka 2 ms away: 3.0 (2.0–4.0), 0.21 GB"},
		{[]float64{90, 200, 200}, "throughput.svg", "Tidewire is ahead. From Kafka it is not clearly different."},
		{[]float64{20, 40, 30}, "throughput.svg", "Three servers: 512-byte records/s from Kafka Tidewire is ahead Tidewire: 90 (60–120) Centrifugo: 10"},
		{[]float64{20, 40, 30}, "reads.svg", "rows, ms Tidewire is behind Tidewire: 30 (20–40) PostgreSQL: 10"},
		{[]float64{20, 40, 30}, "latency.svg", "p99, ms † Tidewire is behind"},
		{[]float64{2, 4, 3}, "throughput.svg", "clients Tidewire is behind"},
		{[]float64{2, 4, 3}, "throughput.svg", "memory Tidewire is behind, from its cache and from Kafka."},
		{[]float64{2, 4, 3}, "links.svg", "Tidewire is ahead"},
		{[]float64{9, 40, 30}, "links.svg", "Tidewire is not clearly different"},
		{[]float64{12, 13, 13.2}, "links.svg", "Tidewire is not clearly different"},
	} {
		if text := drawnText(t, comparedReports(c.ours...), c.file); !strings.Contains(text, c.want) {
			t.Errorf("%v: %s lacks %q:\n%s", c.ours, c.file, c.want, text)
		}
	}
}

func TestComparisonsSayHowTheyWereMeasured(t *testing.T) {
	reports := comparedReports(1.5e6, 1_601_597, 1.6e6, 1.7e6, 1.8e6)
	for file, wants := range map[string][]string{
		"throughput.svg": {"20 of 2,000,000 orders", "compress as real JSON", "1.6 million (1.5–1.8)", "takes in 1,600 a second", "Redis 7.0.15"},
		"reads.svg":      {"PostgreSQL 15.8."},
		"latency.svg":    {"Redis 7.0.15."},
		"links.svg":      {"Tidewire 85%, Centrifugo not measured", "Kafka 4.4.0."},
		"crowds.svg":     {"Kafka 4.4.0."},
	} {
		text := drawnText(t, reports, file)
		for _, want := range append(wants, "median of 5 runs", "2 cores (Z80). Tidewire 1.2.3, Centrifugo 6.9.1, Kafka 4.4.0") {
			if !strings.Contains(text, want) {
				t.Errorf("%s lacks %q:\n%s", file, want, text)
			}
		}
	}
}

func TestCrowdsSayWhereTheLoadGeneratorIsTheLimit(t *testing.T) {
	reports := comparedReports(20, 20, 20) // With three nodes, Tidewire's crowds take 60 s, and Centrifugo's 10 s.
	for _, s := range reports[1].Samples {
		if cpu, ok := map[string]float64{"crowds-plain": 3, "crowds-p256": 9}[s.Scenario]; ok {
			s.Values["generator_s"] = cpu
		}
	}
	reports[1].summarize(Scenarios())
	text := drawnText(t, reports, "crowds.svg")
	if !regexp.MustCompile(`is not the limit.* 5% with Tidewire, and 30% .*P-256.* may be the limit here.* 15% with Tidewire, and 90% `).MatchString(text) {
		t.Error(text)
	}
}

func TestFiguresAreRoundedToTheirSpread(t *testing.T) {
	for want, s := range map[string]Spread{
		"1.6 million (0.95–1.8)": {950_001, 1_601_597, 1_777_777, 3},
		"36,000 (33,000–40,000)": {33_210, 36_499, 39_960, 3},
		"2.0 (1.9–2.1)":          {1.94, 1.996, 2.06, 3},
		"10 (9.9–11)":            {9.94, 9.96, 10.6, 3},
		"0.10 (0.098–0.12)":      {0.098, 0.0999, 0.123, 3},
		"10 (5–40)":              {5.2, 13.7, 41.3, 3},
		"0.34":                   {0.336, 0.34, 0.344, 3},
		"0":                      {0, 0, 0, 3},
	} {
		if got := s.rounded(); got != want {
			t.Errorf("%+v: %s, want %s", s, got, want)
		}
	}
}

func TestOnlyBarsOfOneMetricShareAScale(t *testing.T) {
	for _, c := range comparisons {
		drawn, err := c.chart(comparedReports(20, 20, 20))
		if err != nil {
			t.Fatal(err)
		}
		drawn.groups[0].bars[0].spread.Max = 4 * drawn.groups[1].bars[0].spread.Max
		if longest := drawn.scale(0) * drawn.groups[0].bars[0].spread.Max; longest < 0.9*svgWidth {
			t.Errorf("%s: the longest bar has %v of %d pixels", c.file, longest, svgWidth)
		}
		want := 4.0
		if c.file == "links.svg" {
			want = 1
		}
		if got := drawn.scale(1) / drawn.scale(0); got != want {
			t.Errorf("%s: the second pair has %v times the scale of the first, want %v", c.file, got, want)
		}
	}
}

func TestComparisonsNeedThreeRunsOfEachCluster(t *testing.T) {
	for want, reports := range map[string][]*Report{
		"but has 2": comparedReports(20, 30),
		"cluster of 3, from 3 runs beside Centrifugo, but has 0": comparedReports(20, 30, 40)[:1],
	} {
		dir := t.TempDir()
		err := WriteComparisons(dir, reports)
		if files, _ := os.ReadDir(dir); err == nil || !strings.Contains(err.Error(), want) || len(files) > 0 {
			t.Errorf("wrote %v: %v", files, err)
		}
	}
}
