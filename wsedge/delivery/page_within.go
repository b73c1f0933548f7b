package delivery

import (
	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

// A subscription with `within` gets only the changes to the key range that its client's loaded pages cover.
// That range is fixed: after loading another page, the client subscribes again with the wider range, from a
// vector that is not later than that page. So the range never changes under a running cursor, and any node can
// resume the subscription.

// A loadedRange is the key range that the client of a subscription with `within` has loaded.
type loadedRange struct {
	keys  bridge.KeyRange
	since uint64 // see protocol.Op.Since
}

// excludes reports whether a key is outside the range. It returns false if h is nil, as for a subscription
// without `within`, and for the nil key of a record without a key.
func (h *loadedRange) excludes(key []byte) bool {
	return h != nil && key != nil && !h.keys.Contains(key)
}

// excludesCached reports whether the key of a cached record is outside the range.
func (h *loadedRange) excludesCached(l *cache.Log, i cache.Index) bool {
	return h != nil && h.excludes(l.Key(i))
}

// An endedPagedSub identifies the last subscription with `within` that a client has unsubscribed from.
type endedPagedSub struct {
	text  string
	since uint64
}

// Continue links a subscription with `continues` to the one that the client has just ended, which proves that
// the client stayed connected and missed no invalidation. Otherwise, after a resync point, the client would be
// sent back to its first page whenever it loads another.
func (s *Subscriber) Continue(op *protocol.Op) {
	if !op.Continues {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.subs.inheritInvalidationNumber(op)
}

// rememberInvalidationNumber is called for a subscription that the client has ended. If that had `within`, the next sub
// may continue its pages, and must then know which invalidations have happened since these were loaded.
func (l *subscriptions) rememberInvalidationNumber(sub *Subscription) {
	if sub.pages != nil {
		l.ended = &endedPagedSub{text: sub.Text, since: sub.pages.since}
	}
}

// inheritInvalidationNumber sets op.Since to the remembered number, if that is for the same subject. The number is
// forgotten in any case, because only the very next sub with `continues` may use it.
func (l *subscriptions) inheritInvalidationNumber(op *protocol.Op) {
	if l.ended != nil && l.ended.text == op.Text {
		op.Since = l.ended.since
	}
	l.ended = nil
}
