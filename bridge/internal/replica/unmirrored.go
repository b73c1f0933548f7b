package replica

import (
	"fmt"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/port"
)

// checkMirrored is for a partition that Kafka lacks. It returns an *UnavailableError if that Kafka is a mirror which may
// still get the partition, because clients would take any other answer as final.
func (b *Replica) checkMirrored(tp port.TopicPartition) error {
	if b.cfg.Failover == nil || b.cfg.Failover() == 0 {
		return nil
	}
	tp = b.InKafka(tp)
	// A topic that is only published to has no ledger, so the settings must tell.
	topics, ok := b.cfg.TopicIDs.(interface{ IsNamed(topic string) bool })
	isAwaited := ok && tp.Partition == 0 && topics.IsNamed(tp.Topic)
	p := b.StartedPartition(tp)
	if p != nil {
		p.View(func(l *ledger.Ledger) { isAwaited = l.Failover() != ledger.Failover(b.cfg.Failover()) })
	}
	if !isAwaited {
		return nil
	}
	return Unavailable(fmt.Errorf("the cluster has moved to a mirror that lacks %v so far", tp))
}
