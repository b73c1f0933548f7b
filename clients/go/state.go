package tidewire

import (
	"cmp"
	"encoding/json"
	"fmt"
	"hash/maphash"
	"maps"
	"slices"
	"strings"
	"time"
)

// keys has the current state of a feed with State: the newest record of each key. A subscription
// gets the difference between this state and what its application has. This happens after an
// interruption, after the server has sent the whole state again, and when the subscription is new
// or was too slow.
//
// Records that arrive before the live op wait for it, so no subscription delivers half a state.
// Where rows move, a null and all after it wait for the at op in the same way.
//
// Client.mu guards it.
type keys struct {
	f       *feed
	all     map[string]newest // by subject
	coming  map[string]newest // by partition and subject, until live or at
	latest  time.Time         // the latest time of all records
	before  time.Time         // latest when the server answered the last sub
	replace bool              // coming is the whole state, and not only what has changed
	count   int               // how many records have arrived, to keep them in this order

	staleSince time.Time // The node has reported this time for the current sub. It is zero if that is fresh.

	keyAt    int               // how many segments precede a row's own key; 0: rows do not move
	subjects map[string]string // of all, by own key; empty unless rows move

	next      string                 // where the next page starts; empty: all keys are loaded
	firstNext string                 // that of the first page, until live
	bounded   bool                   // the node sends no changes of keys beyond next, so a further page needs a new sub
	continues bool                   // while that sub is made
	loads     map[*pageLoad]struct{} // those that have seen every change since their start
}

// newest is the newest record of a key.
type newest struct {
	*Record
	time  time.Time // of the change
	order int
}

// deliveredRecord identifies the last record of a key that the application got.
type deliveredRecord struct {
	position Position
	ts       int64
	content  uint64 // see contentOf
	left     bool   // it no longer fits the filter, and the application has no record yet that says so
}

var contentSeed = maphash.MakeSeed()

// contentOf returns a hash of a record's value and headers. They change without a new position if
// the nodes get another format or other fields.
func contentOf(r *Record) uint64 {
	sum := maphash.Bytes(contentSeed, r.Value())
	for name, value := range r.Headers {
		sum += maphash.Comparable(contentSeed, [2]string{name, string(value)})
	}
	return sum
}

// gone returns the record that tells the application that a key is gone.
func (t deliveredRecord) gone(subject string) *Record {
	frame, _ := json.Marshal(struct { // cannot fail
		Op       string   `json:"op"`
		Subject  string   `json:"subject"`
		Position Position `json:"pos"`
		TS       int64    `json:"ts"`
		Null     bool     `json:"null"`
		Left     bool     `json:"left,omitempty"`
	}{"msg", subject, t.position, t.ts, true, t.left})
	r, _ := decodeRecord(frame)
	return r
}

func (k *keys) start() {
	f := k.f
	n := f.c.conn
	if n == nil || f.over || f.asking || f.timer != nil || len(f.readers) == 0 {
		return
	}
	conflate := time.Duration(-1)
	for s := range f.readers {
		if conflate < 0 || s.opts.Conflate < conflate {
			conflate = s.opts.Conflate
		}
		if f.live && !s.placed {
			k.show(s)
		}
	}
	if f.wire != nil && conflate == f.conflate {
		return
	}
	f.unsub(n, nil)
	f.stop()
	f.asking = true
	r := request{Subject: f.subject}
	if pages := f.want.pages; pages.limit > 0 {
		// If the node cannot resume, the application should not lose its later pages.
		r.Limit, r.Order = min(max(pages.limit, len(k.all)), maxLimit), pages.order
		if k.replace {
			f.at = nil // to resume in the middle of a first page would bring every later key
		}
		r.Within = true
		if f.at != nil {
			r.Next, r.Continues = k.next, k.continues
		}
	}
	if f.at != nil {
		at := slices.Clone(f.at)
		r.Resume = &at
	}
	f.sub(n, r, conflate, func(a *answer) {
		f.asking = false
		if a.Op != "subbed" {
			k.refused(n, a, r.Resume != nil)
			return
		}
		f.live, k.staleSince = false, time.Time{}
		f.at, f.conflate, k.before = normal(a.At), conflate, k.latest
		k.setKeyAt(a.KeyAt)
		k.bounded = a.Within && r.Order != OrderChangedDescending
		if a.Recovered == nil || !*a.Recovered {
			k.replace, k.firstNext = true, a.Next
			clear(k.coming)
		}
		f.start() // for subscriptions that were added in the meantime
	})
}

