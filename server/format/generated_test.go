package format

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"math/big"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/kafkaio/schema"
)

// A cell is a value as each converter writes it, and as apps must get it.
type cell struct {
	json  string
	avro  []byte
	proto func(field protowire.Number) []byte
	want  string
}

// A columnType is a type of SQL in the schemas of each converter.
type columnType struct {
	json, avro, proto string // no proto: that converter does not say what it is
	plain             bool   // it looks the same without a schema
	cell              func(r *rand.Rand) cell
}

func quoted(s string) string { text, _ := json.Marshal(s); return string(text) }

func avroBytes(b []byte) []byte { return append(binary.AppendVarint(nil, int64(len(b))), b...) }

func protoNumber(n int64) func(protowire.Number) []byte {
	return func(f protowire.Number) []byte {
		return protowire.AppendVarint(protowire.AppendTag(nil, f, protowire.VarintType), uint64(n))
	}
}

func protoBytes(parts ...[]byte) func(protowire.Number) []byte {
	return func(f protowire.Number) []byte {
		return protowire.AppendBytes(protowire.AppendTag(nil, f, protowire.BytesType), bytes.Join(parts, nil))
	}
}

func numberCell(n int64, want string, proto func(protowire.Number) []byte) cell {
	return cell{fmt.Sprint(n), binary.AppendVarint(nil, n), proto, want}
}

func textCell(s, want string) cell {
	return cell{quoted(s), avroBytes([]byte(s)), protoBytes([]byte(s)), quoted(want)}
}

// decimal returns a number of up to 120 bits as Java writes it, and as text.
func decimal(r *rand.Rand, scale int) (unscaled []byte, want string) {
	unscaled = make([]byte, 1+r.IntN(15))
	for i := range unscaled {
		unscaled[i] = byte(r.Uint32())
	}
	n := new(big.Int).SetBytes(unscaled)
	if unscaled[0] >= 0x80 {
		n.Sub(n, new(big.Int).Lsh(big.NewInt(1), uint(8*len(unscaled))))
	}
	return unscaled, quoted(new(big.Rat).SetFrac(n, new(big.Int).Exp(big.NewInt(10), big.NewInt(int64(scale)), nil)).FloatString(scale))
}

func instant(r *rand.Rand, unit time.Duration) time.Time {
	return time.Unix(r.Int64N(8e9)-4e9, r.Int64N(1e9/int64(unit))*int64(unit)).UTC()
}

func named(base, avro, name string) (string, string) {
	return fmt.Sprintf(`"type":%q,"name":%q`, base, name), fmt.Sprintf(`{"type":%q,"connect.name":%q}`, avro, name)
}

