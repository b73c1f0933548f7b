package tidewire

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"
)

// SubOptions says where a subscription starts. The zero value starts with the next new record.
type SubOptions struct {
	// State asks for what is true now, however old it is, then for each change: first the newest
	// record of each key, then Live, then new records. A record with Null says that the key is
	// gone. After an interruption Next returns only what has changed since its last record, so the
	// application can keep its data. If the application is so slow that Buffer is full, it gets
	// only the newest record of each key, and so does one whose network is too slow. Freshness says
	// whether the state is up to date. History, Resume and Store have no effect.
	State bool
	// KeepAsking keeps a subscription with State when the cluster refuses it, so that a user who is
	// added to a team gets its list. Subscribe then succeeds, and Next delivers a Refused. The client
	// asks again, at first after a second and later every 30 seconds.
	KeepAsking bool
	// Limit starts a State with a page of at most this many records, up to 1,000. More loads the
	// next one. The pages that are loaded get every change, so they grow and shrink. With a Filter
	// even the first may be short or empty while HasMore is true. Zero: the whole state.
	Limit int
	// Order says which records the first page has, and sorts Records. Empty: OrderKey.
	Order Order
	// Filter asks only for records whose fields and headers match, such as
	// "state=open|paid,total>100" (see docs/topics.md, "Filters"). With State, a key that no
	// longer matches counts as gone: a record with Null and Left says so. Subscriptions to one topic
	// with different filters need a connection each.
	Filter string
	// Left asks for a record with Null and Left when a key no longer matches the Filter. It may also
	// come for a key that never matched. State does not need this option.
	Left bool
	// History asks first for the n most recent records that the cluster has in memory; -1 for all
	// of them.
	History int
	// Last asks first for the newest records of one key, up to 1,000, even if they have left the cluster's memory. It
	// works with no pattern, Filter or State. Since takes precedence. HasEarlier and LastLimited say where these
	// records end, and Earlier gets those before.
	Last int
	// Since asks first for the records from this time on, which the cluster reads from Kafka. SinceAgo names the
	// time as a duration instead: it is rounded up to seconds, and counts back from when a node accepts the
	// subscription. If the node cannot start that early, the first item is a Gap. Neither works with State.
	Since    time.Time
	SinceAgo time.Duration
	// Resume continues after a vector of an earlier subscription to the same subject, with the same
	// Filter. It takes precedence over History, Last and Since. A partition that is not in the vector starts
	// with its first cached record, or with its very first record if it was added to the topic later.
	Resume Vector
	// Conflate asks for at most one record of each subject in this time, always the newest. It is
	// rounded to milliseconds. Zero: every record.
	Conflate time.Duration
	// Store stores the subscription's vector under StoreKey (empty: the subject), so that a later
	// process can resume. The Filter and Left are added to the key. Subscribe loads the vector
	// unless Resume is set. Next saves it from time to time, and Close at the end. An item counts
	// as processed when Next is called again: the item that the application had when it stopped is
	// delivered again. For one key, a second vector says how far Earlier has got. It is saved with the first, and its
	// key ends in "%cursor". Nil: nothing is stored.
	Store    VectorStore
	StoreKey string
	// Buffer is how many items may wait for Next. Zero: 1024; the minimum is 16.
	Buffer int
}

// Subscription is the stream of items of one subject or pattern. Only one goroutine at a time may
// call Next. The other methods may be called from any goroutine.
type Subscription struct {
	c       *Client
	subject string
	opts    SubOptions
	want    want
	limit   int
	notify  chan struct{} // one slot: the queue has a new item, or the subscription has ended
	ready   chan struct{} // closed when the server has accepted the subscription, or it has ended
	saving  chan struct{} // one slot, taken while the vector is stored

	// Everything below is guarded by Client.mu.
	feed    *feed // serves the subscription; nil: nothing does
	placed  bool  // the server has set its vector on this connection
	subbed  bool  // the server has accepted it at least once, so from now on it is resumed
	paused  bool  // the queue was full; half of it must be read first
	broken  bool  // the connection was lost since the server last accepted the subscription
	liveDue bool  // the application has not received Live yet
	keep    keeping
	// vector: everything up to here is in the queue or was read; nil: start as the options say.
	vector Vector
	given  Vector // everything up to here was returned by Next and processed
	// held is the item that Next returned last, if the application may still be processing it.
	held Item
	// has is set with State. It holds the last record that Next returned, for each existing key.
	has   map[string]deliveredRecord
	queue []Item
	head  int // queue[:head] has been read
	end   error
	timer *time.Timer // runs until a refused sub is tried again
	pace  pace
	fresh freshness
	back  scrollback
	// again runs until a subscription with KeepAsking asks again. Unlike timer it outlasts a connection.
	again    *time.Timer
	refusals int // how many in a row
	// stirred is closed at the next state or connection, or at the end; nil unless More or Earlier waits for that.
	stirred chan struct{}
}

