package traces

import (
	"context"
	"slices"
	"strconv"

	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	"github.com/tidewire/tidewire/bridge"
)

const traceparent = "traceparent"

// headers carry a record's trace in the same way as an HTTP request does (W3C Trace Context). If a
// header occurs more than once, the last one counts, as for Kafka's own clients.
type headers []bridge.Header

// Get implements propagation.TextMapCarrier.
func (hs headers) Get(key string) string {
	for _, h := range slices.Backward(hs) {
		if h.Key == key {
			return string(h.Value)
		}
	}
	return ""
}

// Set implements propagation.TextMapCarrier. It copies the headers, because others may use them.
func (hs *headers) Set(key, value string) {
	others := make(headers, 0, len(*hs)+1)
	for _, h := range *hs {
		if h.Key != key {
			others = append(others, h)
		}
	}
	*hs = append(others, bridge.Header{Key: key, Value: []byte(value)})
}

// Keys implements propagation.TextMapCarrier. The propagator does not call it.
func (hs headers) Keys() []string { return nil }

// sampled reports whether the headers have a trace that is recorded. It must be fast, because it is
// called for every record.
func (hs headers) sampled() bool {
	for _, h := range slices.Backward(hs) {
		if h.Key == traceparent && len(h.Value) >= 55 {
			flags, err := strconv.ParseUint(string(h.Value[53:55]), 16, 8)
			return err == nil && trace.TraceFlags(flags).IsSampled()
		}
	}
	return false
}

// parent returns ctx with the span in the headers as the parent of the next span.
func (hs headers) parent(ctx context.Context) context.Context {
	return propagation.TraceContext{}.Extract(ctx, &hs)
}

// withSpan returns the headers with the span of ctx.
func (hs headers) withSpan(ctx context.Context) []bridge.Header {
	propagation.TraceContext{}.Inject(ctx, &hs)
	return hs
}
