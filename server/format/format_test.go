package format

import (
	"encoding/base64"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/bridge/port"
)

const (
	gone  = "(deleted)"
	start = "\x00\x00\x01\x8b\xcf\xe5\x68\x00" // 1700000000000
	end   = "\x00\x00\x01\x8b\xcf\xe5\x68\x07"
	cents = `{"type":"bytes","name":"org.apache.kafka.connect.data.Decimal","parameters":{"scale":"2"}}`
	day   = `{"type":"int32","name":"org.apache.kafka.connect.data.Date"}`
	nanos = `{"type":"int64","name":"io.debezium.time.NanoTimestamp"}`
)

func withSchema(schema, payload string) string {
	return `{"schema":` + schema + `,"payload":` + payload + `}`
}

const withoutDocument = `{"before":null,"after":null,"updateDescription":{},"source":{"connector":"mongodb"},"op":"u"}`

func document(json string) string {
	return `{"before":null,"after":` + quoted(json) + `,"source":{"connector":"mongodb"},"op":"c"}`
}

var examples = []struct{ formats, key, value, wantKey, wantValue string }{
	{"=debezium", `{"a":"x/y","b":"z"}`, "\ufeff" + `{"op":"u","before":{"n":1},"after":{"n":2}}`, "x~1y/z", `{"n":2}`},
	{"=debezium", `{"a":"x/y"}`, `{"before":{"n":1},"after":{"n":2}}`, "x/y", `{"n":2}`},
	{"=debezium", `{"a":true,"b":null,"c":1.5}`, `{"before":{"n":1},"after":null}`, "true/null/1.5", gone},
	{"=debezium", `Struct{id=1}`, ` null `, "Struct{id=1}", gone},
	{"=debezium", `"a"`, `{"n":1,"__deleted":true}`, "a", gone},
	{"=debezium", `1`, `{"__before_n":0,"n":1,"__op":"u","__deleted":false}`, "1", `{"n":1,"__op":"u"}`},
	{"=debezium", `1`, `{"\u0062efore":{"n":1},"\u0061fter":{"n":2}}`, "1", `{"n":2}`},
	{"mongodb=debezium", `{"id":"1"}`, `{"before":"{\"n\":1}","after":"{\"n\":2}","source":{},"op":"u"}`, "1", `{"n":2}`},
	{"=debezium", `1`, `{"before":{"n":1},"op":"u"}`, "1", port.Withheld},
	{"=debezium", `1`, `{"specversion":"1.0","data":` + withSchema("{}", `{"before":{"n":1},"after":{"n":2}}`) + `}`, "1", port.Withheld},
	{"=debezium", `1`, `"{\"before\":{\"n\":1}}"`, "1", port.Withheld},
	{"=debezium", `1`, `Struct{before=Struct{n=1}}`, "1", port.Withheld},
	{"=debezium", `1`, "\x00\x00\x00\x00\x07before", "1", port.Withheld},
	{"=debezium", `1`, `{"source":{},"op":"t"}`, port.Withheld, port.Withheld},
	{"=debezium", `{"a":"\ud800"}`, `{}`, port.Withheld, `{}`},
	{"long=debezium", start, `{"n":1}`, "1700000000000", `{"n":1}`},

	// Rows that look like envelopes, and envelopes that look like rows.
	{"=debezium", `{"id":5}`, `{"id":5,"op":"d","before":{"id":17},"after":null}`, "5", `{"id":5,"op":"d","before":{"id":17},"after":null}`},
	{"=debezium", `{"id":"a"}`, `{"_id":"a","before":{"n":1},"after":{"n":2}}`, "a", `{"_id":"a","before":{"n":1},"after":{"n":2}}`},
	{"=debezium", `a`, `{"order":"a","data":{"before":{"n":1}}}`, "a", `{"order":"a","data":{"before":{"n":1}}}`},
	{"=debezium", `1`, `{"n":2,"op":"ride","source":{"x":1}}`, "1", `{"n":2,"op":"ride","source":{"x":1}}`},
	{"=debezium", `1`, `{"before":{"n":1},"__deleted":"false"}`, "1", `{"before":{"n":1}}`},
	{"=debezium", `1`, `{"customer":42,"before":{"n":3},"after":{"n":2}}`, "1", port.Withheld},
	{"=debezium", `{"id":5}`, `{"id":5,"op":"u","before":{"id":5,"n":1},"after":{"id":5}}`, "5", `{"id":5}`},
	{"=debezium", `{"id":5}`, `{"region":"eu","before":{"id":5,"n":1},"after":{"id":5}}`, "5", `{"id":5}`},
	{"mongodb=debezium", `{"id":"1"}`, `{"before":"{\"n\":1}","after":"{\"n\":2}","op":"u"}`, "1", `{"n":2}`},
	{"=debezium", `1`, `{"before":null,"after":null,"op":"d"}`, "1", gone},
	{"=debezium", `1`, `{"iodebeziumop":"u","iodebeziumtxtotalorder":"1","data":{"before":{"id":1},"after":{"id":1}}}`, "1", port.Withheld},
	{"=debezium", `1`, `{"before.n":1,"after.n":2,"source.connector":"mysql","op":"u"}`, "1", `{"after.n":2,"source.connector":"mysql","op":"u"}`},
	{"=debezium", `{"id":1}`, `{"before_id":1,"after_id":null,"source_connector":"mysql","op":"d"}`, "1", gone},
	{"=debezium", `{"id":1}`, `{"id":1,"before_n":1,"source_connector":"a","op":"d"}`, "1", `{"id":1,"before_n":1,"source_connector":"a","op":"d"}`},
	// The outbox router.
	{"=debezium", `"17"`, withSchema(`{"type":"string"}`, `"{\"n\": 1}"`), "17", `{"n": 1}`},
	{"=connect", `"17"`, withSchema(`{"type":"string"}`, `"{\"n\": 1}"`), "17", `"{\"n\": 1}"`},
	// MongoDB.
	{"connect=debezium", `{"id":"\"anna\""}`, document(`{}`), `"anna"`, `{}`},
	{"mongodb=debezium", `{"id":"\"anna\""}`, document(`{"n": {"$numberLong": "1"}}`), "anna", `{"n": {"$numberLong": "1"}}`},
	{"=debezium", `{"id":"\"anna\""}`, `{"op":"c","after":{"n":1}}`, `"anna"`, `{"n":1}`},
	{"mongodb=debezium", `{"id":"{\"$oid\": \"65f0\"}"}`, `null`, "65f0", gone},
	{"mongodb=debezium", `{"id":"{\"a\": 1}"}`, document(`{}`), `{"a": 1}`, `{}`},
	{"=mongodb", `{"id":"{\"a\": 1,\"b\": {\"$oid\": \"65f0\"}}"}`, document(`{"n": [{"$date": 0}, {"$minKey": 1}, "{ "]}`),
		"1/65f0", `{"n":["1970-01-01T00:00:00.000Z",{"$minKey": 1},"{ "]}`},
	{"mongodb=debezium", `{"id":"1"}`, document(`{"a": [NaN, -Infinity],"b": "\" NaN"}`), "1", `{"a": ["NaN", "-Infinity"],"b": "\" NaN"}`},
	{"=mongodb", `{"id":"1"}`, withoutDocument, "1", gone},
	{"=debezium", `{"id":"1"}`, `{"after":null,"source":{"connector":"mysql"},"op":"u"}`, "1", port.Withheld},

	{"=connect", withSchema(day, "1"), `{"before":{"n":1},"after":null}`, "1970-01-02", `{"before":{"n":1},"after":null}`},
	{"=connect", "a", withSchema(cents, `"Yag="`), "a", `"250.00"`},
	{"=connect", "a", withSchema(cents, `2.5E+2`), "a", `"250.00"`},
	{"=connect", withSchema(day, "-622191234"), withSchema(day, "-2147472691"), "infinity", `"-infinity"`},
	{"=connect", withSchema(day, "2146033979"), withSchema(day, "2146033979"), "infinity", `"infinity"`},
	{"=connect", withSchema(nanos, "9223372036854775807"), withSchema(nanos, "-9223372036854775808"), "infinity", `"-infinity"`},
	{"=connect", "a", withSchema(cents, `null`), "a", gone},
	{"=connect", "a", withSchema(`{"type":"array","items":`+day+`}`, `[0,null]`), "a", `["1970-01-01",null]`},
	{"=connect", "a", withSchema(`{"type":"map","keys":{"type":"string"},"values":`+day+`}`, `{"x":0}`), "a", `{"x":"1970-01-01"}`},
	{"=connect", "a", withSchema(`{"type":"map","keys":{"type":"int32"},"values":`+day+`}`, `[[0,0]]`), "a", `[[0,"1970-01-01"]]`},
	{"=connect", "a", withSchema(`{"type":"map","keys":`+day+`,"values":{"type":"int32"}}`, `[[0,0]]`), "a", `[["1970-01-01",0]]`},
	{"=connect", "a", `{"schema":"public","payload":1}`, "a", `{"schema":"public","payload":1}`},
	{"=connect", "a", withSchema(`{"type":1}`, `1`), "a", port.Withheld},

	{"int=int", "\xff\xff\xff\xfe", "\x00\x00\x00\x2a", "-2", "42"},
	{"long=long", "12345678", "\x80\x00\x00\x00\x00\x00\x00\x00", "3544952156018063160", "-9223372036854775808"},
	{"double=double", "\x7f\xf8\x00\x00\x00\x00\x00\x00", "\x40\x23\x00\x00\x00\x00\x00\x00", "NaN", "9.5"},
	{"long=long", "\x00\x00\x00\x2a", "42", port.Withheld, port.Withheld},
	{"windowed=", "a/b" + start, "\xff", "a/b/1700000000000", "\xff"},
	{"session:int=", "\x00\x00\x00\x2a" + end + start, "x", "42/1700000000000/1700000000007", "x"},
	{"windowed-changelog=", "anna" + start + "\x00\x00\x00\x00", "x", "anna/1700000000000", "x"},
	{"windowed-changelog:int=", "\x00\x00\x00\x2a" + start + "\x00\x00\x00\x07", "x", "42/1700000000000/7", "x"},
	{"windowed=", "anna" + start + "\x00\x00\x00\x00", "x", port.Withheld, "x"},
	{"windowed=", "anna" + end + start, "x", port.Withheld, "x"},
	{"windowed=", "a key without a window", "x", port.Withheld, "x"},
	{"windowed-changelog=", "annabel" + start, "x", port.Withheld, "x"},
	{"session=", "a long name" + start, "x", port.Withheld, "x"},
	{"windowed=", "short", "x", port.Withheld, "x"},
	{"windowed=", start + start, "x", port.Withheld, "x"},
	{"=long", "\x00", start, "\x00", "1700000000000"},
}

