package auth

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestPermissionForEachElement(t *testing.T) {
	for _, c := range []struct {
		placeholder, claim string
		want               string // the segments
		why                string // a part of the reason for what is ignored
	}{
		{"g[*]", `["a","b",7,"a"]`, "7 a b", ""},
		{"g[*]", `"a b,c"`, "a b,c", ""},
		{"g[*]", `7`, "7", ""},
		{"g[*]", `["*"]`, "%2A", ""},
		{"g.roles[*]", `{"roles":["a"]}`, "a", ""},
		{"g[*]", `["a/b","c"]`, "c", "has an element that has a slash"},
		{"g[*]", `["",null,["a"],{"b":1},true,"c"]`, "c", "has an element that is empty"},
		{"g[*]", `[]`, "", "has no elements"},
		{"g[*]", `null`, "", "is missing"},
		{"g", `["a"]`, "", "is an array: write ${g[*]}"},

		// Keycloak's groups.
		{"g[/*]", `["/a","/a/b","/","/c"]`, "a c", "has a slash"},
		{"g[/*]", `["a"]`, "", "write [*]"},
		{"g[*]", `["/a"]`, "", "write [/*]"},

		// Keycloak's organisations, and objects that only look like them.
		{"g[*]", `{"a":{"id":"1"},"b":{}}`, "a b", ""},
		{"g[*].id", `{"a":{"id":"1"},"b":{}}`, "1", `has an element whose "id" is missing`},
		{"g[*].o.id", `[{"o":{"id":1}},"b"]`, "1", "is missing"},
		{"g[*]", `{"admin":false}`, "", "name one of its fields"},
		{"g[*]", `{"id":"1","attributes":{}}`, "", "name one of its fields"},

		{"g[*].value", `[{"value":"a","verified":false},{"value":"b","verified":true}]`, "b", "is not verified"},
		{"g[*]", `["ben@example.com","b"]`, "b", "is not verified"},
	} {
		var claims map[string]any
		decoder := json.NewDecoder(strings.NewReader(`{"sub":"u","email":"ben@example.com","email_verified":false,"g":` + c.claim + `}`))
		decoder.UseNumber()
		if err := decoder.Decode(&claims); err != nil {
			t.Fatal(err)
		}
		texts := []string{"/t/${sub}/${" + c.placeholder + "}/${sub}/*"}
		if _, err := CheckTemplate(texts[0]); err != nil {
			t.Errorf("%s: %v", c.placeholder, err)
		}
		r, err := NewRights(texts, texts, claims)
		if err != nil {
			t.Fatal(err)
		}
		sub, pub := r.Texts()
		got := strings.NewReplacer("/t/u/", "", "/u/*,", "", "/u/*", "").Replace(sub)
		why, _ := r.Dropped("t")
		if got != c.want || pub != sub || !strings.Contains(why, c.why) || (why == "") != (c.why == "") {
			t.Errorf("${%s} of %s allows %q, want %q. Ignored: %q, want %q", c.placeholder, c.claim, sub, c.want, why, c.why)
		}
	}
}

func TestElementsAreBounded(t *testing.T) {
	rightsOf := func(elements, digits int) (Rights, error) {
		var groups []any
		for i := range elements {
			groups = append(groups, fmt.Sprintf("%0*d", digits, i))
		}
		return NewRights([]string{"/t/${g[*]}/*"}, nil, map[string]any{"g": groups})
	}
	r, err := rightsOf(maxElements, 36)
	if sub, _ := r.InTopic("t"); err != nil || len(sub) != maxElements {
		t.Errorf("%d permissions, %v", len(sub), err)
	}
	r, err = rightsOf(maxElements+1, 1)
	if why, _ := r.Dropped("t"); err != nil || !r.Empty() || !strings.Contains(why, "more than 1000 elements") {
		t.Errorf("too many elements: %q, %v", why, err)
	}
	if _, err := rightsOf(maxElements, 100); !errors.Is(err, ErrTooManyRights) {
		t.Errorf("too many bytes: %v", err)
	}
}

func TestWrongFormsOfEach(t *testing.T) {
	claims := map[string]any{"a": []any{"x"}, "b": []any{"y"}}
	for _, text := range []string{"/t/${a[*]}/${b[*]}", "/t/${a[*]}/${b[/*]}", "/t/${a[*].b[*]}", "/t/${[*]}", "/t/${a[*]b}", "/t/${a[*].}"} {
		if _, err := CheckTemplate(text); err == nil || !strings.Contains(err.Error(), "${groups[*]}") {
			t.Errorf("%s: %v", text, err)
		}
		if r, _ := NewRights([]string{text}, nil, claims); !r.Empty() {
			t.Errorf("%s gives a permission", text)
		}
	}
	// The check of the settings knows claims that users can change by these names.
	if names, err := CheckTemplate("/t/${o[*].email}"); err != nil || !slices.Equal(names, []string{"o.email"}) {
		t.Errorf("%q, %v", names, err)
	}
}
