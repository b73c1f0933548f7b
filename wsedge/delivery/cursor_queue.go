package delivery

import "sync/atomic"

// A cursorQueue has the cursors of a subscriber that may have something to read, so that a flush need not look at idle
// ones. It has three collections:
//
//   - A cursor is woken when a dispatcher has found a record for it. The next flush activates it.
//   - The active cursors are read in the order in which they were pushed.
//   - A conflated cursor is parked until its next round. The subscriber's timer activates it.
//
// A cursor is at most once in each of them, but may be in several. Subscriber.mu is held for all methods but wake.
type cursorQueue struct {
	woken  atomic.Pointer[cursor] // a stack, connected by cursor.link
	first  *cursor                // the active cursors, connected by cursor.next
	last   *cursor
	parked map[*cursor]struct{}
}

// wake adds a cursor to the woken ones, and returns false if it is already there. It takes no lock, so that a busy client
// delays no dispatcher.
func (q *cursorQueue) wake(c *cursor) bool {
	if !c.stacked.CompareAndSwap(false, true) {
		return false
	}
	for {
		head := q.woken.Load()
		c.link = head
		if q.woken.CompareAndSwap(head, c) {
			return true
		}
	}
}

// takeWoken removes the woken cursors, and calls activate for each.
func (q *cursorQueue) takeWoken(activate func(*cursor)) {
	if q.woken.Load() == nil {
		return
	}
	for c := q.woken.Swap(nil); c != nil; {
		next := c.link
		c.stacked.Store(false) // From here on it may be woken again.
		activate(c)
		c = next
	}
}

func (q *cursorQueue) hasActive() bool { return q.first != nil }

// hasActiveFor reports whether a cursor that may use a grant is active.
func (q *cursorQueue) hasActiveFor(g grant) bool {
	for c := q.first; c != nil; c = c.next {
		if g.covers(c.sub) {
			return true
		}
	}
	return false
}

func (q *cursorQueue) isActive(c *cursor) bool { return c.next != nil || c == q.last }

// push puts a cursor that is not active at the end of the active ones.
func (q *cursorQueue) push(c *cursor) { q.pushChain(c, c) }

// pop removes the first active cursor. There must be one.
func (q *cursorQueue) pop() *cursor {
	c := q.first
	q.first, c.next = c.next, nil
	if q.first == nil {
		q.last = nil
	}
	return c
}

// pushChain puts connected cursors at the end of the active ones.
func (q *cursorQueue) pushChain(first, last *cursor) {
	if q.last == nil {
		q.first = first
	} else {
		q.last.next = first
	}
	q.last = last
}

// popChain removes all active cursors, so that others can be put before them. They stay connected, and the caller must
// give them to pushChain.
func (q *cursorQueue) popChain() (first, last *cursor) {
	first, last = q.first, q.last
	q.first, q.last = nil, nil
	return first, last
}

// park keeps a conflated cursor until its next round is due.
func (q *cursorQueue) park(c *cursor) {
	if q.parked == nil {
		q.parked = make(map[*cursor]struct{})
	}
	q.parked[c] = struct{}{}
	c.conflate.parked = true
}

// takeDue removes the parked cursors whose round is due, and calls activate for each. It returns when the next one is
// due, or 0 if none remains.
func (q *cursorQueue) takeDue(now int64, activate func(*cursor)) (next int64) {
	for c := range q.parked {
		switch due := c.conflate.due; {
		case due <= now:
			delete(q.parked, c)
			c.conflate.parked = false
			activate(c)
		case next == 0 || due < next:
			next = due
		}
	}
	return next
}

// forgetParked is called for the cursors of a subscription that has ended. Woken and active ones can stay, because the
// next flush skips them.
func (q *cursorQueue) forgetParked(c *cursor) { delete(q.parked, c) }

// clear removes the active and the parked cursors.
func (q *cursorQueue) clear() {
	for q.hasActive() {
		q.pop()
	}
	q.parked = nil
}
