package mapping

import (
	"strings"
	"testing"

	"github.com/tidewire/tidewire/bridge/port"
)

func TestRulesSeeOnlySegmentsThatIdentifyTheirValue(t *testing.T) {
	long := strings.Repeat("x", 64)
	const needsNull, isLossy = "only a JSON null matches null in a rule: f is ", "compare ${f} without a direction"
	for _, c := range []struct {
		part, operand, value string
		hidden               bool
		warning              string
	}{
		{"f[asc]", "null", `{"f":null}`, false, ""},
		{"f[desc:nocase]", "%6eull", `{"f":null}`, false, ""},
		{"f[asc]", "null", `{"f":"2026-03-01T09:30:00.0000000001"}`, true, ""},
		{"f[asc]", "null", `{"f":[2026,3,1]}`, true, needsNull + "an array in 1 row. Let the producer write a number or a text"},
		{"f[asc]", "null", `{"f":{"seconds":1}}`, true, needsNull + "an object"},
		{"f[asc]", "null", `{"F":null}`, true, needsNull + "missing in 1 row. Check the field's name. If the producer omits null fields"},
		{"f[asc]", "null", `{"f":"__debezium_unavailable_value"}`, true, "REPLICA IDENTITY FULL"},
		{"f.g[asc]", "null", `{"f":null}`, true, "f.g is missing"},
		{"header.f[asc]", "null", `{}`, true, "A header is never null"},
		{"f", "null", `{"f":"null"}`, true, "Write ${f[asc]}"},
		{"f", "${sub}", `{"f":"null"}`, false, ""},
		{"f[asc]", "${https://example.com/id}", `{"f":true}`, true, "Write ${f} in"},
		{"f[asc]", "b", `{"f":true}`, false, ""},
		{"f[asc]", "{x}", `{"f":null}`, true, ""},
		{"f[asc]", "{x}", `{"f":7.0}`, false, ""},
		{"f[asc]", "{x}", `{"f":"7"}`, false, ""},
		{"f[asc]", "{x}", `{"f":"007"}`, true, isLossy},
		{"f[asc]", "{x}", `{"f":"NaN"}`, true, isLossy},
		{"f[asc]", "{x}", `{"f":"` + long + `"}`, false, ""},
		{"f[asc]", "{x}", `{"f":"` + long + `y"}`, true, isLossy},
		{"f[asc:text]", "{x}", `{"f":"007"}`, false, ""},
		{"f[asc:nocase]", "{x}", `{"f":"Admin"}`, true, isLossy},
	} {
		m := mustParse(t, "q+state+optional=t:v1/${key[asc]}/${"+c.part+"}/${key}")
		m.AddCondition("/q/v1/{k}/" + c.operand + "/*")
		r := port.Record{Key: []byte("0"), Value: []byte(c.value)}
		keys, kinds, _ := m.KeysOf(nil, r)
		want := string(keys[0])
		if c.hidden {
			want = "v1/e//0"
		}
		if got := m.KeyForRules(keys[0], kinds); string(got) != want {
			t.Errorf("%+v: rules see %s, want %s", c, got, want)
		}
		m.Explain(r)
		if got := strings.Join(m.SortWarnings(), "\n"); !strings.Contains(got, c.warning) || (got == "") != (c.warning == "") {
			t.Errorf("%+v: the warnings are %q", c, got)
		}
	}
}

// A second rule that wanted null made a claim or a name with the value "null" match every row that has a null.
func TestSecondConditionUncoversNoSegment(t *testing.T) {
	for operand, warning := range map[string]string{"${sub}": "compares a claim", "{x}": "a mapping of its own"} {
		m := mustParse(t, "q+state=t:${f[asc]}/${key}")
		m.AddCondition("/q/null/*")
		m.AddCondition("/q/" + operand + "/*")
		keys, kinds, _ := m.KeysOf(nil, port.Record{Key: []byte("0"), Value: []byte(`{"f":null}`)})
		if got := m.KeyForRules(keys[0], kinds); string(got) != "/0" {
			t.Errorf("%s: rules see %s", operand, got)
		}
		if got := strings.Join(m.SortWarnings(), "\n"); !strings.Contains(got, warning) {
			t.Errorf("%s: the warnings are %q", operand, got)
		}
	}
}

func TestKeyWithoutKindsMatchesNoSortSegment(t *testing.T) {
	m := mustParse(t, "q+state=t:${user}/${gone[asc]}/${key}")
	if got := m.KeyForRules([]byte("anna/null/a/b"), 0); string(got) != "anna//a/b" {
		t.Errorf("rules see %s", got)
	}
	m.AddCondition("/q/${sub}/*")
	if m.RulesNeedKinds() {
		t.Error("a rule that ignores the sort field needs kinds")
	}
	m.AddCondition("/q/${sub}/null/*")
	if !m.RulesNeedKinds() {
		t.Error("a rule that compares the sort field needs no kinds")
	}
}

func TestWarnsOfMixedKindsAndValuesWithoutOrder(t *testing.T) {
	for _, c := range []struct{ direction, values, want string }{
		{"[desc]", `"1e5" "1f" "2" 4`, "it is a number in 3 rows, a text in 1 row. Write ${f[desc:text]}"},
		{"[asc]", `1772357400 "2026-03-01"`, "a number in 1 row, a time in 1 row"},
		{"[asc]", `"Anna" "NaN"`, "NaN or infinite in 1 row, a text in 1 row"},
		{"[asc]", `null [1] [2] {}`, "sorts q by f, but some values have no order and come last: it is an array in 2 rows, an object in 1 row"},
		{"[asc:text]", `"a" "__debezium_unavailable_value"`, "Debezium's placeholder in 1 row"},
		{"[asc:text]", `"1e5" "1f" 2 true null`, ""},
		{"[asc]", `1 "2.50" "NaN" "Infinity" null`, ""},
		{"[asc]", `"2026-03-01" "infinity"`, ""},
	} {
		m := mustParse(t, "q+state=t:${f"+c.direction+"}/${key}")
		m.Explain(port.Record{Key: []byte("k"), Value: []byte(`{}`)}) // A missing field is normal in a sorted list.
		for value := range strings.FieldsSeq(c.values) {
			m.Explain(port.Record{Key: []byte("k"), Value: []byte(`{"f":` + value + `}`)})
		}
		if got := strings.Join(m.SortWarnings(), "\n"); !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%+v: the warnings are %q", c, got)
		}
	}
}
