package format

import (
	"encoding/binary"
	"fmt"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
)

func warningsOf(topic *Topic) string { return fmt.Sprint(topic.Warnings("t", port.TopicID{})) }

// A chat's members became the bytes of the placeholder, and it went to the users 95 to 122.
func TestPlaceholderInEveryType(t *testing.T) {
	const text = "__debezium_unavailable_value"
	numbers := strings.ReplaceAll(fmt.Sprint([]byte(text)), " ", ", ")
	avroNumbers := binary.AppendVarint(nil, int64(len(text)))
	for _, c := range text {
		avroNumbers = binary.AppendVarint(avroNumbers, int64(c))
	}
	schemas := registry{}
	avro := func(kind string) string {
		return schemas.add(t, "AVRO", `{"type":"record","name":"R","fields":[{"name":"m","type":`+kind+`}]}`)
	}
	typed := func(kind, value string) string {
		return withSchema(`{"type":"struct","fields":[{"field":"m",`+kind[1:]+`]}`, `{"m":`+value+`}`)
	}
	each := func(format string) string {
		var elements []string
		for _, c := range text {
			elements = append(elements, fmt.Sprintf(format, c))
		}
		return "[" + strings.Join(elements, ",") + "]"
	}
	const base64 = `"X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1ZQ=="`
	for kind, value := range map[string]string{
		"text":              `{"m":"` + text + `"}`,
		"text[]":            `{"m":["` + text + `"]}`,
		"bigint[]":          `{"m":` + numbers + `}`,
		"date[]":            typed(`{"type":"array","items":`+day+`}`, numbers),
		"float8[]":          `{"m":` + each("%d.0") + `}`,
		"numeric[]":         `{"m":` + each(`"%d.00"`) + `}`,
		"timestamp[]":       typed(`{"type":"array","items":{"type":"int64","name":"io.debezium.time.MicroTimestamp"}}`, numbers),
		"bytea":             `{"m":` + base64 + `}`,
		"bytea[]":           `{"m":[` + base64 + `]}`,
		"bytea in hex":      fmt.Sprintf(`{"m":"%x"}`, text),
		"numeric":           typed(cents, base64),
		"uuid[]":            `{"m":["b68a35a7-17ad-35b3-af2a-ae46edb4545a"]}`,
		"hstore":            `{"m":` + quoted(`{"`+text+`":"`+text+`"}`) + `}`,
		"hstore as a map":   `{"m":{"` + text + `":"` + text + `"}}`,
		"Avro's bigint[]":   avro(`{"type":"array","items":"long"}`) + string(avroNumbers) + "\x00",
		"Avro's date[]":     avro(`{"type":"array","items":{"type":"int","connect.name":"io.debezium.time.Date"}}`) + string(avroNumbers) + "\x00",
		"Avro's bytea":      avro(`"bytes"`) + string(avroBytes([]byte(text))),
		"Protobuf's int8[]": schemas.add(t, "PROTOBUF", `syntax = "proto3"; message R { repeated int64 m = 1; }`) + "\x00" + string(protoBytes([]byte(text))(1)),
	} {
		for _, name := range []string{Debezium, Connect} {
			topic := New("", name, true)
			row, err := topic.Convert(unknownTopic, port.Record{Key: []byte("1"), Value: []byte(value)}, schemas.find)
			if err != nil || !strings.Contains(warningsOf(topic), "REPLICA IDENTITY FULL") {
				t.Errorf("%s, %s: no warning for %s: %v", name, kind, row.Value, err)
			}
			for _, field := range []string{"m", "m[*]", "m." + text} {
				m, _ := bridge.ParseMapping("my=t:${" + field + "}/${key}")
				if keys, why := m.Explain(row); len(keys) > 0 || !strings.Contains(why, "placeholder") {
					t.Errorf("%s, %s: ${%s} makes %q: %s", name, kind, field, keys, why)
				}
			}
		}
	}
}

