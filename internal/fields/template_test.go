package fields

import (
	"reflect"
	"testing"
)

func TestTemplateSegments(t *testing.T) {
	got := TemplateSegments("v1/${key[1]}/eu-${header.a/b}-${who.id}/${sent[desc]}/${key}")
	want := []TemplateSegment{
		{Text: "v1"},
		{"${key[1]}", []Ref{{Name{In: Key}, "key[1]", 1, ""}}},
		{"eu-${header.a/b}-${who.id}", []Ref{
			{Name{Header, []string{"a/b"}}, "header.a/b", NoSegment, ""},
			{Name{Value, []string{"who", "id"}}, "who.id", NoSegment, ""},
		}},
		{"${sent[desc]}", []Ref{{Name{Value, []string{"sent"}}, "sent", NoSegment, Descending}}},
		{"${key}", []Ref{{Name{In: Key}, "key", NoSegment, ""}}},
	}
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("got  %+v\nwant %+v", got, want)
	}
	if got[1].Refs[0].IsWholeKey() || !got[4].Refs[0].IsWholeKey() {
		t.Error("only ${key} is the whole key")
	}
}
