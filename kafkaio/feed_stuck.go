package kafkaio

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
)

// A partition that cannot be read is tried again without end: the broker may come back, an operator
// may grant the missing right, or another replica may have a whole copy of a batch that is damaged
// on the leader's disk. The log reports it once. Stuck reports it for as long as it lasts.

// stuckTries is after how many failed attempts in a row a partition is reported. They take a second
// or more.
const stuckTries = 5

// stuckSilence is after how long without an answer a partition is reported although nothing has failed.
const stuckSilence = 30 * time.Second

// Stuck returns how many partitions cannot be read, and why, by topic.
func (f *Feed) Stuck() (partitions int, topics []bridge.NotServed) {
	type first struct {
		tp     bridge.TopicPartition
		at     bridge.Offset
		why    string
		kind   port.ProblemKind
		others int
	}
	byTopic := map[string]*first{}
	f.mu.Lock()
	for tp, p := range f.parts {
		why, kind := "", port.ProblemBroker
		switch {
		case p.fails >= stuckTries:
			why = p.failure
			if p.broker != nil {
				kind = port.ProblemUnreadable
			}
		case p.broker != nil && p.broker.fails >= stuckTries:
			why = p.broker.failure.Error()
		case time.Since(p.answered) < stuckSilence:
			continue
		case p.open >= maxOpen || p.flight == 0 && p.expected > 0: // its own records, or those that fill the budget
			why, kind = "the cluster does not commit the records that were fetched", port.ProblemUncommitted
		default:
			why = "Kafka does not answer the fetches"
		}
		partitions++
		t := byTopic[tp.Topic]
		if t == nil {
			t = &first{tp: tp, others: -1}
			byTopic[tp.Topic] = t
		}
		t.others++
		if tp.Partition <= t.tp.Partition {
			t.tp, t.at, t.why, t.kind = tp, p.next, why, kind
		}
	}
	f.mu.Unlock()
	for topic, t := range byTopic {
		others := ""
		if t.others > 0 {
			others = fmt.Sprintf(", and %d more,", t.others)
		}
		topics = append(topics, bridge.NotServed{Topic: topic, Kind: t.kind, Message: fmt.Sprintf(
			"partition %d of topic %s%s cannot be read, from offset %d on: %s", t.tp.Partition, topic, others, t.at, t.why)})
	}
	slices.SortFunc(topics, func(a, b bridge.NotServed) int { return cmp.Compare(a.Topic, b.Topic) })
	return partitions, topics
}
