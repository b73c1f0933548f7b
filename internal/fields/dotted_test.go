package fields

import "testing"

// A projection shows a name with dots only if it is in quotes, so an existing setting exposes no further field.
func TestDottedNamesInProjections(t *testing.T) {
	const value = `{"a.b":1,"a":{"b":2,"c.d":[{"e":3,"f":4}]}}`
	for names, want := range map[string]string{`"a.b"`: `{"a.b":1}`, `a.b`: `{"a":{"b":2}}`, `a."c.d"[*].e`: `{"a":{"c.d":[{"e":3}]}}`} {
		first, err := ParseList(names)
		if err != nil {
			t.Fatal(err)
		}
		list, err := ParseList(first.String()) // A mapping inherits a projection in this way.
		if err != nil {
			t.Fatal(err)
		}
		got, _ := list.Cut(nil, []byte(value))
		ofFilter, _ := Parse(WithoutQuotes(names))
		if string(got) != want || !list.Shows(ofFilter) {
			t.Errorf("%s: got %s, want %s", names, got, want)
		}
	}
}
