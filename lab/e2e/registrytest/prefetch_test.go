package registrytest

import (
	"context"
	"encoding/json"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	kafkago "github.com/segmentio/kafka-go"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/kafkaio/schema"
)

// A prefetcher has the registry's answers about a schema ready before a producer can use that schema. A partition waits
// only two seconds for them, and a JVM that has just started on a busy machine can take longer.
type prefetcher struct {
	t       *testing.T
	truth   http.Handler
	client  *schema.Registry // This is the nodes' client, so that it sends the same requests as they do.
	answers sync.Map         // It has a *httptest.ResponseRecorder for each path with its query.
}

// prefetch returns the registry's URL for producers. Until the test ends, nodes get the prefetched answers.
func (r *aRegistry) prefetch(t *testing.T, kafka *kafkatest.Cluster) string {
	t.Helper()
	admin := kafkago.Client{Addr: kafkago.TCP(kafka.Brokers()...)}
	cluster, err := admin.Metadata(t.Context(), &kafkago.MetadataRequest{})
	if err != nil {
		t.Fatal(err)
	}
	p := &prefetcher{t: t, truth: r.truth}
	p.client, err = schema.NewRegistry(schema.RegistryConfig{
		URLs: []string{r.url}, Transport: p,
		KafkaID: func(context.Context) (string, error) { return cluster.ClusterID, nil },
	})
	if err != nil {
		t.Fatal(err)
	}
	r.spoil.Store(new(http.HandlerFunc(p.serveNode)))
	t.Cleanup(func() { r.spoil.Store(nil) })
	forProducers := httptest.NewServer(http.HandlerFunc(p.serveProducer))
	t.Cleanup(forProducers.Close)
	return forProducers.URL + api
}

// RoundTrip asks the registry without the client's time limit, and keeps the answer.
func (p *prefetcher) RoundTrip(q *http.Request) (*http.Response, error) {
	answer, forClient := httptest.NewRecorder(), httptest.NewRecorder()
	p.truth.ServeHTTP(answer, q.WithContext(p.t.Context()))
	p.answers.Store(q.URL.RequestURI(), answer)
	replay(forClient, answer)
	return forClient.Result(), nil
}

func (p *prefetcher) serveNode(w http.ResponseWriter, q *http.Request) {
	if answer, ok := p.answers.Load(q.URL.RequestURI()); ok {
		replay(w, answer.(*httptest.ResponseRecorder))
		return
	}
	p.truth.ServeHTTP(w, q)
}

// serveProducer passes on a registration, and holds back its answer until the schema is prefetched.
func (p *prefetcher) serveProducer(w http.ResponseWriter, q *http.Request) {
	q.Header.Del("Upgrade") // Java offers HTTP/2, to which a recorder cannot switch.
	answer := httptest.NewRecorder()
	p.truth.ServeHTTP(answer, q)
	subject := strings.TrimSuffix(strings.TrimPrefix(q.URL.Path, api+"/subjects/"), "/versions")
	if err := p.fetch(q.Context(), subject, answer.Body.Bytes()); err != nil {
		p.t.Errorf("prefetch the schema of %s: %v", subject, err)
	}
	replay(w, answer)
}

func (p *prefetcher) fetch(ctx context.Context, subject string, registration []byte) error {
	topic, isKey := strings.CutSuffix(subject, "-key")
	topic, isValue := strings.CutSuffix(topic, "-value")
	if !isKey && !isValue {
		return nil // Nodes ask for such a schema only as a reference of another.
	}
	var registered struct{ ID uint32 }
	if err := json.Unmarshal(registration, &registered); err != nil {
		return err
	}
	found, err := p.client.Subject(ctx, port.TopicPart{Topic: topic, IsKey: isKey})
	if err == nil {
		_, err = p.client.SchemaIn(ctx, found.Name, port.NumberedSchema(registered.ID))
	}
	return err
}

func replay(w http.ResponseWriter, answer *httptest.ResponseRecorder) {
	maps.Copy(w.Header(), answer.Header())
	w.WriteHeader(answer.Code)
	_, _ = w.Write(answer.Body.Bytes())
}
