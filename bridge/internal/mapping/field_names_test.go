package mapping

import (
	"bytes"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/bridge/port"
)

// Mappings treat field names, numbers and byte-order marks in the same way as filters.
func TestFieldNamesMatchThoseOfFilters(t *testing.T) {
	r := port.Record{Key: []byte("\ufeff" + `{"id":7}`), Value: []byte("\ufeff" + `{"n":4.20e1,"s":"042","key":"k","m":[{"id":1},{"id":1.0},{"id":2}]}`)}
	prints := map[string]bool{}
	for template, want := range map[string]string{
		"${n}": "42", "${value.n}": "42", "${s}": "042", "${m[*].id}": "1 2", "${value.m[*].id}": "1 1.0 2", "${key.id}/${value.key}": "7/k",
	} {
		m, err := ParseMapping("out=in:" + template)
		if err != nil {
			t.Fatal(err)
		}
		if got := bytes.Join(m.appendKeys(nil, r), []byte(" ")); string(got) != want {
			t.Errorf("%s: %s, want %s", template, got, want)
		}
		if prints[m.Fingerprint()] {
			t.Errorf("%s has the fingerprint of another mapping", template)
		}
		prints[m.Fingerprint()] = true
	}
}

// A long id that ends in zeros was written with an exponent, so its owner had no permission for the subject.
func TestLongIDsKeepTheirDigits(t *testing.T) {
	m, err := ParseMapping("out=in:${id}")
	if err != nil {
		t.Fatal(err)
	}
	for id, want := range map[string]string{"1234567890123456789012300": "1234567890123456789012300", "-0": "0", "1E2": "100"} {
		if got := bytes.Join(m.appendKeys(nil, port.Record{Value: []byte(`{"id":` + id + `}`)}), nil); string(got) != want {
			t.Errorf("%s: %s, want %s", id, got, want)
		}
	}
}

func TestDottedNamesInMappings(t *testing.T) {
	value := []byte(`{"log.level":"error","labels":{"app.io/name":"shop"}}`)
	m, err := ParseMapping(`out=in:${"log.level"}/${labels."app.io/name"}`)
	if err != nil {
		t.Fatal(err)
	}
	got := bytes.Join(m.appendKeys(nil, port.Record{Value: value}), nil)
	advice := describeMissingField("value", value, []string{"log", "level"})
	if string(got) != "error/shop" || !strings.Contains(advice, `write "log.level"`) {
		t.Errorf("the key is %s, and the advice: %s", got, advice)
	}
}