func (k *keys) refused(n *conn, a *answer, resumed bool) {
	f := k.f
	f.interruptFreshness()
	switch {
	case a.Op == "error" && a.RetryMS > 0:
		f.startIn(a.retry())
	case a.Op == "error" && a.Code == CodeBadRequest && resumed:
		f.at = nil // the topic was created again with fewer partitions
		f.start()
	default:
		for s := range f.readers {
			if s.subject == f.subject { // the others may be allowed on their own
				s.answered(n, a, false)
			}
		}
	}
}

func (k *keys) record(r *Record) {
	f := k.f
	if f.at == nil || f.asking {
		return // The record belongs to an earlier sub, which may have left out keys that the new one has.
	}
	if at, known := f.at.At(r.Position.Partition); known && !r.Position.After(at) {
		return // repeated
	}
	f.at.set(r.Position)
	if strings.Count(r.Subject, "/") == 1 {
		return // without a key it has no state
	}
	k.count++
	now := newest{r, r.Time, k.count}
	if r.Time.Equal(time.UnixMilli(0)) {
		// The node does not know when the key was deleted. The deletion is later than all records
		// that have arrived before it.
		if now.time = k.before; f.live {
			now.time = k.latest
		}
	}
	if now.time.After(k.latest) {
		k.latest = now.time
	}
	if !f.live || len(k.coming) > 0 || k.keyAt > 0 && r.Null {
		k.coming[fmt.Sprint(r.Position.Partition, r.Subject)] = now
		return
	}
	k.change(now)
}

// change applies a record of a live feed, and delivers it.
func (k *keys) change(now newest) {
	f, r := k.f, now.Record
	for load := range k.loads {
		load.changes[fmt.Sprint(r.Position.Partition, r.Subject)] = now
	}
	before := k.current(r.Subject)
	twin := k.twinOf(now)
	k.apply(now)
	after := k.current(r.Subject)
	if after == before {
		return
	}
	if twin.Record != nil { // it is gone before its null has come
		for s := range f.readers {
			if s.placed {
				k.show(s)
			}
		}
		return
	}
	if after == nil {
		after = r
	}
	for _, s := range f.c.readersOf(r.Subject) {
		if s.feed == f && s.placed {
			s.record(after.copy())
		}
	}
}

// apply replaces the record of a key. A key may have records in several partitions, as after a
// topic has grown: its latest change counts.
func (k *keys) apply(r newest) {
	if had, ok := k.all[r.Subject]; ok && k.isOutdated(r, had) || k.isBeyond(r.Subject) {
		return
	}
	if twin := k.twinOf(r); twin.Record != nil {
		if !isLater(r, twin) {
			return
		}
		k.remove(twin.Subject)
	}
	if !r.Null {
		k.put(r)
		return
	}
	k.remove(r.Subject)
	for _, s := range k.f.c.readersOf(r.Subject) {
		if t, ok := s.has[r.Subject]; ok && t.left != r.Left {
			t.left = r.Left
			s.has[r.Subject] = t
		}
	}
}

// isOutdated reports whether a change is older than the record that its key has. Within a partition that
// happens only with pages, which may be behind the subscription or ahead of it.
func (k *keys) isOutdated(r, had newest) bool {
	if had.Position.Partition != r.Position.Partition {
		return byTime(had, r) > 0
	}
	return k.f.want.pages.limit > 0 && !r.Position.After(had.Position)
}

// byTime orders changes of one key in several partitions.
func byTime(a, b newest) int {
	deletion := func(r newest) int {
		if r.Null && !r.Left {
			return 1
		}
		return 0
	}
	return cmp.Or(a.time.Compare(b.time), deletion(a)-deletion(b), cmp.Compare(a.Position.Partition, b.Position.Partition))
}

