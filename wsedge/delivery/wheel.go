package delivery

import (
	"slices"
	"sync"
	"time"

	"github.com/tidewire/tidewire/internal/mono"
)

// A wheel calls subscribers at the times that they have set. It has one timer for all of them,
// which stops while none waits. A subscriber is in the slot of its time, so setting a time costs
// the same for any number of subscribers. If the time changes, the subscriber also stays in the old
// slot until the wheel gets there. If the time is more than one round of the wheel away, the
// subscriber stays in its slot for several rounds.
//
// Rejected: a time.Timer for each subscriber. With 10,000 that are due 20 times a second, that
// takes four times the processor time.
type wheel struct {
	svc    *Service
	wakeup chan struct{} // one slot: the wheel is no longer empty

	mu    sync.Mutex
	slots [wheelSlots][]*Subscriber
	count int   // in all slots
	last  int64 // the tick up to which subscribers have been called
}

const (
	wheelSlots = 1024
	wheelTick  = 5 // milliseconds
)

func (w *wheel) init(svc *Service) {
	w.svc, w.wakeup = svc, make(chan struct{}, 1)
}

// slotOf returns the slot of a time: that of the first tick at or after it.
func slotOf(at int64) int64 { return (at + wheelTick - 1) / wheelTick % wheelSlots }

// set makes the wheel call a subscriber at this time, by mono.Milliseconds, or earlier if an
// earlier time is set.
func (w *wheel) set(s *Subscriber, at int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if s.wakeAt != 0 && s.wakeAt <= at {
		return
	}
	if w.count == 0 {
		w.last = mono.Milliseconds()/wheelTick - 1
		signal(w.wakeup)
	}
	s.wakeAt = max(at, (w.last+1)*wheelTick)
	slot := &w.slots[slotOf(s.wakeAt)]
	*slot = append(*slot, s)
	w.count++
}

// stop cancels a subscriber's call.
func (w *wheel) stop(s *Subscriber) {
	w.mu.Lock()
	s.wakeAt = 0
	w.mu.Unlock()
}

func (w *wheel) run() {
	tick := time.NewTicker(wheelTick * time.Millisecond)
	defer tick.Stop()
	var due []*Subscriber
	for {
		w.mu.Lock()
		idle := w.count == 0
		w.mu.Unlock()
		if idle {
			tick.Stop()
			select {
			case <-w.wakeup:
				tick.Reset(wheelTick * time.Millisecond)
			case <-w.svc.Crew.Context.Done():
				return
			}
			continue
		}
		select {
		case <-tick.C:
		case <-w.svc.Crew.Context.Done():
			return
		}
		now := mono.Milliseconds()
		due = w.due(now, due[:0])
		for _, s := range due {
			s.onTimer(now)
		}
		clear(due)
	}
}

// due removes the subscribers whose time has come from the wheel, and returns them.
func (w *wheel) due(now int64, due []*Subscriber) []*Subscriber {
	w.mu.Lock()
	defer w.mu.Unlock()
	tick := now / wheelTick
	for t := max(w.last+1, tick-wheelSlots+1); t <= tick; t++ {
		i := t % wheelSlots
		w.count -= len(w.slots[i])
		w.slots[i] = slices.DeleteFunc(w.slots[i], func(s *Subscriber) bool {
			if s.wakeAt == 0 || slotOf(s.wakeAt) != i {
				return true
			}
			if s.wakeAt > now {
				return false
			}
			s.wakeAt = 0
			due = append(due, s)
			return true
		})
		w.count += len(w.slots[i])
	}
	w.last = max(w.last, tick)
	return due
}
