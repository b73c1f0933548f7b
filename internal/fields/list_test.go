package fields

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/tidewire/tidewire/internal/fields/fieldstest"
)

func mustList(t testing.TB, text string) *List {
	t.Helper()
	l, err := ParseList(text)
	if err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	return l
}

func TestAListOfTheWholeValueCutsNothing(t *testing.T) {
	l := mustList(t, "header.a | *")
	for _, value := range []string{"\xc8\x01", "text", "[1]", ` {"a": 1}`, ""} {
		if got, ok := l.Cut(nil, []byte(value)); !ok || string(got) != value || l.Warning() != "" {
			t.Errorf("%q becomes %q, %v, with the warning %q", value, got, ok, l.Warning())
		}
	}
	field := Name{In: Value, Path: []string{"a", "b"}}
	if !l.Shows(field) || !l.ShowsWhole(field) || !l.ShowsHeader("a") || l.ShowsHeader("b") {
		t.Error("the list must show every field, and only its own header")
	}
}

func TestTheWholeValueIsShownOnlyIfAllEntriesNameIt(t *testing.T) {
	for _, c := range []struct{ named, matched, want string }{
		{"*|header.a", "*|header.a|header.b", "*|header.a"},
		{"*|header.a", "id|header.a", "header.a|value.id"},
		{"id", "*", "value.id"},
		{"*", "header.a", ""},
	} {
		pattern := Pattern{Matches: func(string) bool { return true }, List: mustList(t, c.matched)}
		p := NewProjections(map[string]*List{"t": mustList(t, c.named)}, []Pattern{pattern}, nil)
		if got := p.Of("t").String(); got != c.want || p.CutsValues("t") == strings.HasPrefix(c.want, "*") {
			t.Errorf("%+v: got %q, and cuts values: %v", c, got, p.CutsValues("t"))
		}
		if p.CutsValues("other") == strings.HasPrefix(c.matched, "*") {
			t.Errorf("%s alone cuts values: %v", c.matched, p.CutsValues("other"))
		}
	}
}

func TestCut(t *testing.T) {
	l := mustList(t, "id | address.city|items[*].sku|value.key|who")
	for value, want := range map[string]string{
		`{"id":1.50,"margin":2,"address":{"street":"x","city":"Bonn"}}`: `{"id":1.50,"address":{"city":"Bonn"}}`,
		`{"items":[{"cost":1,"sku":"a"},"secret",{}],"key":3}`:          `{"items":[{"sku":"a"},null,{}],"key":3}`,
		`{"address":"secret","items":{"sku":1},"who":{"a":[1]}}`:        `{"address":null,"items":null,"who":{"a":[1]}}`,
		`{"address":[{"city":1}],"address.city":2,"ID":3}`:              `{"address":null}`,
		"\ufeff { \"\\u0069d\" : 1 , \"\\ud800\":2}\n":                  `{"\u0069d":1}`,
		`{"margin":1}`: `{}`, `[{"id":1}]`: "", `"id"`: "", `null`: "", ``: "", `{"id":1`: "", `{"id":1} {"margin":2}`: "", "\x00\x00\x00\x00\x01{}": "",
	} {
		got, ok := l.Cut([]byte("x"), []byte(value))
		if string(got) != "x"+want || ok != (want != "") || (l.Warning() != "") != (len(want) <= 2) {
			t.Errorf("%s: %s, %v, warning %q; want %s", value, got, ok, l.Warning(), want)
		}
	}
}

// Nodes ask once a second. In a busy topic a good value had followed by then, so rows left the lists
// without a word.
func TestWarnsOfOneBadValueAmongGoodOnes(t *testing.T) {
	l := mustList(t, "id")
	l.Cut(nil, []byte("not JSON"))
	l.Cut(nil, []byte(`{"id":1}`))
	if first, second := l.Warning(), l.Warning(); !strings.Contains(first, "goes to nobody") || second != "" {
		t.Errorf("warnings: %q, then %q", first, second)
	}
}

