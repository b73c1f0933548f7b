package bench

import (
	"cmp"
	"slices"
	"strings"
	"time"
)

// Report has the results of a bench.
type Report struct {
	Began    time.Time         `json:"began"`
	Took     time.Duration     `json:"took_ns"`
	Machine  map[string]string `json:"machine"` // hardware and versions, for the reader
	Settings map[string]string `json:"settings"`
	Samples  []Sample          `json:"samples"`
	Outcomes []Outcome         `json:"outcomes"`
	Problems []string          `json:"problems,omitempty"` // know this before trusting the values
	Failed   []string          `json:"failed,omitempty"`   // what could not be measured, and why
	Cut      bool              `json:"cut,omitempty"`      // the bench was interrupted
}

// Sample is one run of a scenario on one server.
type Sample struct {
	Scenario string             `json:"scenario"`
	Server   string             `json:"server"`
	Run      int                `json:"run"`
	Values   map[string]float64 `json:"values"`
}

// maxBusy is how busy the cores may be, in percent, before a latency mostly measures the wait for one of them.
const maxBusy = 70

// wasBusy reports whether a metric is a latency that was taken on busy cores. The value busy says that for p50_ms, p99_ms and so on,
// and list_busy for list_p50_ms.
func (s Sample) wasBusy(metric string) bool {
	for _, quantile := range []string{"p50_ms", "p99_ms", "p999_ms", "max_ms"} {
		if prefix, ok := strings.CutSuffix(metric, quantile); ok {
			return s.Values[prefix+"busy"] > maxBusy
		}
	}
	return false
}

// Outcome is the summary of a scenario.
type Outcome struct {
	Scenario string    `json:"scenario"`
	About    string    `json:"about"`
	Base     string    `json:"base"` // the Tidewire that is compared with the others
	Figures  []Figure  `json:"figures"`
	Verdicts []Verdict `json:"verdicts,omitempty"`
}

// Figure is a metric with the values of each server, and Tidewire's ratios to the others.
type Figure struct {
	Metric  Metric            `json:"metric"`
	Servers map[string]Spread `json:"servers"`
	// Ratios has Tidewire's value divided by another server's value in the same run. For Tidewire
	// with additions, such as TLS, it has that value divided by Tidewire's value without them, or
	// by that of Outcome.Base.
	Ratios map[string]Spread `json:"ratios,omitempty"`
	// Busy has the servers for which this is a latency that some run took on busy cores.
	Busy map[string]bool `json:"busy,omitempty"`
}

// Spread is the lowest, the median and the highest value of the runs.
type Spread struct {
	Min    float64 `json:"min"`
	Median float64 `json:"median"`
	Max    float64 `json:"max"`
	Runs   int     `json:"runs"`
}

// Verdict compares a median with a target.
type Verdict struct {
	Target Target  `json:"target"`
	Value  float64 `json:"value"`
	Met    bool    `json:"met"`
	// Limit is the target's bound, or what follows from it if the target has a slack.
	Limit float64 `json:"limit"`
	// MissedBy is by which share of the limit the value exceeds it.
	MissedBy float64 `json:"missed_by,omitempty"`
	Busy     bool    `json:"busy,omitempty"` // see Figure.Busy
}

// isTidewire reports whether a server is Tidewire, with or without additions such as TLS.
func isTidewire(server string) bool {
	name, _, _ := strings.Cut(server, "+")
	return name == ServerTidewire
}

func spread(v []float64) Spread {
	if len(v) == 0 {
		return Spread{}
	}
	v = slices.Sorted(slices.Values(v))
	n := len(v)
	mid := v[n/2]
	if n%2 == 0 {
		mid = (v[n/2-1] + v[n/2]) / 2
	}
	return Spread{v[0], mid, v[n-1], n}
}

// summarize calculates the outcomes of the scenarios from the samples.
func (r *Report) summarize(scenarios []Scenario) {
	r.Outcomes = nil
	for _, sc := range scenarios {
		o := Outcome{Scenario: sc.Name, About: sc.About, Base: cmp.Or(sc.base, ServerTidewire)}
		for _, m := range metrics {
			values := map[string]map[int]float64{} // by server and run
			busy := map[string]bool{}
			for _, s := range r.Samples {
				if v, ok := s.Values[m.Name]; ok && s.Scenario == sc.Name {
					if values[s.Server] == nil {
						values[s.Server] = map[int]float64{}
					}
					values[s.Server][s.Run] = v
					if s.wasBusy(m.Name) {
						busy[s.Server] = true
					}
				}
			}
			if len(values) == 0 {
				continue
			}
			f := Figure{Metric: m, Servers: map[string]Spread{}, Ratios: map[string]Spread{}, Busy: busy}
			for server, runs := range values {
				var all, ratios []float64
				for run, v := range runs {
					all = append(all, v)
					ours, ok := values[o.Base][run]
					// The table of state has too many columns to add one for each ratio.
					if !ok || server == o.Base || m.Better == 0 || sc.kind == kindState || sc.kind == kindMemory {
						continue
					}
					over, under := ours, v
					if isTidewire(server) {
						over, under = v, ours
					}
					if under != 0 {
						ratios = append(ratios, over/under)
					}
				}
				f.Servers[server] = spread(all)
				if len(ratios) > 0 {
					f.Ratios[server] = spread(ratios)
				}
			}
			o.Figures = append(o.Figures, f)
		}
		if len(o.Figures) == 0 {
			continue
		}
		for _, t := range sc.Targets {
			if v, ok := judge(t, o.Figures); ok {
				o.Verdicts = append(o.Verdicts, v)
			}
		}
		r.Outcomes = append(r.Outcomes, o)
	}
}

func judge(t Target, figures []Figure) (Verdict, bool) {
	for _, f := range figures {
		if f.Metric.Name != t.Metric {
			continue
		}
		s, ok := f.Servers[cmp.Or(t.Of, ServerTidewire)]
		limit := t.Bound
		switch {
		case t.Slack != 0:
			other, measured := f.Servers[t.Over]
			limit, ok = t.Bound*other.Max+t.Slack, ok && measured
		case t.Over != "":
			s, ok = f.Ratios[cmp.Or(t.Of, t.Over)]
		}
		if !ok {
			return Verdict{}, false
		}
		v := Verdict{Target: t, Value: s.Median, Limit: limit, Busy: f.Busy[cmp.Or(t.Of, ServerTidewire)] || f.Busy[t.Over]}
		v.Met = s.Median >= limit
		if t.AtMost {
			v.Met = s.Median <= limit
		}
		if !v.Met && limit != 0 {
			v.MissedBy = s.Median/limit - 1
			if !t.AtMost {
				v.MissedBy = -v.MissedBy
			}
		}
		return v, true
	}
	return Verdict{}, false
}

// spread returns the values of a metric.
func (r *Report) spread(scenario, name, server string) (Spread, bool) {
	s, ok := r.figure(scenario, name).Servers[server]
	return s, ok
}

// figure returns a metric of a scenario. It has no servers if it was not measured.
func (r *Report) figure(scenario, name string) Figure {
	for _, o := range r.Outcomes {
		for _, f := range o.Figures {
			if o.Scenario == scenario && f.Metric.Name == name {
				return f
			}
		}
	}
	return Figure{}
}
