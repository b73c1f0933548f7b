package verify

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
)

// Clients with state follow a separate, compacted topic. Kafka deletes its old records, but the
// writers know all of them.

// Compacted has the settings of that topic: Kafka compacts it every few seconds, and soon deletes
// the markers of deleted keys. It spares new records for longer than a failover takes: no consumer
// gets a change that was removed before it read there.
var Compacted = map[string]string{
	"cleanup.policy": "compact", "segment.ms": "1000", "min.cleanable.dirty.ratio": "0.01", "delete.retention.ms": "100",
	"min.compaction.lag.ms": "5000", "max.compaction.lag.ms": "5000",
}

const spared = 5 * time.Second // min.compaction.lag.ms

const (
	stateRate    = 60 // records per second, a quarter of them in transactions
	stateClients = 6
	stateCuts    = time.Second // how often the connection of a random roamer is cut
)

// statesOf returns the Driver for the topic with state, or nil if there is none.
func (d *Driver) statesOf() *Driver {
	if d.o.State == "" {
		return nil
	}
	o := d.o
	o.Topics, o.State, o.CutEvery = []string{o.State}, "", stateCuts
	// Kafka accepts no null key in a compacted topic.
	return &Driver{o: o, run: d.run, began: d.began, failed: d.failed, keys: keys[:len(keys)-1]}
}

// follow starts the clients with state and the load on their topic. The clients run until recording
// ends. It does not wait for their subscriptions, because nodes of an earlier release do not
// support state.
func (d *Driver) follow(load, recording context.Context, loaders, recorders *sync.WaitGroup) error {
	ctx, cancel := context.WithTimeout(load, subscribeTime)
	defer cancel()
	_, records, err := d.readBack(ctx)
	if err != nil {
		return err
	}
	for _, k := range records { // records of an earlier run
		d.writes.add(Write{Partition: k.Partition, Offset: k.Offset, ID: k.ID, Subject: k.Subject, Outcome: Committed})
	}
	topic := d.o.Topics[0]
	var roamers []*recorder
	for i := range stateClients {
		subject := []string{"/" + topic + "/*", "/" + topic + "/a/*", subjectOf(topic, d.keys[i])}[i%3]
		r := &recorder{d: d, home: i, pinned: i < stateClients/2, begun: make(chan struct{}), rng: d.rng(3000 + uint64(i)),
			sub: Subscriber{Name: fmt.Sprintf("state-%d of %s", i, topic), Subject: subject, State: true}}
		d.mu.Lock()
		d.recorders = append(d.recorders, r)
		d.mu.Unlock()
		if !r.pinned {
			roamers = append(roamers, r)
		}
		recorders.Go(func() { r.run(recording) })
	}
	loaders.Go(func() { d.produce(load, "sw", stateRate*3/4, d.rng(3100)) })
	if !d.o.StatePlain {
		loaders.Go(func() { d.transact(load, "st", stateRate/4, d.rng(3101)) })
	}
	loaders.Go(func() { d.cutAtRandom(load, roamers, d.rng(3102)) })
	return nil
}

// change is a record of the compacted topic.
type change struct {
	Write
	null  bool
	got   bool          // by any client
	first time.Duration // when the first one got it
}

// changes has what the history says about the compacted topic.
type changes struct {
	r           *Report
	outages     []Outage
	compactions []Compaction
	byID        map[string]*change
	all         map[int32][]*change // the committed ones, by offset
	base        map[Place]int64     // offset of sequence number 0 of each epoch, or unclear
}

// unclear is the base of an epoch that the cluster assigned twice, because its disks came back in
// an older state.
const unclear = -1 << 62