// current returns the record of a key that exists; nil if there is none.
func (k *keys) current(subject string) *Record { return k.all[subject].Record }

func (k *keys) caughtUp(at Vector, live bool) {
	f := k.f
	if f.at == nil || f.asking {
		return
	}
	f.reached(at)
	if f.live {
		k.endMoves()
		return
	}
	if !live {
		return
	}
	if k.replace {
		clear(k.all)
		clear(k.subjects)
		k.next = k.firstNext
	}
	// The partitions arrive at the same time, so an older record may follow a deletion.
	for _, r := range slices.SortedFunc(maps.Values(k.coming), byTime) {
		k.apply(r)
	}
	clear(k.coming)
	k.replace, f.live = false, true
	for s := range f.readers {
		k.show(s)
	}
}

// show gives a subscription the current state.
func (k *keys) show(s *Subscription) { s.show(k.of(s.subject)) }

// of returns the records of a subject or a pattern, in the order of their arrival.
func (k *keys) of(wanted string) []newest {
	var now []newest
	add := func(subject string) {
		if r, ok := k.all[subject]; ok {
			now = append(now, r)
		}
	}
	if prefix, pattern := strings.CutSuffix(wanted, "*"); pattern && strings.HasSuffix(prefix, "/") {
		for subject := range k.all {
			if strings.HasPrefix(subject, prefix) {
				add(subject)
			}
		}
		slices.SortFunc(now, func(a, b newest) int { return cmp.Compare(a.order, b.order) })
	} else {
		add(wanted)
	}
	return now
}

// show replaces the queued records with the difference between the current state and what the
// application has. mu is held.
func (s *Subscription) show(now []newest) {
	var queue []Item
	for _, item := range s.queue[s.head:] {
		switch item := item.(type) {
		case *Live:
			s.liveDue = true
		case *Gap:
			queue = append(queue[:0], item) // the last one is enough
		}
	}
	s.queue, s.head, s.limit = queue, 0, int(^uint(0)>>1)
	s.pace.stop()
	s.pace.timer = nil
	if s.subbed && s.broken {
		s.liveDue = true
		s.push(&Resumed{Node: s.c.conn.node, Previous: s.c.node, At: slices.Clone(s.feed.at)})
	}
	exist := make(map[string]struct{}, len(now))
	for _, r := range now {
		exist[r.Subject] = struct{}{}
	}
	var gone []*Record
	for subject, t := range s.has {
		if _, ok := exist[subject]; !ok {
			gone = append(gone, t.gone(subject))
		}
	}
	slices.SortFunc(gone, func(a, b *Record) int { return cmp.Or(a.Time.Compare(b.Time), cmp.Compare(a.Subject, b.Subject)) })
	for _, r := range gone {
		s.push(r)
	}
	for _, r := range now {
		if t, ok := s.has[r.Subject]; !ok || t.position != r.Position || t.content != contentOf(r.Record) {
			s.push(r.copy())
		}
	}
	if s.refusals > 0 {
		s.c.retryHolds()
	}
	s.placed, s.broken, s.refusals = true, false, 0
	s.updateFreshness()
	s.stir()
	s.tellLive()
	s.limit = len(s.queue) + max(s.opts.Buffer, 16)
	if s.opts.Buffer <= 0 {
		s.limit = len(s.queue) + 1024
	}
	if s.opts.Conflate > s.feed.conflate {
		s.startInterval()
	}
	if !s.subbed {
		s.subbed = true
		close(s.ready)
	}
}

// copy returns a record for one subscription, so that its changes do not affect the others.
func (r *Record) copy() *Record {
	own := *r
	own.Frame, own.Data, own.Bytes = slices.Clone(r.Frame), slices.Clone(r.Data), slices.Clone(r.Bytes)
	if r.Prev != nil {
		own.Prev = new(*r.Prev)
	}
	if r.Text != nil {
		own.Text = new(*r.Text)
	}
	own.Headers = maps.Clone(r.Headers)
	for name, value := range own.Headers {
		own.Headers[name] = slices.Clone(value)
	}
	return &own
}
