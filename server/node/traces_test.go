package node

import (
	"encoding/hex"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rs/zerolog"
	coltracepb "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	tracepb "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/protobuf/proto"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/printed"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
)

// A collector accepts spans as the collector of OpenTelemetry does.
type collector struct {
	mu    sync.Mutex
	spans []span
}

type span struct {
	name, node         string
	trace, id, parent  string
	began, ended       time.Time
	status, attributes string
}

func (c *collector) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var request coltracepb.ExportTraceServiceRequest
	body, err := io.ReadAll(r.Body)
	if err == nil {
		err = proto.Unmarshal(body, &request)
	}
	if err != nil || r.URL.Path != "/v1/traces" {
		http.Error(w, fmt.Sprint(r.URL.Path, err), http.StatusBadRequest)
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, of := range request.ResourceSpans {
		node := ""
		for _, a := range of.Resource.Attributes {
			if a.Key == "service.instance.id" {
				node = a.Value.GetStringValue()
			}
		}
		for _, in := range of.ScopeSpans {
			for _, s := range in.Spans {
				c.spans = append(c.spans, spanOf(node, s))
			}
		}
	}
}

func spanOf(node string, s *tracepb.Span) span {
	return span{
		s.Name, node, hex.EncodeToString(s.TraceId), hex.EncodeToString(s.SpanId), hex.EncodeToString(s.ParentSpanId),
		time.Unix(0, int64(s.StartTimeUnixNano)), time.Unix(0, int64(s.EndTimeUnixNano)), s.Status.String(), fmt.Sprint(s.Attributes),
	}
}

// of returns the spans of a trace, by name and node.
func (c *collector) of(trace string) map[string]span {
	c.mu.Lock()
	defer c.mu.Unlock()
	out := map[string]span{}
	for _, s := range c.spans {
		if s.trace == trace {
			out[s.name+" on "+s.node] = s
		}
	}
	return out
}

// traced starts a collector, to which the nodes that the test starts later send their spans.
func traced(t *testing.T) *collector {
	c := &collector{}
	server := httptest.NewServer(c)
	t.Cleanup(server.Close)
	t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", server.URL)
	t.Setenv("OTEL_BSP_SCHEDULE_DELAY", "50")
	return c
}

// publishTraced sends one publish with a trace context. It reports whether the publish was
// acknowledged. A repeat needs another trace.
func publishTraced(t *testing.T, addr, subject, header, traceparent string) bool {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+addr+"/publish?subject="+subject, strings.NewReader(`{}`))
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set(header, traceparent)
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	body, _ := io.ReadAll(res.Body)
	if res.StatusCode != http.StatusOK && res.StatusCode != http.StatusServiceUnavailable {
		t.Fatalf("%s: %s", res.Status, body)
	}
	return res.StatusCode == http.StatusOK
}

// One trace follows a record from the client through its node and the coordinator to Kafka, and
// from there to the clients of each voter and edge node. Other consumers of the topic can continue
// it.
func TestATraceFromClientToClients(t *testing.T) {
	spans := traced(t)
	k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
	topic := k.topic(t, 1, nil)
	open := openForPublishing(t, topic)
	c := startCluster(t, k, 3, topic, func(cfg *config.Config) { withEdges(cfg); open(cfg); cfg.Traces = true })
	c.addEdge("e1")
	for i := range c.nodes {
		watch(t, "/"+topic+"/*", -1, func(int) string { return c.addr(i) })
	}
	const client = "00f067aa0ba902b7"
	var trace, coordinator string
	var got map[string]span
	eventually(t, "a trace of all nodes", func() bool { // repeated if the coordinator changes
		leader, _ := c.nodes[0].node.bridge.Coordinator(bridge.TopicPartition{Topic: topic})
		at := slices.IndexFunc(c.nodes, func(a *aNode) bool { return a.cfg.NodeID != leader })
		coordinator, trace = string(leader), fmt.Sprintf("%032x", time.Now().UnixNano())
		if !publishTraced(t, c.addr(at), "/"+topic+"/k", "traceparent", "00-"+trace+"-"+client+"-01") {
			return false
		}
		got = nil
		for begun := time.Now(); time.Since(begun) < 5*time.Second && len(got) < 8; time.Sleep(20 * time.Millisecond) {
			got = spans.of(trace)
		}
		return len(got) >= 8 && !slices.ContainsFunc([]string{"coordinate", "send", "replicate"}, func(operation string) bool {
			return got[operation+" "+topic+" on "+coordinator].id == ""
		})
	})
	var names []string
	for name := range got {
		names = append(names, strings.ReplaceAll(name, " "+topic, ""))
	}
	slices.Sort(names)
	t.Log(names)
	on := func(operation, node string) span {
		s, ok := got[operation+" "+topic+" on "+node]
		if !ok {
			t.Errorf("no span %s on %s: %v", operation, node, names)
		}
		return s
	}
	publisher := "n1"
	if coordinator == publisher {
		publisher = "n2"
	}
	published, coordinated, sent := on("publish", publisher), on("coordinate", coordinator), on("send", coordinator)
	for _, s := range []struct {
		child  span
		parent string
	}{
		{published, client}, {coordinated, published.id}, {sent, coordinated.id}, {on("replicate", coordinator), sent.id},
		{on("deliver", "n1"), sent.id}, {on("deliver", "n2"), sent.id}, {on("deliver", "n3"), sent.id}, {on("deliver", "e1"), sent.id},
	} {
		if s.child.parent != s.parent {
			t.Errorf("%s on %s is a child of %s and not of %s", s.child.name, s.child.node, s.child.parent, s.parent)
		}
		if took := s.child.ended.Sub(s.child.began); took < 0 || took > waitTime {
			t.Errorf("%s on %s took %v", s.child.name, s.child.node, took)
		}
	}
	records := kafkatest.ReadCommitted(t, k.brokers, topic)
	want := "00-" + trace + "-" + sent.id + "-01"
	if last := records[len(records)-1]; len(last.Headers) != 1 || last.Headers[0].Key != "traceparent" || string(last.Headers[0].Value) != want {
		t.Errorf("the record has the headers %v, want the traceparent %s", last.Headers, want)
	}
}