func TestListsSayWhatIsWrong(t *testing.T) {
	for text, want := range map[string]string{
		"": "id|state", "a||b": "id|state", "key.id": "always in the subject", "subject": "value.subject", "a.*": "name each field", "header.*": "name each field",
		"a[0]": "items[*].sku", "a..b": "dots", "headers.x": "header.NAME", "value": "value.value",
		strings.Repeat("a.", maxLevels) + "a": "16 levels", strings.Repeat("a|", maxListed) + "a": "1000 names",
	} {
		if _, err := ParseList(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.40s: %v, want an error with %s", text, err, want)
		}
	}
	if a, b := mustList(t, "b|a[*].c|header.x|b"), mustList(t, "header.x| value.a[*].c |b"); a.String() != b.String() {
		t.Errorf("%s and %s differ", a, b)
	}
}

// compare cuts a value, and compares the result with the model's.
func compare(t *testing.T, l *List, value []byte) {
	t.Helper()
	got, ok := l.Cut(nil, value)
	if slices.Contains(strings.Split(l.String(), "|"), "*") { // The model knows only lists that cut.
		if !ok || !bytes.Equal(got, value) {
			t.Fatalf("%s of %q: got %q, %v, want the whole value", l, value, got, ok)
		}
		return
	}
	want, isObject := fieldstest.Cut(l.String(), value)
	if ok != isObject || ok && fieldstest.Normal(got) != want || len(got) > 3*len(value) {
		t.Fatalf("%s of %s:\n got %s, %v\nwant %s, %v", l, value, got, ok, want, isObject)
	}
}

func TestCutAgainstModel(t *testing.T) {
	g := fieldstest.New(1)
	shown := 0
	for range 500 {
		text := g.List()
		l := mustList(t, text)
		for range 10 {
			value := g.Value(text)
			compare(t, l, value)
			cut, _ := l.Cut(nil, value)
			if bytes.Contains(cut, []byte(fieldstest.Hidden)) {
				t.Fatalf("%s of %s: %s", l, value, cut)
			}
			shown += bytes.Count(cut, []byte(fieldstest.Shown))
		}
	}
	if shown < 2000 {
		t.Errorf("only %d values were shown: this compares little", shown)
	}
}

func FuzzCut(f *testing.F) {
	g := fieldstest.New(2)
	for range 30 {
		list := g.List()
		f.Add(list, g.Value(list))
	}
	f.Add("*", []byte("0"))
	f.Add("id|*", []byte(`{"id":1,"margin":2}`))
	f.Fuzz(func(t *testing.T, text string, value []byte) {
		l, err := ParseList(text)
		if err != nil {
			return
		}
		if again := mustList(t, l.String()); again.String() != l.String() {
			t.Errorf("%s is read as %s", l, again)
		}
		// encoding/json makes U+FFFD of what is not a character.
		if l.Cut(nil, value); utf8.Valid(value) && utf8.ValidString(text) && !strings.Contains(text, "\ufffd") {
			compare(t, l, value)
		}
	})
}

