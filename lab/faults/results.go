package faults

import (
	"bytes"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/lab/rig"
	"github.com/tidewire/tidewire/lab/verify"
)

// WriteText writes the result of a run. If it failed, it also writes how to repeat it, where its
// logs are, and what was wrong.
func (r *Result) WriteText(w io.Writer) {
	if why := r.NotRun(); why != "" {
		fmt.Fprintf(w, "   %s: %s\n", r.Scenario.Name, why)
		return
	}
	p := r.Report.ToResume["all"]
	fmt.Fprintf(w, "   %s %s in %v: %d delivered, longest silence %v, resumed %d times, median %v, longest %v\n", r.verdict(), r.Scenario.Name,
		r.Took.Round(time.Second), r.Report.Delivered, r.silence().text(), p.Count, ms(p.P50), r.resume().text())
	for _, f := range r.Figures {
		fmt.Fprintf(w, "   %s: %s\n", f.Name, f.text())
	}
	if r.Passed() {
		return
	}
	fmt.Fprintf(w, "   again with: make faults SCENARIO=%s SEED=%d\n   logs: %s\n", r.Scenario.Name, r.Seed, r.Dir)
	if r.Err != nil {
		fmt.Fprintf(w, "   %v\n", r.Err)
	}
	if b := r.Breach(); b != "" {
		fmt.Fprintf(w, "   %s\n", b)
	}
	if !r.Report.Clean() {
		var text bytes.Buffer
		_ = r.Report.WriteText(&text) // writing to a buffer cannot fail
		lines := strings.Split(strings.TrimSpace(text.String()), "\n")
		for _, l := range lines[:min(len(lines), 60)] {
			fmt.Fprintln(w, "   |", l)
		}
	}
}

func (r *Result) verdict() string {
	switch {
	case r.Passed():
		return "passed"
	case r.NotRun() != "":
		return "NOT RUN"
	}
	return "FAILED"
}

func ms(d time.Duration) time.Duration { return d.Round(time.Millisecond) }

// Summary prints a line for each run, and at the end what the runs prove and what they do not. left
// has the names of scenarios that did not start because the time was over.
func Summary(w io.Writer, results []Result, left []string) {
	t := rig.Table{Rows: [][]string{{"SCENARIO", "SEED", "RESULT", "LONGEST SILENCE", "RESUME P50", "P99", "MAX", "TOOK"}}}
	for _, r := range results {
		p := r.Report.ToResume["all"]
		t.Row(r.Scenario.Name, r.Seed, r.verdict(), r.silence().text(), ms(p.P50), ms(p.P99), r.resume().text(), r.Took.Round(time.Second))
	}
	_ = t.WriteText(w) // nothing to do about an error of the terminal
	if len(left) > 0 {
		fmt.Fprintf(w, "NOT BEGUN, the time was over: %s\n", strings.Join(left, ", "))
	}
	for _, r := range results {
		for _, f := range r.missed() {
			fmt.Fprintf(w, "%s, seed %d: %s: %s\n", r.Scenario.Name, r.Seed, f.Name, f.text())
		}
	}
	n := count(results)
	for _, why := range n.reasons {
		fmt.Fprintln(w, why)
	}
	fmt.Fprintf(w, "%s, %d failed", n.passedText(), n.failed)
	if n.notRun > 0 {
		fmt.Fprintf(w, ", %d NOT RUN: of %s nothing is shown", n.notRun, strings.Join(n.unseen, ", "))
	}
	fmt.Fprintln(w)
}

// WriteJSON writes the results as JSON.
func WriteJSON(path string, results []Result) error {
	type line struct {
		Scenario string        `json:"scenario"`
		Seed     uint64        `json:"seed"`
		Result   string        `json:"result"`
		Took     time.Duration `json:"took_ns"`
		Error    string        `json:"error,omitempty"`
		Figures  []Figure      `json:"figures,omitempty"`
		Targets  []Figure      `json:"targets,omitempty"`
		Report   verify.Report `json:"report"`
	}
	var lines []line
	for _, r := range results {
		l := line{r.Scenario.Name, r.Seed, r.verdict(), r.Took, "", r.Figures, r.targets(), r.Report}
		if r.Err != nil {
			l.Error = r.Err.Error()
		}
		lines = append(lines, l)
	}
	return write(path, lines)
}

// tally counts the results of some runs.
type tally struct {
	passed, failed, notRun int
	late                   int      // runs that passed, but missed a target
	reasons                []string // why some did not run, with their names
	unseen                 []string // names of scenarios that did not run at all
}

func (n tally) passedText() string {
	if n.late > 0 {
		return fmt.Sprintf("%d passed (%d with a missed target)", n.passed, n.late)
	}
	return fmt.Sprintf("%d passed", n.passed)
}

func count(results []Result) (n tally) {
	ran := map[string]bool{}
	for _, r := range results {
		why := r.NotRun()
		switch {
		case r.Passed():
			n.passed++
			if len(r.missed()) > 0 {
				n.late++
			}
		case why != "":
			n.notRun++
			if line := r.Scenario.Name + ": " + why; !slices.Contains(n.reasons, line) {
				n.reasons = append(n.reasons, line)
			}
		default:
			n.failed++
		}
		ran[r.Scenario.Name] = ran[r.Scenario.Name] || why == ""
	}
	for _, r := range results {
		if name := r.Scenario.Name; !ran[name] && !slices.Contains(n.unseen, name) {
			n.unseen = append(n.unseen, name)
		}
	}
	return n
}
