package delivery

import (
	"strconv"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/wsedge/filter"
	"github.com/tidewire/tidewire/wsedge/limits"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/rights"
	"github.com/tidewire/tidewire/wsedge/wsframe"
)

// This file implements subscriptions with a filter, whose clients get only the records that match.
//
// The dispatcher evaluates each new record once for each distinct filter on the topic, and wakes only the
// subscribers whose filter matches. A subscriber's flush then reads on from that record. It evaluates the
// filter again, because records that do not match may follow, but a record is parsed only once for all
// subscribers of a shard.
//
// A record that does not match is treated as a frame of zero bytes, so the cursor advances over it as over any
// other. A position therefore always means that the client has every matching record up to there.

// A sharedFilter is one distinct filter on a topic. All subscriptions with an equal filter share it, so that it
// is evaluated once for them all.
type sharedFilter struct {
	*filter.Filter
	user        rights.User // the first user to ask for it, whose quota it counts against
	reportsLeft bool        // whether clients are told when a key no longer matches
	subs        int         // how many subscriptions share it; guarded by topicHub.mu
}

type filterKey struct {
	filter      string
	reportsLeft bool
}

func (w *sharedFilter) key() filterKey { return filterKey{w.String(), w.reportsLeft} }

// maxConditions limits the conditions of all filters on a topic together. Each new record is evaluated against
// all of them, which takes about a millisecond at this limit.
const maxConditions = 10_000

// filterFor returns the shared filter for a new subscription, or nil if it has no filter. It fails if a new
// filter would exceed the quota of conditions. The caller holds th.mu.
func (th *topicHub) filterFor(op *protocol.Op, who rights.User) (*sharedFilter, *protocol.Error) {
	if op.Filter == nil {
		return nil, nil
	}
	w := &sharedFilter{Filter: op.Filter, user: who, reportsLeft: op.Left || op.State}
	if shared := th.filters[w.key()]; shared != nil {
		return shared, nil
	}
	if !th.conditions.Allows(who, int64(w.Size()), maxConditions) {
		th.svc.Limits.Reached(limits.Subscriptions)
		return nil, &protocol.Error{Code: protocol.CodeLimit, Message: "the filters of all clients of " + th.name + " would have more than " + strconv.Itoa(maxConditions) +
			" conditions together, or those of this user more than a share of them: use fewer filters, or make subjects from the records instead (TIDEWIRE_SUBJECTS)"}
	}
	return w, nil
}

// addFilterRef changes a filter's reference count by 1 or -1. The first reference registers the filter and the
// last one removes it. The caller holds th.mu for writing.
func (th *topicHub) addFilterRef(w *sharedFilter, by int) {
	if w.subs == 0 {
		th.filters[w.key()] = w
		th.conditions.Add(w.user, int64(w.Size()))
		th.fields.Store(nil)
	}
	if w.subs += by; w.subs == 0 {
		delete(th.filters, w.key())
		th.conditions.Release(w.user, int64(w.Size()))
		th.fields.Store(nil)
	}
}

// namedFields returns the record fields that any filter on the topic refers to. The caller holds th.mu.
func (th *topicHub) namedFields() *filter.Fields {
	fields := th.fields.Load()
	if fields == nil {
		all := make([]*filter.Filter, 0, len(th.filters))
		for _, w := range th.filters {
			all = append(all, w.Filter)
		}
		fields = filter.FieldsOf(all)
		th.fields.Store(fields)
	}
	return fields
}

// maxEvalBacklog limits a dispatcher's backlog, measured in records times conditions. A backlog of this size
// delays records by about 0.3 s, even for subscribers without a filter. Above it the dispatcher stops
// evaluating and wakes all subscribers, which evaluate their filters during their flushes. That costs more in
// total, but does not delay the subscribers without a filter.
const maxEvalBacklog = 1 << 22

// isOverloaded reports whether the dispatcher's backlog exceeds maxEvalBacklog. The caller holds th.mu.
func (d *dispatcher) isOverloaded() bool {
	return int64(d.log.Bounds().End-d.index)*d.th.conditions.InUse() > maxEvalBacklog
}

// wakeFor wakes the cursors in a bucket that need the record at index i: those without a filter, and those
// whose filter has something to send. The caller holds th.mu for reading.
func (d *dispatcher) wakeFor(b *bucket, found uint64, i cache.Index) {
	d.wakeOnce(b, found, i)
	for w, some := range b.filtered {
		if d.overloaded || d.evaluator.evaluate(w, d.th.namedFields(), d.log, cache.Index(d.begun.Load()), i, nil) != sendNothing ||
			w.reportsLeft && d.th.rank(d.log, i, nil) != bridge.RankAlone {
			d.wakeOnce(some, found, i)
		}
	}
}