func TestExamples(t *testing.T) {
	for _, c := range examples {
		key, value, _ := strings.Cut(c.formats, "=")
		got, err := New(key, value, false).Convert(unknownTopic, port.Record{Key: []byte(c.key), Value: []byte(c.value)}, nil)
		if got.Value == nil {
			got.Value = []byte(gone)
		}
		if string(got.Key) != c.wantKey || string(got.Value) != c.wantValue || (err != nil) != (c.wantKey == port.Withheld || c.wantValue == port.Withheld) {
			t.Errorf("%s: %q %q gives %q %q, %v; want %q %q", c.formats, c.key, c.value, got.Key, got.Value, err, c.wantKey, c.wantValue)
		}
	}
}

func TestWindowedKeyWithSchema(t *testing.T) {
	schemas := registry{}
	key := schemas.add(t, "AVRO", `"string"`) + "\x02a" + start
	if got, err := New("windowed:schema", "", true).Convert(unknownTopic, port.Record{Key: []byte(key)}, schemas.find); string(got.Key) != "a/1700000000000" {
		t.Errorf("%q, %v", got.Key, err)
	}
}

func TestHeadersOfDebezium(t *testing.T) {
	headers := []port.Header{{Key: "__debezium.oldkey", Value: []byte(`{"id":7}`)}, {Key: "traceparent"}}
	got, _ := New("", Debezium, false).Convert(unknownTopic, port.Record{Headers: headers}, nil)
	if len(got.Headers) != 1 || got.Headers[0].Key != "traceparent" || headers[0].Key != "__debezium.oldkey" {
		t.Errorf("%v from %v", got.Headers, headers)
	}
}

