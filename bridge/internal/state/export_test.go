package state

import (
	"math"

	"github.com/tidewire/tidewire/bridge/internal/state/keyindex"
	"github.com/tidewire/tidewire/bridge/port"
)

// Most tests here run whole nodes. They need package bridge, which imports this package, so they are in package
// state_test. This file exports the internals that they use.

const (
	StoreRetryInterval   = storeRetryInterval
	RaftCatchUpTimeout   = raftCatchUpTimeout
	SkippedCheckInterval = skippedCheckInterval
	WatchInterval        = watchInterval
	NotCompacted         = reasonNotCompacted
	PolicyCheckInterval  = policyCheckInterval
	PolicyUnknown        = reasonPolicyUnknown
	StateTooLarge        = reasonTooLarge
)

type Manifest = manifest

// DisableState disables the state of a topic as if its index did not fit into memory.
func (s *Service) DisableState(topic string) {
	x := s.tableOf(topic).index(topic)
	_, bytes := x.size()
	s.disableState(x, bytes)
}

// EnableState undoes DisableState.
func (s *Service) EnableState(topic string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.decisions[topic].noStateReason = ""
}

// EvictTombstones evicts all tombstones of a topic, and returns how many there were.
func (s *Service) EvictTombstones(topic string) (tombstones int) {
	x := s.tableOf(topic).index(topic)
	counts, _ := x.size()
	x.evictTombstones(x.snapshot(), keyindex.TombstonesUntil(math.MaxInt64))
	return counts.Tombstones
}

// Interrupt ends the current generation of a topic's table, as a Raft snapshot from another node does.
func (s *Service) Interrupt(topic string) { s.tableOf(topic).current.Load().interrupt() }

// Flush appends a topic's recent batches to its disk store, as the writer does when it wakes.
func (s *Service) Flush(topic string) bool { return s.tableOf(topic).current.Load().flush() }

// StoredRows returns how many rows of a partition the disk store has.
func (s *Service) StoredRows(tp port.TopicPartition) int64 {
	return s.tableOf(tp.Topic).store.usableFile().Header().Partitions[tp.Partition].Rows
}

func (s *Service) IsWorthSecondPass() bool { return s.isWorthSecondPass() }

// HoldScans takes all scan permits, so that no scan of a file or an index can begin until end is called.
func (s *Service) HoldScans() (end func()) { return holdAll(s.scanPermits) }

// HoldQueries does the same for the queries of lists.
func (s *Service) HoldQueries() (end func()) { return holdAll(s.queryPermits) }

func holdAll(permits chan struct{}) (end func()) {
	for range cap(permits) {
		permits <- struct{}{}
	}
	return func() {
		for range cap(permits) {
			<-permits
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

// RecentBytes returns the memory of the recent batches of all partitions.
func (s *Service) RecentBytes() int64 { return s.recentBytes.Load() }

// LackedExtensions reports whether clients resync if the node loads a manifest with the topic's current schemas.
func (s *Service) LackedExtensions(topic string, writerKnowsThem bool) bool {
	t := s.tableOf(topic)
	return t.current.Load().lackedExtensions(&manifest{KnowsExtensions: writerKnowsThem, Schemas: t.schemas.list()})
}

// Visited returns how many keys the queries of a list have decoded in all its partitions.
func Visited(list *port.State) int { return list.List.(*stateList).keys.Visited() }
