package delivery

import "github.com/tidewire/tidewire/cache"

// cursorStep is after how many cursors the lock is released, so that others can take it.
const cursorStep = 512

// SubscriptionLag is how far a subscription is behind the newest record.
type SubscriptionLag struct {
	Subject    string `json:"subject"`
	Cut        bool   `json:"cut,omitempty"` // the subject was shortened for display
	Filter     string `json:"filter,omitempty"`
	State      bool   `json:"state,omitempty"`
	Partitions int    `json:"partitions"`
	// Lag is an estimate in records: the cached ones after the last that was sent, including those
	// of other keys.
	Lag       int64 `json:"lag"`
	FromKafka bool  `json:"from_kafka,omitempty"` // the next record is no longer cached
}

// Lag returns the sum of the subscriptions' lags in records, and their number. If each is not nil,
// it is called for each subscription. The lock is released in between: a client may have ten
// thousand subscriptions, and each of them many partitions.
func (s *Subscriber) Lag(each func(SubscriptionLag)) (records int64, subscriptions int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	steps := 0
	for sub := range s.subs.all {
		if sub.ended {
			continue // ended while mu was released
		}
		subscriptions++
		cursors := *sub.cursors.Load()
		lag := SubscriptionLag{Subject: sub.Text, Partitions: len(cursors), State: sub.state}
		if sub.filter != nil {
			lag.Filter = sub.filter.String()
		}
		for _, c := range cursors {
			n, fromKafka := c.lag()
			lag.Lag += n
			lag.FromKafka = lag.FromKafka || fromKafka
			if steps++; steps%cursorStep == 0 {
				s.mu.Unlock()
				s.mu.Lock()
			}
		}
		records += lag.Lag
		if each != nil {
			each(lag)
		}
	}
	return records, subscriptions
}

// lag estimates how many records the cursor still has to read. If they come from Kafka, it
// counts from the position at which the replay started, and only in the newest epoch if that
// position is in an older one. mu is held.
func (c *cursor) lag() (records int64, fromKafka bool) {
	b := c.log.Bounds()
	if c.replay != nil && !c.replay.joined {
		records = int64(b.Head.Seqno)
		if b.Head.Epoch == c.pos.Epoch {
			records -= int64(c.pos.Seqno)
		}
		return max(0, records), true
	}
	if c.conflate != nil && c.conflate.parked {
		return 0, false // it waits for its interval
	}
	index := c.index
	switch found := c.found.Load(); {
	case found >= lostTrack:
		index = min(index, b.Start) // it must look at everything that is cached
	case c.more:
	case found == 0:
		return 0, false // idle: its subject has had no record since
	default:
		index = max(index, cache.Index(found-1))
	}
	if index >= b.End {
		return 0, false
	}
	return int64(b.End - index), false
}