// Subscribe subscribes to a subject or a pattern, and waits until the cluster has accepted it. If
// no node can be reached, it keeps trying until ctx ends. Subscriptions that can receive the same
// records, such as several to one subject, share one on the server. Errors: *Error (refused),
// ErrClosed, or the error of ctx.
func (c *Client) Subscribe(ctx context.Context, subject string, opts SubOptions) (*Subscription, error) {
	err := cmp.Or(opts.checkPaging(), opts.checkSince(), opts.checkLast())
	if err != nil {
		return nil, err
	}
	s := &Subscription{
		subject: subject, opts: opts, want: opts.want(subject), limit: max(opts.Buffer, 16), liveDue: true,
		notify: make(chan struct{}, 1), ready: make(chan struct{}), saving: make(chan struct{}, 1),
		fresh: freshness{changed: make(chan struct{}, 1)}, back: scrollback{turn: make(chan struct{}, 1)},
	}
	if opts.Buffer <= 0 {
		s.limit = 1024
	}
	if opts.State {
		s.opts.Resume, s.opts.Store, s.has = nil, nil, map[string]deliveredRecord{}
	} else if opts.Resume != nil {
		resume, err := checkVector(opts.Resume)
		if err != nil {
			return nil, err
		}
		s.opts.Resume = resume
	} else if opts.Store != nil {
		kept, err := s.load(ctx)
		if err != nil {
			return nil, fmt.Errorf("subscribe to %s: %w", subject, err)
		}
		s.opts.Resume = kept
	}
	s.vector, s.given = slices.Clone(s.opts.Resume), slices.Clone(s.opts.Resume)
	if err := c.add(s); err != nil {
		return nil, err
	}

	select {
	case <-s.ready:
		s.c.mu.Lock()
		defer s.c.mu.Unlock()
		if s.end != nil {
			return nil, fmt.Errorf("subscribe to %s: %w", subject, s.end)
		}
		return s, nil
	case <-ctx.Done():
		s.Close()
		return nil, fmt.Errorf("subscribe to %s: %w", subject, context.Cause(ctx))
	}
}

// Subject returns the subject or pattern of the subscription.
func (s *Subscription) Subject() string { return s.subject }

// Vector returns the vector after the last item that Next returned. As SubOptions.Resume it lets a
// later subscription continue from there.
func (s *Subscription) Vector() Vector {
	s.c.mu.Lock()
	defer s.c.mu.Unlock()
	return after(slices.Clone(s.given), s.held)
}

// after returns the vector after an item. v is the vector before it, and may be changed.
func after(v Vector, item Item) Vector {
	switch item := item.(type) {
	case *Record:
		v.set(item.Position)
	case *Gap:
		return slices.Clone(item.At)
	case *Resumed:
		return slices.Clone(item.At)
	}
	return v
}

