package scenariotest

import (
	"encoding/json"
	"testing"
)

// A matcher that accepts too much would let every scenario pass, so its refusals are checked here.
func TestMatcher(t *testing.T) {
	decode := func(text string) (value any) {
		if err := json.Unmarshal([]byte(text), &value); err != nil {
			t.Fatal(err)
		}
		return value
	}
	for _, c := range []struct {
		pattern, value           string
		match, op, missingIsNull bool
	}{
		{`{"a":1}`, `{"a":1}`, true, true, true},
		{`{"a":1}`, `{"a":2}`, false, false, false},
		{`{"a":1}`, `{}`, false, false, false},
		{`{"a":1}`, `"text"`, false, false, false},
		{`{"a":1}`, `{"a":1,"b":2}`, true, false, true},
		{`{}`, `{"history":0,"ack":"kafka"}`, true, true, true},
		{`{}`, `{"history":1}`, true, false, true},
		{`{"a":null}`, `{}`, false, false, true},
		{`{"a":"$_"}`, `{}`, true, true, true},
		{`{"a":"$x"}`, `{}`, false, false, false},
		{`["$x","$x"]`, `[1,1]`, true, true, true},
		{`["$x","$x"]`, `[1,2]`, false, false, false},
		{`[1,2]`, `[2,1]`, false, false, false},
		{`[1]`, `[1,2]`, false, false, false},
		{`[[0,1,5],[1,1,7]]`, `[[1,1,7],[0,1,5]]`, true, true, true},
		{`[[0,1,5],[1,1,7]]`, `[[1,1,5],[0,1,7]]`, false, false, false},
	} {
		pattern, value := decode(c.pattern), decode(c.value)
		check := func(how string, err error, want bool) {
			if (err == nil) != want {
				t.Errorf("%s of %s with %s: %v, want a match: %t", how, c.pattern, c.value, err, want)
			}
		}
		check("Match", Matcher{Vars: map[string]any{}}.Match(pattern, value), c.match)
		check("MatchOp", Matcher{Vars: map[string]any{}}.MatchOp(pattern, value), c.op)
		check("MissingIsNull", Matcher{Vars: map[string]any{}, MissingIsNull: true}.Match(pattern, value), c.missingIsNull)
	}
}