func TestNotices(t *testing.T) {
	dated := `{"type":"struct","fields":[{"field":"id",` + day[1:] + `]}`
	row := withSchema(dated, `{"id":1}`)
	for _, c := range []struct {
		keys        []string
		value, want string
	}{
		{[]string{`{"id":1}`}, row, "key.converter.schemas.enable=true"},
		{[]string{row, row}, row, "[]"},
		{[]string{`1`}, `{"days":[` + strings.Repeat("95,", 27) + `95]}`, "[]"},
		{[]string{`{"id":1}`}, `{"id":1,"members":[95,95,100,101,98,101,122,105,117,109],"note":"see __debezium_unavailable_value"}`, "[]"},
		{[]string{row, withSchema(`{"type":"struct"}`, `{"id":1}`)}, row, "has changed"},
		{[]string{`{"id":"\"anna\""}`}, document(`{}`), "t/key=mongodb"},
		{[]string{`{"id":"\"anna\""}`}, `{"op":"c","after":{"id":"\"anna\""}}`, "[]"},
		{[]string{`{"id":"1"}`}, withoutDocument, "post_image"},
		{[]string{`{"id":"1"}`}, document(`{"_id": 1,"id": "2"}`), "[]"},
	} {
		topic := New(Connect, Debezium, false)
		for _, key := range c.keys {
			_, _ = topic.Convert(unknownTopic, port.Record{Key: []byte(key), Value: []byte(c.value)}, nil)
		}
		if got := warningsOf(topic); !strings.Contains(got, c.want) {
			t.Errorf("%s %s: %s, want %s", c.keys, c.value, got, c.want)
		}
	}
}

func TestTombstoneHasTheSubjectOfItsRow(t *testing.T) {
	key := []byte(`{"id":"\"anna\""}`)
	for _, value := range []string{document(`{}`), `{"op":"d","before":{"id":"\"anna\""}}`, `{"id":"\"anna\""}`} {
		topic := New(Connect, Debezium, false)
		row, _ := topic.Convert(unknownTopic, port.Record{Key: key, Value: []byte(value)}, nil)
		if tombstone, _ := topic.Convert(unknownTopic, port.Record{Key: key}, nil); string(tombstone.Key) != string(row.Key) {
			t.Errorf("%s has the key %s, and its tombstone %s", value, row.Key, tombstone.Key)
		}
	}
}

// With another name nodes would read Kafka again. Without Revised they would keep garbled keys.
func TestRevisedRecords(t *testing.T) {
	for _, c := range []struct {
		name, key, value string
		revised          bool
	}{
		{"connect=debezium", `{"id":"1"}`, `{"before":null,"after":{"id":"1","json":"{}"},"op":"c"}`, false},
		{"connect=debezium", `{"id":"1"}`, `null`, false},
		{"connect=debezium", `{"id":"\"anna\""}`, `null`, true},
		{"connect=debezium", `{"id":"1"}`, document(`{}`), true},
		{"connect=debezium", `1`, `{"id":1,"before":{},"after":{}}`, true},
		{"connect=debezium", `1`, `{"m":"__debezium_unavailable_value"}`, true},
		{"connect=connect", withSchema(day, "-622191234"), `{}`, true},
		{"connect=debezium", `1`, `{"before.n":1,"source.connector":"mysql","op":"d"}`, true},
		{"connect=connect", `1`, `"{}"`, true},
		{"windowed=", "anna" + start, "", false},
		{"windowed=", "anna" + end + start, "", true},
	} {
		key, value, _ := strings.Cut(c.name, "=")
		if value == Debezium {
			key = "" // The name has the default for its keys.
		}
		topic := New(key, value, false)
		_, _ = topic.Convert(unknownTopic, port.Record{Key: []byte(c.key), Value: []byte(c.value)}, nil)
		if topic.Name != c.name || topic.Revised() != c.revised {
			t.Errorf("%s: %q %s: revised is %v", topic.Name, c.key, c.value, topic.Revised())
		}
	}
}