func TestCutSchema(t *testing.T) {
	types := map[string]json.RawMessage{
		"Order": []byte(`{"type":"object","description":"has the margin","default":{"margin":1},"additionalProperties":false,"required":["id","margin"],"properties":{
			"id":{"type":"integer","description":"Its number."},"margin":{"$ref":"#/components/schemas/Margin"},"state":{"$ref":"#/components/schemas/State"},
			"address":{"anyOf":[{"$ref":"#/components/schemas/Address"},{"type":"string","examples":["margin"]}]},
			"items":{"type":"array","items":{"$ref":"#/components/schemas/Address"}},"notes":{"type":"object","additionalProperties":{"type":"string"}},
			"first":{"$ref":"#/components/schemas/Order"},"loop":{"$ref":"#/components/schemas/Loop"}}}`),
		"Address": []byte(`{"type":"object","properties":{"city":{"type":"string"},"margin":{}}}`),
		"Loop":    []byte(`{"anyOf":[{"$ref":"#/components/schemas/Loop"},{"$ref":"#/components/schemas/Loop"}]}`),
		"Margin":  []byte(`{"type":"number"}`), "State": []byte(`{"enum":["open"]}`),
	}
	root, cut := mustList(t, "id|state|address.city|items[*].city|notes.en|gone").CutSchema("Order", types)
	const city = `{"properties":{"city":{"type":"string"}},"type":"object"}`
	const want = `{"additionalProperties":false,"properties":{"address":{"anyOf":[` + city + `,{"type":["null","object"]}]},"id":{"description":"Its number.","type":"integer"},` +
		`"items":{"items":` + city + `,"type":"array"},"notes":{"properties":{"en":{"type":"string"}},"type":"object"},"state":{"$ref":"#/components/schemas/State"}},"required":["id"],"type":"object"}`
	if root != "Order" || len(cut) != 2 || cut["State"] == nil || string(cut[root]) != want {
		t.Errorf("%s: %s", root, cut)
	}
	if root, cut = mustList(t, "first").CutSchema("Order", types); root != "OrderFields" || len(cut) != len(types)+1 {
		t.Errorf("with a field of the root's type: %s: %s", root, cut)
	}
	if root, cut = mustList(t, "loop.x").CutSchema("Order", types); len(cut) != 1 || len(cut[root]) > 1<<20 {
		t.Errorf("a circle has %d types and %d bytes", len(cut), len(cut[root]))
	}
}

func FuzzParseTime(f *testing.F) {
	for _, text := range []string{"2026-03-01", "2024-02-29T23:59:59.123456789+05:30", "2026-02-29", "2026-00-10", "2026-03-01T24:00:00Z", "0001-01-01 00:00-01", "2026-03-01T09:30:15.", "2026-03-01T09:30:15+0100"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		got, ok := ParseTime([]byte(text))
		plain := strings.NewReplacer("t", "T", " ", "T", "z", "Z").Replace(text)
		want, err := time.Parse(time.DateOnly, plain)
		if err != nil {
			want, err = time.Parse(time.DateOnly+"Z", text)
		}
		if ok && (got.OfDay() || !isDigit(text[0]) || text[4] != '-') {
			return // package time reads none of these: see TestOrderOfTimes
		}
		for _, clock := range []string{"T15:04", "T15:04:05"} {
			for _, zone := range []string{"", "Z07:00", "Z0700", "Z07"} {
				if err != nil {
					want, err = time.Parse(time.DateOnly+clock+zone, plain)
				}
			}
		}
		if ok && (err != nil || got != Time{seconds: want.Unix(), nanos: int32(want.Nanosecond())}) {
			t.Errorf("%q: %v, want %v, %v", text, got, want, err)
		}
		if _, offset := want.Zone(); !ok && err == nil && max(offset, -offset) < 24*3600 && (text == want.Format(time.RFC3339Nano) || text == want.Format(time.DateOnly)) {
			t.Errorf("%q is not read", text)
		}
	})
}

func BenchmarkCut(b *testing.B) {
	l := mustList(b, "id|state|total|address.city")
	value := []byte(`{"id":17,"state":"open","total":105.5,"address":{"street":"Markt 1","city":"Aachen"}` + strings.Repeat(`,"other":"some text that is no use"`, 26) + "}")
	b.SetBytes(int64(len(value)))
	b.ReportAllocs()
	for dst := []byte(nil); b.Loop(); {
		dst, _ = l.Cut(dst[:0], value)
	}
}

// Release 0.11.0 accepted the author's header and hid it, so its frames and ETags must not count as this release's.
func TestShowingTheAuthorChangesTheHashes(t *testing.T) {
	for text, want := range map[string]string{"a|header.b": "", "a|header.tidewire-user": " author", "a.b|header.tidewire-user": " revision 1 author"} {
		if list, err := ParseList(text); err != nil || list.Revision() != want {
			t.Errorf("%s has the revision %q, want %q: %v", text, list.Revision(), want, err)
		}
	}
}
