package schema

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"
	"github.com/twmb/avro"

	"github.com/tidewire/tidewire/bridge"
)

// newWriter returns a writer for values.
func newWriter(s bridge.Schema) (writer, error) { return newWriterOf(s, false) }

const purchase = `{"type":"record","name":"Purchase","namespace":"shop","fields":[
	{"name":"id","type":"long"},{"name":"note","type":["null","string"],"default":null},{"name":"state","type":{"type":"enum","name":"State","symbols":["NEW","PAID"]},"default":"NEW"},
	{"name":"price","type":{"type":"bytes","logicalType":"decimal","precision":6,"scale":2}},{"name":"at","type":["null",{"type":"long","logicalType":"timestamp-millis"}],"default":null},
	{"name":"lines","type":{"type":"array","items":{"type":"record","name":"Line","fields":[{"name":"sku","type":"string"},{"name":"n","type":"int"}]}},"default":[]},
	{"name":"tags","type":{"type":"map","values":"double"},"default":{}},{"name":"part","type":["null","Line","Purchase"],"default":null}]}`

func writerFor(t testing.TB, s bridge.Schema) writer {
	t.Helper()
	w, err := newWriter(s)
	if err != nil {
		t.Fatal(err)
	}
	return w
}

// A published value is read back unchanged, with defaults for missing fields. Another Avro library
// can read it too.
func TestPublishedAvro(t *testing.T) {
	s := bridge.Schema{Text: purchase}
	w, r, other := writerFor(t, s), readerOf(t, s), avro.MustParse(purchase)
	rest := `"tags":{},"part":null}`
	for published, want := range map[string]string{
		`{"id":7,"price":"40.58"}`: `{"id":7,"note":null,"state":"NEW","price":"40.58","at":null,"lines":[],` + rest,
		`{"price":-1.5,"id":"9007199254740993","state":"PAID","note":"é\n","at":"2023-11-14T23:13:20+01:00","lines":[{"sku":"a","n":1},{"n":-2,"sku":""}]}`: `{"id":9007199254740993,"note":"é\n","state":"PAID","price":"-1.50","at":"2023-11-14T22:13:20.000Z","lines":[{"sku":"a","n":1},{"sku":"","n":-2}],` + rest,
		`{"id":1,"price":1,"note":{"string":"x"},"tags":{"b":1.5,"a":"NaN"},"part":{"shop.Line":{"sku":"s","n":2}}}`:                                        `{"id":1,"note":"x","state":"NEW","price":"1.00","at":null,"lines":[],"tags":{"b":1.5,"a":"NaN"},"part":{"sku":"s","n":2}}`,
		`{"id":1,"price":1,"part":{"id":2,"price":"2"}}`: `{"id":1,"note":null,"state":"NEW","price":"1.00","at":null,"lines":[],"tags":{},"part":{"id":2,"note":null,"state":"NEW","price":"2.00","at":null,"lines":[],"tags":{},"part":null}}`,
	} {
		b, err := w([]byte(published))
		if err != nil {
			t.Errorf("%s: %v", published, err)
			continue
		}
		if got, err := r.AppendJSON(nil, b); err != nil || string(got) != want {
			t.Errorf("%s: %s %v, want %s", published, got, err, want)
		}
		var v any
		if rest, err := other.Decode(b, &v); err != nil || len(rest) > 0 {
			t.Errorf("%s: another reader finds %v, %d bytes left over, %v", published, v, len(rest), err)
		}
	}
}

// If a published value does not fit the schema, the error says where and why.
func TestPublishedValuesThatDoNotFit(t *testing.T) {
	w := writerFor(t, bridge.Schema{Text: purchase})
	for published, want := range map[string]string{
		`[]`:                                                     `want an object, not []`,
		`{"id":7}`:                                               `price: it is missing`,
		`{"id":7,"price":1,"colour":"red"}`:                      `colour: the schema has no such field`,
		`{"id":7.5,"price":1}`:                                   `id: want a whole number of 64 bits, not 7.5`,
		`{"id":12345678901234567890,"price":1}`:                  `id: want a whole number`,
		`{"id":1,"price":"1.005"}`:                               `price: want a decimal of at most 6 digits, 2 of them after the point`,
		`{"id":1,"price":"1234567"}`:                             `price: want a decimal`,
		`{"id":1,"price":1,"state":"OLD"}`:                       `state: want one of "NEW", "PAID", not "OLD"`,
		`{"id":1,"price":1,"note":7}`:                            `note: want text, not 7`,
		`{"id":1,"price":1,"at":"yesterday"}`:                    `at: want a time such as`,
		`{"id":1,"price":1,"at":"2023-11-14T22:13:20.0001Z"}`:    `at: want a time such as`,
		`{"id":1,"price":1,"lines":[{"sku":"a","n":1},{"n":1}]}`: `lines[1].sku: it is missing`,
		`{"id":1,"price":1,"tags":{"a":"x"}}`:                    `tags.a: want a number`,
		`{"id":1,"price":1,"part":{"id":3}}`:                     `part: want a value that matches one of the schema's types`,
	} {
		b, err := w([]byte(published))
		var wrong *mismatchError
		if !errors.As(err, &wrong) || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%s: %x %v, want %s", published, b, err, want)
		}
	}
	// The value may have any of several nested types, at each level.
	many := writerFor(t, bridge.Schema{Text: `{"type":"record","name":"a","fields":[{"name":"x","type":["null","a",{"type":"record","name":"b","fields":[{"name":"x","type":["null","a","b"]}]}]}]}`})
	if _, err := many([]byte(strings.Repeat(`{"x":`, 60) + "1" + strings.Repeat("}", 60))); err == nil {
		t.Error("a value that fits no type was accepted")
	}
}