// judgeStates checks three things for each client: when its state is complete, it has the newest
// record of each key; then it gets every change; and at the end it has what is in Kafka.
func judgeStates(h *History, r *Report) {
	if h == nil {
		return
	}
	t := &changes{r: r, outages: h.Outages, compactions: h.Compactions, byID: map[string]*change{}, all: map[int32][]*change{}, base: map[Place]int64{}}
	for _, w := range h.Written {
		t.add(w)
	}
	for _, k := range h.Kafka { // the producer may not know that these were committed
		if c := t.byID[k.ID]; c == nil || c.Outcome == Unknown {
			t.add(Write{Partition: k.Partition, Offset: k.Offset, ID: k.ID, Subject: k.Subject, Outcome: Committed})
		}
	}
	for _, list := range t.all {
		slices.SortFunc(list, func(a, b *change) int { return cmp.Compare(a.Offset, b.Offset) })
	}
	for _, s := range h.Subscribers {
		for _, e := range s.Events {
			if c := t.byID[e.ID]; e.Kind == Msg && c != nil && c.Outcome == Committed {
				if !c.got || e.Time < c.first {
					c.got, c.first = true, e.Time
				}
				at, base := Place{e.Partition, Pos{Epoch: e.Epoch}}, c.Offset-int64(e.Seqno)
				if was, known := t.base[at]; known && was != base {
					base = unclear
				}
				t.base[at] = base
			}
		}
	}
	for i := range h.Subscribers {
		s := &holder{t: t, s: &h.Subscribers[i]}
		for j := range s.s.Events {
			s.event(&s.s.Events[j])
		}
		if h.Settled {
			s.end(h)
		}
	}
}

func (t *changes) add(w Write) {
	form, _ := valueOf(w.ID)
	c := &change{Write: w, null: form == formNull}
	t.byID[w.ID] = c
	if w.Outcome == Committed {
		t.all[w.Index] = append(t.all[w.Index], c)
	}
}

// offset converts a position to an offset. ok is false if the epoch's base is unknown.
func (t *changes) offset(p Place) (offset int64, ok bool) {
	base, ok := t.base[Place{p.Partition, Pos{Epoch: p.Epoch}}]
	return base + int64(p.Seqno), ok && base != unclear
}

// between returns the committed changes with offsets between two others, without these.
func (t *changes) between(partition int32, after, before int64) []*change {
	all := t.all[partition]
	at := func(offset int64) int {
		i, _ := slices.BinarySearchFunc(all, offset, func(c *change, o int64) int { return cmp.Compare(c.Offset, o) })
		return i
	}
	return all[at(after+1):max(at(after+1), at(before))]
}

// compacted reports whether the scenario has removed a change from Kafka by now.
func (t *changes) compacted(c *change, now time.Duration) bool {
	return slices.ContainsFunc(t.compactions, func(k Compaction) bool {
		return k.At <= now && slices.ContainsFunc(t.between(c.Index, c.Offset, k.Ends[c.Index]), func(later *change) bool { return later.Subject == c.Subject })
	})
}

// overtaken reports whether Kafka may have removed a change before the cluster read there, as when it
// had no majority for a while: the change is replaced, nobody got it, and nobody got a later one of its
// partition while Kafka spared it.
func (t *changes) overtaken(c *change) bool {
	later := t.between(c.Index, c.Offset, math.MaxInt64)
	return !c.got && slices.ContainsFunc(later, func(l *change) bool { return l.Subject == c.Subject }) &&
		!slices.ContainsFunc(later, func(l *change) bool { return l.got && l.first < c.At+spared })
}

// holder has the state of a client while its events are checked.
type holder struct {
	t     *changes
	s     *Subscriber
	node  string
	since time.Duration      // when it connected to the node
	held  map[string]*change // newest record of each subject, including deletions
	seen  map[int32]int64    // by partition: it has all changes up to this offset
	live  bool
	lives int
	// unresolvedLive has the positions of `live` whose offsets are unknown, each until the next record of its
	// partition. That happens if no client got a record of the position's epoch.
	unresolvedLive map[int32]Pos
	// slowUntil is the time up to which the node may skip replaced changes, because the client is behind.
	slowUntil time.Duration
}