func TestBudgets(t *testing.T) {
	schemas := registry{}
	nulls := schemas.add(t, "AVRO", `{"type":"array","items":"null"}`)
	wide := schemas.add(t, "PROTOBUF", `syntax = "proto3"; message A { repeated B b = 1; } message B { int32 `+strings.Repeat("n", 5000)+` = 1; }`)
	for what, value := range map[string]string{
		"many elements in two bytes": nulls + "\xfe\x7f\x00",
		"endless elements":           nulls + "\xfe\xff\xff\xff\xff\xff\x7f\x00",
		"long names":                 wide + "\x00" + strings.Repeat("\x0a\x00", 10_000),
		"a decimal of a megabyte":    withSchema(cents, `"`+base64.StdEncoding.EncodeToString(slices.Repeat([]byte{1}, 1<<20))+`"`),
		"a deep schema":              withSchema(strings.Repeat(`{"type":"array","items":`, 1000)+day+strings.Repeat("}", 1000), "[]"),
		"large scales":               withSchema(`{"type":"array","items":`+strings.Replace(cents, `"2"`, `"700"`, 1)+`}`, "["+strings.Repeat(`"",`, 10_000)+`""]`),
	} {
		got, err := New("", Connect, true).Convert(unknownTopic, port.Record{Value: []byte(value)}, schemas.find)
		if err == nil || !strings.Contains(err.Error(), " too ") || string(got.Value) != port.Withheld {
			t.Errorf("%s: %d bytes, %v", what, len(got.Value), err)
		}
	}
}

