package auth

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/wsedge/subject"
)

func TestNestedClaims(t *testing.T) {
	type object = map[string]any
	claims := object{
		"app": object{"customer": "c7", "n": json.Number("7"), "a": object{"b": "deep"}, "slash": "c8/1", "empty": "", "list": []any{"c8"},
			"long": strings.Repeat("a", maxClaim+1), "bad": "\ufffd"},
		"https://shop.example/meta": object{"id": "m"}, "both.x": "whole", "both": object{"x": "inner"}, "text": "t",
	}
	for name, want := range map[string]string{
		"app.customer": "/t/c7/*", "app.n": "/t/7/*", "app.a.b": "/t/deep/*", "https://shop.example/meta.id": "/t/m/*", "both.x": "/t/whole/*",
		"app.none": "is missing", "text.x": "is missing", "app.": "is missing", ".": "is missing", "app.list.0": "is missing",
		"app": "is neither a string nor a number", "app.list": "is an array: write ${app.list[*]}",
		"app.slash": "has a slash", "app.empty": "is empty", "app.long": "has more than 256 bytes", "app.bad": "is not valid UTF-8",
	} {
		r, err := NewRights([]string{"/t/${" + name + "}/*"}, nil, claims)
		if err != nil {
			t.Fatal(err)
		}
		wantWhy := ""
		if want[0] != '/' {
			want, wantWhy = "", fmt.Sprintf("a permission was ignored because the claim %q %s", name, want)
		}
		got, _ := r.Texts()
		why, pub := r.Dropped("t")
		other, _ := r.Dropped("other")
		if got != want || why != wantWhy || pub != "" || other != "" {
			t.Errorf("%s: allows %q; dropped %q, to publish %q, in another topic %q", name, got, why, pub, other)
		}
	}
}

func TestReasonsAreBounded(t *testing.T) {
	texts := []string{"orders", "prices"}
	for i := range 100 {
		texts = append(texts, fmt.Sprintf("/t/${%d%s}", i, strings.Repeat("a", 500)))
	}
	r, _ := NewRights(nil, texts, nil)
	if _, why := r.Dropped("t"); len(why) > 200*maxDropped || strings.Count(why, "not a subject or pattern") != 1 {
		t.Errorf("%d bytes: %s", len(why), why)
	}
}

func TestCheckTemplate(t *testing.T) {
	if claims, err := CheckTemplate("/t/user-${sub}/${https://a.example/o.id}/*"); err != nil || !slices.Equal(claims, []string{"sub", "https://a.example/o.id"}) {
		t.Errorf("%q, %v", claims, err)
	}
	for text, want := range map[string]string{
		"/t//*": "single quotes", "/t/": "single quotes", "/t/$sub/*": "one $", "/t/$${sub}": "one $", "/${sub}/*": "after the topic", "/t/${sub": "${name}",
		"t/${sub}": "slash", "/t/*/${sub}": "pattern at the end", "/t/${a}${b}": "before ${b}", "/t/${a}-${b}/*": "before ${b}",
	} {
		if _, err := CheckTemplate(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", text, err, want)
		}
	}
}

// Whatever an accepted template is and its claims hold, two users who differ in a claim share no
// key, and the template gives a permission or a reason.
func FuzzTemplate(f *testing.F) {
	for _, v := range values {
		f.Add("/t/${o.a}/*", v, "x", "x", "x")
		f.Add("/t/${o.a}/u-${b}", "x", v, "x", "y")
		f.Add("/t/${o.a}/${b}/*", "x", "y", "x/y", v)
		f.Add("/t/${b[*]}/${o.a}/*", "x", v, "x", "/"+v)
		f.Add("/t/${b[/*]}/*", "x", v, "x", "/"+v)
	}
	f.Add("/t/${o.a}-${b}", "1-2", "3", "1", "2-3")
	f.Fuzz(func(t *testing.T, template, a1, b1, a2, b2 string) {
		names, err := CheckTemplate(template)
		if err != nil {
			return
		}
		var given []subject.Subject
		for _, v := range [][2]string{{a1, b1}, {a2, b2}} {
			for s, why := range expand(template, map[string]any{"o": map[string]any{"a": v[0]}, "b": v[1]}, Unverified{}) {
				if why == "" {
					given = append(given, s)
				} else if !strings.Contains(why, "the claim") {
					t.Fatalf("%q was accepted, but %s", template, why)
				}
			}
		}
		for _, s := range given {
			if s.IsPattern() != strings.HasSuffix(template, "/*") || len(names) > 0 && s.Kind == subject.WholeTopic {
				t.Fatalf("%q gives %s", template, s)
			}
		}
		differ := slices.Contains(names, "o.a") && a1 != a2 || slices.Contains(names, "b") && b1 != b2
		if differ && len(given) == 2 && (covers(given[0], given[1]) || covers(given[1], given[0])) {
			t.Fatalf("%q gives %s to one user and %s to another", template, given[0], given[1])
		}
	})
}