func TestPublishedProtobufAndJSON(t *testing.T) {
	w, r := writerFor(t, orders), readerOf(t, orders)
	b, err := w([]byte(`{"id":"7","state":"PAID","byName":{"b":{"sku":"x"},"a":{}}}`))
	if err != nil {
		t.Fatal(err)
	}
	if got, err := r.AppendJSON(nil, b); err != nil || !strings.HasPrefix(string(got), `{"id":"7","state":"PAID",`) {
		t.Errorf("%s %v", got, err)
	}
	if _, err := w([]byte(`{"colour":1}`)); err == nil || !strings.Contains(err.Error(), `unknown field "colour"`) {
		t.Errorf("%v", err)
	}
	numbers := writerFor(t, bridge.Schema{Type: "PROTOBUF", Text: `syntax = "proto3"; import "google/protobuf/any.proto"; import "google/protobuf/struct.proto";
		message M { double d = 1; repeated float f = 2; google.protobuf.Value v = 3; google.protobuf.Any a = 4; map<string, M> m = 5; int64 i = 6; }`})
	for value, why := range map[string]string{
		`{"d":0.1,"f":["1.5","NaN",0],"v":{"a":[1,null]},"i":12345678901234567,"a":{"@type":"/M","d":7}}`: "",
		`{"d":12345678901234567}`: "d: want a number that a double can hold", `{"d":1e-400}`: "d: want", `{"m":{"x":{"f":[1,"16777217"]}}}`: "m.x.f[1]: want a number that a float",
		`{"v":{"a":[12345678901234567]}}`: "v: want", `{"a":{"d":1e-400,"@type":"/M"}}`: "a.d: want",
		// For each Any, the library searches all of its content for the type.
		strings.Repeat(`{"a":`, 100) + `{"@type":"/M","f":[` + strings.Repeat("1,", 50_000) + `1]}` + strings.Repeat(`,"@type":"/M"}`, 99) + "}": string(errTooMuch),
	} {
		if _, err := numbers([]byte(value)); (err == nil) != (why == "") || err != nil && !strings.HasPrefix(err.Error(), why) {
			t.Errorf("%.60s: %v, want %s", value, err, why)
		}
	}
	needs := writerFor(t, bridge.Schema{Type: "PROTOBUF", Text: `syntax = "proto2"; message M { required string id = 1; }`})
	if _, err := needs([]byte(`{}`)); err == nil || err.Error() != "required field M.id not set" {
		t.Errorf("%v", err)
	}
	check := writerFor(t, bridge.Schema{Type: "JSON", Text: `{"type":"object","properties":{"a":{"$ref":"positive.json"}},"additionalProperties":false}`,
		References: []bridge.SchemaReference{{Name: "positive.json", Text: `{"type":"integer","minimum":1}`}}})
	if b, err := check([]byte(`{"a": 1}`)); err != nil || string(b) != `{"a": 1}` {
		t.Errorf("%s %v", b, err)
	}
	if _, err := check([]byte(`{"a":0}`)); err == nil || !strings.HasPrefix(err.Error(), "a: ") {
		t.Errorf("%v", err)
	}
	file := filepath.Join(t.TempDir(), "schema.json")
	if err := os.WriteFile(file, []byte(`{"type":"object"}`), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := newWriter(bridge.Schema{Type: "JSON", Text: fmt.Sprintf(`{"$ref":"file://%s"}`, file)}); err == nil {
		t.Error("a schema can make the node read a file")
	}
}

// Once a minute, one publish requests the newest schema. While the registry is down, the last one
// stays in use.
func TestNewestSchemaOfATopic(t *testing.T) {
	var asked atomic.Int64
	var away atomic.Bool
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		asked.Add(1)
		switch {
		case away.Load():
			w.WriteHeader(http.StatusBadGateway)
		case q.URL.Path == "/schemas/ids/17":
			_ = json.NewEncoder(w).Encode(map[string]any{"schema": `"int"`})
		case q.URL.Path == "/subjects/orders-value/versions/latest" || q.URL.Path == "/subjects/orders-value/versions/-1":
			_ = json.NewEncoder(w).Encode(map[string]any{"subject": "orders-value", "version": 2, "id": 258, "schema": `"long"`})
		default:
			w.WriteHeader(http.StatusNotFound)
			fmt.Fprint(w, `{"error_code":40401,"message":"Subject not found"}`)
		}
	}))
	defer server.Close()
	var log bytes.Buffer
	r, err := NewRegistry(RegistryConfig{URLs: []string{server.URL}, Transport: withoutAssociations{http.DefaultTransport}, Pinned: map[string]uint32{"pinned-value": 17}, Log: zerolog.New(&log)})
	if err != nil {
		t.Fatal(err)
	}
	for range 3 {
		if b, err := r.Encode(context.Background(), "orders", []byte(" 7 ")); err != nil || string(b) != "\x00\x00\x00\x01\x02\x0e" {
			t.Errorf("%x %v", b, err)
		}
	}
	if n := asked.Load(); n != 1 {
		t.Errorf("asked %d times", n)
	}
	var mismatch *bridge.SchemaMismatchError
	for _, value := range []string{`"x"`, `{`} {
		if _, err := r.Encode(context.Background(), "orders", []byte(value)); !errors.As(err, &mismatch) {
			t.Errorf("%s: %v", value, err)
		}
	}
	if _, err := r.Encode(context.Background(), "prices", []byte("7")); !errors.As(err, new(*bridge.SchemaError)) || !strings.Contains(log.String(), "prices-value") {
		t.Errorf("a topic without a schema: %v, and the log says %s", err, &log)
	}
	log.Reset()
	if b, err := r.Encode(context.Background(), "pinned", []byte("7")); err != nil || string(b) != "\x00\x00\x00\x00\x11\x0e" {
		t.Errorf("a pinned schema: %x %v", b, err)
	}
	known, _ := r.newest.Load("orders-value")
	for i, gone := range []bool{true, true, false, false} {
		away.Store(gone)
		known.(*newest).since = known.(*newest).since.Add(-2 * newestFor)
		if b, err := r.Encode(context.Background(), "orders", []byte("7")); err != nil || len(b) != 6 {
			t.Errorf("while the registry is down: %x %v", b, err)
		}
		if warned, over := strings.Count(log.String(), `"warn"`), strings.Count(log.String(), `"info"`); warned != 1 || over != i/2 {
			t.Errorf("minute %d: the log says\n%s", i, &log)
		}
	}
}

