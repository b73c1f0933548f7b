package bench

import (
	"slices"
	"strings"
	"testing"
)

// A list is compared with the previous release, and a plain subscription with the old one.
func TestAgesAreJudgedBesideTheRightBuild(t *testing.T) {
	for _, c := range []struct {
		link          string
		previous, old []float64
		want          []bool
	}{
		{"50m-batch4", []float64{1, 1, 2}, []float64{1, 1, 1}, []bool{true}},
		{"50m-batch4", []float64{1, 1, 1.5}, []float64{9, 9, 9}, []bool{false}},
		{"50m-batch4", nil, []float64{9, 9, 9}, nil},
		{"50m-batch4-plain", []float64{1, 1, 1}, []float64{1, 1, 2}, []bool{true}},
		{"50m-batch4-plain", []float64{9, 9, 9}, []float64{1, 1, 1.5}, []bool{false}},
	} {
		o := Options{Links: c.link + "/cubic/direct"}
		var r Report
		for server, ages := range map[string][]float64{ServerTidewire: {1, 2.6, 9}, ServerPrevious: c.previous, ServerOld: c.old} {
			for run, age := range ages {
				r.Samples = append(r.Samples, Sample{linkPrefix + o.Links, server, run, map[string]float64{"age_p50_s": age}})
			}
		}
		r.summarize(o.linkScenarios())
		var met []bool
		for _, v := range r.Outcomes[0].Verdicts {
			met = append(met, v.Met)
		}
		if !slices.Equal(met, c.want) {
			t.Errorf("%+v: the verdicts are %v", c, r.Outcomes[0].Verdicts)
		}
	}
}

// The table has fixed columns, and a run may measure more than those.
func TestTableOfLinksTakesEveryMetric(t *testing.T) {
	values := map[string]float64{}
	for _, m := range metrics {
		values[m.Name] = 1
	}
	values["skipped_share"] = 85
	r := &Report{Samples: []Sample{{linkPrefix + "100k/cubic/direct", ServerTidewire, 1, values}}}
	r.summarize(new(Options).linkScenarios())
	var text strings.Builder
	if err := r.WriteText(&text); err != nil || !strings.Contains(text.String(), " 85 ") {
		t.Error(err, text.String())
	}
}
