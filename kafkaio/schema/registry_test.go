package schema

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge"
)

// If a registry's answer is final, the error is ErrNoSchema. If the answer may change, the error is
// another one, so that the node asks again. Both errors are short, to keep the log small.
func TestAnswersOfRegistries(t *testing.T) {
	refers := func(subject string) map[string]any {
		return map[string]any{"schema": `"int"`, "references": []any{map[string]any{"name": subject, "subject": subject, "version": 1}}}
	}
	answers := map[string]any{
		"/schemas/ids/1": map[string]any{"schema": `"int"`},
		"/schemas/ids/2": refers("gone"),
		"/schemas/guids/cc0e0e0e-53c1-4a1a-8f1a-000000000001": refers("loop"),
		"/schemas/ids/3":            map[string]any{"schema": strings.Repeat("x", bridge.MaxSchema+1)},
		"/schemas/ids/4":            refers("loop"),
		"/subjects/loop/versions/1": refers("loop"),
		"/schemas/ids/5":            refers("chain0"),
		"/schemas/ids/6":            http.StatusUnauthorized,
		"/schemas/ids/7":            http.StatusServiceUnavailable,
		"/schemas/ids/8":            http.StatusTooManyRequests,
	}
	for i := range maxReferences + 1 {
		answers[fmt.Sprintf("/subjects/chain%d/versions/1", i)] = refers(fmt.Sprintf("chain%d", i+1))
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		switch answer := answers[q.URL.Path].(type) {
		case nil:
			w.WriteHeader(http.StatusNotFound)
			fmt.Fprint(w, `{"error_code":40403,"message":"Schema not found"}`)
		case int:
			w.WriteHeader(answer)
			fmt.Fprint(w, "<html>", strings.Repeat("sorry ", 10000))
		default:
			_ = json.NewEncoder(w).Encode(answer)
		}
	}))
	defer server.Close()
	r, err := NewRegistry(RegistryConfig{URLs: []string{server.URL}, Transport: withoutAssociations{http.DefaultTransport}})
	if err != nil {
		t.Fatal(err)
	}
	byGUID := bridge.SchemaID{0xcc, 0x0e, 0x0e, 0x0e, 0x53, 0xc1, 0x4a, 0x1a, 0x8f, 0x1a, 15: 1}
	if s, err := r.Schema(t.Context(), byGUID); err != nil || s.Text != `"int"` || len(s.References) != 1 {
		t.Errorf("by its GUID: %+v %v", s, err)
	}
	for id, want := range map[uint32]struct {
		ok, never bool
		says      string
	}{
		1: {ok: true}, 2: {never: true, says: `"gone"`}, 3: {never: true, says: "1048576 bytes"}, 4: {ok: true}, 5: {never: true, says: "more than 256"},
		6: {says: "401"}, 7: {says: "503"}, 8: {says: "429"}, 9: {never: true, says: "Schema not found"},
	} {
		_, err := r.Schema(t.Context(), bridge.NumberedSchema(id))
		if (err == nil) != want.ok || errors.Is(err, bridge.ErrNoSchema) != want.never || err != nil && (!strings.Contains(err.Error(), want.says) || len(err.Error()) > 400) {
			t.Errorf("schema %d: %.500v", id, err)
		}
	}
}

// If a fault will last, the client's error says so, so that it does not repeat the publish again
// and again. The registry's address and answer appear only in the log.
func TestLastingFaultsOfRegistries(t *testing.T) {
	const secret = "s3cret"
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		topic, _, _ := strings.Cut(strings.TrimPrefix(q.URL.Path, "/subjects/"), "-value")
		switch topic {
		case "refused":
			w.WriteHeader(http.StatusForbidden)
		case "odd":
			fmt.Fprint(w, `{"subject":"odd-value","version":1,"id":7,"schema":"\"Nobody\""}`)
		case "broken":
			w.WriteHeader(http.StatusBadGateway)
			fmt.Fprint(w, "you sent ", q.Header)
		default:
			w.WriteHeader(http.StatusNotFound)
			fmt.Fprint(w, `{"error_code":40401,"message":"Subject not found"}`)
		}
	}))
	t.Cleanup(server.Close)
	for topic, want := range map[string]string{
		"none": "no usable schema for none-value", "refused": "refuses the login", "odd": "no usable schema for odd-value", "broken": "",
	} {
		t.Run(topic, func(t *testing.T) {
			t.Parallel() // each is asked for again after a second
			var log bytes.Buffer
			r, err := NewRegistry(RegistryConfig{URLs: []string{server.URL}, Transport: withoutAssociations{http.DefaultTransport}, Log: zerolog.New(&log),
				Headers: func() http.Header { return http.Header{"X-Key": {secret}} }})
			if err != nil {
				t.Fatal(err)
			}
			_, err = r.Encode(t.Context(), topic, []byte("1"))
			var lasting *bridge.SchemaError
			if errors.As(err, &lasting) != (want != "") || !strings.Contains(err.Error(), want) || lasting != nil && strings.Contains(err.Error(), "127.0.0.1") {
				t.Error(err)
			}
			if said := log.String(); strings.Count(said, "\n") != 1 || !strings.Contains(said, topic+"-value") || strings.Contains(said+err.Error(), secret) {
				t.Errorf("%v, and the log says %s", err, said)
			}
		})
	}
}

// If a topic gets its schema after a publish was refused, the next publish uses it at once. It
// must, because clients give up a publish that is refused for good.
func TestASubjectThatHasJustCome(t *testing.T) {
	var there atomic.Bool
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if !there.Load() {
			w.WriteHeader(http.StatusNotFound)
			return
		}
		fmt.Fprint(w, `{"subject":"orders-value","version":1,"id":7,"schema":"\"int\""}`)
	}))
	defer server.Close()
	r, err := NewRegistry(RegistryConfig{URLs: []string{server.URL}, Transport: withoutAssociations{http.DefaultTransport}})
	if err != nil {
		t.Fatal(err)
	}
	for _, now := range []bool{false, true} {
		there.Store(now)
		if _, err := r.Encode(t.Context(), "orders", []byte("1")); (err == nil) != now {
			t.Errorf("with a schema: %v: %v", now, err)
		}
	}
}

// If a schema refers to versions that were deleted since, the node asks the registry for deleted
// versions too.
func TestDeletedReferences(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		switch {
		case q.URL.Path == "/schemas/ids/7":
			fmt.Fprint(w, `{"schema":"\"Customer\"","references":[{"name":"Customer","subject":"customer","version":1}]}`)
		case q.URL.Query().Get("deleted") == "true":
			fmt.Fprint(w, `{"subject":"customer","version":1,"id":3,"schema":"{\"type\":\"record\",\"name\":\"Customer\",\"fields\":[]}"}`)
		default:
			w.WriteHeader(http.StatusNotFound)
			fmt.Fprint(w, `{"error_code":40402,"message":"Version 1 not found."}`)
		}
	}))
	defer server.Close()
	r, err := NewRegistry(RegistryConfig{URLs: []string{server.URL}, Transport: withoutAssociations{http.DefaultTransport}})
	if err != nil {
		t.Fatal(err)
	}
	if s, err := r.Schema(t.Context(), bridge.NumberedSchema(7)); err != nil || len(s.References) != 1 {
		t.Errorf("%+v %v", s, err)
	}
}
