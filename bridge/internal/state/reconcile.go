package state

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/mapping"
	"github.com/tidewire/tidewire/bridge/internal/replica"
)

// This file starts and stops tables, so that the running tables match the decisions made in topics.go.

// A desiredTable is the desired configuration of the table for one Kafka topic.
type desiredTable struct {
	mappings        []*mapping.Mapping // mappings has the topic's mappings that have a state.
	deleteRetention time.Duration      // deleteRetention is only a default if policy is policyNotReported.
	policy          cleanupPolicy
}

// reconcile starts and stops tables to match the decisions, ends generations whose topic has another number of
// partitions, and deletes the files of topics without a state. The tables that it starts run in wg.
func (s *Service) reconcile(ctx context.Context, wg *sync.WaitGroup) {
	catalog := s.replica.Catalog()
	s.mu.Lock()
	wanted, possible := s.desiredTables(catalog)
	s.replaceTables(ctx, wg, wanted)
	s.releasePartitions(catalog, possible)
	s.mu.Unlock()
	catalog.Release()

	for _, t := range s.allTables() {
		t.checkPartitions()
	}
	if s.dir != nil && possible != nil {
		err := s.dir.KeepOnly(slices.AppendSeq(s.possiblyHidden(), maps.Keys(possible)))
		if err != nil && s.warnings.Allow(logInterval) {
			s.log.Warn().Err(err).Msg("cannot remove the saved state of topics that have none any more")
		}
	}
}

// hiddenGrace is how long after its start a node keeps the files of topics that Kafka has not listed.
const hiddenGrace = time.Hour

// possiblyHidden returns the topics that have a file and are still configured, but that Kafka has not listed since
// this node started. They may have been deleted, or Kafka's ACLs may hide them for a moment.
func (s *Service) possiblyHidden() []string {
	if s.cfg.NoState || s.cfg.TopicIDs == nil || s.cfg.Now().Sub(s.startedAt) > hiddenGrace {
		return nil
	}
	return slices.DeleteFunc(s.dir.Topics(), func(topic string) bool {
		info := s.replica.TopicInfo(topic)
		wasListed := info.Partitions > 0 || info.FirstPartitions > 0 || !info.FirstID.IsZero()
		return wasListed || !s.cfg.TopicIDs.Selects(topic)
	})
}

// desiredTables returns the tables that should be running, by Kafka topic. possible has these topics, plus the
// undecided ones that may still get a table. Both are nil until Kafka has listed its topics. The caller holds mu.
func (s *Service) desiredTables(catalog replica.Catalog) (tables map[string]*desiredTable, possible map[string]bool) {
	if !isClosed(s.replica.Listed()) {
		return nil, nil
	}
	tables = make(map[string]*desiredTable)
	possible = make(map[string]bool)
	for _, name := range catalog.Stateful() {
		d := s.decisions[name]
		topic := s.sourceOf(name)
		if d == nil || d.mayHaveState() {
			possible[topic] = true
		}
		if d == nil || d.noStateReason != "" {
			continue
		}
		if tables[topic] == nil {
			tables[topic] = &desiredTable{deleteRetention: d.deleteRetention, policy: d.policy}
		}
		if m := s.replica.Mapping(name); m != nil {
			tables[topic].mappings = append(tables[topic].mappings, m)
		}
	}
	return tables, possible
}

// replaceTables stops the tables that are not wanted, and starts those that are missing. A table's set of indexes is
// fixed, so a table whose mappings have changed is replaced by a new one. The caller holds mu.
func (s *Service) replaceTables(ctx context.Context, wg *sync.WaitGroup, wanted map[string]*desiredTable) {
	isFor := func(x *index, m *mapping.Mapping) bool { return x.mapping == m }
	for topic, t := range s.tables {
		if w := wanted[topic]; w == nil || !slices.EqualFunc(t.indexes[1:], w.mappings, isFor) {
			s.stop(t)
		}
	}
	for topic, w := range wanted {
		if t := s.tables[topic]; t == nil {
			s.start(ctx, wg, newTable(s, topic, w))
		} else if w.policy != policyNotReported {
			t.deleteRetention.Store(int64(w.deleteRetention))
			t.policy.Store(uint64(w.policy))
		}
	}
}

// releasePartitions stops partitions from waiting for indexes that will not be built. A mapping whose state is disabled
// starts delivering live records without an index, and a topic without a table stops buffering recent batches. The
// caller holds mu.
func (s *Service) releasePartitions(catalog replica.Catalog, possible map[string]bool) {
	for of := range catalog.Partitions() {
		p := tapOf(of)
		d := s.decisions[p.TP.Topic]
		locked := p.Lock()
		if p.MappedWithState() && locked.Filling() && d != nil && d.noStateReason != "" {
			locked.OpenLog()
		}
		if possible != nil && !possible[p.TP.Topic] {
			p.recent.setNeeded(false)
		}
		locked.Unlock()
	}
}

// start runs a table in a new goroutine, once the topic's previous table has released the partitions and the file. The
// caller holds mu.
func (s *Service) start(ctx context.Context, wg *sync.WaitGroup, t *table) {
	before := s.stopped[t.topic]
	delete(s.stopped, t.topic)
	ctx, t.stop = context.WithCancel(ctx)
	s.tables[t.topic] = t
	wg.Go(func() {
		if before != nil {
			<-before
		}
		t.run(ctx)
		close(t.done)
		s.Changed() // reconcile runs again, because it could not delete the file while that was open.
	})
}

// stop tells a table to stop, and does not wait for it. The caller holds mu.
func (s *Service) stop(t *table) {
	t.stop()
	if s.tables[t.topic] == t {
		delete(s.tables, t.topic)
		s.stopped[t.topic] = t.done
	}
}
