package mapping

import (
	"bytes"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/bridge/port"
)

func mustParse(t *testing.T, text string) *Mapping {
	t.Helper()
	m, err := ParseMapping(text)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// appendKeys is buildKeys for tests that do not look at the kinds.
func (m *Mapping) appendKeys(keys [][]byte, r port.Record) [][]byte {
	return m.buildKeys(keys, r, new(Kinds))
}

func TestSortedKeys(t *testing.T) {
	r := port.Record{
		Key:     []byte("12"),
		Value:   []byte(`{"n":12,"none":null,"path":"a/b","in":{"n":12},"column":"{\"n\":12}","m":[{"id":"a"},{"id":"b"}]}`),
		Headers: []port.Header{{Key: "h", Value: []byte("12")}},
	}
	const up, down = "f1a112-", "f8y887z"
	for template, want := range map[string]string{
		"${n[asc]}":                        up + "/12",
		"${value.n[desc]}":                 down + "/12",
		"${n}/${n[desc]}/${n[asc]}":        "12/" + down + "/" + up + "/12",
		"${in.n[asc]}":                     up + "/12",
		"${column.n[asc]}":                 up + "/12",
		"${header.h[desc]}":                down + "/12",
		"${key[desc]}":                     down + "/12",
		"${path[asc]}":                     "kgbcpgc-/12",
		"${n[asc:text]}/${n[desc:nocase]}": "kdbdc-/avxvwz/12",
		"${m[*].id}/${n[desc]}":            "a/" + down + "/12 b/" + down + "/12",
		"${n[asc]}/${m[*].id}":             up + "/a/12 " + up + "/b/12",
		"${none[asc]}/${none[desc]}":       "null/null/12",
		"${lack[asc]}/${n.lack[asc]}":      "null/null/12",
		"${in[asc]}/${m[desc]}":            "null/null/12",
		"${header.lack[desc]}":             "null/12",
	} {
		m := mustParse(t, "out+state=in:"+template+"/${key}")
		keys, why := m.Explain(r)
		if got := bytes.Join(keys, []byte(" ")); string(got) != want {
			t.Errorf("%s: %s (%s), want %s", template, got, why, want)
		}
		if own, ok := m.SourceKey(keys[0]); !ok || string(own) != "12" {
			t.Errorf("%s: the record's own key is %q", template, own)
		}
		deletion := r
		deletion.Value = nil
		if keys := m.appendKeys(nil, deletion); len(keys) > 0 {
			t.Errorf("%s: a deletion has the keys %q", template, keys)
		}
	}
}

func TestFaultNeverNamesASortField(t *testing.T) {
	m := mustParse(t, "out+state=in:${due[asc]}/${header.h[asc]}/${key[asc]}/${team}/${key}")
	for value, want := range map[string]string{`{"id":1}`: "they lack value.team", `7`: "their values are not JSON objects"} {
		if keys, why := m.Explain(port.Record{Key: []byte("a/b"), Value: []byte(value)}); len(keys) > 0 || !strings.HasPrefix(why, want) {
			t.Errorf("%s: keys %q, reason %q, want %q", value, keys, why, want)
		}
	}
}

func TestWrongDirectionsShowTheRightForm(t *testing.T) {
	for text, want := range map[string]string{
		"q+state=t:${due[DESC]}/${key}":           "write ${due[desc]}",
		"q+state=t:${due[ascending]}/${key}":      "write ${due[asc]}",
		"q+state=t:${due [desc]}/${key}":          "write ${due[desc]}",
		"q+state=t:${due[asc nulls last]}/${key}": "write ${due[asc]}",
		"q+state=t:${due[asc][desc]}/${key}":      "write ${due[asc]}",
		"q+state=t:${[desc]due}/${key}":           "write ${due[desc]}",
		"q+state=t:${a[desc].b}/${key}":           "write ${a.b[desc]}",
		"q+state=t:${header.h[Desc]}/${key}":      "write ${header.h[desc]}",
		"q+state=t:${due[asc text]}/${key}":       "write ${due[asc:text]}",
		"q+state=t:${due[desc:NoCase]}/${key}":    "write ${due[desc:nocase]}",
		"q+state=t:${due[asc:de]}/${key}":         "[asc:nocase] also ignores case",
		"q+state=t:${[asc]}/${key}":               "${due[asc]}",
		"q+state=t:${due[up]}/${key}":             "${due[asc]}",
		"q+state=t:${m[*].at[asc]}/${key}":        "${members[*].id}/${updated[asc]}/${key}",
		"q+state=t:${team}/${key[desc]}":          "ends in /${key}",
		"q=t:${due[asc]}/${key}":                  "write q+state=",
	} {
		if _, err := ParseMapping(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %s", text, err, want)
		}
	}
}

// An index that was saved for another order must be built again.
func TestDirectionIsInTheFingerprint(t *testing.T) {
	of := func(part string) string { return mustParse(t, "q+state=t:"+part+"/${key}").Fingerprint() }
	plain := of("${value.due}")
	for part, direction := range map[string]string{"${due[asc]}": "[asc]", "${value.due[asc]}": "[asc]", "${due[desc]}": "[desc]", "${due[asc:text]}": "[asc:text]"} {
		if got, want := of(part), strings.Replace(plain, "(nil)}", "(nil)}"+direction, 1); got != want || got == plain {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
}

func TestWarnsOfASortFieldThatNoRecordHasHad(t *testing.T) {
	for _, c := range []struct{ mapping, before, want, cure string }{
		{"q+state=t:${deu[asc]}", `{"due":1}`, `sorts q by deu, but no record of t has had a value there: they lack it; the fields of value are: "due"`, `{"deu":1}`},
		{"q+state=t:${due[asc]}", `{"due":{"at":1}}`, `name one of its fields: "at"`, `{"due":{"$date":0}}`},
		{"q+state=t:${due[asc]}", `{"due":[1]}`, "it is an array", `{"due":null}`},
		{"q+state=t:${header.h[asc]}", `{}`, "they lack the header h", `{}`},
		{"q+state+optional=t:${due[asc]}", `{}`, "", `{}`},
	} {
		m := mustParse(t, c.mapping+"/${key}")
		if m.appendKeys(nil, port.Record{Key: []byte("k")}); m.SortWarnings() != nil {
			t.Errorf("%s warns before its first row", c.mapping)
		}
		lacking := port.Record{Key: []byte("k"), Value: []byte(c.before)}
		m.appendKeys(nil, lacking)
		if got := strings.Join(m.SortWarnings(), ""); !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%s warns %q, want %q", c.mapping, got, c.want)
		}
		m.appendKeys(nil, port.Record{Key: []byte("k"), Value: []byte(c.cure), Headers: []port.Header{{Key: "h", Value: []byte("1")}}})
		if m.appendKeys(nil, lacking); m.SortWarnings() != nil {
			t.Errorf("%s still warns after %s", c.mapping, c.cure)
		}
	}
}

func TestExplainOrder(t *testing.T) {
	m := mustParse(t, "q+state=t:${team}/${a[desc]}/${b[asc]}/${c[desc]}/${d[desc]}/${e[asc]}/${key}")
	got := m.ExplainOrder(port.Record{Key: []byte("k"), Value: []byte(`{"a":"1.50","b":"2026-03-05","c":"05.03.2026","d":true}`)})
	if want := "a[desc] is a number, b[asc] is a time, c[desc] is a text, d[desc] is a boolean, e[asc] is missing and comes last"; got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

func TestSortedKeysForReaders(t *testing.T) {
	for template, want := range map[string]port.SortedKeys{
		"${team}":                     {},
		"v1/${team}/${due[asc]}":      {KeyAt: 3},
		"v1/${teams[*]}/${due[asc]}":  {KeyAt: 3, OnceFrom: 2},
		"${due[asc]}/t-${teams[*]}/x": {KeyAt: 3, OnceFrom: 2},
	} {
		if got := mustParse(t, "q+state=t:"+template+"/${key}").SortedKeys(); got != want {
			t.Errorf("%s: %+v, want %+v", template, got, want)
		}
	}
}