// Any client can ask for a trace of each of its publishes. Only a few get one. The headers of the
// others then say that they are not traced, so nodes and consumers send no spans for them. Without
// a collector, headers stay unchanged.
func TestClientsDoNotFloodTheCollector(t *testing.T) {
	spans := traced(t)
	k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
	topic := k.topic(t, 1, nil)
	open := openForPublishing(t, topic)
	const publishes = 100
	parent := func(trace string) string { return "00-" + trace + "-00f067aa0ba902b7-01" }
	tried := 0
	for _, on := range []bool{false, true} {
		c := startCluster(t, k, 1, topic, func(cfg *config.Config) { open(cfg); cfg.Traces = on })
		w := watch(t, "/"+topic+"/*", 0, func(int) string { return c.addr(0) })
		before := len(kafkatest.ReadCommitted(t, k.brokers, topic))
		begun := time.Now()
		for taken := 0; taken < publishes; tried++ {
			if publishTraced(t, c.addr(0), "/"+topic, "Tidewire-Header-Traceparent", parent(fmt.Sprintf("%032x", tried+1))) {
				taken++
			}
		}
		most := 3 + int(time.Since(begun)/time.Second)
		records := kafkatest.ReadCommitted(t, k.brokers, topic)[before:]
		eventually(t, "the records", func() bool { return w.count() >= len(records) })
		c.stop(0)
		asGiven, traced := 0, 0
		for i, r := range records {
			var value, trace string
			if len(r.Headers) > 0 {
				value = string(r.Headers[0].Value)
			}
			if parts := strings.Split(value, "-"); len(parts) == 4 {
				trace = parts[1]
			}
			switch found := len(spans.of(trace)); {
			case value == parent(trace) && found == 0:
				asGiven++
			case strings.HasSuffix(value, "-01") && found == 4: // publish, send, replicate, deliver
				traced++
			case value != strings.TrimSuffix(parent(trace), "1")+"0" || found > 0:
				t.Errorf("record %d has the traceparent %q and %d spans", i, value, found)
			}
		}
		if !on && asGiven != len(records) || on && (asGiven > 0 || traced < 1 || traced > most) {
			t.Errorf("traces %v: %d headers are unchanged, %d publishes are traced, want at most %d", on, asGiven, traced, most)
		}
	}
}

// If the collector closes the connection, hangs or sends a malformed answer, publishes are not
// delayed, and the log has one line about it.
func TestBrokenCollector(t *testing.T) {
	k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
	topic := k.topic(t, 1, nil)
	open := openForPublishing(t, topic)
	t.Setenv("OTEL_TRACES_SAMPLER", "always_on")
	t.Setenv("OTEL_BSP_SCHEDULE_DELAY", "10")
	t.Setenv("OTEL_BSP_EXPORT_TIMEOUT", "300")
	for name, answer := range map[string]http.HandlerFunc{
		"breaks off": func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) },
		"hangs": func(_ http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body) // otherwise the server does not notice that its client has gone
			<-r.Context().Done()
		},
		"talks nonsense": func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/x-protobuf")
			_, _ = w.Write([]byte("\xff\n\x00{"))
		},
		"fails at length": func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, strings.Repeat("no ", 1<<18), http.StatusBadRequest)
		},
	} {
		t.Run(name, func(t *testing.T) {
			server := httptest.NewServer(answer)
			t.Cleanup(server.Close)
			t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", server.URL)
			var log printed.Text
			c := startCluster(t, k, 1, topic, func(cfg *config.Config) { open(cfg); cfg.Traces, cfg.Log = true, zerolog.New(&log) })
			lost := func() int { return log.Count("could not send traces") }
			for i := 0; i < 50 || lost() == 0 && i < 5000; i++ {
				eventually(t, "a publish", func() bool { return publishTraced(t, c.addr(0), "/"+topic, "traceparent", "") })
			}
			begun := time.Now()
			c.nodes[0].node.traces.Close()
			if took := time.Since(begun); took > 10*time.Second {
				t.Errorf("closing took %v", took)
			}
			c.stop(0)
			if n := lost(); n != 1 || len(log.String()) > 1<<16 {
				t.Errorf("%d lines of %d bytes: %.2000s", n, len(log.String()), log.String())
			}
		})
	}
}
