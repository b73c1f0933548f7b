package delivery

import (
	"github.com/tidewire/tidewire/wsedge/internal/optional"
	"github.com/tidewire/tidewire/wsedge/internal/removals"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

// authorize asks the owner about a subscription that is about to start. Subscriber.mu is held.
func (sub *Subscription) authorize() *protocol.Error {
	if owner, ok := sub.s.owner.(optional.Authorizer[Subscription]); ok {
		return owner.AuthorizeSubscription(sub)
	}
	return nil
}

// stillAuthorized reports whether the rules still allow all records that the flush has collected. It must run
// after collect: a record that was applied together with a removal may have appeared in the cache meanwhile.
//
// After false the flush writes and commits nothing, as if the socket were full. The next one collects the
// records of the remaining subscriptions again. Subscriber.mu is held.
func (f *flusher) stillAuthorized(s *Subscriber) bool {
	for i, c := range f.cursors {
		if c.sub.Witness == (removals.Dependencies{}) || i > 0 && f.cursors[i-1].sub == c.sub {
			continue
		}
		if owner, ok := s.owner.(optional.Authorizer[Subscription]); ok && !owner.ReauthorizeSubscription(c.sub) {
			return false
		}
	}
	return true
}