func columnTypes() []columnType {
	timeType := func(base, avro, name, proto string, cell func(r *rand.Rand) cell) columnType {
		json, avro := named(base, avro, name)
		return columnType{json: json, avro: avro, proto: proto, cell: cell}
	}
	return []columnType{
		{`"type":"int64"`, `"long"`, "optional int64", true, func(r *rand.Rand) cell {
			n := int64(r.Uint64()) >> r.IntN(64)
			return numberCell(n, fmt.Sprint(n), protoNumber(n))
		}},
		{`"type":"string"`, `"string"`, "google.protobuf.StringValue", true, func(r *rand.Rand) cell {
			s := []string{"", "c", "d", "null", "a/b", "~1", `{"before":{}}`, "Grüße\n", "true"}[r.IntN(9)]
			c := textCell(s, s)
			c.proto = protoBytes(c.proto(1))
			return c
		}},
		{`"type":"bytes","name":"org.apache.kafka.connect.data.Decimal","parameters":{"scale":"2"}`,
			`{"type":"bytes","logicalType":"decimal","scale":2,"connect.name":"org.apache.kafka.connect.data.Decimal","connect.parameters":{"scale":"2"}}`,
			"confluent.type.Decimal", false, func(r *rand.Rand) cell {
				b, want := decimal(r, 2)
				c := cell{quoted(base64.StdEncoding.EncodeToString(b)), avroBytes(b), protoBytes(protoBytes(b)(1), protoNumber(2)(3)), want}
				if r.IntN(2) == 0 { // decimal.format=NUMERIC
					c.json = strings.Trim(want, `"`)
				}
				return c
			}},
		{`"type":"struct","name":"io.debezium.data.VariableScaleDecimal"`,
			`{"type":"record","name":"V","connect.name":"io.debezium.data.VariableScaleDecimal","fields":[{"name":"scale","type":"int"},{"name":"value","type":"bytes"}]}`,
			"VariableScaleDecimal", false, func(r *rand.Rand) cell {
				scale := r.IntN(40)
				b, want := decimal(r, scale)
				return cell{fmt.Sprintf(`{"scale":%d,"value":%q}`, scale, base64.StdEncoding.EncodeToString(b)),
					append(binary.AppendVarint(nil, int64(scale)), avroBytes(b)...), protoBytes(protoNumber(int64(scale))(1), protoBytes(b)(2)), want}
			}},
		timeType("int32", "int", "io.debezium.time.Date", "google.type.Date", func(r *rand.Rand) cell {
			days := r.Int64N(80_000) - 40_000
			at := time.Date(1970, 1, 1+int(days), 0, 0, 0, 0, time.UTC)
			return numberCell(days, at.Format(`"2006-01-02"`), protoBytes(protoNumber(int64(at.Year()))(1), protoNumber(int64(at.Month()))(2), protoNumber(int64(at.Day()))(3)))
		}),
		timeType("int32", "int", "org.apache.kafka.connect.data.Time", "google.type.TimeOfDay", func(r *rand.Rand) cell {
			at := time.UnixMilli(r.Int64N(86_400_000)).UTC()
			return numberCell(at.UnixMilli(), at.Format(`"15:04:05.000"`),
				protoBytes(protoNumber(int64(at.Hour()))(1), protoNumber(int64(at.Minute()))(2), protoNumber(int64(at.Second()))(3), protoNumber(int64(at.Nanosecond()))(4)))
		}),
		timeType("int64", "long", "org.apache.kafka.connect.data.Timestamp", "google.protobuf.Timestamp", func(r *rand.Rand) cell {
			at := instant(r, time.Millisecond)
			return numberCell(at.UnixMilli(), at.Format(`"2006-01-02T15:04:05.000Z"`), protoBytes(protoNumber(at.Unix())(1), protoNumber(int64(at.Nanosecond()))(2)))
		}),
		timeType("int64", "long", "io.debezium.time.NanoTime", "", func(r *rand.Rand) cell {
			at := time.Unix(0, r.Int64N(86_400e9)).UTC()
			return numberCell(at.UnixNano(), at.Format(`"15:04:05.000000000"`), nil)
		}),
		timeType("int64", "long", "io.debezium.time.MicroTimestamp", "", func(r *rand.Rand) cell {
			at := instant(r, time.Microsecond)
			return numberCell(at.UnixMicro(), at.Format(`"2006-01-02T15:04:05.000000"`), nil)
		}),
		timeType("string", "string", "io.debezium.time.ZonedTimestamp", "", func(r *rand.Rand) cell {
			at := instant(r, time.Millisecond)
			return textCell(at.In(time.FixedZone("", 3600*r.IntN(3))).Format(time.RFC3339Nano), at.Format("2006-01-02T15:04:05.000000Z"))
		}),
	}
}

// A node is a value with its type: a column's, or that of a struct with these fields.
type node struct {
	name   string
	of     *columnType
	fields []node
	cell   *cell // nil: null, unless it has fields
	null   bool
}

func (n node) each(f func(i int, n node) string, between string) string {
	parts := make([]string, len(n.fields))
	for i, field := range n.fields {
		parts[i] = f(i, field)
	}
	return strings.Join(parts, between)
}

func (n node) json(of func(*cell) string) string {
	switch {
	case n.null:
		return "null"
	case n.of != nil:
		return of(n.cell)
	}
	return "{" + n.each(func(_ int, f node) string { return quoted(f.name) + ":" + f.json(of) }, ",") + "}"
}

func (n node) connectSchema() string {
	if n.of != nil {
		return fmt.Sprintf(`{%s,"field":%q}`, n.of.json, n.name)
	}
	return fmt.Sprintf(`{"type":"struct","field":%q,"fields":[%s]}`, n.name, n.each(func(_ int, f node) string { return f.connectSchema() }, ","))
}

