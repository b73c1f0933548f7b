package traces

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/rs/zerolog"
	"go.opentelemetry.io/otel/trace"
	coltracepb "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/printed"
)

// A collector receives spans over gRPC, and keeps their names.
type collector struct {
	coltracepb.UnimplementedTraceServiceServer
	mu    sync.Mutex
	names []string
}

func (c *collector) Export(_ context.Context, r *coltracepb.ExportTraceServiceRequest) (*coltracepb.ExportTraceServiceResponse, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, s := range r.ResourceSpans[0].ScopeSpans[0].Spans {
		c.names = append(c.names, s.Name)
	}
	return &coltracepb.ExportTraceServiceResponse{}, nil
}

// open returns traces that are sent to a new collector. sent closes them, and returns the names of
// the spans that the collector has received.
func open(t *testing.T, log zerolog.Logger) (traces *Traces, sent func() []string) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	c, server := &collector{}, grpc.NewServer()
	coltracepb.RegisterTraceServiceServer(server, c)
	go func() { _ = server.Serve(ln) }()
	t.Cleanup(server.Stop)
	t.Setenv("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc")
	t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", "http://"+ln.Addr().String())
	if traces, err = Open("n1", "v1", log); err != nil {
		t.Fatal(err)
	}
	return traces, func() []string {
		traces.Close()
		c.mu.Lock()
		defer c.mu.Unlock()
		slices.Sort(c.names)
		return c.names
	}
}

// Each traced record that is delivered has one span, even if several clients get it.
func TestARecordIsDeliveredOnce(t *testing.T) {
	traces, sent := open(t, zerolog.Nop())
	var all []bridge.Record
	var positions []bridge.Position
	for i := range 6 {
		all = append(all, bridge.Record{Offset: bridge.Offset(i), Headers: []bridge.Header{{
			Key: "traceparent", Value: fmt.Appendf(nil, "00-%032x-%016x-0%d", i+1, i+1, i%2), // every second one is traced
		}}})
		positions = append(positions, bridge.Position{Epoch: 7, Seqno: bridge.Seqno(i + 1)})
	}
	one, other := bridge.TopicPartition{Topic: "one"}, bridge.TopicPartition{Topic: "one", Partition: 1}
	if traces.Waiting() {
		t.Error("it waits, though there are no records")
	}
	traces.Arriving(one, all, positions)
	traces.Arriving(other, all[:2], positions[:2])
	for _, w := range []struct {
		tp        bridge.TopicPartition
		after, to int
	}{{one, 1, 2}, {one, 0, 2}, {one, 2, 3}, {one, 3, 6}, {other, 2, 6}} {
		at := func(i int) bridge.Position { return bridge.Position{Epoch: 7, Seqno: bridge.Seqno(i)} }
		traces.Written(w.tp, at(w.after), at(w.to))
	}
	if !traces.Waiting() { // for the record of the other partition that no client has
		t.Error("it does not wait for the last record")
	}
	traces.Written(other, bridge.Position{}, positions[1])
	if traces.Waiting() {
		t.Error("it waits, though all records were delivered")
	}
	if got := sent(); !slices.Equal(got, []string{"deliver one", "deliver one", "deliver one", "deliver one"}) {
		t.Errorf("got %v", got)
	}
}

// However much is traced, the collector gets only a limited number of spans a second.
func TestSpansAreLimited(t *testing.T) {
	t.Setenv("OTEL_TRACES_SAMPLER", "always_on")
	t.Setenv("OTEL_BSP_MAX_QUEUE_SIZE", "100000")
	traces, sent := open(t, zerolog.Nop())
	for range 10 * maxSpans {
		_, span := traces.start(t.Context(), "publish", trace.SpanKindServer, "one")
		end(span, nil)
	}
	if n := len(sent()); n < maxSpans || n > 9*maxSpans {
		t.Errorf("%d spans", n)
	}
}

// If the library cannot use one of its variables, the node's log says so, and the node runs without
// it. But a misspelt sampler does not mean that everything is traced.
func TestWrongVariables(t *testing.T) {
	t.Setenv("OTEL_EXPORTER_OTLP_CERTIFICATE", "/missing.pem")
	t.Setenv("OTEL_TRACES_SAMPLER", "always")
	var log printed.Text
	traces, sent := open(t, zerolog.New(&log))
	for range 500 {
		_, span := traces.start(t.Context(), "publish", trace.SpanKindServer, "one")
		end(span, nil)
	}
	if n := len(sent()); n > 100 {
		t.Errorf("%d spans of 500", n)
	}
	for _, part := range []string{"/missing.pem", "unsupported sampler: always"} {
		if log.Count(part) != 1 {
			t.Errorf("nothing about %s in\n%s", part, log.String())
		}
	}
	if strings.Contains(log.String(), "created") {
		t.Errorf("the log has lines that are of no use: %s", log.String())
	}
}

// The cost of a write while 2,000 traced records wait until clients get them.
func BenchmarkWritten(b *testing.B) {
	traces := &Traces{}
	tp := bridge.TopicPartition{Topic: "one"}
	at := func(i int) bridge.Position { return bridge.Position{Epoch: 7, Seqno: bridge.Seqno(i)} }
	for i := range 2000 {
		traces.waiting = map[bridge.TopicPartition][]waiting{tp: append(traces.waiting[tp], waiting{at: at(100 * (i + 1))})}
	}
	for b.Loop() {
		traces.Written(tp, at(150_050), at(150_051))
	}
}
