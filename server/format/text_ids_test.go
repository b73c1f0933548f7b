package format

import (
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/server/schemafiles"
)

// textIDs returns ids that look like numbers, or like other JSON.
func textIDs(seed uint64) []string {
	ids := []string{"2", "20E-1", "12E-4", "0.0012", "2 ", " 2", "\ufeff2", "null", "[1,2]", "[1, 2]", `"2"`, `{"id":2}`, `{"$oid": "2"}`}
	pieces := strings.Split(`0|1|2|20|1|2|E|e|E-1|e+1|.0|.|-| |"|true|/|~`, "|")
	rng := rand.New(rand.NewPCG(seed, 0))
	for range 500 {
		id := ""
		for range 1 + rng.IntN(4) {
			id += pieces[rng.IntN(len(pieces))]
		}
		ids = append(ids, id)
	}
	return ids
}

// Each id is its own subject, so no two ids share one. A tombstone gets that subject too, whatever came before it.
func TestTextIDsKeepTheirSubjects(t *testing.T) {
	const (
		row, event = `{"n":1}`, `{"before":null,"after":{"n":1},"op":"c"}`
		idSchema   = `{"type":"struct","fields":[{"field":"id","type":"string"}]}`
	)
	schemas := registry{}
	avroText := schemas.add(t, "AVRO", `"string"`)
	avroRecord := schemas.add(t, "AVRO", `{"type":"record","name":"Key","fields":[{"name":"id","type":"string"}]}`)
	protobuf := schemas.add(t, "PROTOBUF", `syntax = "proto3"; message Key { string id = 1; }`)
	jsonSchema := schemas.add(t, "JSON", `{}`)
	avro := func(id string) string { return string(avroBytes([]byte(id))) }
	column := func(id string) string { return `{"id":` + quoted(id) + `}` }
	asText := func(id string) string { return id }
	converters := map[string]func(string) string{
		"text":                 asText,
		"a JSON string":        quoted,
		"a string with schema": func(id string) string { return withSchema(`{"type":"string"}`, quoted(id)) },
		"a column":             column,
		"a column with schema": func(id string) string { return withSchema(idSchema, column(id)) },
		"an Avro string":       func(id string) string { return avroText + avro(id) },
		"an Avro record":       func(id string) string { return avroRecord + avro(id) },
		"Protobuf":             func(id string) string { return protobuf + "\x00" + string(protoBytes([]byte(id))(1)) },
		"JSON Schema":          func(id string) string { return jsonSchema + column(id) },
	}
	type setup struct {
		name, formats, value string
		key                  func(string) string
	}
	documentKey := func(id string) string { return column(quoted(id)) }
	setups := []setup{
		{"documents", "=mongodb", document(row), documentKey},
		{"documents", "mongodb=debezium", document(row), documentKey},
		{"documents in Avro", "=mongodb", document(row), func(id string) string { return avroRecord + avro(quoted(id)) }},
		{"text", "=mongodb", document(row), asText},
		{"any text", "text=connect", row, asText},
		{"any text", "text=debezium", event, asText},
		{"any text", "=long", start, asText},
		{"any text", "windowed=", row, asText},
		{"an Avro string", "windowed:schema=", row, converters["an Avro string"]},
		{"a file", "avro:id.avsc=", row, avro},
	}
	for name, key := range converters {
		setups = append(setups, setup{name, "=connect", row, key}, setup{name, "=debezium", event, key},
			setup{name, "=debezium", row, key}, setup{name, "windowed:connect=", row, key})
	}
	file := fileType(t, schemafiles.Avro, "id.avsc", "id.avsc", `"string"`)
	mapping, _ := bridge.ParseMapping("my=t:all/${key}")
	for seed, s := range setups {
		keys, values, _ := strings.Cut(s.formats, "=")
		newTopic := func() *Topic {
			topic := New(keys, values, true)
			if s.name == "a file" {
				topic.UseFiles(Files{Key: file})
			}
			return topic
		}
		running := newTopic()
		for _, id := range textIDs(uint64(seed)) {
			if s.name == "text" && strings.IndexAny(strings.TrimSpace(id), `"{`) == 0 {
				continue // JsonConverter writes such keys too, so these ids need the format text.
			}
			key, want := s.key(id), id
			if running.HasWindow {
				key, want = key+start, id+"/1700000000000"
			}
			check := func(what string, topic *Topic, value []byte) {
				got, err := topic.Convert(unknownTopic, port.Record{Key: []byte(key), Value: value}, schemas.find)
				mapped, _ := mapping.Explain(got)
				if string(got.Key) != want || value != nil && (len(mapped) != 1 || string(mapped[0]) != "all/"+want) {
					t.Fatalf("%s, %s: %s of %q gets %q and %q, %v", s.formats, s.name, what, id, got.Key, mapped, err)
				}
			}
			check("the row", running, []byte(s.value))
			check("the tombstone", running, nil)
			check("a node's first record, the tombstone", newTopic(), nil)
		}
	}
}

