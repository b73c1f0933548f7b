package kafkaio

import (
	"maps"
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/kafkaio/internal/wire"
)

// longTransaction is how long a transaction must have held back a partition to be reported in the status.
const longTransaction = 2 * time.Second

// Status reports whether Kafka answers, and which transactions the Feed waits for. The caller adds IdleSeconds.
func (f *Feed) Status() port.KafkaStatus {
	s := port.KafkaStatus{Brokers: f.topics.BrokerAddrs(), OpenTransactions: f.openTransactions()}
	s.FailingSeconds = int64(f.topics.poller.failingFor().Seconds())
	err := f.topics.Err()
	switch {
	case err == nil:
	case wire.IsRefused(err):
		s.Failure, s.Error = port.KafkaRefusesLogin, err.Error()
	default:
		s.Failure, s.Error = port.KafkaUnreachable, err.Error()
	}
	return s
}

func (f *Feed) openTransactions() (all []port.OpenTransaction) {
	f.mu.Lock()
	defer f.mu.Unlock()
	oldest := map[string]*feedPart{}
	for tp, p := range f.parts {
		if p.heldSince.IsZero() || time.Since(p.heldSince) < longTransaction {
			continue
		}
		other := oldest[tp.Topic]
		if other == nil || p.heldSince.Before(other.heldSince) {
			oldest[tp.Topic] = p
		}
	}
	for _, topic := range slices.Sorted(maps.Keys(oldest)) {
		p := oldest[topic]
		all = append(all, port.OpenTransaction{Topic: topic, Partition: p.tp.Partition, Offset: p.held})
	}
	return all
}