func (n node) avroSchema() string {
	if n.of != nil {
		return n.of.avro
	}
	return fmt.Sprintf(`{"type":"record","name":"R%s","fields":[%s]}`, n.name,
		n.each(func(_ int, f node) string {
			return fmt.Sprintf(`{"name":%q,"type":["null",%s]}`, f.name, f.avroSchema())
		}, ","))
}

func (n node) avro() string {
	if n.of != nil {
		return string(n.cell.avro)
	}
	return n.each(func(_ int, f node) string {
		if f.null {
			return "\x00"
		}
		return "\x02" + f.avro()
	}, "")
}

func (n node) protoSchema() string {
	return "message M" + n.name + " {" + n.each(func(i int, f node) string {
		if f.of != nil {
			return fmt.Sprintf("%s %s = %d;", f.of.proto, f.name, i+1)
		}
		return fmt.Sprintf("%s M%s %[2]s = %d;", f.protoSchema(), f.name, i+1)
	}, " ") + "}"
}

func (n node) proto() string {
	return n.each(func(i int, f node) string {
		switch {
		case f.null:
			return ""
		case f.of != nil:
			return string(f.cell.proto(protowire.Number(i + 1)))
		}
		return string(protoBytes([]byte(f.proto()))(protowire.Number(i + 1)))
	}, "")
}

// A registry has decoders by their ids.
type registry map[port.SchemaID]port.ValueReader

func (r registry) find(id port.SchemaID, _ bool) port.ValueReader { return r[id] }

// add registers a schema, and returns what precedes its values.
func (r registry) add(t testing.TB, kind, text string) string {
	t.Helper()
	reader, err := schema.Reader(port.Schema{Type: kind, Text: text})
	if err != nil {
		t.Fatalf("%v: %s", err, text)
	}
	id := uint32(len(r) + 1)
	r[port.NumberedSchema(id)] = reader
	return string(binary.BigEndian.AppendUint32([]byte{0}, id))
}

var converters = []string{"bare", "json", "avro", "protobuf"}

func (r registry) write(t testing.TB, converter string, n node) []byte {
	json := n.json(func(c *cell) string { return c.json })
	switch converter {
	case "json":
		json = `{"schema":` + n.connectSchema() + `,"payload":` + json + `}`
	case "avro":
		return []byte(r.add(t, "AVRO", n.avroSchema()) + n.avro())
	case "protobuf":
		return []byte(r.add(t, "PROTOBUF", `syntax = "proto3"; import "confluent/type/decimal.proto"; import "google/type/date.proto";
			import "google/type/timeofday.proto"; import "google/protobuf/timestamp.proto"; import "google/protobuf/wrappers.proto";
			`+n.protoSchema()+` message VariableScaleDecimal { int32 scale = 1; bytes value = 2; }`) + "\x00" + n.proto())
	}
	return []byte(json)
}

// generate returns a change as a converter writes it, and the key and value that apps must get.
func generate(t testing.TB, r *rand.Rand, schemas registry, converter string) (written port.Record, key, value string) {
	all := columnTypes()
	text := func(name, s string) node {
		c := textCell(s, s)
		return node{name: name, of: &columnType{json: `"type":"string"`, avro: `"string"`, proto: "string"}, cell: &c}
	}
	// Columns may have the names of an envelope's fields.
	names := []string{"id", "customer_id", "op", "before", "after", "source", "payload", "schema", "data"}
	r.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	var columns []node
	for n := 3 + r.IntN(6); len(columns) < n; {
		if of := &all[r.IntN(len(all))]; (converter != "bare" || of.plain) && (converter != "protobuf" || of.proto != "") {
			columns = append(columns, node{name: names[len(columns)], of: of})
		}
	}
	keys := 1 + r.IntN(3)
	row := func(name, secret string) node {
		row := node{name: name, fields: append([]node{}, columns...)}
		for i := range row.fields {
			c := row.fields[i].of.cell(r)
			row.fields[i].cell, row.fields[i].null = &c, i >= keys && r.IntN(5) == 0
		}
		row.fields = append(row.fields, text("owner", secret))
		return row
	}
	before, after, op := row("before", "SECRET"), row("after", "me"), string("crud"[r.IntN(4)])
	written.Key = schemas.write(t, converter, node{fields: after.fields[:keys]})
	var parts []string
	for _, f := range after.fields[:keys] {
		part := f.cell.want
		_ = json.Unmarshal([]byte(part), &part) // numbers stay
		if keys > 1 {
			part = strings.ReplaceAll(strings.ReplaceAll(part, "~", "~0"), "/", "~1")
		}
		parts = append(parts, part)
	}
	if value = after.json(func(c *cell) string { return c.want }); op == "d" {
		value = ""
	}
	switch way := r.IntN(3); {
	case way == 0:
		before.null, after.null = op == "c" || op == "r", op == "d"
		written.Value = schemas.write(t, converter, node{fields: []node{before, after, {name: "source", fields: []node{text("table", "orders")}}, text("op", op)}})
	case way == 1 && op == "d":
		written.Value = schemas.write(t, converter, node{fields: append(before.fields, text("__deleted", "true"))})
	case way == 1:
		written.Value = schemas.write(t, converter, node{fields: append(after.fields, text("__deleted", "false"))})
	case op == "d":
		written.Value = [][]byte{nil, []byte("null"), []byte(`{"schema":null,"payload":null}`)}[r.IntN(3)]
	default:
		written.Value = schemas.write(t, converter, after)
	}
	return written, strings.Join(parts, "/"), value
}

