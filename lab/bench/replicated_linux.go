package bench

import (
	"context"
	"errors"
	"fmt"
	"runtime"
)

// The scenarios replicated and replicated-slow are peer-… for latency: they add the nodes' syncs, and a plain consumer.

func (b *bench) replicated(ctx context.Context, s *Scenario, server string) (map[string]map[string]float64, error) {
	// A thread that waits for a node's sync keeps its slot in Go's scheduler, and the producer must not wait for one.
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(runtime.GOMAXPROCS(0) + 16))
	switch server {
	case ServerConsumer:
		return b.plainConsumer(ctx, s)
	case ServerCentrifugo:
		return b.peer(ctx, s, server)
	}
	b.syncs = &syncWatch{delay: s.syncDelay}
	watched, err := b.peer(ctx, s, server)
	b.syncs = nil
	if err != nil || s.syncDelay > 0 {
		return watched, err
	}
	// To count a sync delays it, so all other figures come from a second cluster.
	all, err := b.peer(ctx, s, server)
	if err == nil {
		all[server]["syncs_s"] = watched[server]["syncs_s"]
	}
	return all, err
}

// plainConsumer measures the delay of Kafka alone.
func (b *bench) plainConsumer(ctx context.Context, s *Scenario) (map[string]map[string]float64, error) {
	b.topics++
	topic := fmt.Sprintf("bench-%d-%d", b.began.Unix(), b.topics)
	prod, err := newProducer(b.brokers, b.o.Kafka, topic, b.o.Size, 0)
	if err != nil {
		return nil, err
	}
	t := &tidewire{feed: feed{keys: b.keysOf(s)}, topic: topic, prod: prod, own: prod.cl}
	defer t.close()
	t.nameKeys(nil)
	if _, err := createTopic(ctx, t.own, topic, peerPartitions, true); err != nil {
		return nil, err
	}
	// A client that finds a new partition without its leader asks again only after seconds.
	if err := errors.Join(t.send(t.keys), t.awaitSent(ctx)); err != nil {
		return nil, err
	}
	c, err := startConsumer(ctx, b.brokers, b.o.Kafka, topic, func() { _ = t.send(peerPartitions) })
	if err != nil {
		return nil, err
	}
	defer c.close()
	m := &measurement{b: b, s: s, sys: t}
	if err := m.warmUp(ctx, b.rateOf(s)); err != nil {
		return nil, err
	}
	c.collect()
	cores := b.meterCores()
	if err := m.pace(ctx, b.o.Duration); err != nil {
		return nil, err
	}
	got, v := c.collect(), map[string]float64{}
	if got.n == 0 {
		return nil, errNothing
	}
	latencies(v, "", got)
	cores.note(v, "")
	return map[string]map[string]float64{ServerConsumer: v}, nil
}
