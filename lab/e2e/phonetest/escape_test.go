package phonetest

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/tidewire/tidewire/wsedge/filter"
	"github.com/tidewire/tidewire/wsedge/subject"
)

// awkwardPieces mean something in a subject or a filter, or are changed by some decoders of UTF-8.
var awkwardPieces = []string{
	"a", "/", "*", "%", "%2A", " ", ",", "|", "&&", `"`, `\`, "=", "!", "“", "\x00", "\n", "\x7f", "\u0085", "\u00a0", "é", "\u0301",
	"\ufeff", "\ufffd", "😀", "\xff", "\x80", "\xc0\xaf", "\xe2\x82", "\xed\xa0\x80", "\xf4\x90\x80\x80",
}

// awkwardTexts returns each piece, and the same mixtures of them at each call.
func awkwardTexts() []string {
	texts := append([]string{"", "*/*/a*/*", "*/\u0301"}, awkwardPieces...)
	random := rand.New(rand.NewPCG(1, 2))
	for range 200 {
		var mixture strings.Builder
		for range 2 + random.IntN(4) {
			mixture.WriteString(awkwardPieces[random.IntN(len(awkwardPieces))])
		}
		texts = append(texts, mixture.String())
	}
	return texts
}

// escape returns the fields of the driver's answer.
func (a *app) escape(options object) object {
	a.do("escape", "escape", "", options)
	answers := a.said("escape", "escaped")
	return answers[len(answers)-1].Fields
}

// TestEscapedKeys compares the subjects that clients make with those that the node makes.
func TestEscapedKeys(t *testing.T) {
	t.Parallel()
	forEachLanguage(t, func(t *testing.T, l language) {
		a := startApp(t, l)
		check := func(options object, want any) {
			if got := a.escape(options); got["text"] != want {
				t.Errorf("%s gives %s, not %q", text(options), text(got), want)
			}
		}
		check(object{"topic": "k"}, "/k")
		check(object{"topic": "/k", "key": "1"}, nil)
		check(object{"topic": "", "key": "1"}, nil)
		for _, key := range awkwardTexts() {
			want := string(subject.AppendKey([]byte("/k/"), []byte(key)))
			check(object{"topic": "k", "key_b64": []byte(key)}, want)
			if utf8.ValidString(key) {
				check(object{"topic": "k", "key": key}, want)
			}
		}
	})
}

// TestEscapedFilters gives the filters that clients make to the node's parser, and tries records on them.
func TestEscapedFilters(t *testing.T) {
	t.Parallel()
	type example struct {
		field       string
		condition   any
		fit, differ []any // values of the field
	}
	examples := []example{
		{"f", 5, []any{5}, []any{6}},
		{"f", true, []any{true}, []any{false}},
		{"f", nil, []any{nil}, []any{1}},
		{"f", []any{"a|b", "c"}, []any{"a|b", "c"}, []any{"a"}},
		{"f", []any{}, nil, []any{"", 1, nil}},
		{"f", object{"not": nil}, []any{1}, []any{nil}},
		{"f", object{"not": []any{"a", "b"}}, []any{"c", nil}, []any{"a", "b"}},
		{"f", object{"gt": 1, "lte": 2.5}, []any{2, 2.5}, []any{1, 3}},
		{"f", object{"gte": 1, "lt": 2, "startsWith": "", "not": []any{}}, []any{1}, []any{0, 2}},
		{"f", object{"startsWith": "a,"}, []any{"a,b"}, []any{"a"}},
		{"a, b=c", "d", []any{"d"}, []any{"c"}},
		{"f\n", "d", []any{"d"}, []any{"c"}},
	}
	for _, typed := range awkwardTexts() {
		if utf8.ValidString(typed) {
			examples = append(examples, example{"f", typed, []any{typed}, []any{typed + "x"}})
		}
	}
	forEachLanguage(t, func(t *testing.T, l language) {
		a := startApp(t, l)
		for _, e := range examples {
			got := a.escape(object{"filter": object{e.field: e.condition, "other": "x"}})
			parsed, err := filter.Parse(fmt.Sprint(got["text"]))
			if err != nil {
				t.Errorf("%s gives %s: %v", text(e.condition), text(got), err)
				continue
			}
			for want, values := range map[bool][]any{true: e.fit, false: e.differ} {
				for _, value := range values {
					record := text(object{"subject": "/k/1", "data": object{e.field: value, "other": "x"}})
					if parsed.Test([]byte(record)) != want {
						t.Errorf("%s on %s is not %v", got["text"], record, want)
					}
				}
			}
		}
	})
}
