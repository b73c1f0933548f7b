package mapping

import (
	"strings"
	"testing"

	"github.com/tidewire/tidewire/bridge/port"
)

var unmappedRecords = []struct{ template, key, value, want string }{
	{"${value.c}/${key}", "1", `{"id":"secret","C":2}`, `lack value.c; the fields of value are: "id", "C"`},
	{"${value.who.c}", "1", `{"who":{"id":"secret"}}`, `the fields of value.who are: "id"`},
	{"${value.c}", "1", `{"after":{"c":"secret"},"op":"c"}`, "Debezium's, so give their topic the format debezium"},
	{"${value.c}", "1", `{"schema":{},"payload":{"after":{"c":1}}}`, "Debezium's, so give their topic the format debezium"},
	{"${value.c}", "1", `{"schema":{},"payload":{"c":1}}`, "Kafka Connect's, so give their topic the format connect"},
	{"${key.id}", `{"schema":{},"payload":{"id":1}}`, `1`, "Kafka Connect's, so write ${key.payload.id}"},
	{"${value.c}/${key}", "", `{"c":1}`, "no keys"},
	{"${key}/${value.c}", "secret/1", `{"c":1}`, "keys have a slash"},
	{"${key[2]}", "secret/1", `1`, "too few segments for key[2]"},
	{"${key[1]}", "secret//1", `1`, "key[1] is null or empty"},
	{"${value.c}", "1", "\x00\x00secret", "not JSON objects"},
	{"${value.c}", "1", `{"c":"secret/1"}`, "value.c has a slash"},
	{"${value.c}", "1", `{"c":null}`, "value.c is null or empty"},
	{"${c[*]}/${d}", "1", `{"c":[null,1]}`, "lack value.d"},
	{"${value.c}", "1", `{"c":{"string":"secret"}}`, `one of its fields: "string"`},
	{"${value.c}", "1", `{"c":["secret"]}`, "write [*]"},
	{"${value.c[*]}", "1", `{"c":1}`, "not an array"},
	{"${value.c[*].id}", "1", `{"c":[{"n":"secret"}]}`, `lack value.c[*].id; the elements' fields are: "n"`},
	{"${value.c[*]}/${key}", "a/1", `{"c":[]}`, "the array is empty"},
	{"${c}", "1", `{"payload":"{\"c\":4}","type":"paid"}`, "write payload.c"},
	{"${c[*]}", "1", `{"c":["__debezium_unavailable_value"]}`, "REPLICA IDENTITY FULL"},
	{"${c.d[*]}", "1", `{"c":"{\"d\":[{\"$oid\":\"a/b\"}]}"}`, "has a slash"},
	{"${c}", "1", `{"c":"A/8="}`, "binary.handling.mode=hex"},
	{"${header.c}", "1", `1`, `lack the header c; their headers are: "h"`},
	{"${value.c}", "1", `{` + strings.Repeat(`"`+strings.Repeat("n", 500)+`":1,`, 500) + `"z":1}`, "…"},
}

func TestFaultsOfUnmappedRecords(t *testing.T) {
	for _, c := range unmappedRecords {
		m, err := ParseMapping("mine=orders:" + c.template)
		if err != nil {
			t.Fatal(err)
		}
		r := port.Record{Key: []byte(c.key), Value: []byte(c.value), Headers: []port.Header{{Key: "h", Value: []byte("secret")}}}
		if why := m.FaultOf(r).Message(); !strings.Contains(why, c.want) || strings.Contains(why, "secret") || len(why) > 2000 {
			t.Errorf("%s of %.80s: %q, want %q", c.template, c.value, why, c.want)
		}
	}
}

// A record has either a key or a reason.
func FuzzFaultOf(f *testing.F) {
	for _, c := range unmappedRecords {
		f.Add(c.template, []byte(c.key), []byte(c.value))
	}
	f.Add("${value.c}/${key}", []byte("a/1"), []byte(`{"c":1}`))
	f.Fuzz(func(t *testing.T, template string, key, value []byte) {
		m, err := ParseMapping("mine=orders:" + template)
		if err != nil {
			return
		}
		r := port.Record{Key: key, Value: value}
		keys, _, err := m.KeysOf(nil, r)
		if why := m.FaultOf(r).Message(); strings.HasPrefix(why, "a bug") || err == nil && (len(keys) == 0) == (why == "") {
			t.Fatalf("keys %q, reason %q", keys, why)
		}
	})
}

func TestOptionalKeepsTheIndex(t *testing.T) {
	plain, _ := ParseMapping("mine+state=orders:${c}/${key}")
	optional, err := ParseMapping("mine+state+optional=orders:${c}/${key}")
	if err != nil || optional.Fingerprint() != plain.Fingerprint() {
		t.Errorf("%+v differs from %+v: %v", optional, plain, err)
	}
	if _, err := ParseMapping("mine+optionally=orders:${c}/${key}"); err == nil {
		t.Error("a misspelt mark is accepted")
	}
}