// The node requests the newest schema only once a minute, so a client may know a newer one. The
// node must ask again before it refuses a value. Before, it refused the publish for good, and the
// record was lost.
func TestPublishWithASchemaNewerThanTheKnownOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		version, asked, away := 1, 0, false
		registry := roundTrip(func(q *http.Request) (*http.Response, error) {
			asked++
			if away {
				return nil, errors.New("away")
			}
			rec := httptest.NewRecorder()
			schema := []string{`"long"`, `"string"`}[version-1]
			_ = json.NewEncoder(rec).Encode(map[string]any{"subject": "orders-value", "version": version, "id": version, "schema": schema})
			return rec.Result(), nil
		})
		r, err := NewRegistry(RegistryConfig{URLs: []string{"http://registry"}, Transport: withoutAssociations{registry}, Log: zerolog.Nop()})
		if err != nil {
			t.Fatal(err)
		}
		publish := func(value string) error {
			time.Sleep(time.Millisecond)
			_, err := r.Encode(t.Context(), "orders", []byte(value))
			return err
		}
		if err := publish("7"); err != nil {
			t.Fatal(err)
		}
		var mismatch *bridge.SchemaMismatchError
		begun, before := time.Now(), asked
		for range 5 {
			if err := publish(`"new"`); !errors.As(err, &mismatch) {
				t.Errorf("a value that fits no schema: %v", err)
			}
		}
		if n := asked - before; n != 5 || time.Since(begun) < 5*mismatchRefreshInterval {
			t.Errorf("the registry was asked %d times in %v", n, time.Since(begun))
		}
		version = 2
		if err := publish(`"new"`); err != nil {
			t.Errorf("a value that fits the newest schema: %v", err)
		}
		away = true
		if err := publish("7"); err == nil || errors.As(err, &mismatch) {
			t.Errorf("a value that may fit a newer schema, and the registry is down: %v", err)
		}
		if err := publish(`"old"`); err != nil {
			t.Errorf("a value that fits while the registry is down: %v", err)
		}
	})
}