// begin records that the cursor reads the cache from index i on, which evaluator.evaluate needs to know. The
// caller holds Subscriber.mu or topicHub.mu.
func (c *cursor) begin(i cache.Index) {
	c.begun = i
	if w := c.sub.filter; w == nil || !w.reportsLeft {
		return
	}
	for {
		latest := c.d.begun.Load()
		if latest >= uint64(i) || c.d.begun.CompareAndSwap(latest, uint64(i)) {
			return
		}
	}
}

// filter decides what a cursor's client gets for a cached record, given its key range, conflicts between
// partitions, and its filter. The caller holds Subscriber.mu.
func (f *flusher) filter(c *cursor, it *cache.Item) filterResult {
	if c.sub.pages.excludesCached(c.log, it.Index) {
		return sendNothing
	}
	w, rank := c.sub.filter, bridge.RankAlone
	if c.sub.state {
		rank = c.sub.th.rank(c.log, it.Index, it.Frame)
	}
	if rank == bridge.RankLoses {
		c.sub.skippedConflict = true
		return sendNothing
	}
	if w == nil {
		return sendRecord
	}
	fields := c.sub.th.fields.Load()
	// No record has been dispatched since the topic's filters last changed.
	if fields == nil {
		fields = w.Fields()
	}
	f.evaluator.cost = 0
	round := it.Index
	if c.conflate != nil {
		round = c.conflate.from
	}
	v := f.evaluator.evaluateInRound(w, fields, c.log, c.begun, round, it.Index, it.Frame)
	// The added cost ends a flush before it has evaluated more records than the evaluator caches. So when many
	// subscribers lag, the first one parses the records for all of them, and parsing is the expensive part.
	f.effort.flushCost += f.evaluator.cost + maxCompressed/cachedRecords
	// The client must be told even though the key's previous record did not match either. It may have the key from
	// another partition, or a page may have given it a record that conflation has dropped.
	mayHaveKeyAnyway := c.conflate != nil && c.sub.paged || rank == bridge.RankWins
	if v == sendNothing && w.reportsLeft && mayHaveKeyAnyway {
		v = sendLeft
	}
	if v == sendNothing || c.sub.sentKeys == nil {
		return v
	}
	switch key := c.log.Key(it.Index); {
	case v == sendLeft || f.sh.svc.Encoder.IsNull(it.Frame):
		// The replay of another partition may be about to send a conflicting record.
		if rank == bridge.RankAlone && !c.sub.sentKeys.mayContain(key) {
			return sendNothing
		}
	case key != nil:
		c.sub.sentKeys.add(key)
	case it.Index < c.log.Bounds().Start: // The record has been evicted since it was read.
		c.sub.sentKeys.addAll()
	}
	return v
}

// skip advances a cursor over a record that is not sent.
func (f *flusher) skip(c *cursor, it *cache.Item) {
	if n := len(f.pieces); n > 0 {
		if p := &f.pieces[n-1]; p.c == c && p.kind == pieceFrame && p.len() == 0 {
			p.index, p.pos = it.Index+1, it.Pos
			return
		}
	}
	f.add(piece{kind: pieceFrame, c: c, index: it.Index + 1, pos: it.Pos})
}

// appendFiltered appends what a replay sends for a record: its frame if it matches, and otherwise either
// nothing or a notice that its key no longer matches.
func (r *replay) appendFiltered(dst []byte, rec *bridge.ReplayedRecord) []byte {
	from := len(dst)
	dst = r.s.svc.Encoder.AppendMsg(dst, r.tp, rec.Record, rec.Pos, bridge.Position{}, false)
	w := r.c.sub.filter
	switch {
	case w == nil || w.Test(wsframe.Payload(dst[from:])):
		r.c.sub.sentKeys.add(rec.Key)
		return dst
	case !r.c.sub.sentKeys.mayContain(rec.Key) && r.c.sub.th.conflictRanks() == nil:
		return dst[:from]
	// A record of the initial snapshot needs no notice, because the client has never had its key.
	case !w.reportsLeft || !rec.Pos.After(r.list.SnapshotHead):
		return dst[:from]
	}
	return append(dst[:from], r.s.svc.Encoder.Left(dst[from:])...)
}
