package replica

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/mono"
)

const (
	// DiscoverEvery is the least time between two requests to Kafka about topics that this node
	// does not know, for all clients together.
	DiscoverEvery = 500 * time.Millisecond
	// discoverTries is how often Kafka is asked for one client. If it has the topic, TopicsChanged
	// adds it a moment after the answer.
	discoverTries = 3
)

// Discover waits until this node knows whether a topic exists. Other nodes, and the app that
// created it, may know a new topic seconds before this node discovers it. Clients treat "no such
// topic" as final, so only Kafka may decide that. It does not wait for names that the configuration
// excludes. An error is an *UnavailableError: the client tries again, instead of waiting here for a
// Kafka that cannot be asked.
func (b *Replica) Discover(ctx context.Context, topic string) error {
	inKafka := b.InKafka(port.TopicPartition{Topic: topic}).Topic
	for range discoverTries {
		if _, ok := b.TopicMeta(topic); ok || topic == "" || b.cfg.TopicIDs == nil || !b.cfg.TopicIDs.Selects(inKafka) {
			return nil
		}
		err := mono.Sleep(ctx, b.nextDiscovery())
		if err == nil {
			_, err = b.cfg.TopicIDs.TopicID(ctx, inKafka)
		}
		if errors.Is(err, port.ErrNoTopic) {
			return nil
		}
		if err != nil {
			return Unavailable(fmt.Errorf("ask Kafka whether topic %s exists: %w", topic, err))
		}
	}
	if _, ok := b.TopicMeta(topic); !ok {
		return Unavailable(fmt.Errorf("topic %s is in Kafka, which does not list its partitions", topic))
	}
	return nil
}

// nextDiscovery returns how long to wait before the next request to Kafka. Callers that wait at the
// same time end their waits together, so they can share one request.
func (b *Replica) nextDiscovery() time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	if !b.discovery.After(now) { // the last request was made: plan the next
		b.discovery = b.discovery.Add(DiscoverEvery)
		if b.discovery.Before(now) {
			b.discovery = now
		}
	}
	return b.discovery.Sub(now)
}
