package schema

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"pgregory.net/rapid"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/race"
)

func describe(t testing.TB, s bridge.Schema) *Model {
	t.Helper()
	m, err := ModelOf(s, "orders")
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// compileModel compiles a model, which is a JSON Schema, to a validator.
func compileModel(t rapid.TB, m *Model) *jsonschema.Schema {
	t.Helper()
	whole, err := json.Marshal(object{"$schema": "http://json-schema.org/draft-07/schema#", "$ref": ModelRefs + m.Root, "components": object{"schemas": m.Types}})
	if err != nil {
		t.Fatal(err)
	}
	doc, err := jsonschema.UnmarshalJSON(bytes.NewReader(whole))
	if err != nil {
		t.Fatal(err)
	}
	c := jsonschema.NewCompiler()
	if err := c.AddResource("model", doc); err != nil {
		t.Fatal(err)
	}
	s, err := c.Compile("model")
	if err != nil {
		t.Fatalf("%s: %v", whole, err)
	}
	return s
}

func fits(t testing.TB, s *jsonschema.Schema, text string) error {
	t.Helper()
	value, err := jsonschema.UnmarshalJSON(strings.NewReader(text))
	if err != nil {
		t.Fatal(err)
	}
	return s.Validate(value)
}

// The JSON that apps get for values from Java fits the model of the schema.
func TestModelOfValuesFromJava(t *testing.T) {
	schema, err := os.ReadFile("testdata/order.avsc")
	if err != nil {
		t.Fatal(err)
	}
	file, err := os.Open("testdata/order.txt")
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	s := compileModel(t, describe(t, bridge.Schema{Type: "AVRO", Text: string(schema)}))
	n := 0
	for lines := bufio.NewScanner(file); lines.Scan(); n++ {
		_, value, _ := strings.Cut(lines.Text(), " ")
		if err := fits(t, s, value); err != nil {
			t.Errorf("%s\n%v", value, err)
		}
	}
	if n == 0 {
		t.Error("there are no values")
	}
}

// Each type of a model has a name, so that tools can generate types from it.
func TestModels(t *testing.T) {
	self := bridge.Schema{Type: "JSON", Text: `{"$id":"https://shop/order.json","title":"My order!","properties":{"next":{"$ref":"#"},"again":{"$ref":"https://shop/order.json"},
		"line":{"$ref":"#/definitions/Line"},"price":{"$ref":"money.json#/$defs/Money"}},"definitions":{"Line":{"type":"string"}}}`,
		References: []bridge.SchemaReference{{Name: "money.json", Text: `{"$defs":{"Money":{"type":"integer","minimum":0}}}`}}}
	for _, c := range []struct {
		schema     bridge.Schema
		root, want string
	}{
		{bridge.Schema{Text: `"long"`}, "orders", `{"orders":{"format":"int64","type":"integer"}}`},
		{bridge.Schema{Text: `["null",{"type":"int","logicalType":"time-millis"}]`}, "orders", `{"orders":{"type":["string","null"]}}`},
		{bridge.Schema{Text: `{"type":"record","name":"a.X","doc":"mine","fields":[{"name":"z","type":{"type":"record","name":"b_X","fields":[]}},
			{"name":"e","doc":"a <b>","type":["null",{"type":"enum","name":"E","symbols":["P"]}],"default":null},{"name":"d","type":{"type":"bytes","logicalType":"decimal","precision":4,"scale":2},"default":"\u0001"}]}`}, "X",
			`{"E":{"enum":["P"],"type":"string"},"X":{"additionalProperties":false,"description":"mine","properties":{"z":{"$ref":"#/components/schemas/b_X"},` +
				`"e":{"anyOf":[{"$ref":"#/components/schemas/E"},{"type":"null"}],"default":null,"description":"a \u003cb\u003e"},"d":{"default":"0.01","format":"decimal","type":"string"}},` +
				`"required":["z"],"type":"object"},"b_X":{"additionalProperties":false,"properties":{},"required":[],"type":"object"}}`},
		{bridge.Schema{Type: "PROTOBUF", Text: "syntax = \"proto3\";\n// of a shop\nmessage O { int64 an_id = 1;\nO next = 2; // why\nmap<string, bytes> m = 3; }"}, "O",
			`{"O":{"additionalProperties":false,"description":"of a shop","properties":{"anId":{"format":"int64","type":"string"},"next":{"$ref":"#/components/schemas/O","description":"why"},` +
				`"m":{"additionalProperties":{"contentEncoding":"base64","type":"string"},"type":"object"}},"type":"object"}}`},
		{self, "My_order", `{"Line":{"type":"string"},"Money":{"minimum":0,"type":"integer"},"My_order":{"properties":{"again":{"$ref":"#/components/schemas/My_order"},` +
			`"line":{"$ref":"#/components/schemas/Line"},"next":{"$ref":"#/components/schemas/My_order"},"price":{"$ref":"#/components/schemas/Money"}},"title":"My order!"}}`},
	} {
		m := describe(t, c.schema)
		got, err := json.Marshal(m.Types)
		if err != nil || m.Root != c.root || string(got) != c.want {
			t.Errorf("%s: %s, %v\n%s, want\n%s", c.schema.Text, m.Root, err, got, c.want)
		}
		compileModel(t, m)
	}
}

// The model of any JSON Schema is valid, and accepts the values that the schema accepts.
func TestModelsOfOddDocuments(t *testing.T) {
	for schema, value := range map[string]string{
		`true`: `1`,
		`{"type":"number","minimum":1,"exclusiveMinimum":true}`:                                   `2`,
		`{"type":"any","required":true,"pattern":"(?<","minLength":-1,"items":7,"properties":[]}`: `2`,
		`{"items":[{"type":"string"}],"additionalItems":{"type":"null"}}`:                         `["x",null]`,
		`{"prefixItems":[{"type":"string"}],"items":{"type":"null"}}`:                             `["x",null]`,
		`{"patternProperties":{"^x":{}},"additionalProperties":false}`:                            `{"x1":1}`,
		`{"not":{"pattern":"x"}}`: `"y"`,
		`{"oneOf":[{"type":"string","pattern":"^a"},{"type":"string","pattern":"^b"}]}`: `"a"`,
		`{"anyOf":[{"type":"string"}],"oneOf":[{"type":"string"},{"type":"null"}]}`:     `"a"`,
		`{"$ref":"#/nowhere"}`:      `1`,
		`{"$ref":"#anchor"}`:        `1`,
		`{"$ref":"#"}`:              `1`,
		`{"enum":[1,{"$ref":"x"}]}`: `{"$ref":"x"}`,
	} {
		if err := fits(t, compileModel(t, describe(t, bridge.Schema{Type: "JSON", Text: schema})), value); err != nil {
			t.Errorf("%s: %v", schema, err)
		}
	}
	// This schema refers to each of 5,000 nested parts. A model that repeats every part in full
	// would take gigabytes.
	depth := race.Less(5000, 500)
	deep := strings.Repeat(`{"items":`, depth) + "{}" + strings.Repeat("}", depth)
	var refs []string
	for i := range depth {
		refs = append(refs, `{"$ref":"#/a`+strings.Repeat("/items", i)+`"}`)
	}
	if m, err := ModelOf(bridge.Schema{Type: "JSON", Text: `{"a":` + deep + `,"allOf":[` + strings.Join(refs, ",") + `]}`}, "x"); err == nil {
		size := 0
		for _, text := range m.Types {
			size += len(text)
		}
		if size > maxModel {
			t.Errorf("%d bytes", size)
		}
	}
}

// A topic's model is requested from the registry once a minute. While the registry is down, the
// last model stays in use. A topic without a schema is no error.
func TestModelOfATopic(t *testing.T) {
	var asked atomic.Int64
	var away atomic.Bool
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		asked.Add(1)
		switch {
		case away.Load():
			w.WriteHeader(http.StatusBadGateway)
		case strings.HasPrefix(q.URL.Path, "/subjects/orders-value/"):
			_ = json.NewEncoder(w).Encode(map[string]any{"subject": "orders-value", "version": 2, "id": 258, "schema": `"long"`})
		default:
			w.WriteHeader(http.StatusNotFound)
		}
	}))
	defer server.Close()
	r, err := NewRegistry(RegistryConfig{URLs: []string{server.URL}, Transport: withoutAssociations{http.DefaultTransport}})
	if err != nil {
		t.Fatal(err)
	}
	for _, gone := range []bool{false, false, true} {
		if away.Store(gone); gone {
			known, _ := r.models.Load("orders")
			known.(*newestModel).until = time.Time{}
		}
		if m, err := r.Model(context.Background(), "orders"); err != nil || m == nil || m.Root != "orders" {
			t.Errorf("registry down: %v: %v %v", gone, m, err)
		}
	}
	for range 2 {
		if _, err := r.Model(context.Background(), "prices"); err == nil {
			t.Error("there is a model without the registry")
		}
	}
	away.Store(false)
	if m, err := r.Model(context.Background(), "chat"); m != nil || err != nil {
		t.Errorf("a topic without a schema: %v %v", m, err)
	}
	if n := asked.Load(); n != 4 {
		t.Errorf("asked %d times", n)
	}
}
