package schema

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
)

// withoutAssociations answers requests for associations as a registry that has none, and passes all others on.
type withoutAssociations struct{ http.RoundTripper }

func (w withoutAssociations) RoundTrip(q *http.Request) (*http.Response, error) {
	if !strings.HasPrefix(q.URL.Path, "/associations/") {
		return w.RoundTripper.RoundTrip(q)
	}
	answer := httptest.NewRecorder()
	answer.WriteHeader(http.StatusNotFound)
	return answer.Result(), nil
}

// sharedRegistry serves the Kafka clusters east and west. Each has a context in which the id 1 is an enum that refers
// to a subject of that context. A subject without a context gets the schema of east.
type sharedRegistry struct {
	associated []string       // These clusters have associations for the topic orders.
	statuses   map[string]int // It has the errors for requests whose path and query contain a text.
	requests   []string
}

func (s *sharedRegistry) answer(q *http.Request) any {
	steps := strings.Split(q.URL.Path, "/")
	subject := q.URL.Query().Get("subject")
	switch steps[1] {
	case "associations":
		found := []association{}
		for _, cluster := range s.associated {
			if (steps[3] == cluster || steps[3] == "-") && q.URL.Query().Get("resourceType") == "topic" {
				found = append(found, association{":." + cluster + ":" + q.URL.Query().Get("associationType") + "s", "orders"})
			}
		}
		return found
	case "subjects":
		subject = steps[2]
	}
	symbols := `["A","B"]`
	if strings.HasPrefix(subject, ":.west:") {
		symbols = `["B","A"]`
	}
	if strings.HasSuffix(subject, "letter") {
		return map[string]any{"schema": `{"type":"enum","name":"Letter","symbols":` + symbols + `}`}
	}
	return map[string]any{"id": 1, "schema": `"Letter"`, "references": []any{map[string]any{"name": "Letter", "subject": "letter", "version": 1}}}
}

func (s *sharedRegistry) RoundTrip(q *http.Request) (*http.Response, error) {
	request := q.URL.Path + "?" + q.URL.RawQuery
	s.requests = append(s.requests, request)
	w := httptest.NewRecorder()
	for text, status := range s.statuses {
		if strings.Contains(request, text) {
			w.WriteHeader(status)
			fmt.Fprintf(w, `{"error_code":%d01,"message":"no"}`, status)
			return w.Result(), nil
		}
	}
	err := json.NewEncoder(w).Encode(s.answer(q))
	return w.Result(), err
}

func (s *sharedRegistry) client(t *testing.T, cluster string, pinned map[string]uint32) *Registry {
	t.Helper()
	r, err := NewRegistry(RegistryConfig{
		URLs: []string{"http://registry.invalid"}, Transport: s, Pinned: pinned,
		KafkaID: func(context.Context) (string, error) { return cluster, nil },
	})
	if err != nil {
		t.Fatal(err)
	}
	return r
}

var pinnedOrders = map[string]uint32{"orders-value": 1, "orders-key": 1}

// The letter A is written as these bytes in the two contexts.
const eastA, westA = "\x00\x00\x00\x00\x01\x00", "\x00\x00\x00\x00\x01\x02"

func publishA(t *testing.T, r *Registry, isKey bool) (string, error) {
	if isKey {
		key, err := r.EncodeKey(t.Context(), "orders", []byte("A"))
		return string(key), err
	}
	value, err := r.Encode(t.Context(), "orders", []byte(`"A"`))
	return string(value), err
}

