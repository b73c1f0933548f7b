package bench

import (
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/tidewire/tidewire/lab/rig"
)

// serverOrder is the order of the columns in tables.
var serverOrder = []string{ServerTidewire, ServerSDK, ServerJWT, ServerTLS, ServerTLSJWT, ServerAvro, ServerProtobuf, ServerDeflate, ServerChained,
	ServerOneFilter, ServerManyFilters, ServerRareFilters, ServerFourEdges, ServerTwelveEdges,
	ServerTidewire + onEdge, ServerTidewire + withMapping, ServerTidewire + withMapping + onEdge,
	ServerPrevious, ServerPrevious + onEdge, ServerPrevious + withMapping, ServerPrevious + withMapping + onEdge,
	ServerOld, ServerOld + onEdge, ServerOld + withMapping, ServerOld + withMapping + onEdge,
	ServerFloor, ServerCentrifugo, ServerConsumer, ServerPostgres}

// columns returns the servers for which an outcome has values.
func (o *Outcome) columns() []string {
	var out []string
	for _, s := range serverOrder {
		for _, f := range o.Figures {
			if _, ok := f.Servers[s]; ok {
				out = append(out, s)
				break
			}
		}
	}
	return out
}

// table returns a table with a row for each metric.
func (o *Outcome) table() *rig.Table {
	cols := o.columns()
	head := append([]string{""}, cols...)
	for _, s := range cols {
		switch {
		case s == ServerTidewire || !o.compared(s):
		case o.Base != ServerTidewire:
			head = append(head, strings.TrimPrefix(s, ServerTidewire)+" ÷ "+strings.TrimPrefix(o.Base, ServerTidewire))
		case isTidewire(s):
			head = append(head, strings.TrimPrefix(s, ServerTidewire)+" ÷ without")
		default:
			head = append(head, "÷ "+s)
		}
	}
	t := &rig.Table{Rows: [][]string{head}, Numbers: true}
	for _, f := range o.Figures {
		title := f.Metric.Title
		if f.Metric.Unit != "" {
			title += ", " + f.Metric.Unit
		}
		row := []string{title}
		for _, s := range cols {
			if sp, ok := f.Servers[s]; ok {
				row = append(row, sp.String()+busyMark(f.Busy[s]))
			} else {
				row = append(row, "")
			}
		}
		for _, s := range cols {
			if s == ServerTidewire || !o.compared(s) {
				continue
			}
			if sp, ok := f.Ratios[s]; ok {
				row = append(row, sp.String()+busyMark(f.Busy[s] || f.Busy[o.Base]))
			} else {
				row = append(row, "")
			}
		}
		t.Rows = append(t.Rows, row)
	}
	return t
}

const busyLegend = "† marks a latency that some run took on cores over 70% busy: it mostly measures the wait for a core."

func busyMark(busy bool) string {
	if busy {
		return " †"
	}
	return ""
}

// compared reports whether an outcome has a ratio to a server.
func (o *Outcome) compared(server string) bool {
	for _, f := range o.Figures {
		if _, ok := f.Ratios[server]; ok {
			return true
		}
	}
	return false
}

// String returns the median. If there were several runs, it adds the lowest and the highest value.
func (s Spread) String() string {
	if s.Runs < 2 || number(s.Min) == number(s.Max) {
		return number(s.Median)
	}
	return fmt.Sprintf("%s (%s–%s)", number(s.Median), number(s.Min), number(s.Max))
}

// number formats a value with three significant digits and separated thousands.
func number(v float64) string {
	a := math.Abs(v)
	switch {
	case v == math.Trunc(v) && a < 1000:
		return strconv.Itoa(int(v))
	case a >= 1000:
		return thousands(int64(math.Round(v)))
	case a >= 100:
		return strconv.FormatFloat(v, 'f', 0, 64)
	case a >= 10:
		return strconv.FormatFloat(v, 'f', 1, 64)
	case a >= 0.1:
		return strconv.FormatFloat(v, 'f', 2, 64)
	default:
		return strconv.FormatFloat(v, 'g', 2, 64)
	}
}

func thousands(v int64) string {
	s := strconv.FormatInt(v, 10)
	from := 0
	if s[0] == '-' {
		from = 1
	}
	for i := len(s) - 3; i > from; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}

// parts returns the columns of the table of verdicts: the metric, its value, the limit and the
// verdict.
func (v Verdict) parts() (name, value, bound, verdict string) {
	m := metric(v.Target.Metric)
	bound = "≥ " + number(v.Target.Bound)
	if v.Target.AtMost {
		bound = "≤ " + number(v.Target.Bound)
	}
	name, value = m.Title, number(v.Value)
	unit := m.Unit
	if v.Target.Of != "" {
		name += " of " + v.Target.Of
	}
	switch {
	case v.Target.Slack != 0:
		name += " beside the " + v.Target.Over + "'s"
		bound = "≤ " + number(v.Limit)
	case v.Target.Over != "":
		name += " over the " + v.Target.Over + "'s"
		unit = "×"
	}
	if unit != "" {
		value, bound = value+" "+unit, bound+" "+unit
	}
	switch {
	case v.Met:
		verdict = "met"
	case v.MissedBy == 0:
		verdict = "missed"
	default:
		verdict = "missed by " + number(math.Ceil(100*v.MissedBy)) + "%"
	}
	return name, value + busyMark(v.Busy), bound, verdict
}

// String returns the target, and whether it was met.
func (v Verdict) String() string {
	name, value, bound, verdict := v.parts()
	return fmt.Sprintf("%s: %s, target %s: %s", name, value, bound, verdict)
}

// WriteText writes the tables for a terminal. A value is the median of the runs, with the lowest
// and the highest.
func (r *Report) WriteText(w io.Writer) error {
	err := r.writeLinks(w)
	if err != nil {
		return err
	}
	for _, o := range r.Outcomes {
		if strings.HasPrefix(o.Scenario, linkPrefix) {
			continue
		}
		fmt.Fprintf(w, "%s: %s\n", o.Scenario, o.About)
		if err := o.table().WriteText(w); err != nil {
			return err
		}
		for _, v := range o.Verdicts {
			fmt.Fprintf(w, "  %s\n", v)
		}
		fmt.Fprintln(w)
	}
	for _, p := range r.Problems {
		fmt.Fprintln(w, "NOTE:", p)
	}
	for _, p := range r.Failed {
		fmt.Fprintln(w, "FAILED:", p)
	}
	if r.Cut {
		fmt.Fprintln(w, "NOTE: stopped early")
	}
	_, err = fmt.Fprintln(w, "Figures are medians, with the lowest and the highest run. ÷ is Tidewire's figure divided by the other's in the same run (÷ without: Tidewire with something more, such as TLS, divided by Tidewire without it).", busyLegend)
	return err
}

// oneLine returns the values of a sample in one line, for messages about progress.
func oneLine(values map[string]float64) string {
	var parts []string
	for _, m := range metrics {
		if v, ok := values[m.Name]; ok {
			parts = append(parts, strings.TrimSpace(fmt.Sprintf("%s %s %s", m.Name, number(v), m.Unit)))
		}
	}
	return strings.Join(parts, ", ")
}

// sortedKeys returns the keys of a map in order.
func sortedKeys(m map[string]string) []string { return slices.Sorted(maps.Keys(m)) }
