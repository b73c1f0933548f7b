package mapping

import (
	"bytes"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/bridge/port"
)

// The revision rises exactly if release 0.10.0 has built another key.
func TestNumbersWithAnExponent(t *testing.T) {
	long := "1" + strings.Repeat("0", 30)
	for _, c := range []struct {
		template, key, value, want string
		revision                   port.Revision
	}{
		{"${value.c}", "", `{"c":4E+1}`, "40", 1},
		{"${key.id}", `{"id":4E+1}`, `{}`, "40", 1},
		{"${value.m[*]}", "", `{"m":[4E+1,40,41]}`, "40 41", 1},
		{"${value.m[*].id}", "", `{"m":[{"id":4E+1}]}`, "40", 1},
		{"${value.json.c}", "", `{"json":"{\"c\":4E+1}"}`, "40", 1},
		{"${value.c}", "", `{"c":{"$numberDouble":"1.0E7"}}`, "10000000", 1},
		{"${c}", "", `{"c":1E+30}`, long, 1},
		{"${c}", "", `{"c":` + long + `.0}`, long, 1},
		{"${c}", "", `{"c":4E+1}`, "40", 0},
		{"${value.c}", "", `{"c":40.0}`, "40.0", 0},
		{"${value.c}", "", `{"c":"4E+1"}`, "4E+1", 0},
		{"${value.c}", "", `{"c":1E+400,"other":4E+1}`, "1E+400", 0},
		{"${key}", "4E+1", `{}`, "4E+1", 0},
	} {
		m := mustParse(t, "out=in:"+c.template)
		got := bytes.Join(m.appendKeys(nil, port.Record{Key: []byte(c.key), Value: []byte(c.value)}), []byte(" "))
		if string(got) != c.want || m.MetRevision() != c.revision {
			t.Errorf("%v gives %s, and revision %d", c, got, m.MetRevision())
		}
	}
}
