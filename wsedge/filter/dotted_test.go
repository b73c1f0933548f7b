package filter

import (
	"testing"
	"unicode/utf8"

	"github.com/tidewire/tidewire/internal/jsontext"
)

func payloadWith(data string) []byte {
	return []byte(`{"op":"msg","subject":"/t/{\"a.b\":7}","pos":[0,1,2],"ts":5,"data":` + data + `}`)
}

var dottedCases = []struct{ filter, data string }{
	{`log.level=error`, `{"log.level":"error"}`},
	{`"log.level"=error`, `{"log\u002elevel":"error"}`},
	{`"log.level"=error`, `{"log":{"level":"error"}}`},
	{`a."b.c">1`, `{"a":{"b.c":2}}`},
	{`"a.b".c=1`, `{"a.b":{"c":1}}`},
	{`a.b.c=1,a.b.d=2,a.b.e=3`, `{"a.b.e":3,"a.b":{"c":1},"a":{"b":{"d":2}}}`},
	{`a=1,a.b=2`, `{"a":1,"a.b":2}`},
	{`a.b=1`, `{"a.b":2,"a":{"b":1}}`},
	{`a.b=1`, `{"a":{"b":1},"a.b":2}`},
	{`a.b=2`, `{"a.b":1,"a.b":2}`},
	{`!a.b.c`, `{"a":{"b.c":1},"a":5}`},
	{`!a.b,!a`, `{"a.b.c":1,"a.":1,".b":1}`},
	{`a[*].b.c=1,a[*].b.c=2`, `{"a":[{"b.c":1},{"b.c":2}]}`},
	{`"a.b"[*]=2`, `{"a.b":[1,2]}`},
	{`a.b.c=1`, `{"a":"{\"b.c\":1}"}`},
	{`key.a.b=7`, `{}`},
}

// Each filter matches its record, alone and when the fields of all filters are read into one Record.
func TestDottedNames(t *testing.T) {
	var all []*Filter
	for _, c := range dottedCases {
		f, err := Parse(c.filter)
		if err != nil {
			t.Fatal(c.filter, err)
		}
		all = append(all, f)
	}
	var r Record
	for i, c := range dottedCases {
		r.read(FieldsOf(all), payloadWith(c.data))
		if !all[i].Fits(&r) || !all[i].Test(payloadWith(c.data)) {
			t.Errorf("%s does not match %s", c.filter, c.data)
		}
	}
}

func FuzzWarnings(f *testing.F) {
	for _, c := range dottedCases {
		f.Add(c.filter+",B,$.c=x or y,d=1", c.data)
	}
	f.Fuzz(func(t *testing.T, text, data string) {
		one, err := Parse(text)
		if err != nil || !utf8.ValidString(data) || !jsontext.Valid([]byte(data)) {
			return
		}
		new(Record).read(one.Fields(), payloadWith(data)) // Read would hide a panic.
		warnings := one.Warnings([][]byte{payloadWith(data)})
		if len(warnings) > maxWarnings {
			t.Error(warnings)
		}
	})
}