// With the format schema, a node decodes the key and gives it to bridge.KeyText. It does not look at the value.
func TestTextIDsWithTheFormatSchema(t *testing.T) {
	schemas := registry{}
	avro, json := schemas.add(t, "AVRO", `"string"`), schemas.add(t, "JSON", `{}`)
	for _, id := range textIDs(1) {
		for _, key := range []string{avro + string(avroBytes([]byte(id))), json + quoted(id)} {
			schemaID, rest, _ := port.SplitSchema([]byte(key))
			read, err := schemas.find(schemaID, true).AppendJSON(nil, rest)
			if err != nil {
				t.Fatal(err)
			}
			if got, _ := bridge.KeyText(read); string(got) != id {
				t.Fatalf("%q gets %q", id, got)
			}
		}
	}
}

// A Protobuf key of a schema file appears as JSON, with the id as a string.
func TestTextIDsInAProtobufFile(t *testing.T) {
	topic := New("protobuf:Key", "", false)
	topic.UseFiles(Files{Key: fileType(t, schemafiles.Protobuf, "Key", "k.proto", `message Key { optional string id = 1; }`)})
	for _, id := range textIDs(1) {
		for _, value := range [][]byte{nil, []byte("{}")} {
			got, err := topic.Convert(unknownTopic, port.Record{Key: protoBytes([]byte(id))(1), Value: value}, nil)
			if text, _ := textOf(field(got.Key, "id")); err != nil || string(text) != id {
				t.Fatalf("%q gets %s, %v", id, got.Key, err)
			}
		}
	}
}

// The revision is 2 exactly if release 0.11.0 may have given the record another subject.
func TestRevisionOfTextKeys(t *testing.T) {
	const row = `{"n":1}`
	for _, c := range []struct {
		formats, key, value, want string
		revision                  port.Revision
	}{
		{"=connect", `20E-1`, row, "20E-1", 2},
		{"=connect", `2 `, row, "2 ", 2},
		{"=connect", `null`, row, "null", 2},
		{"windowed:connect=", `4E+1` + start, row, "4E+1/1700000000000", 2},
		{"=mongodb", `{"id":"20E-1"}`, document(row), "20E-1", 2},
		{"=mongodb", `{"id":"[1, 2]"}`, document(row), "[1, 2]", 2},
		{"=debezium", `{"id":"20E-1"}`, "null", "20E-1", 2},
		{"connect=debezium", `{"id":"\"anna\""}`, document(row), `"anna"`, 2},
		{"=debezium", `{"id":"20E-1"}`, row, "20E-1", 0},
		{"=debezium", `{"id":"2"}`, "null", "2", 0},
		{"=mongodb", `{"id":"\"20E-1\""}`, document(row), "20E-1", 0},
		{"=connect", `{"id":"20E-1"}`, row, "20E-1", 0},
		{"=connect", `20F-1`, row, "20F-1", 0},
		{"=connect", `2.0`, row, "2.0", 0},
		{"=connect", `a`, withSchema(day, "2146033979"), "a", 2},
		{"=connect", `a`, withSchema(day, "1"), "a", 0},
	} {
		key, value, _ := strings.Cut(c.formats, "=")
		topic := New(key, value, false)
		got, err := topic.Convert(unknownTopic, port.Record{Key: []byte(c.key), Value: []byte(c.value)}, nil)
		if string(got.Key) != c.want || topic.Revision() != c.revision {
			t.Errorf("%v gives %q, revision %d, %v", c, got.Key, topic.Revision(), err)
		}
	}
}
