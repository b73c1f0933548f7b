package schema

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/bridge"
)

// A client's key is encoded only if it would be decoded to exactly the same text. Otherwise it is
// refused, and the error says how to write it.
func TestPublishedKeys(t *testing.T) {
	schemas := map[string][2]string{
		"text": {"", `"string"`}, "long": {"", `"long"`}, "either": {"", `["null","long","string"]`}, "day": {"", `{"type":"int","logicalType":"date"}`},
		"record": {"", `{"type":"record","name":"k","fields":[{"name":"shop","type":"string"},{"name":"n","type":"int","default":1}]}`},
		"json":   {"JSON", `{"type":"integer"}`}, "proto": {"PROTOBUF", `syntax = "proto3"; message K { int64 id = 1; }`},
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		s, ok := schemas[strings.TrimSuffix(strings.TrimPrefix(q.URL.Path, "/subjects/"), "-key/versions/latest")]
		if !ok {
			w.WriteHeader(http.StatusNotFound)
			return
		}
		_ = json.NewEncoder(w).Encode(map[string]any{"subject": "x", "version": 1, "id": 5, "schema": s[1], "schemaType": s[0]})
	}))
	defer server.Close()
	r, err := NewRegistry(RegistryConfig{URLs: []string{server.URL}, Transport: withoutAssociations{http.DefaultTransport}})
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ topic, key, want string }{ // want: the bytes after the schema's id, or "!" and the error
		{"text", "42", "\x0442"}, {"text", "a/\"b\"", "\x0aa/\"b\""}, {"text", "", "\x00"}, {"text", "\xff", "!write it as"},
		{"long", "42", "\x54"}, {"long", "-1", "\x01"}, {"long", "042", "!write it as \"42\""}, {"long", "4e1", "!want a whole number"}, {"long", "x", "!want a whole number"},
		{"either", "42", "\x02\x54"}, {"either", "x", "\x04\x02x"}, {"day", "1970-01-02", "\x02"}, {"day", "1", "!write it as \"1970-01-02\""},
		{"record", `{"shop":"a","n":2}`, "\x02a\x04"}, {"record", `{"n":2,"shop":"a"}`, `!write it as "{\"shop\"`}, {"record", `{"shop":"a"}`, "!write it as"}, {"record", "a", "!want an object"},
		{"json", "42", "42"}, {"json", "x", "!"}, {"proto", `{"id":"7"}`, "\x00\x08\x07"},
	} {
		got, err := r.EncodeKey(context.Background(), c.topic, []byte(c.key))
		wrong, refused := strings.CutPrefix(c.want, "!")
		var mismatch *bridge.SchemaMismatchError
		switch {
		case refused:
			if !errors.As(err, &mismatch) || !strings.HasPrefix(err.Error(), "the key does not match the topic's schema: "+wrong) {
				t.Errorf("%s %q: %q %v, want %q", c.topic, c.key, got, err, wrong)
			}
		case err != nil || string(got) != "\x00\x00\x00\x00\x05"+c.want:
			t.Errorf("%s %q: %q %v, want %q", c.topic, c.key, got, err, c.want)
		}
	}
	if _, err := r.EncodeKey(context.Background(), "none", []byte("x")); err == nil || errors.As(err, new(*bridge.SchemaMismatchError)) {
		t.Errorf("a topic whose keys have no schema: %v", err)
	}
}
