package replication

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/mono"
)

// leadership runs StateMachine.Lead while this node leads the group. It starts after everything
// committed in earlier terms has been applied here. Its context ends with the leadership, and two
// calls never run at the same time.
type leadership struct {
	g      *group
	notify chan bool // from the library, which blocks on it, so it must be read at once
	done   chan struct{}
	once   sync.Once
	wg     sync.WaitGroup

	changes atomic.Int64
	running atomic.Bool // StateMachine.Lead is running
	// runningTerm is the last term for which StateMachine.Lead was called.
	runningTerm atomic.Uint64
}

func newLeadership(g *group) *leadership {
	return &leadership{g: g, notify: make(chan bool, 8), done: make(chan struct{})}
}

func (l *leadership) start() {
	l.wg.Go(l.run)
}

// close ends Lead and returns when it has ended.
func (l *leadership) close() {
	l.stop()
	l.wg.Wait()
}

// stop ends Lead and prevents further calls.
func (l *leadership) stop() { l.once.Do(func() { close(l.done) }) }

// hasAppliedLog reports whether Lead runs for the current term, which it does only after a barrier.
func (l *leadership) hasAppliedLog() bool {
	return l.running.Load() && l.runningTerm.Load() == l.g.raft.CurrentTerm()
}

func (l *leadership) run() {
	cancel := func() {}
	defer func() { cancel() }()
	previous := make(chan struct{})
	close(previous)
	stopped := l.done
	closed := false
	for {
		select {
		case leader := <-l.notify:
			cancel()
			cancel = func() {}
			if closed {
				continue
			}
			if !leader {
				l.g.node.takeover.checkSoon()
				continue
			}
			// If the leadership has been lost again, l.notify says so next.
			term, ok := l.g.leaderTerm()
			if !ok {
				continue
			}
			l.changes.Add(1)
			ctx, end := context.WithCancel(context.Background())
			cancel = end
			before, after := previous, make(chan struct{})
			previous = after
			l.wg.Go(func() {
				defer close(after)
				<-before
				l.lead(ctx, bridge.Term(term))
			})
		case <-stopped:
			// The library may still send on l.notify until it has shut down.
			cancel()
			closed, stopped = true, nil
		case <-l.g.stopped:
			return
		}
	}
}

// lead waits until the machine is up to date and runs Lead.
func (l *leadership) lead(ctx context.Context, term bridge.Term) {
	for {
		err := l.g.barrier()
		if err == nil {
			err = l.g.commitRecovery()
		}
		if ctx.Err() != nil {
			return
		}
		if err == nil {
			break
		}
		if !errors.Is(err, raft.ErrLeadershipTransferInProgress) {
			return // the leadership has ended or is about to end, and ctx with it
		}
		if mono.Sleep(ctx, 10*time.Millisecond) != nil {
			return
		}
	}
	log := l.g.node.log
	log.Debug().Uint16("group", uint16(l.g.id)).Uint64("term", uint64(term)).Msg("became leader of the group")
	l.runningTerm.Store(uint64(term))
	l.running.Store(true)
	l.g.node.cfg.Machine.Lead(ctx, l.g.id, term)
	l.running.Store(false)
	log.Debug().Uint16("group", uint16(l.g.id)).Uint64("term", uint64(term)).Msg("no longer leader of the group")
}