// Next returns the next item, and waits for it until ctx ends. After the subscription has ended,
// Next returns the items that are still queued, and then why it ended: ErrClosed,
// *UnsubscribedError or *Error. ErrStore means that the vector could not be stored. The
// subscription continues then, and Next may be called again.
func (s *Subscription) Next(ctx context.Context) (Item, error) {
	for {
		if err := s.storeNow(ctx); err != nil {
			return nil, err
		}
		if item, err := s.pop(); item != nil || err != nil {
			return item, err
		}
		select {
		case <-s.notify:
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

// All iterates over the items until ctx ends, the loop ends or the subscription ends. It then
// yields the error once, unless the application has closed the subscription itself.
func (s *Subscription) All(ctx context.Context) iter.Seq2[Item, error] {
	return func(yield func(Item, error) bool) {
		for {
			item, err := s.Next(ctx)
			if errors.Is(err, ErrClosed) {
				return
			}
			if !yield(item, err) || err != nil {
				return
			}
		}
	}
}

// Close ends the subscription and drops queued items. It does not wait for the server. The only
// possible error is ErrStore.
func (s *Subscription) Close() error {
	s.c.mu.Lock()
	s.finish(ErrClosed)
	s.queue, s.head = nil, 0
	s.c.mu.Unlock()
	return s.storeAtEnd()
}

// pop returns the next item, or nil, nil if there is none yet.
func (s *Subscription) pop() (Item, error) {
	s.c.mu.Lock()
	defer s.c.mu.Unlock()
	if s.head == len(s.queue) {
		return nil, s.end
	}
	item := s.queue[s.head]
	s.queue[s.head] = nil
	s.head++
	if s.head == len(s.queue) {
		s.queue, s.head = s.queue[:0], 0
	} else if s.head >= s.limit {
		s.queue, s.head = slices.Delete(s.queue, 0, s.head), 0
	}
	if s.opts.State {
		if r, ok := item.(*Record); ok && r.Null {
			delete(s.has, r.Subject)
		} else if ok {
			s.has[r.Subject] = deliveredRecord{position: r.Position, ts: r.ts, content: contentOf(r)}
		}
		return item, nil
	}
	s.held = item
	s.advanceGiven()
	if s.paused && s.waiting() <= s.limit/2 {
		s.paused = false
		s.start()
	}
	return item, nil
}

// advanceGiven moves given to the vector if everything up to there was processed: a live op may
// have moved the vector without a record. mu is held.
func (s *Subscription) advanceGiven() {
	_, live := s.held.(*Live)
	if s.opts.State || s.end != nil || s.vector == nil || s.waiting() > 0 || s.held != nil && !live || slices.Equal(s.given, s.vector) {
		return
	}
	s.given, s.keep.due = slices.Clone(s.vector), true
}

// wake makes a waiting Next look again. mu is held.
func (s *Subscription) wake() {
	select {
	case s.notify <- struct{}{}:
	default:
	}
}

func (s *Subscription) waiting() int { return len(s.queue) - s.head }

// start adds the subscription to a feed, unless it is paused or has ended. mu is held.
func (s *Subscription) start() {
	s.stir() // Each new connection calls start.
	if s.feed != nil || s.end != nil || s.timer != nil || s.again != nil {
		return
	}
	if s.waiting() > s.limit/2 && !s.opts.State {
		s.paused = true
	}
	if !s.paused {
		s.c.join(s)
	}
}

// stop removes the subscription from its feed. mu is held.
func (s *Subscription) stop() {
	s.c.leave(s)
	s.fresh.interrupt()
	s.placed = false
	s.pace.forget()
}

// request returns the sub that this subscription would send if it were the only one. mu is held.
func (s *Subscription) request() request {
	r := request{Subject: s.subject}
	if s.vector != nil {
		v := slices.Clone(s.vector)
		r.Resume = &v
	} else {
		r.Since, r.Last = s.opts.since(), s.opts.Last
	}
	if s.vector == nil || !s.subbed {
		r.History = s.opts.History
	}
	return r
}

// answered handles the answer to the sub that request returned. mu is held.
func (s *Subscription) answered(n *conn, a *answer, resumed bool) {
	switch {
	case a.Op == "subbed":
	case a.Op == "error" && a.RetryMS > 0:
		s.stop()
		s.timer = time.AfterFunc(a.retry(), func() {
			s.c.mu.Lock()
			defer s.c.mu.Unlock()
			s.timer = nil
			s.start()
		})
		return
	case a.Op == "error" && a.Code == CodeBadRequest && resumed:
		// The topic was created again with fewer partitions, so the vector does not fit any more.
		s.vector = nil
		return
	default:
		s.stop()
		if n.renewed(a, s.start, s.finish) {
			return
		}
		if a.Op == "error" {
			s.refuse(a.Code, a.err())
		} else {
			s.finish(&Error{Code: CodeBadRequest, Message: "the server answered sub with " + a.Op + ": want subbed or error"})
		}
		return
	}

	s.placed = true
	at, before := normal(a.At), s.vector
	s.vector = slices.Clone(at)
	var gap *Gap
	switch {
	case resumed && a.Recovered != nil && !*a.Recovered:
		gap = &Gap{Reason: cmp.Or(a.Gap, "unknown"), At: at, Lost: a.lost()}
	case !resumed && (s.given != nil || s.subbed): // the server has refused the vector from which to continue
		gap = &Gap{Reason: "refused", At: at}
	case resumed && (s.broken || !s.subbed):
		s.liveDue = true
		item := &Resumed{Node: n.node, At: at}
		if s.subbed {
			item.Previous = s.c.node
		}
		s.push(item)
	case !resumed && s.opts.startGap(a) != "":
		gap = &Gap{Reason: s.opts.startGap(a), At: at}
	case !s.subbed:
		s.given = slices.Clone(at)
		s.keep.due = true
	}
	if gap != nil {
		s.liveDue = true
		if !s.push(gap) {
			s.vector = before // the gap is delivered when the subscription starts again
			return
		}
	}
	s.broken = false
	if !s.subbed || !resumed { // A resume keeps the cursor, because the application has the records after it.
		s.back.begin(at, a, resumed)
	}
	if !s.subbed {
		s.subbed = true
		close(s.ready)
	}
}

// passed is called with the vector that the feed has reached, even if there were no records for
// this subscription. mu is held.
func (s *Subscription) passed(at Vector) {
	if !s.placed || s.pace.waits() || s.opts.State {
		return
	}
	takesAll := s.takesAllPartitions()
	for _, p := range at {
		if was, known := s.vector.At(p.Partition); known && p.After(was) || !known && takesAll {
			s.vector.set(p)
		}
	}
}

// takesAllPartitions reports whether each partition of the feed may have records for this subscription. The vector of a
// topic that does not exist yet names only partition 0, but stands for all. mu is held.
func (s *Subscription) takesAllPartitions() bool {
	return s.feed.subject == s.subject || isTopicStart(s.vector)
}

// record handles a record after the subscription's vector. mu is held.
func (s *Subscription) record(r *Record) {
	if s.opts.Conflate <= s.feed.conflate {
		s.pushRecord(r)
		return
	}
	s.pace.hold(r)
	if s.feed.live {
		s.takeNewest()
	}
}

func (s *Subscription) pushRecord(r *Record) bool {
	if !s.push(r) {
		return false
	}
	if !s.opts.State {
		s.vector.set(r.Position)
	}
	return true
}

// missed reports records between two positions that were never received. mu is held.
func (s *Subscription) missed(at, prev Position) {
	if !s.takeWaiting() { // The gap moves the vector past them.
		return
	}
	if own, known := s.vector.At(at.Partition); known {
		at = own
	}
	if !s.placed || !prev.After(at) {
		return
	}
	vector := slices.Clone(s.vector)
	vector.set(prev)
	from := at
	from.Seqno++
	if s.push(&Gap{Reason: "missed", At: vector, Lost: []Lost{{Partition: at.Partition, From: from, To: prev}}}) {
		s.vector = slices.Clone(vector)
	}
}

// caughtUp is called when the feed has reached the live records, or a later position. mu is held.
func (s *Subscription) caughtUp() {
	if !s.placed {
		return
	}
	if s.feed.live {
		s.takeNewest()
		s.tellLive()
	}
	s.advanceGiven()
	s.wake() // Next stores the vector
}

func (s *Subscription) tellLive() {
	if s.feed != nil && s.feed.live && !s.pace.waits() && s.liveDue && s.push(&Live{}) {
		s.liveDue = false
	}
}

// gap handles a gap in the stream, if it is in one of the subscription's partitions. mu is held.
func (s *Subscription) gap(a *answer) {
	if !s.opts.State && !s.takeWaiting() { // The gap moves the vector past them.
		return
	}
	vector, concerns := slices.Clone(s.vector), false
	own := s.opts.State || s.takesAllPartitions()
	isPast := false // The gap is among earlier records, which the feed replays for another subscription.
	for _, p := range a.At {
		had, known := vector.At(p.Partition)
		replayed, _ := s.feed.at.At(p.Partition)
		if known && !s.opts.State && had.After(replayed) && !p.After(had) {
			isPast = true
		} else if known || own {
			vector.set(p)
			concerns = true
		}
	}
	if !s.placed || !concerns && (!own || isPast) {
		return
	}
	lost := slices.DeleteFunc(a.lost(), func(l Lost) bool {
		_, known := vector.At(l.Partition)
		return !known && !own
	})
	if s.push(&Gap{Reason: cmp.Or(a.Reason, "unknown"), At: slices.Clone(vector), Lost: lost}) {
		s.vector = vector
	}
}

// push queues an item. If the queue is full, it pauses the subscription and returns false, and the
// item is delivered after the pause. mu is held.
func (s *Subscription) push(item Item) bool {
	if s.waiting() >= s.limit && s.opts.State {
		s.feed.keys.show(s) // leaves out records that newer ones replace
		if _, ok := item.(*Record); ok {
			return false
		}
	} else if s.waiting() >= s.limit {
		s.paused = true
		s.stop()
		return false
	}
	s.queue = append(s.queue, item)
	s.wake()
	return true
}

// disconnected resets the state that depends on the connection. mu is held.
func (s *Subscription) disconnected() {
	s.fresh.interrupt()
	s.placed = false
	s.pace.forget()
	if s.timer != nil {
		s.timer.Stop()
		s.timer = nil
	}
	s.broken = true
}

// finish ends the subscription. The first reason is kept. mu is held.
func (s *Subscription) finish(why error) {
	if s.end != nil {
		return
	}
	s.stop()
	s.end = why
	close(s.fresh.changed)
	s.stir()
	s.pace.stop()
	if s.timer != nil {
		s.timer.Stop()
		s.timer = nil
	}
	if s.again != nil {
		s.again.Stop()
	}
	s.c.release(s)
	if !s.subbed {
		s.subbed = true
		close(s.ready)
	}
	s.wake()
}

// normal sorts a vector from the server by partition.
func normal(v Vector) Vector {
	out := make(Vector, 0, len(v))
	for _, p := range v {
		out.set(p)
	}
	return out
}
