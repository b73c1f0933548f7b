package phonetest

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/internal/testutil/scenariotest"
)

// A state has a pattern for each record of a list.
type state []object

// An expectedList follows what a scenario says of a list. Scenarios name changes, but these clients
// give snapshots and may skip some. So the changes make a row of states: the newest snapshot must
// reach the last one, and no snapshot may show anything else, such as half a state.
type expectedList struct {
	states  []state
	now     state
	pages   int // how many calls of more have ended
	began   time.Time
	checked int // So many snapshots had come at the last line `stale`.
}

func (l *expectedList) expect(s *scenario, name, what string, want object) error {
	newest := func(want object) {
		s.app.untilRight(fmt.Sprintf("to show %s as %s", name, text(want)), func() error {
			e := s.app.newest(name)
			values := []any{}
			for _, r := range e.records() {
				values = append(values, r["data"])
			}
			return s.vars.match(want, object{"values": values, "live": e.Fields["live"], "more": e.Fields["more"], "error": e.Fields["error"]})
		})
	}
	switch what {
	case "closed":
		s.app.await(name, "closed")
		return nil
	case "paged":
		l.pages++
		s.app.until("to have another page of "+name, func() bool { return len(s.app.said(name, "paged")) >= l.pages })
		return s.vars.match(want, s.app.said(name, "paged")[l.pages-1].Fields)
	case "has":
		newest(want)
		return nil
	case "fresh":
		newest(object{"live": true})
		least, _ := want["after"].(float64)
		if time.Since(s.step).Milliseconds() < int64(least) {
			return fmt.Errorf("it was live after only %v", time.Since(s.step))
		}
		return nil
	case "stale":
		return l.expectStale(s.app, name, want)
	case "faultless":
		for _, e := range s.app.said(name, "snapshot") {
			if e.Fields["error"] != nil {
				return fmt.Errorf("the app was shown %v", e)
			}
		}
		return nil
	case "denied":
		newest(object{"error": want["code"], "live": false})
		return nil
	case "shows":
		if want["live"] == nil {
			want["live"] = true
		}
		newest(want)
		return nil
	case "msg":
		l.now = slices.DeleteFunc(slices.Clone(l.now), func(r object) bool { return want["subject"] != nil && r["subject"] == want["subject"] })
		if want["null"] != true {
			l.now = append(l.now, want)
		}
	case "live", "recovered", "gap":
	default:
		return fmt.Errorf("a list does not say %s", what)
	}
	if !comesWithLive(s.lines, name) {
		l.states = append(l.states, l.now)
	}
	if s.nextIs(name+" msg") || s.nextIs(name+" live") {
		return nil
	}
	s.app.until(fmt.Sprintf("to show %s as %s", name, text(l.now)), func() bool {
		e := s.app.newest(name)
		return e.Fields["live"] == true && l.now.fits(s.vars, e)
	})
	for _, e := range s.app.said(name, "snapshot") {
		if !slices.ContainsFunc(l.states, func(st state) bool { return st.fits(s.vars, e) }) {
			return fmt.Errorf("the app was shown %v", e)
		}
	}
	return nil
}

func (l *expectedList) expectStale(a *app, name string, want object) error {
	a.untilRight("to show "+name+" as stale", func() error {
		e := a.newest(name)
		if e.Fields["live"] != false {
			return errNotYet
		}
		return scenariotest.CheckAsOf(e.asOf(), l.began, int64(want["ms"].(float64)))
	})
	for _, e := range a.said(name, "snapshot")[l.checked:] {
		if want["still"] == true && e.Fields["live"] == true {
			return fmt.Errorf("the app was shown %v", e)
		}
		l.checked++
	}
	return nil
}

// asOf returns that of a snapshot.
func (e event) asOf() time.Time {
	ms, _ := e.Fields["as_of"].(float64)
	return time.UnixMilli(int64(ms))
}

// comesWithLive reports whether the lines go on with changes of a list up to its `live`.
func comesWithLive(lines []string, name string) bool {
	for _, line := range lines {
		if line == name+" live" {
			return true
		}
		if !strings.HasPrefix(line, name+" msg") {
			break
		}
	}
	return false
}

func (st state) fits(vars variables, snapshot event) bool {
	records := snapshot.records()
	return len(records) == len(st) && !slices.ContainsFunc(st, func(want object) bool {
		return !slices.ContainsFunc(records, func(r object) bool { return vars.match(want, r) == nil })
	})
}

// newest returns the last snapshot of a list, or an event without fields.
func (a *app) newest(name string) event {
	all := a.said(name, "snapshot")
	if len(all) == 0 {
		return event{}
	}
	return all[len(all)-1]
}