func (s *holder) breach(k Kind, e *Event, format string, args ...any) {
	b := Breach{Kind: k, Subscriber: s.s.Name, Detail: fmt.Sprintf(format, args...) + ", on " + or(s.node, "no node")}
	if e != nil {
		b.Time = e.Time
	}
	s.t.r.breach(1, b)
}

func (s *holder) event(e *Event) {
	if e.Kind != Msg && e.Detail == nil {
		e = &Event{Time: e.Time, Kind: e.Kind, Detail: &Detail{}}
	}
	switch e.Kind {
	case Connect:
		s.node, s.since, s.live = e.Node, e.Time, false
	case Subbed:
		if s.live = false; !e.Recovered {
			s.held, s.seen = map[string]*change{}, map[int32]int64{}
		}
	case Live:
		s.live = true
		s.lives++
		s.unresolvedLive = map[int32]Pos{}
		for _, at := range e.At {
			if offset, ok := s.t.offset(at); ok {
				s.compare(e, at.Partition, offset)
			} else {
				s.unresolvedLive[at.Partition] = at.Pos
			}
		}
	case Msg:
		s.msg(e)
	case Gap:
		s.breach(FalseLoss, e, "a gap was reported (%s), although Kafka can be read", e.Reason)
	case Violation:
		s.breach(WrongAnswer, e, "%s", e.Message)
	}
}

// compare checks that the client has the newest change of each key up to an offset.
func (s *holder) compare(e *Event, partition int32, offset int64) {
	newest := map[string]*change{}
	for _, c := range s.t.between(partition, -1, offset+1) {
		if matches(s.s.Subject, c.Subject) {
			newest[c.Subject] = c
		}
	}
	for subject, c := range newest {
		s.t.r.StateKeys++
		if has := s.held[subject]; has == nil && !c.null || has != nil && has.Offset >= 0 && has.Offset < c.Offset {
			s.breach(Lost, e, "the state was reported as complete without %s of %s at offset %d", c.ID, subject, c.Offset)
		}
	}
	if seen, known := s.seen[partition]; !known || offset > seen {
		s.seen[partition] = offset
	}
}

func (s *holder) msg(e *Event) {
	s.t.r.StateChanges++
	c := s.t.byID[e.ID]
	// For a deleted key, the node may know only its position.
	if offset, ok := s.t.offset(e.Place); e.ID == "" {
		c = &change{Write: Write{Offset: -1, Subject: e.Subject, Outcome: Unknown}, null: true}
		if ok {
			c.Offset = offset
		}
	}
	switch {
	case c == nil || c.Outcome == Aborted:
		s.breach(Phantom, e, "%s of %s is not in Kafka, or was aborted", e.ID, e.Subject)
		return
	case e.Damaged || c.Subject != e.Subject:
		s.breach(Damaged, e, "%s of %s arrived with subject %s, or with a wrong value", c.ID, c.Subject, e.Subject)
	case !matches(s.s.Subject, e.Subject):
		s.breach(WrongAnswer, e, "%s of %s was delivered to a subscriber of %s", c.ID, c.Subject, s.s.Subject)
	}
	if s.held == nil {
		s.breach(WrongAnswer, e, "%s came before the subscription", c.ID)
		return
	}
	if c.Offset >= 0 {
		s.advance(e, c)
	}
	s.held[e.Subject] = c
}

// advance checks that a change is the next one of its partition that the client must get.
func (s *holder) advance(e *Event, c *change) {
	seen, known := s.seen[e.Partition]
	if known && c.Offset <= seen {
		s.breach(OutOfOrder, e, "%s at offset %d came after offset %d", c.ID, c.Offset, seen)
		return
	}
	if s.live && known && !s.behind(e.Time) {
		s.noteDelay(c, e.Time)
		for _, missed := range s.t.between(e.Partition, seen, c.Offset) {
			if !matches(s.s.Subject, missed.Subject) || s.mayBeDeletedInSnapshot(missed, e.Pos, c.Offset) {
				continue
			}
			if !s.mayBeConflated(missed, e.Time) && !s.t.compacted(missed, e.Time) && !s.t.overtaken(missed) {
				s.breach(Lost, e, "the change %s of %s at offset %d did not come before offset %d", missed.ID, missed.Subject, missed.Offset, c.Offset)
			}
		}
	}
	s.seen[e.Partition] = c.Offset
	delete(s.unresolvedLive, e.Partition)
}

