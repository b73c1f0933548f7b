package delivery

import (
	"time"

	"github.com/tidewire/tidewire/wsedge/internal/past"
	"github.com/tidewire/tidewire/wsedge/limits"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

// This file enforces Limits.WaitingReplays: the node-wide limit, with a per-user quota, on replays that read
// from Kafka or are queued to do so.

// replayRetryAfter is how long a client should wait after it was refused because of too many replays.
const replayRetryAfter = 2 * time.Second

// checkReplayQuota returns an error if the replays that a new subscription needs would exceed the quota. The
// caller holds Subscriber.mu.
func (s *Subscriber) checkReplayQuota(o *Opening) *protocol.Error {
	need, most := int64(0), int64(s.svc.Limits.WaitingReplays)
	for i := range o.found.Starts {
		if o.found.Starts[i].From == past.FromReplay {
			need++
		}
	}
	// The need is capped at the limit, so that an idle node can resume a topic that has more partitions than
	// the limit.
	if s.svc.replayQuota.Allows(s.User, min(need, max(most, 0)), most) {
		return nil
	}
	return s.svc.tooManyReplays()
}

func (svc *Service) tooManyReplays() *protocol.Error {
	svc.Limits.Reached(limits.WaitingReplays)
	return &protocol.Error{Code: protocol.CodeUnavailable, Message: "the node already reads from Kafka for too many subscriptions, of this user or of all; try again", Retry: replayRetryAfter}
}

// newCountedReplay creates a replay that counts towards the user's quota until it ends. The caller holds
// Subscriber.mu.
func (s *Subscriber) newCountedReplay(c *cursor, found past.Start) *replay {
	s.svc.replayQuota.Add(s.User, 1)
	r := s.newReplay(c, found)
	r.counted = true
	return r
}

// startCatchUpReplay starts a replay for a running subscription that has fallen behind the cache, which cannot
// be refused. If the user is over quota, the replay is not counted. Otherwise one user who falls behind could
// use up the node-wide limit. The caller holds Subscriber.mu.
func (s *Subscriber) startCatchUpReplay(c *cursor) {
	if s.svc.replayQuota.Allows(s.User, 1, int64(s.svc.Limits.WaitingReplays)) {
		s.newCountedReplay(c, past.Start{}).start(nil)
	} else {
		s.newReplay(c, past.Start{}).start(nil)
	}
}
