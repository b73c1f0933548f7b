package replica

import (
	"fmt"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/port"
)

// Kafka may still get a topic or partition that it lacks: from a backend, or from the tool that fills a mirror. The errors
// for those are retryable, because clients would take any other as final.

// missingRetry is well above DiscoverEvery, for which each retry holds up its connection.
const missingRetry = 2 * time.Second

// CheckMissing is called after Discover. If Kafka lacks a topic that clients could otherwise read, or with isPublish
// write, it returns an *UnavailableError that wraps a *port.MissingTopicError.
func (b *Replica) CheckMissing(topic string, isPublish bool) error {
	if b.cfg.TopicIDs == nil || topic == "" {
		return nil
	}
	source := b.InKafka(port.TopicPartition{Topic: topic})
	_, exists := b.TopicMeta(topic)
	if exists {
		return nil
	}
	isSelected, isPublishable := b.cfg.TopicIDs.Access(source.Topic)
	if isPublish {
		isSelected = isPublishable && source.Topic == topic
	}
	if !isSelected {
		return nil
	}
	return &port.UnavailableError{RetryAfter: missingRetry, Err: &port.MissingTopicError{WasRead: b.StartedPartition(source) != nil}}
}

// checkMirrored is for a partition that an existing topic lacks. It returns an *UnavailableError if the cluster read that
// partition before it moved to a mirror.
func (b *Replica) checkMirrored(tp port.TopicPartition) error {
	tp = b.InKafka(tp)
	p := b.StartedPartition(tp)
	if p == nil || b.cfg.Failover == nil || b.cfg.Failover() == 0 {
		return nil
	}
	isAwaited := false
	p.View(func(l *ledger.Ledger) { isAwaited = l.Failover() != ledger.Failover(b.cfg.Failover()) })
	if !isAwaited {
		return nil
	}
	return Unavailable(fmt.Errorf("the cluster has moved to a mirror that lacks %v so far", tp))
}
