package past

import (
	"cmp"
	"context"
	"slices"
	"sort"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/fetchqueue"
	"github.com/tidewire/tidewire/wsedge/internal/stack"
	"github.com/tidewire/tidewire/wsedge/subject"
)

// This file fetches the batches that the index of keys names for a subject. The readers of that subject share them.

const (
	// maxReadAhead is how many fetches a reader has under way, which together have about wholeFetchBytes at most.
	maxReadAhead = 16
	// maxShortFetch is the most bytes of a fetch that counts as short, however far its reader has to go.
	maxShortFetch = 128 << 10
	// ownFetchBytes is about the memory of an ownFetch without its records.
	ownFetchBytes = 768
)

type subjectKey struct {
	kind subject.Kind
	key  string
}

// subjectReads is what the readers of one subject in one partition share. sharedReads.mu guards it.
type subjectReads struct {
	subjectKey
	queue   *readQueue
	readers int
	ctx     context.Context // It ends when the last reader leaves, which cancels the fetches.
	cancel  context.CancelFunc
	fetches []*ownFetch // They are under way or recent, and sorted by after.
	demand  demand
}

// An ownFetch brings a subject's records between two positions. It keeps no others, so many fit into memory.
type ownFetch struct {
	after  bridge.Position
	upTo   bridge.Position // This is the plan until done is closed. sharedReads.mu guards it.
	done   chan struct{}
	ticket *fetchqueue.Ticket // It is nil once done is closed. sharedReads.mu guards it.
	// These are set before done is closed.
	batches []*sharedBatch
	err     error
	isShort bool // The batches end before the plan does.
}

// subjectReads returns those of the reader, who counts as one of their readers from then on. The caller holds mu.
func (r *LogReader) subjectReads() *subjectReads {
	if r.own != nil {
		return r.own
	}
	q, key := r.reads.queueOf(r), subjectKey{r.subject.Kind, string(r.subject.Key)}
	if q.subjects[key] == nil {
		q.subjects[key] = &subjectReads{subjectKey: key, queue: q, demand: demand{from: r.offset}}
	}
	r.own = q.subjects[key]
	r.own.readers++
	if r.own.readers == 1 {
		r.own.ctx, r.own.cancel = context.WithCancel(r.reads.svc.Crew.Context)
	}
	return r.own
}

// leaveSubject undoes subjectReads.
func (r *LogReader) leaveSubject() {
	s := r.own
	r.own, r.fetch = nil, nil
	if s == nil {
		return
	}
	r.reads.mu.Lock()
	defer r.reads.mu.Unlock()
	s.readers--
	if s.readers == 0 {
		s.cancel()
		s.fetches = slices.DeleteFunc(s.fetches, func(f *ownFetch) bool { return f.batches == nil })
		s.dropIfUnused()
	}
}

// forget removes a fetch, unless it is gone already. It moves the shorter side of the list, because a long replay has
// tens of thousands, of which the first are evicted first.
func (s *subjectReads) forget(f *ownFetch) {
	i := sort.Search(len(s.fetches), func(i int) bool { return !f.after.After(s.fetches[i].after) })
	for i < len(s.fetches) && s.fetches[i] != f && s.fetches[i].after == f.after {
		i++
	}
	switch {
	case i == len(s.fetches) || s.fetches[i] != f:
	case i < len(s.fetches)/2:
		copy(s.fetches[1:], s.fetches[:i])
		s.fetches[0], s.fetches = nil, s.fetches[1:]
	default:
		s.fetches = slices.Delete(s.fetches, i, i+1)
	}
	s.dropIfUnused()
}

func (s *subjectReads) dropIfUnused() {
	if s.readers == 0 && len(s.fetches) == 0 && s.queue.subjects[s.subjectKey] == s {
		delete(s.queue.subjects, s.subjectKey)
		s.queue.dropIfUnused()
	}
}

// find returns the fetch that has a candidate or will bring it. Otherwise it returns nil, and the index for a new one.
func (s *subjectReads) find(c port.Candidate) (*ownFetch, int) {
	i := sort.Search(len(s.fetches), func(i int) bool { return s.fetches[i].after.After(c.Before) })
	if i > 0 && !c.After.After(s.fetches[i-1].upTo) {
		return s.fetches[i-1], i
	}
	return nil, i
}

