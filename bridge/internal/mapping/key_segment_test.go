package mapping

import (
	"bytes"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/bridge/port"
)

func TestKeySegments(t *testing.T) {
	for _, c := range []struct{ template, key, want string }{
		{"${key[0]}/${key}", "lobby/eva/2", "lobby/lobby/eva/2"},
		{"${key[1]}/${key[0]}/${key}", "lobby/eva/2", "eva/lobby/lobby/eva/2"},
		{"${key[0]}/${key[2][desc]}/${key}", "lobby/eva/12", "lobby/f8y887z/lobby/eva/12"},
		{"${key[0]}/${key}", "lobby", "lobby/lobby"},
		{"${key[1]}/${key}", "lobby", ""},
		{"${key[1][asc]}/${key}", "lobby", ""},
		{"${key[1][asc]}/${key}", "lobby/", ""},
		{"${key[0]}/${key}", "/lobby", ""},
		{"${key[0]}/${key}", "", ""},
	} {
		m := mustParse(t, "chat+state=messages:"+c.template)
		keys, why := m.Explain(port.Record{Key: []byte(c.key), Value: []byte(`{"room":"board","key":["board"]}`)})
		if got := bytes.Join(keys, nil); string(got) != c.want || (why == "") != (c.want != "") {
			t.Errorf("%s of %q: %q (%s), want %q", c.template, c.key, got, why, c.want)
		}
	}
}

func TestKeySegmentIsNotTheWholeKey(t *testing.T) {
	templates := make(map[string]string)
	for _, template := range []string{"${a}/${key}", "${a}/${key[0]}", "${a}/${key[1]}"} {
		m := mustParse(t, "out=in:"+template)
		if other, ok := templates[m.Fingerprint()]; ok {
			t.Errorf("%s has the fingerprint of %s", template, other)
		}
		templates[m.Fingerprint()] = template
		if _, ok := m.SourceKey([]byte("a/b")); ok != (template == "${a}/${key}") {
			t.Errorf("%s: SourceKey reports %t", template, ok)
		}
	}
}

func TestWrongKeySegmentsShowTheRightForm(t *testing.T) {
	for _, name := range []string{"key[-1]", "key[01]", "key[]", "key[0:2]", "key[0].id", "key[ 0]", "key[99999999999999999999]"} {
		if _, err := ParseMapping("out=in:${" + name + "}"); err == nil || !strings.Contains(err.Error(), "write ${key[0]}") {
			t.Errorf("%s: %v", name, err)
		}
	}
}
