// Package traces sends OpenTelemetry spans of publishes and records to a collector. It wraps
// interfaces of the other packages, which do not know it. Without a collector nothing is wrapped.
//
// A publish is traced from the client's node to Kafka. Its record has the trace in the header
// traceparent, and is traced from Kafka to the clients of each node. All nodes trace the same
// records, because they see the same headers.
package traces

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-logr/logr/funcr"
	"github.com/rs/zerolog"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace"
	"go.opentelemetry.io/otel/sdk/resource"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/limiter"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/wsedge/limits"
)

// Limits of a node, per second. Any client that may publish can request a trace, so these requests
// have separate limits, for all users together and for each.
const (
	maxSpans     = 1000
	maxRecords   = 200
	maxRequested = 20 // publishes that are traced because their clients request it
	maxPerUser   = 1
)

// ratio is the share of publishes without a trace that get one, unless OTEL_TRACES_SAMPLER is set.
const ratio = 0.01

// flushTime is how long a stopping node waits for the collector.
const flushTime = 2 * time.Second

// Traces sends the spans of one node. A nil *Traces sends nothing.
type Traces struct {
	log      zerolog.Logger
	exporter *otlptrace.Exporter
	provider *sdktrace.TracerProvider
	tracer   trace.Tracer

	failed limits.Tally
	users  limiter.Rates[string]
	all    limiter.Rates[limit]
	pending
}

type limit int

const (
	spans limit = iota
	records
	requested
)

// allow reports whether a rate limit permits another span now.
func (t *Traces) allow(of limit, perSecond int) bool {
	return t.all.Allow(of, mono.Now(), 1, perSecond) == 0
}

// Protocols are the values of OTEL_EXPORTER_OTLP_PROTOCOL.
var Protocols = []string{"http/protobuf", "grpc"}

// Open starts sending spans, as the variables of OpenTelemetry configure it. Close must follow.
func Open(node, version string, log zerolog.Logger) (*Traces, error) {
	t := &Traces{log: log}
	// These loggers are global: the library has only one for the whole process.
	otel.SetLogger(funcr.New(func(_, line string) { t.log.Warn().Msg("OpenTelemetry: " + line) }, funcr.Options{Verbosity: 1}))
	otel.SetErrorHandler(otel.ErrorHandlerFunc(func(err error) {
		t.failed.Warn(&t.log).Str("error", fmt.Sprintf("%.500s", err)).Msg("could not send traces; logged at most once a minute")
	}))
	ctx := context.Background()
	var err error
	t.exporter, err = newExporter(ctx)
	if err != nil {
		return nil, err
	}
	about, err := resource.New(ctx, resource.WithTelemetrySDK(), resource.WithAttributes(
		attribute.String("service.name", "tidewire"), attribute.String("service.instance.id", node), attribute.String("service.version", version),
	), resource.WithFromEnv())
	if err != nil {
		otel.Handle(err) // the valid part of OTEL_RESOURCE_ATTRIBUTES is used
	}
	options := []sdktrace.TracerProviderOption{
		sdktrace.WithResource(about),
		sdktrace.WithSpanProcessor(&limitedProcessor{sdktrace.NewBatchSpanProcessor(t.exporter), t}),
	}
	if sampler := strings.ToLower(strings.TrimSpace(os.Getenv("OTEL_TRACES_SAMPLER"))); !slices.Contains(samplers, sampler) {
		if sampler != "" { // The library's error names neither the variable nor its value.
			log.Warn().Msgf("unsupported sampler: %s: set OTEL_TRACES_SAMPLER to one of %s", sampler, strings.Join(samplers, ", "))
		}
		options = append(options, sdktrace.WithSampler(sdktrace.ParentBased(sdktrace.TraceIDRatioBased(ratio))))
	}
	t.provider = sdktrace.NewTracerProvider(options...)
	t.tracer = t.provider.Tracer("github.com/tidewire/tidewire")
	return t, nil
}

// samplers are the valid values of OTEL_TRACES_SAMPLER. With another value, the library would trace
// everything.
var samplers = []string{"always_on", "always_off", "traceidratio", "parentbased_always_on", "parentbased_always_off", "parentbased_traceidratio"}

// Close sends the remaining spans, for at most flushTime.
func (t *Traces) Close() {
	if t == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), flushTime)
	defer cancel()
	// The exporter may still be sending after a timeout of the provider.
	if err := errors.Join(t.provider.Shutdown(ctx), t.exporter.Shutdown(ctx)); err != nil {
		otel.Handle(err)
	}
}

// limitedProcessor drops spans above maxSpans.
type limitedProcessor struct {
	sdktrace.SpanProcessor
	t *Traces
}

func (b *limitedProcessor) OnEnd(s sdktrace.ReadOnlySpan) {
	if b.t.allow(spans, maxSpans) {
		b.SpanProcessor.OnEnd(s)
	}
}

// start starts a span as a child of the span in ctx.
func (t *Traces) start(ctx context.Context, operation string, kind trace.SpanKind, topic string, options ...trace.SpanStartOption) (context.Context, trace.Span) {
	return t.tracer.Start(ctx, operation+" "+topic, append(options, trace.WithSpanKind(kind), trace.WithAttributes(
		attribute.String("messaging.system", "kafka"), attribute.String("messaging.operation.name", operation), attribute.String("messaging.destination.name", topic),
	))...)
}

func kafkaAttributes(tp bridge.TopicPartition, o bridge.Offset) []attribute.KeyValue {
	return []attribute.KeyValue{attribute.String("messaging.destination.partition.id", strconv.Itoa(int(tp.Partition))), attribute.Int64("messaging.kafka.offset", int64(o))}
}

// end ends a span. An error about a value may contain a part of it, so the collector gets errSchemaMismatch
// instead.
func end(span trace.Span, err error) {
	if errors.As(err, new(*bridge.SchemaMismatchError)) {
		err = errSchemaMismatch
	}
	if err != nil {
		span.SetStatus(codes.Error, err.Error())
	}
	span.End()
}

var errSchemaMismatch = errors.New("value does not match the topic's schema")
