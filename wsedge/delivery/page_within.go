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

const (
	// minResumedChanges is how many changes a resume with `within` may always deliver, however small the page
	// size.
	minResumedChanges = 100
	// maxKeysByChange limits the keys per partition that are scanned to resume a list that is ordered by
	// change. Its pages may cover any key, and for a larger subject a new first page is cheaper than that scan.
	maxKeysByChange = 10_000
)

// A resumeLimit aborts a resume with `within` that would cost much more than sending the first page again. It
// is nil for other subscriptions. It is also nil for one with `continues`, whose client could otherwise never
// get past a page that exceeds the limit.
type resumeLimit struct {
	keys    int // the limit for bridge.StateQuery.Most
	changes int // the most changes in all partitions together
	cached  int // how many more entries of the record cache the subscription may read
}

func resumeLimitOf(op *protocol.Op) *resumeLimit {
	if !op.Within || op.Since != 0 || !op.Subject.IsPattern() {
		return nil
	}
	changes := max(2*op.Page.Limit, minResumedChanges)
	b := &resumeLimit{keys: maxStateKeys, changes: changes, cached: changes}
	if op.Page.Order == bridge.ByChange {
		b.keys = maxKeysByChange
	}
	return b
}

// apply makes a partition start from an index query if the record cache has too many later entries. Only the
// index can tell in advance how many changes are in the client's range.
func (b *resumeLimit) apply(st *start) {
	if b == nil || st.from == fromReplay {
		return
	}
	if entries := int(st.log.Bounds().End - st.index); entries <= b.cached {
		b.cached -= entries
	} else {
		st.from, st.index = fromReplay, 0
	}
}

// maxKeys returns StateQuery.Most for the next partition, given how many records the earlier partitions had.
func (b *resumeLimit) maxKeys(records int) int {
	if b == nil {
		return maxStateKeys - records
	}
	return b.keys
}

// isExceeded reports whether that many changed records are too many for a resume.
func (b *resumeLimit) isExceeded(records int) bool { return b != nil && records > b.changes }
