package delivery

import (
	"context"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/fairsem"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/wsedge/limits"
	"github.com/tidewire/tidewire/wsedge/rights"
)

// This file decides whose state is read next. Lists come from the node itself, as fast as the
// processors allow, so they get half of them: the other half is for live records.
//
// A short list keeps its place in the queue for all its partitions. So in a crowd the lists are complete
// one after the other, and not all at the end. A long one queues again for each run of records, behind
// the short ones that come within a second.

const (
	// shortList is the most records of a short list.
	shortList = 1024
	// longHandicap is how long a run of a long list lets short ones pass.
	longHandicap = time.Second
	// A list of more than largeList records takes much memory while it is read, so only maxLargeLists are.
	largeList     = 4096
	maxLargeLists = 16
	// largePatience is how long in all a large list waits for its client before it gives way to one that waits.
	// It is listed again then, so this must be far longer than that takes.
	largePatience = 2 * time.Second
	// A turn ends after maxTurn: its reader is waiting for a disk, a voter or the schema registry then.
	maxTurn = 20 * time.Millisecond
	// maxAsking is how many readers of an edge node may wait for its voter, or with the answer for a turn.
	maxAsking = 64
	// maxPages is how many pages are made at a time without Kafka, and how many with it. Each may take
	// megabytes that count in no other limit.
	maxPages = 32
)

// A listQueue has the turns to read lists.
type listQueue struct {
	large *fairsem.Turns[rights.User] // one for each large list that is being read

	pages, fetchingPages *fairsem.Turns[rights.User] // see pageTurn
	// tags has one for each long list whose tag is being made. That takes longer than a turn, and memory that
	// counts in no limit yet.
	tags *fairsem.Turns[rights.User]
	// walks has one for each page by change that passes over its subject's keys. The node's own limit for that
	// allows all processors, and knows no users.
	walks  *fairsem.Turns[rights.User]
	asking placeQueue
	placeQueue
}

func newListQueue() *listQueue {
	half := max(2, runtime.GOMAXPROCS(0)/2)
	return &listQueue{
		large: fairsem.New[rights.User](maxLargeLists), tags: fairsem.New[rights.User](half), walks: fairsem.New[rights.User](half),
		pages: fairsem.New[rights.User](maxPages), fetchingPages: fairsem.New[rights.User](maxPages),
		asking: placeQueue{free: maxAsking}, placeQueue: placeQueue{free: half},
	}
}

// placeOf returns the place in the queue for a state with so many records in all its partitions. 0: it
// is long.
func placeOf(records int) int64 {
	if records > shortList {
		return 0
	}
	return max(mono.Now(), 1)
}

// A listReader reads lists in turns. It has no turn while it waits for Kafka or for its client. What it
// fetches from Kafka counts like a replay.
type listReader struct {
	svc   *Service
	who   rights.User
	place int64
	turn  atomic.Bool
	over  *time.Timer // ends the turn

	convoy *convoy   // that reads with it; may be nil
	page   *pageTurn // of the page that it reads for; may be nil
}

func (r *listReader) takeTurn(ctx context.Context) error {
	place := r.place
	if place == 0 {
		r.giveTurn()
		place = mono.Now() + int64(longHandicap)
	}
	if r.turn.Load() {
		return nil
	}
	if err := r.svc.lists.take(ctx, r.who, place); err != nil {
		return err
	}
	r.turn.Store(true)
	r.over = time.AfterFunc(maxTurn, r.endTurn)
	return nil
}

// firstTurn is takeTurn, after an edge node has got a short list from its voter.
func (r *listReader) firstTurn(ctx context.Context, list *bridge.State) error {
	if r.place != 0 && list.Ask != nil && !r.turn.Load() {
		if err := r.svc.lists.asking.take(ctx, r.who, r.place); err != nil {
			return err
		}
		defer r.svc.lists.asking.give()
		list.Ask(ctx)
	}
	return r.takeTurn(ctx)
}

// giveTurn must be called before the reader waits for its client.
func (r *listReader) giveTurn() {
	if r.over != nil {
		r.over.Stop()
	}
	r.endTurn()
}

func (r *listReader) endTurn() {
	if r.turn.Swap(false) {
		r.svc.lists.give()
	}
	r.convoy.breakUp()
}

// find is Backend.State for one of several partitions, after those before it had so many records. To
// look through a long list takes time too.
func (svc *Service) find(ctx context.Context, q bridge.StateQuery, records int) (*bridge.State, error) {
	if records > shortList {
		r := listReader{svc: svc, who: rights.UserIn(ctx), place: mono.Now()}
		if err := r.takeTurn(ctx); err != nil {
			return nil, err
		}
		defer r.giveTurn()
	}
	return svc.Backend.State(ctx, q)
}

// read is State.Read.
func (r *listReader) read(ctx context.Context, list *bridge.State, emit func(bridge.Replayed) error) error {
	svc := r.svc
	var endFetch func() // nil: it is not fetching
	pace := svc.replayPace.Reader(func() { svc.Limits.Reached(limits.ReplayBytes) })
	fetched := func() {
		if endFetch != nil {
			endFetch()
			endFetch = nil
		}
	}
	defer func() {
		if !r.convoy.goesOn() {
			r.giveTurn()
		}
		fetched()
		pace.End()
	}()
	if err := r.firstTurn(ctx, list); err != nil {
		return err
	}
	return list.Read(ctx, func(ctx context.Context) (err error) {
		if r.giveTurn(); r.page != nil {
			if err := r.page.beforeFetch(ctx); err != nil {
				return err
			}
		}
		if endFetch == nil {
			if endFetch, err = svc.replays.Take(ctx, r.who, svc.replayWaits); err != nil {
				return err
			}
		}
		return pace.Before(ctx)
	}, func(run bridge.Replayed) error {
		if endFetch != nil {
			pace.Read(replayedBytes(run))
			fetched()
		}
		if err := emit(run); err != nil || run.At == list.Head {
			return err
		}
		return r.takeTurn(ctx)
	})
}
