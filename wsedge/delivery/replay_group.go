package delivery

import (
	"sync"
	"sync/atomic"

	"github.com/tidewire/tidewire/wsedge/internal/past"
	"github.com/tidewire/tidewire/wsedge/internal/stack"
)

// A replayGroup runs the replays of all partitions of a short list sequentially: in one goroutine, under one
// CPU permit, and with one write to the socket. Each partition has only a few records, so waking a goroutine
// and the client for each would cost more than reading them.
//
// The group splits when it gives up its permit, which happens before a replay waits for Kafka, for the client
// or for a retry, and after sched.MaxHold. Each remaining replay then gets its own goroutine, so that a slow
// partition does not delay the others.
type replayGroup struct {
	s       *Subscriber
	lists   *past.ListReader // shared by the replays that run in the group
	isSplit atomic.Bool

	mu   sync.Mutex
	rest []*replay // the replays that have not started yet
}

// startReplayGroup starts the replays of a short list, if there are any. The caller holds Subscriber.mu.
func (s *Subscriber) startReplayGroup(replays []*replay) {
	if len(replays) == 0 {
		return
	}
	g := &replayGroup{s: s, rest: replays}
	g.lists = s.svc.past.NewListReader(s.User, &replays[0].list, g.split)
	if !s.svc.Crew.TryGo(g.run) {
		g.split()
	}
}

func (g *replayGroup) run() {
	stack.Grow()
	defer g.lists.Release()
	for r := g.next(); r != nil; r = g.next() {
		r.lists, r.group = g.lists, g
		r.run(nil)
	}
}

func (g *replayGroup) next() (r *replay) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.rest) > 0 {
		r, g.rest = g.rest[0], g.rest[1:]
	}
	return r
}

// isIntact reports whether the group still has its permit. If so, it will schedule one flush for all its
// replays later. g may be nil.
func (g *replayGroup) isIntact() bool { return g != nil && !g.isSplit.Load() }

// split schedules a flush of what has been read so far, and starts each remaining replay in its own goroutine.
func (g *replayGroup) split() {
	if g.isSplit.Swap(true) {
		return
	}
	g.s.Enqueue()
	for r := g.next(); r != nil; r = g.next() {
		r.start(nil)
	}
}
