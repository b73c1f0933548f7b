// Package scenariotest compares what a client does with the JSON patterns of the protocol scenarios in
// testdata/protocol, which clients/README.md describes. Patterns and values are as encoding/json decodes them.
// It also has the [Node] that those scenarios control.
package scenariotest

import (
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"
)

// A Matcher matches values against patterns. In a pattern, "$_" matches anything, even a missing field. Any other
// "$name" is bound to the first value that it meets, and must match the same value from then on.
type Matcher struct {
	// Vars has the variables that are bound. It must not be nil.
	Vars map[string]any
	// MissingIsNull lets a null in a pattern match a missing field, for test drivers that leave out nulls.
	MissingIsNull bool
}

// Match returns why a value does not match a pattern, or nil. An object may have more fields than its pattern.
func (m Matcher) Match(pattern, value any) error {
	switch p := pattern.(type) {
	case string:
		if p == "$_" {
			return nil
		}
		if offset, isTime := strings.CutPrefix(p, "$about+"); isTime {
			return matchTime(offset, value)
		}
		if strings.HasPrefix(p, "$") {
			if value == nil {
				return fmt.Errorf("%s is missing", p)
			}
			if m.Vars[p] == nil {
				m.Vars[p] = value
			}
			pattern = m.Vars[p]
		}
	case []any:
		if v, ok := value.([]any); ok && len(v) == len(p) {
			return m.matchElements(sortVector(p), sortVector(v))
		}
	case map[string]any:
		if v, ok := value.(map[string]any); ok {
			return m.matchFields(p, v)
		}
	}
	if !reflect.DeepEqual(pattern, value) {
		return fmt.Errorf("%.300s is not %.300s", text(value), text(pattern))
	}
	return nil
}

// matchTime matches a time in unix milliseconds that is within a minute of so many milliseconds from now.
func matchTime(offset string, value any) error {
	ms, err := strconv.ParseInt(offset, 10, 64)
	got, _ := value.(float64)
	if err == nil && time.Until(time.UnixMilli(int64(got)-ms)).Abs() > time.Minute {
		return fmt.Errorf("%.300s is not about %d ms from now", text(value), ms)
	}
	return err
}

func (m Matcher) matchElements(pattern, value []any) error {
	for i := range pattern {
		if err := m.Match(pattern[i], value[i]); err != nil {
			return fmt.Errorf("element %d: %w", i, err)
		}
	}
	return nil
}

func (m Matcher) matchFields(pattern, value map[string]any) error {
	for field, want := range pattern {
		got, present := value[field]
		if !present && want == nil && !m.MissingIsNull {
			return fmt.Errorf("%s is missing in %.300s", field, text(value))
		}
		if err := m.Match(want, got); err != nil {
			return fmt.Errorf("%s: %w", field, err)
		}
	}
	return nil
}

// opDefaults has the fields that a client may either send with this default or leave out.
var opDefaults = map[string]any{"history": 0.0, "conflate_ms": 0.0, "ack": "kafka", "headers": map[string]any{}}

// MatchOp is Match for an op that a client has sent. A field that the pattern does not name must be missing, or
// have its default value.
func (m Matcher) MatchOp(pattern, op any) error {
	if err := m.Match(pattern, op); err != nil {
		return err
	}
	named, isObject := pattern.(map[string]any)
	if !isObject {
		return nil
	}
	for field, value := range op.(map[string]any) {
		if _, ok := named[field]; !ok && !reflect.DeepEqual(value, opDefaults[field]) {
			return fmt.Errorf("%s is %.300s and should not be there", field, text(value))
		}
	}
	return nil
}

// sortVector sorts a list of lists, because the positions of a vector may be in any order. It returns other lists
// as they are.
func sortVector(list []any) []any {
	for _, element := range list {
		if _, isList := element.([]any); !isList {
			return list
		}
	}
	return slices.SortedFunc(slices.Values(list), func(a, b any) int { return strings.Compare(text(a), text(b)) })
}

func text(value any) string {
	b, err := json.Marshal(value)
	if err != nil {
		return fmt.Sprint(value)
	}
	return string(b)
}