func TestPanicCostsOneRecord(t *testing.T) {
	got, err := New("", Debezium, true).Convert(unknownTopic, port.Record{Value: []byte("\x00\x00\x00\x00\x01")}, func(port.SchemaID, bool) port.ValueReader { panic(errors.ErrUnsupported) })
	if err == nil || string(got.Value) != port.Withheld {
		t.Errorf("%q, %v", got.Value, err)
	}
}

func TestWarningsEndWithTheirTopic(t *testing.T) {
	topic := New("", Debezium, false)
	for _, value := range []string{`{"source":{},"op":"t"}`, `{"letter":"__debezium_unavailable_value"}`} {
		_, _ = topic.Convert(unknownTopic, port.Record{Value: []byte(value)}, nil)
	}
	for i, want := range []int{2, 2, 0} {
		if got := topic.Warnings("orders", port.TopicID{byte(i / 2)}); len(got) != want {
			t.Errorf("look %d: %v", i, got)
		}
	}
}

// After a restart, the Raft groups replay the records of both topics in any order.
func TestRecordsOfADeletedTopicCauseNoWarning(t *testing.T) {
	topic := New("", Debezium, false)
	deleted, current := port.TopicID{1}, port.TopicID{2}
	for i, c := range []struct {
		in             port.TopicID
		keyType, value string
		want           int
	}{
		{deleted, "int32", `{"source":{},"op":"t"}`, 0},
		{deleted, "int32", `{"letter":"__debezium_unavailable_value"}`, 0},
		{current, "int64", `{}`, 0},
		{deleted, "int16", `{}`, 0},
		{unknownTopic, "int64", `{}`, 0},
		{current, "int64", `{}`, 0},
		{current, "int16", `{}`, 1},
	} {
		key := withSchema(`{"type":"`+c.keyType+`"}`, "1")
		_, _ = topic.Convert(c.in, port.Record{Key: []byte(key), Value: []byte(c.value)}, nil)
		got := topic.Warnings("orders", current)
		if len(got) != c.want {
			t.Errorf("after record %d: %v", i, got)
		}
	}
}

func BenchmarkEnvelopeWithSchema(b *testing.B) {
	row := `{"type":"struct","fields":[` + strings.Repeat(`{"type":"string","optional":true,"field":"some_column"},`, 35) + `{"field":"total",` + cents[1:] + `],"field":`
	r := port.Record{Key: []byte(`{"id":1}`), Value: []byte(withSchema(`{"type":"struct","fields":[`+row+`"before"},`+row+`"after"}]}`,
		`{"before":null,"after":{"id":1,"note":"`+strings.Repeat("x", 160)+`","total":"Yag="},"source":{},"op":"c"}`))}
	topic := New("", Debezium, false)
	b.SetBytes(int64(len(r.Value)))
	for b.Loop() {
		_, _ = topic.Convert(unknownTopic, r, nil)
	}
}
