package node

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"path"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/kafkaio/schema"
)

// This file writes records with ever new schemas during a storm.

const (
	stormSchemas = "s" // a topic whose values have schemas
	// perSchema is the number of records with the same schema.
	perSchema = 5
)

// A stormRegistry has each schema only from a certain time on, because an instance of a real
// registry may learn of a schema after the first record.
type stormRegistry struct {
	mu   sync.Mutex
	from map[int]time.Time
	back time.Time // when it answers again; zero: it always did. Only the storm's goroutine sets it.
}

// serveRegistry starts a registry on its own host in a simnet.Bubble.
func serveRegistry(t *testing.T, registry http.Handler) *schema.RegistryConfig {
	n := simnet.Of(t)
	l, err := n.Process("registry").Listen("tcp", ":8081")
	if err != nil {
		t.Fatal(err)
	}
	mux := http.NewServeMux()
	mux.Handle("/", registry)
	mux.Handle("/associations/", http.NotFoundHandler())
	server := &http.Server{Handler: mux}
	go func() { _ = server.Serve(l) }()
	transport := &http.Transport{DialContext: simnet.DialContext}
	t.Cleanup(func() { transport.CloseIdleConnections(); _ = server.Close() })
	return &schema.RegistryConfig{URLs: []string{"http://" + net.JoinHostPort(n.Addr("registry"), "8081")}, Transport: transport}
}

func (r *stormRegistry) ServeHTTP(w http.ResponseWriter, q *http.Request) {
	id, _ := strconv.Atoi(path.Base(q.URL.Path))
	r.mu.Lock()
	from, ok := r.from[id]
	r.mu.Unlock()
	w.Header().Set("Content-Type", "application/vnd.schemaregistry.v1+json")
	if !ok || time.Now().Before(from) {
		w.WriteHeader(http.StatusNotFound)
		fmt.Fprint(w, `{"error_code":40403,"message":"Schema not found"}`)
		return
	}
	text := fmt.Sprintf(`{"type":"record","name":"R","fields":[{"name":"f%d","type":"long"}]}`, id)
	_ = json.NewEncoder(w).Encode(map[string]string{"schema": text})
}

// writeSchemas writes records until the storm is over, with a new schema every few records. The
// last record repeats a schema when the cluster has asked for it, and the registry is back.
func (s *storm) writeSchemas(over <-chan struct{}) {
	p := kafkatest.NewProducer(s.t, s.fake.Brokers())
	write := func(id, n int) {
		p.Produce(&kafkatest.Record{Topic: stormSchemas, Key: []byte("k"), Value: written(uint32(id), binary.AppendVarint(nil, int64(n))...)})
	}
	for n := 0; ; n++ {
		id := 1 + n/perSchema
		if n%perSchema == 0 {
			s.registry.mu.Lock()
			s.registry.from[id] = time.Now().Add(time.Duration(n*37%400) * time.Millisecond)
			s.registry.mu.Unlock()
		}
		write(id, n)
		select {
		case <-over:
			for end := time.Now().Add(waitTime); s.decoded != nil && s.decoded.count() <= n && time.Now().Before(end); {
				time.Sleep(100 * time.Millisecond)
			}
			time.Sleep(max(0, time.Until(s.registry.back)) + 2*time.Second)
			write(id, n+1)
			return
		case <-time.After(100 * time.Millisecond):
		}
	}
}

func (s *storm) holdRegistry() {
	d := s.upTo(longest)
	s.note("the registry does not answer for %v", d)
	s.net.Hold("registry", simnet.Clients, d)
	if back := time.Now().Add(d); back.After(s.registry.back) {
		s.registry.back = back
	}
}

// decoded returns a value with a schema as JSON, and any other value unchanged.
func decoded(value string) string {
	if len(value) < 5 || value[0] != 0 {
		return value
	}
	n, _ := binary.Varint([]byte(value[5:]))
	return fmt.Sprintf(`{"f%d":%d}`, binary.BigEndian.Uint32([]byte(value[1:])), n)
}

// checkSchemas checks that w got every record once, either decoded with the right schema or not
// decoded. Clients get a value undecoded if the registry did not answer in time. After an outage
// that may be most values, because a partition waits for schemas only two seconds in half a minute.
func (s *storm) checkSchemas(w *watcher) {
	all, n := expected(s.t, s.kafka, stormSchemas, nil)
	for _, values := range all {
		for i := range values {
			values[i] = decoded(values[i])
		}
	}
	eventually(s.t, "all records with schemas", func() bool { return w.count() >= n })
	w.mu.Lock()
	plain := 0
	for i := range w.records {
		text := decoded(w.records[i].text)
		if text == w.records[i].text {
			plain++
		} else if i == n-1 {
			s.t.Error("the last record was not decoded, although the registry was back")
		}
		w.records[i].text = text
	}
	w.mu.Unlock()
	if compare(s.t, w, all, n); plain < n/4 && s.registry.back.IsZero() {
		s.t.Errorf("only %d of %d records with schemas were decoded", plain, n)
	}
}
