package tidewire

import (
	"cmp"
	"maps"
	"slices"
	"time"
)

// A pace delays records for a subscription that wants fewer than its feed receives: the newest
// record of each subject waits for the end of the interval. Waiting records do not count as
// received. Client.mu guards it.
type pace struct {
	newest map[string]*Record // by subject
	timer  *time.Timer        // runs until the interval ends
}

func (p *pace) waits() bool { return len(p.newest) > 0 }

func (p *pace) forget() { p.newest = nil }

func (p *pace) stop() {
	p.forget()
	if p.timer != nil {
		p.timer.Stop()
	}
}

func (p *pace) hold(r *Record) {
	if p.newest == nil {
		p.newest = map[string]*Record{}
	}
	p.newest[r.Subject] = r
}

// takeNewest queues the waiting records and starts the next interval, unless the current one is
// still running. mu is held.
func (s *Subscription) takeNewest() {
	if s.pace.timer != nil || !s.pace.waits() || !s.takeWaiting() {
		return
	}
	s.tellLive()
	s.startInterval()
}

// takeWaiting queues the waiting records, and reports whether the queue had room for all. mu is held.
func (s *Subscription) takeWaiting() bool {
	newest := slices.SortedFunc(maps.Values(s.pace.newest), func(a, b *Record) int {
		if a.Position.Partition == b.Position.Partition && a.Position.After(b.Position) {
			return 1
		}
		return cmp.Or(cmp.Compare(a.Position.Partition, b.Position.Partition), -1)
	})
	s.pace.forget()
	for _, r := range newest {
		if !s.pushRecord(r) {
			return false
		}
	}
	return true
}

func (s *Subscription) startInterval() {
	s.pace.timer = time.AfterFunc(s.opts.Conflate, func() {
		s.c.mu.Lock()
		defer s.c.mu.Unlock()
		if s.pace.timer = nil; s.end == nil {
			s.takeNewest()
		}
	})
}
