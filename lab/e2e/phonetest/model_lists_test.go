package phonetest

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// A view is a list of the model's app, with every state that it has had in Kafka.
type view struct {
	subject string
	options object
	states  []string // a line for each row, in the list's order; the last state is the current one
}

// newViews returns lists that overlap, so that they borrow each other's stored rows.
func newViews(h *handset) []*view {
	all := h.subject("rows", "*")
	return []*view{
		{subject: all},
		{subject: all, options: object{"filter": "state=open"}},
		{subject: all, options: object{"limit": 4, "order": "-key"}},
		{subject: h.subject("rows", "1/*")},
		{subject: h.subject("rows", "0/0")},
	}
}

func (v *view) remember(all orders) {
	rows := all.under(v.subject)
	if v.options["filter"] != nil {
		rows = rows.where(isOpen)
	}
	subjects := slices.Sorted(maps.Keys(rows))
	if v.options["order"] != nil {
		slices.Reverse(subjects)
	}
	var state strings.Builder
	for _, subject := range subjects {
		fmt.Fprintln(&state, subject, rows[subject]["n"])
	}
	v.states = append(v.states, state.String())
}

func stateOf(snapshot event) string {
	var state strings.Builder
	for _, r := range snapshot.records() {
		fmt.Fprintln(&state, r["subject"], r["data"].(object)["n"])
	}
	return state.String()
}

// wasTrue returns an error unless a snapshot is a state that the list has had. A page may be newer
// than the rows before it, so with a limit each row is judged by itself.
func (v *view) wasTrue(snapshot event) error {
	shown := stateOf(snapshot)
	if v.options["limit"] == nil && !slices.Contains(v.states, shown) {
		return fmt.Errorf("the list %s %v never was\n%s", v.subject, v.options, shown)
	}
	for row := range strings.Lines(shown) {
		if !slices.ContainsFunc(v.states, func(state string) bool { return strings.Contains(state, row) }) {
			return fmt.Errorf("the list %s %v never had %s", v.subject, v.options, row)
		}
	}
	return nil
}

// isCurrent returns an error unless a snapshot is the current state, or at least a page of it.
func (v *view) isCurrent(snapshot event) error {
	shown, want := stateOf(snapshot), v.states[len(v.states)-1]
	limit, isPaged := v.options["limit"].(int)
	isPage := isPaged && snapshot.Fields["more"] == true && len(snapshot.records()) >= limit && strings.HasPrefix(want, shown)
	if shown != want && !isPage {
		return fmt.Errorf("the list %s %v shows\n%sinstead of\n%s", v.subject, v.options, shown, want)
	}
	return nil
}
