package delivery

import (
	"maps"
	"slices"
	"sync"

	"github.com/tidewire/tidewire/wsedge/limits"
)

// This file handles clients that read more slowly than records arrive for them.

// A blockedSet has subscribers that wait for their clients. Its lock is taken after a subscriber's.
type blockedSet struct {
	mu   sync.Mutex
	all  map[*Subscriber]bool
	size splitCounter
}

func (b *blockedSet) add(s *Subscriber) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.all == nil {
		b.all = make(map[*Subscriber]bool)
	}
	if !b.all[s] {
		b.all[s] = true
		b.size.add(s, 1)
	}
}

func (b *blockedSet) remove(s *Subscriber) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.all[s] {
		delete(b.all, s)
		b.size.add(s, -1)
	}
}

func (b *blockedSet) count() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return int64(len(b.all))
}

func (b *blockedSet) list() []*Subscriber {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Collect(maps.Keys(b.all))
}

// CheckSlow calls Subscriber.CheckSlow for those whose socket or window is full.
func (svc *Service) CheckSlow() {
	for _, s := range append(svc.blocked.list(), svc.throttled.list()...) {
		s.CheckSlow()
	}
}

// updateBlocked is called when the result of Blocked may have changed. mu is held.
func (s *Subscriber) updateBlocked() {
	if s.pacer.takesNoData() {
		s.svc.blocked.add(s)
	} else {
		s.svc.blocked.remove(s)
	}
}

// block marks a subscriber as blocked until wait returns. A new goroutine calls wait. If the server
// is closed, block does nothing and returns false. mu is held.
func (s *Subscriber) block(wait func() error) bool {
	if !s.svc.Crew.TryGo(func() { s.unblock(wait()) }) {
		return false
	}
	s.pacer.block()
	s.updateBlocked()
	return true
}

func (s *Subscriber) unblock(err error) {
	s.mu.Lock()
	s.pacer.unblock()
	s.updateBlocked()
	s.writer.copied = 0
	s.updateHeld()
	s.writer.clearInFlight() // encrypted bytes may still wait
	if err != nil {
		s.Abort()
	}
	s.mu.Unlock()
	s.Enqueue()
}

// writeCopy sends a flush over a connection on which every write may block: one that another port
// has encrypted, or a pipe. A new goroutine writes a copy of the flush's bytes. Until it has
// finished, the subscriber is blocked, and every frame of the flush counts as begun.
func (f *flusher) writeCopy(s *Subscriber) {
	if s.Revocable {
		s.writer.noteInFlight(f.pieces)
	}
	buf := make([]byte, 0, f.size)
	for i := range f.pieces {
		p := &f.pieces[i]
		buf = append(append(append(buf, p.head...), p.buf...), p.tail...)
	}
	// The copy counts before the commit frees the originals, or another client could reserve the memory in between.
	s.writer.copied = len(buf)
	f.commit(s, f.size)
	if len(buf) > smallRest+copyBytes && s.lacksMemory() {
		// As in flush: the client gets the records when it resumes.
		s.svc.Limits.Reached(limits.PendingBytes)
		s.writer.copied = 0
		s.Abort()
		return
	}
	if len(buf) > 0 && !s.block(func() error { _, err := s.Conn.Write(buf); return err }) {
		s.writer.copied = 0
		s.updateHeld()
	}
	f.endFlush(s)
}

// CheckSlow disconnects a client that is too slow and whose next record was dropped from the cache.
// It does not touch the socket. Call it regularly.
func (s *Subscriber) CheckSlow() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.Ending() || !s.pacer.isBlocked() && !s.pacer.isThrottled() {
		return
	}
	s.activateWoken()
	for c := s.queue.first; c != nil; c = c.next {
		hasLeftCache := c.replay == nil && c.evicted()
		// A new client that still reads is not slow: it gets these records from Kafka.
		if hasLeftCache && s.pacer.isTooSlow(c.sub) && (c.live || s.pacer.isStalled(s.svc.StallTimeout)) {
			s.closeSlow()
			s.Enqueue()
			return
		}
	}
}
