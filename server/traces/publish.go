package traces

import (
	"context"
	"errors"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/trace"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/kafkaio"
	"github.com/tidewire/tidewire/replication"
	"github.com/tidewire/tidewire/wsedge"
)

// A publish has a span on the client's node, one on the coordinator's node if that is another one,
// and one for the write to Kafka. Its headers pass the parent span to the next node, and to readers
// of the record. Only the client's node decides whether a publish is traced.

// Backend adds traces of publishes to b.
func (t *Traces) Backend(b *bridge.Bridge) wsedge.Backend {
	if t == nil {
		return b
	}
	return &backend{b, t}
}

type backend struct {
	*bridge.Bridge
	t *Traces
}

func (b *backend) Publish(ctx context.Context, req bridge.PublishRequest) (bridge.PublishResult, error) {
	plain := req
	hs := headers(req.Headers)
	ctx = hs.parent(ctx)
	if parent := trace.SpanContextFromContext(ctx); parent.IsSampled() && !b.t.allowRequested(req.User) {
		ctx = trace.ContextWithRemoteSpanContext(ctx, parent.WithTraceFlags(parent.TraceFlags().WithSampled(false)))
		req.Headers = hs.withSpan(ctx) // with the client's header, all nodes would trace the record
	}
	of, span := b.t.start(ctx, "publish", trace.SpanKindServer, req.Topic)
	if !span.SpanContext().IsSampled() {
		return b.Bridge.Publish(ctx, req)
	}
	req.Headers = hs.withSpan(of)
	result, err := b.Bridge.Publish(of, req)
	if errors.Is(err, bridge.ErrTooLarge) && len(req.Headers) > len(plain.Headers) {
		result, err = b.Bridge.Publish(ctx, plain) // without the header it may fit
	}
	span.SetAttributes(attribute.Bool("tidewire.duplicate", result.Duplicate))
	end(span, err)
	return result, err
}

// allowRequested reports whether a publish may be traced because its client has requested it.
func (t *Traces) allowRequested(user string) bool {
	return t.users.Allow(user, mono.Now(), 1, maxPerUser) == 0 && t.allow(requested, maxRequested)
}

// Service adds traces of publishes that other nodes forward to this one.
func (t *Traces) Service(s replication.PeerService) replication.PeerService {
	if t == nil {
		return s
	}
	return &service{s, t}
}

type service struct {
	replication.PeerService
	t *Traces
}

func (s *service) Publish(ctx context.Context, tp bridge.TopicPartition, req bridge.PublishRequest) (bridge.PublishResult, error) {
	hs := headers(req.Headers)
	if !hs.sampled() {
		return s.PeerService.Publish(ctx, tp, req)
	}
	ctx, span := s.t.start(hs.parent(ctx), "coordinate", trace.SpanKindServer, tp.Topic)
	result, err := s.PeerService.Publish(ctx, tp, req)
	end(span, err)
	return result, err
}

// Producer adds traces of writes to Kafka for publishes that are traced.
func (t *Traces) Producer(p *kafkaio.Producer) bridge.Producer {
	if t == nil {
		return p
	}
	return &producer{p, t}
}

type producer struct {
	*kafkaio.Producer
	t *Traces
}

func (p *producer) Produce(ctx context.Context, tp bridge.TopicPartition, r bridge.Record) (bridge.Produced, error) {
	if !trace.SpanContextFromContext(ctx).IsSampled() {
		return p.Producer.Produce(ctx, tp, r)
	}
	ctx, span := p.t.start(ctx, "send", trace.SpanKindProducer, tp.Topic)
	r.Headers = headers(r.Headers).withSpan(ctx)
	produced, err := p.Producer.Produce(ctx, tp, r)
	if err == nil {
		span.SetAttributes(kafkaAttributes(tp, produced.Offset)...)
	}
	end(span, err)
	return produced, err
}
