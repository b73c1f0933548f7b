package state

import (
	"math"

	"github.com/tidewire/tidewire/bridge/internal/state/keyindex"
	"github.com/tidewire/tidewire/bridge/port"
)

// Most tests here run whole nodes. These need package bridge, so the tests are outside this package.
// This file has what they look at inside.

const (
	CopyRetry     = copyRetry
	EntriesWait   = entriesWait
	WatchEvery    = watchEvery
	NotCompacted  = notCompacted
	PolicyCheck   = policyCheck
	PolicyUnknown = policyUnknown
	StateTooLarge = stateTooLarge
)

type Note = note

// Refuse takes the state from a topic as if its index did not fit.
func (s *Service) Refuse(topic string) {
	x := s.tableOf(topic).index(topic)
	_, bytes := x.size()
	s.refuse(x, bytes)
}

// Admit undoes Refuse.
func (s *Service) Admit(topic string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.decisions[topic].refusal = ""
}

// TrimMarks forgets all deleted keys of a topic, and returns how many marks it had.
func (s *Service) TrimMarks(topic string) (marks int) {
	x := s.tableOf(topic).index(topic)
	counts, _ := x.size()
	x.trim(x.snapshot(), keyindex.Until(math.MaxInt64))
	return counts.Marks
}

// Interrupt ends the round of a topic's table, as a snapshot from another node does.
func (s *Service) Interrupt(topic string) { s.tableOf(topic).current.Load().interrupt() }

// Flush does what the writer of a topic's copy does when it wakes.
func (s *Service) Flush(topic string) bool { return s.tableOf(topic).current.Load().flush() }

// Copied returns how many rows of a partition the copy has.
func (s *Service) Copied(tp port.TopicPartition) int64 {
	return s.tableOf(tp.Topic).copy.rows().Head().Parts[tp.Partition].Rows
}

func (s *Service) IsWorthAReading() bool { return s.isWorthAReading() }

// HoldScans lets no pass over a file or an index begin until end is called.
func (s *Service) HoldScans() (end func()) {
	for range cap(s.scans) {
		s.scans <- struct{}{}
	}
	return func() {
		for range cap(s.scans) {
			<-s.scans
		}
	}
}

// IndexedKeys returns a function that counts the keys of a topic or mapping. It takes only the lock of
// the index, so an applier may call it.
func (s *Service) IndexedKeys(topic string) func() int {
	x := s.tableOf(topic).index(topic)
	return func() int {
		counts, _ := x.size()
		return counts.Keys
	}
}

// RecentBytes returns how much memory the recent runs of all partitions take.
func (s *Service) RecentBytes() int64 { return s.recentBytes.Load() }