func TestSubjectIsThatOfTheAssociation(t *testing.T) {
	both := []string{"east", "west"}
	for name, c := range map[string]struct {
		cluster    string
		associated []string
		status     int
		want       string // It is empty if the subject is unknown.
		isFinal    bool
	}{
		"two clusters":            {"west", both, 0, westA, false},
		"only another cluster's":  {"north", []string{"west"}, 0, eastA, false},
		"brokers without an id":   {"", []string{"west"}, 0, westA, false},
		"no id, and two clusters": {"", both, 0, "", true},
		"an older registry":       {"west", both, 404, eastA, false},
		"not implemented":         {"west", both, 501, eastA, false},
		"a bad request":           {"west", both, 400, "", true},
		"an expired token":        {"west", both, 401, "", true},
		"no permission":           {"west", both, 403, "", true},
		"an outage":               {"west", both, 503, "", false},
	} {
		for _, isKey := range []bool{false, true} {
			for _, pinned := range []map[string]uint32{nil, pinnedOrders} {
				synctest.Test(t, func(t *testing.T) {
					s := &sharedRegistry{associated: c.associated}
					if c.status != 0 {
						s.statuses = map[string]int{"/associations/": c.status}
					}
					r := s.client(t, c.cluster, pinned)
					got, err := publishA(t, r, isKey)
					if got != c.want || errors.As(err, new(*bridge.SchemaError)) != c.isFinal {
						t.Errorf("%s, key %v, pinned %v: a publish gives %q, %v", name, isKey, pinned, got, err)
					}
					subject, err := r.Subject(t.Context(), port.TopicPart{Topic: "orders", IsKey: isKey})
					want := map[bool]string{false: ":.west:values", true: ":.west:keys"}[isKey]
					if subject.IsAssociated != (c.want == westA) || subject.IsAssociated && subject.Name != want ||
						(err != nil) != (c.want == "") || errors.Is(err, port.ErrRegistryRefuses) != c.isFinal {
						t.Errorf("%s, key %v: the subject is %+v, %v", name, isKey, subject, err)
					}
				})
			}
		}
	}
}

// The id stays 1, so only the subject shows that the schema is another one.
func TestPublishesFollowANewAssociation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := new(sharedRegistry)
		r := s.client(t, "west", nil)
		for _, step := range []struct {
			associated []string
			statuses   map[string]int
			want       string
		}{
			{nil, nil, eastA},
			{[]string{"west"}, map[string]int{"/subjects/": 503}, ""},
			{[]string{"west"}, nil, westA},
			{[]string{"west"}, map[string]int{"/": 503}, westA},
			{nil, nil, eastA},
		} {
			s.associated, s.statuses = step.associated, step.statuses
			time.Sleep(newestFor)
			if got, err := publishA(t, r, false); got != step.want {
				t.Errorf("%v: %q, %v", step, got, err)
			}
		}
	})
}

func TestRefusedRequestKeepsItsSubject(t *testing.T) {
	for _, status := range []int{400, 401, 403, 404, 422, 503} {
		for _, associated := range [][]string{nil, {"west"}} {
			synctest.Test(t, func(t *testing.T) {
				s := &sharedRegistry{associated: associated, statuses: map[string]int{"subject=": status}}
				r := s.client(t, "west", pinnedOrders)
				_, err := r.SchemaIn(t.Context(), "orders-value", bridge.NumberedSchema(1))
				if err == nil || errors.Is(err, port.ErrUnknownID) != (status == 404) {
					t.Errorf("%d: a read gives %v", status, err)
				}
				// Only a pinned id that a topic without an association lacks may be another subject's.
				mayBeOthers := status == 404 && associated == nil
				for _, isKey := range []bool{false, true} {
					if _, err := publishA(t, r, isKey); (err == nil) != mayBeOthers {
						t.Errorf("%d, associations %v: a publish gives %v", status, associated, err)
					}
				}
				if slices.Contains(s.requests, "/schemas/ids/1?") != mayBeOthers {
					t.Errorf("%d, associations %v: the requests are %q", status, associated, s.requests)
				}
			})
		}
	}
}

// Callers would ask for the id without its subject after port.ErrUnknownID.
func TestMissingReferenceIsNoUnknownID(t *testing.T) {
	s := &sharedRegistry{statuses: map[string]int{"letter": 404}}
	_, err := s.client(t, "west", nil).SchemaIn(t.Context(), "orders-value", bridge.NumberedSchema(1))
	if !errors.Is(err, port.ErrNoSchema) || errors.Is(err, port.ErrUnknownID) {
		t.Error(err)
	}
}