func TestGeneratedChanges(t *testing.T) {
	for converter, count := range map[string]uint64{"bare": 1000, "json": 1000, "avro": 1000, "protobuf": 150} {
		topic := New("", Debezium, true)
		for seed := range count {
			schemas := registry{}
			written, key, value := generate(t, rand.New(rand.NewPCG(seed, 1)), schemas, converter)
			got, err := topic.Convert(unknownTopic, written, schemas.find)
			if err != nil || got.Key == nil || string(got.Key) != key || string(got.Value) != value || (got.Value == nil) != (value == "") {
				t.Fatalf("%s, seed %d: %q %q: %v\n got %q %s\nwant %q %s", converter, seed, written.Key, written.Value, err, got.Key, got.Value, key, value)
			}
			// Neither a lost schema nor a cut value shows the row before.
			lost, _ := topic.Convert(unknownTopic, written, registry{}.find)
			written.Value = written.Value[:len(written.Value)*int(seed%100)/100]
			cut, _ := topic.Convert(unknownTopic, written, schemas.find)
			// Protobuf cannot tell a cut between two fields, such as before __deleted.
			if bytes.Contains(lost.Value, []byte("SECRET")) || bytes.Contains(cut.Value, []byte("SECRET")) && converter != "protobuf" {
				t.Fatalf("%s, seed %d: apps get %q and %q", converter, seed, lost.Value, cut.Value)
			}
		}
	}
}

// FuzzConvert gives every format any bytes, with the schemas of generated changes.
func FuzzConvert(f *testing.F) {
	schemas, r := registry{}, rand.New(rand.NewPCG(1, 2))
	for i := range 24 {
		written, _, _ := generate(f, r, schemas, converters[i%len(converters)])
		f.Add(written.Key, written.Value)
	}
	for _, c := range examples {
		f.Add([]byte(c.key), []byte(c.value))
	}
	topics := []*Topic{New("", Debezium, true), New("", Connect, true), New("", MongoDB, true), New("windowed-changelog", "int", true),
		New("session:connect", "double", true), New("windowed:schema", "int", true), New("long", "long", false)}
	f.Fuzz(func(t *testing.T, key, value []byte) {
		for _, topic := range topics {
			given := port.Record{Key: bytes.Clone(key), Value: bytes.Clone(value)}
			got, err := topic.Convert(unknownTopic, given, schemas.find)
			switch {
			case err != nil && (strings.Contains(err.Error(), "a bug") || strings.Contains(err.Error(), "library for such")):
				t.Fatalf("%s: %v", topic.Name, err)
			case !bytes.Equal(given.Key, key) || !bytes.Equal(given.Value, value):
				t.Fatalf("%s has changed the record", topic.Name)
			case (err != nil) != (string(got.Key) == port.Withheld || string(got.Value) == port.Withheld):
				t.Fatalf("%s: %q %q with the error %v", topic.Name, got.Key, got.Value, err)
			case got.Value != nil && string(got.Value) != port.Withheld && !json.Valid(got.Value):
				t.Fatalf("%s: the value is not JSON: %q", topic.Name, got.Value)
			case len(got.Value) > minRoom+maxGrowth*len(value):
				t.Fatalf("%s: %d bytes from %d", topic.Name, len(got.Value), len(value))
			}
		}
	})
}
