package faults

import (
	"fmt"
	"slices"
	"time"
)

// timed returns a figure for a time and its target. Zero means that it has no target.
func timed(name string, took, target time.Duration) Figure {
	f := Figure{Name: name, Value: ms(took).String()}
	if target > 0 {
		f.Target = target.String()
		f.Missed = took > target
	}
	return f
}

// text returns the value, with the target beside it if there is one.
func (f Figure) text() string {
	switch {
	case f.Target == "":
		return f.Value
	case f.Missed:
		return fmt.Sprintf("%s (target %s: MISSED)", f.Value, f.Target)
	}
	return fmt.Sprintf("%s (target %s)", f.Value, f.Target)
}

// silence and resume return the two times that every run measures.
func (r *Result) silence() Figure {
	return timed("longest silence", r.Report.Silence.For, r.Scenario.Silence)
}

func (r *Result) resume() Figure {
	return timed("longest resume", r.Report.ToResume["all"].Max, r.Scenario.Resume)
}

// targets returns all figures of a run that have a target.
func (r *Result) targets() []Figure {
	var all []Figure
	if r.Report.Subscribers > 0 { // without any, nothing was measured
		all = append(all, r.silence(), r.resume())
	}
	all = append(all, r.Figures...)
	return slices.DeleteFunc(all, func(f Figure) bool { return f.Target == "" })
}

// missed returns the figures that missed their targets.
func (r *Result) missed() []Figure {
	return slices.DeleteFunc(r.targets(), func(f Figure) bool { return !f.Missed })
}
