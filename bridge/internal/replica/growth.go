package replica

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/mono"
)

// Grown returns a topic after it has asked Kafka whether it has a partition, for a few seconds at
// most. A client may come with the vector of a node that learned of an added partition before this
// one. An error is an *UnavailableError: Kafka cannot be asked.
func (b *Replica) Grown(ctx context.Context, topic string, partition int32) (port.TopicView, error) {
	ctx, cancel := context.WithTimeout(ctx, ResolveTimeout)
	defer cancel()
	failed := errNoAnswer
	for {
		v, _ := b.Topic(topic)
		if partition < v.Partitions || b.cfg.TopicIDs == nil {
			return v, nil
		}
		// The new partitions arrive through TopicsChanged, perhaps a moment later, and a broker may
		// not know them yet either. Clients with the same wrong vector share the requests.
		err := b.askGrown(ctx, topic)
		if err == nil || ctx.Err() == nil && !errors.Is(err, errNoAnswer) {
			failed = err
		}
		if mono.Sleep(ctx, grownRetry) != nil {
			if failed != nil {
				return v, Unavailable(fmt.Errorf("ask Kafka for the partitions of topic %s: %w", topic, failed))
			}
			return v, b.checkMirrored(port.TopicPartition{Topic: topic, Partition: partition})
		}
	}
}

const (
	// grownRetry is the pause before the topic is checked again.
	grownRetry = 100 * time.Millisecond
	// grownAsk is the least time between two requests to Kafka about a topic, for all clients
	// together.
	grownAsk = 500 * time.Millisecond
)

// errNoAnswer: Kafka was asked and has not answered yet. Whether it has the partition is unknown.
var errNoAnswer = errors.New("no answer yet")

// grownAnswer is the result of the last request.
type grownAnswer struct {
	at  time.Time
	err error
}

// UnscatteredTo returns a position up to which no key has moved into the partition since its topic had that size.
// Snapshots have no room for it, so it is unknown if this node has not known the ledger from then.
func (p *Partition) UnscatteredTo(size int32) (at port.Position, isKnown bool) {
	p.mu.RLock()
	defer p.mu.RUnlock()
	known := p.unscatteredToLocked()
	if known == nil || p.ledger.AtStart() != size {
		return port.Position{}, false
	}
	return *known, true
}

func (p *Partition) unscatteredToLocked() *port.Position {
	if p.ledger.HasCheckedAllKeys() {
		return new(p.ledger.Head())
	}
	return p.unscatteredTo
}