type roundTrip func(*http.Request) (*http.Response, error)

func (f roundTrip) RoundTrip(q *http.Request) (*http.Response, error) { return f(q) }

// While the registry is down, only the first publish waits for it. The next ones fail at once.
func TestPublishesWhileTheRegistryIsDown(t *testing.T) {
	var asked atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		asked.Add(1)
		w.WriteHeader(http.StatusServiceUnavailable)
	}))
	defer server.Close()
	r, err := NewRegistry(RegistryConfig{URLs: []string{server.URL}, Transport: withoutAssociations{http.DefaultTransport}})
	if err != nil {
		t.Fatal(err)
	}
	var first int32
	for i := range 10 {
		if _, err := r.Encode(t.Context(), "orders", []byte("1")); err == nil {
			t.Fatal("a publish succeeded")
		}
		if i == 0 {
			first = asked.Load()
		}
	}
	if n := asked.Load(); n != first {
		t.Errorf("asked %d times for the first publish, and %d for ten", first, n)
	}
}

// Any published value is refused or can be read back.
func FuzzPublishedAvro(f *testing.F) {
	s := bridge.Schema{Text: purchase}
	w, r := writerFor(f, s), readerOf(f, s)
	f.Add([]byte(`{"id":7,"price":"40.58","lines":[{"sku":"a","n":1}],"tags":{"a":1e3},"at":"2023-11-14T22:13:20Z"}`))
	f.Fuzz(func(t *testing.T, published []byte) {
		if !json.Valid(published) {
			return
		}
		b, err := w(bytes.TrimSpace(published))
		if err != nil {
			return
		}
		if got, err := r.AppendJSON(nil, b); err != nil {
			t.Errorf("%s became %x, which is %s %v", published, b, got, err)
		}
	})
}

// If the schema is just "bytes", the value has no length in front, as Java's deserializers expect.
func TestPublishedBytes(t *testing.T) {
	write, err := newWriter(bridge.Schema{Text: `"bytes"`})
	if err != nil {
		t.Fatal(err)
	}
	if got, err := write([]byte(`"AP8Q"`)); err != nil || string(got) != "\x00\xff\x10" {
		t.Errorf("%x %v", got, err)
	}
}

// A short publish may become much longer when it is read, because of defaults. If readers would
// refuse it as too long, it is not written.
func TestPublishThatNobodyCouldRead(t *testing.T) {
	text := `{"type":"record","name":"Cart","fields":[{"name":"items","type":{"type":"array","items":{"type":"record","name":"Item","fields":[
		{"name":"deliveryInstructionsOfTheCustomer","type":["null","string"],"default":null}]}}}]}`
	registry := roundTrip(func(*http.Request) (*http.Response, error) {
		w := httptest.NewRecorder()
		_ = json.NewEncoder(w).Encode(map[string]any{"subject": "carts-value", "version": 1, "id": 4, "schema": text})
		return w.Result(), nil
	})
	synctest.Test(t, func(t *testing.T) { // the clock stands still, so a busy machine does not reach the time limit first
		r, err := NewRegistry(RegistryConfig{URLs: []string{"http://registry.invalid"}, Transport: withoutAssociations{registry}})
		if err != nil {
			t.Fatal(err)
		}
		for items, want := range map[int]error{1000: nil, 300_000: errTooLong} {
			_, err := r.Encode(t.Context(), "carts", []byte(`{"items":[`+strings.Repeat("{},", items-1)+`{}]}`))
			if !errors.Is(err, want) || want != nil && !errors.As(err, new(*bridge.SchemaMismatchError)) {
				t.Errorf("%d items: %v, want %v", items, err, want)
			}
		}
	})
}

func BenchmarkPublishedJSON(b *testing.B) {
	w := writerFor(b, bridge.Schema{Type: "JSON", Text: `{"type":"object","required":["id"],"properties":{"id":{"type":"integer","minimum":1},
		"lines":{"type":"array","items":{"type":"object","properties":{"sku":{"type":"string","pattern":"^[a-z]+$"},"n":{"type":"integer"}}}}}}`})
	value := []byte(`{"id":7,"lines":[` + strings.Repeat(`{"sku":"abc","n":1},`, 9) + `{"sku":"x","n":2}]}`)
	b.ReportAllocs()
	for b.Loop() {
		if _, err := w(value); err != nil {
			b.Fatal(err)
		}
	}
}
