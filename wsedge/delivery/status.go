package delivery

import (
	"slices"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/wsedge/filter"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

// A SubscriptionStatus describes a subscription's progress in one partition.
type SubscriptionStatus struct {
	Subject protocol.Subject
	Filter  *filter.Filter // nil if the subscription has no filter
	State   bool
	// Reads is false if the subscription does not read the partition. The fields below are then zero.
	Reads    bool
	From, At bridge.Position // where the subscription began, and how far it has been sent
	Lag      int64           // see SubscriptionLag
}

// Statuses returns the status of this subscriber's subscriptions to the topics, for operators' diagnostics.
func (s *Subscriber) Statuses(topics []string, partition int32) (all []SubscriptionStatus) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for sub := range s.subs.all {
		if sub.ended || !slices.Contains(topics, sub.Subject.Topic) {
			continue
		}
		st := SubscriptionStatus{Subject: sub.Subject, State: sub.state}
		if sub.filter != nil {
			st.Filter = sub.filter.Filter
		}
		for _, c := range *sub.cursors.Load() {
			if c.partition == partition {
				st.Reads, st.From, st.At = true, c.from, c.pos
				st.Lag, _ = c.lag()
			}
		}
		all = append(all, st)
	}
	return all
}
