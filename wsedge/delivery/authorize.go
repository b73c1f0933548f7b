package delivery

import (
	"github.com/tidewire/tidewire/wsedge/internal/removals"
)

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
		if !s.owner.ReauthorizeSubscription(c.sub) {
			return false
		}
	}
	return true
}