// mayBeDeletedInSnapshot reports whether the client's snapshot may have ended after a tombstone of the change's key.
// A snapshot omits deleted keys, so its last record does not show where it ends. But the client's next record, with
// the given position and offset, shows where it ends at the latest.
func (s *holder) mayBeDeletedInSnapshot(c *change, next Pos, nextOffset int64) bool {
	live, isUnresolved := s.unresolvedLive[c.Index]
	row := s.held[c.Subject]
	if !isUnresolved || row != nil && !row.null {
		return false
	}
	end := nextOffset - int64(next.Seqno)
	if next.Epoch == live.Epoch {
		end += int64(live.Seqno)
	}
	deletesKey := func(t *change) bool { return t.null && t.Subject == c.Subject }
	return slices.ContainsFunc(s.t.between(c.Index, c.Offset-1, end+1), deletesKey)
}

// conflatedAfter is how far a list must be behind before its node skips replaced changes (clients/README.md, slow links).
const conflatedAfter = time.Second

// noteDelay is called when the client gets or passes a change.
func (s *holder) noteDelay(c *change, now time.Duration) {
	if c.At > 0 && now-c.At > conflatedAfter {
		s.slowUntil = now + conflatedAfter
	}
}

// mayBeConflated reports whether the client is behind, and a newer change of the key had been written by now.
func (s *holder) mayBeConflated(c *change, now time.Duration) bool {
	s.noteDelay(c, now)
	// On a busy machine, a client may get a change before its producer has the acknowledgement.
	replaces := func(later *change) bool {
		return later.Subject == c.Subject && (later.At <= now || later.got && later.first <= now+conflatedAfter)
	}
	return now < s.slowUntil && slices.ContainsFunc(s.t.between(c.Index, c.Offset, math.MaxInt64), replaces)
}

// behind reports whether the node was down at some time since the client connected. Then it may
// have read the missed records from Kafka, where compaction has removed all but the newest ones.
func (s *holder) behind(now time.Duration) bool {
	return slices.ContainsFunc(s.t.outages, func(o Outage) bool { return o.Node == s.node && o.From <= now && (o.To == 0 || o.To >= s.since) })
}

// end compares the state that the client has at the end with what a consumer finds in Kafka.
func (s *holder) end(h *History) {
	if !s.live {
		s.t.r.Pending++
		s.breach(NeverThere, nil, "has no complete state of %s at the end; it had one %d times", s.s.Subject, s.lives)
		return
	}
	newest := map[string]string{}
	for _, k := range h.Kafka {
		if matches(s.s.Subject, k.Subject) {
			if newest[k.Subject] = k.ID; s.t.byID[k.ID].null {
				delete(newest, k.Subject)
			}
		}
	}
	for subject, id := range newest {
		if c := s.held[subject]; c == nil || c.ID != id {
			s.t.r.Pending++
			s.breach(Lost, nil, "does not have %s of %s at the end", id, subject)
		}
	}
	for subject, c := range s.held {
		if _, there := newest[subject]; !there && !c.null {
			s.t.r.Pending++
			s.breach(Lost, nil, "still has %s of %s at the end, although the key was deleted", c.ID, subject)
		}
	}
}

// configsOf converts the settings of a topic for the library.
func configsOf(c map[string]string) map[string]*string {
	out := map[string]*string{}
	for name, value := range c {
		out[name] = kadm.StringPtr(value)
	}
	return out
}