// awaitOwn waits for the fetch of the reader's next candidate, and makes it r.fetch. It returns without that fetch when
// orElse is closed, which may be nil.
func (r *LogReader) awaitOwn(ctx context.Context, orElse <-chan struct{}) error {
	r.cpu.Release()
	f := r.requestOwn()
	select {
	case <-f.done:
	case <-orElse:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
	r.fetch = f
	if f.isShort {
		r.requested = f.upTo
	}
	return f.err
}

// requestOwn returns the fetch of the reader's next candidate, and starts it if need be. It also reads ahead, but not
// for a slow client, whose records would be evicted first, and not for a request that may yet be refused.
func (r *LogReader) requestOwn() (first *ownFetch) {
	reads, mayReadAhead := r.reads, r.pace == paceFast && r.request.HasBegun()
	reads.mu.Lock()
	defer reads.mu.Unlock()
	s, list := r.subjectReads(), r.ahead.List
	if f, _ := s.find(list[0]); f != nil && f.batches != nil {
		return f
	}
	for fetches, bytes := 0, 0.0; len(list) > 0 && fetches < r.readAhead && bytes < wholeFetchBytes; fetches++ {
		run := s.queue.sizes.nextRun(list, r.maxGap)
		f, i := s.find(list[0])
		isLong, isNew := r.isLong(run), first == nil || list[0].After.After(r.requested)
		// A fetch that has failed or was evicted is repeated only when the reader needs it.
		if f == nil && isNew {
			f = s.start(r, i, run, isLong)
		} else if isNew && f.ticket != nil {
			f.ticket.Add(r.request, isLong)
		}
		passed := run.list[len(run.list)-1].After
		if f != nil {
			passed = f.upTo
		}
		r.requested = r.requested.Max(passed)
		first, bytes, list = cmp.Or(first, f), bytes+run.bytes, candidatesAfter(list[1:], passed)
		if !mayReadAhead || run.mayOverlap || isLong && reads.svc.Limits.Fetches.HasLongBacklog() {
			break
		}
	}
	return first
}

// isLong reports whether the reader is known to need many fetches, or many large ones.
func (r *LogReader) isLong(next run) bool {
	isLarge := next.size > maxShortFetch || len(r.ahead.List) >= fetchqueue.ShortFetches
	return r.request.IsLong() || isLarge && min(r.needs, r.end-r.offset) > maxShortReplay
}

// start starts the fetch of a run for a reader, and inserts it at an index.
func (s *subjectReads) start(r *LogReader, i int, run run, isLong bool) *ownFetch {
	reads, ctx, fetcher := r.reads, s.ctx, s.queue.newFetcher(r.who, run.size)
	fetcher.setPriority(r.request, isLong)
	f := &ownFetch{after: run.list[0].Before, upTo: run.list[len(run.list)-1].After, done: make(chan struct{}), ticket: fetcher.ticket}
	f.ticket.Add(r.request, isLong)
	s.fetches = slices.Insert(s.fetches, i, f)
	fetch := func() {
		stack.Grow()
		own := subject.Subject{Kind: s.kind, Key: []byte(s.key)}
		at, lacksSchema := f.after, false
		var batches []*sharedBatch
		err := fetcher.replay(ctx, run.list[0].Offset, func(context.Context) error {
			if !run.list[0].After.After(at) { // The rest of the run is left to fetches that begin at its candidates.
				return bridge.ErrStop
			}
			return nil
		}, func(fetched bridge.Replayed) error {
			if fetched.At.After(at) {
				batches, at = append(batches, newSharedBatch(at, only(own, fetched))), fetched.At
				lacksSchema = lacksSchema || fetched.LacksSchema
			}
			if !run.list[len(run.list)-1].After.After(at) { // The Backend might otherwise wait for later records.
				return bridge.ErrStop
			}
			return nil
		})
		if run.list[0].After.After(at) {
			batches = nil
		}
		reads.mu.Lock()
		defer reads.mu.Unlock()
		s.finish(f, batches, lacksSchema, err)
	}
	if !reads.svc.Crew.TryGo(fetch) {
		s.finish(f, nil, false, context.Canceled)
	}
	return f
}

// finish gives a fetch's result to its readers, and keeps it for later ones.
func (s *subjectReads) finish(f *ownFetch, batches []*sharedBatch, lacksSchema bool, err error) {
	reads, size, planned := s.queue.reads, ownFetchBytes, f.upTo
	if q := s.queue; q.sized != nil && q.sizes.isKnown() {
		defer close(q.sized)
		q.sized = nil
	}
	defer close(f.done)
	for _, batch := range batches {
		f.upTo, size = batch.At, size+batch.size
	}
	f.batches, f.isShort, f.ticket = batches, planned.After(f.upTo), nil
	if len(batches) == 0 {
		f.err = cmp.Or(err, ErrNotYet)
	}
	if f.err != nil || lacksSchema { // The registry may have answered by the time that a later reader comes.
		s.forget(f)
	} else {
		reads.recentOwn.add(&reads.mu, size, func() { s.forget(f) })
	}
}

// batchAfter returns the batch that continues a position, or nil. The fetch must be done, or nil.
func (f *ownFetch) batchAfter(at bridge.Position) *sharedBatch {
	if f != nil {
		i := sort.Search(len(f.batches), func(i int) bool { return f.batches[i].At.After(at) })
		if i < len(f.batches) && f.batches[i].continues(at) {
			return f.batches[i]
		}
	}
	return nil
}

// only returns a batch without the records of other subjects.
func only(own subject.Subject, batch bridge.Replayed) bridge.Replayed {
	all := batch.Records
	batch.Records = nil
	for i := range all {
		if own.Matches(all[i].Key) {
			batch.Records = append(batch.Records, all[i])
		}
	}
	return batch
}
