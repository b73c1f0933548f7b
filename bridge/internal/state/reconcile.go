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

// This file starts and stops tables, so that they agree with the decisions of topics.go.

// A wantedTable is what the decisions say about a topic in Kafka.
type wantedTable struct {
	mappings        []*mapping.Mapping // those that have a state
	deleteRetention time.Duration      // only a default if policy is policyNotReported
	policy          cleanupPolicy
}

// reconcile makes the tables and files agree with the decisions, and the rounds with the partitions.
// wg waits for the tables that it starts.
func (s *Service) reconcile(ctx context.Context, wg *sync.WaitGroup) {
	catalog := s.replica.Catalog()
	s.mu.Lock()
	wanted, possible := s.wanted(catalog)
	s.replaceTables(ctx, wg, wanted)
	s.releasePartitions(catalog, possible)
	s.mu.Unlock()
	catalog.Release()

	for _, t := range s.allTables() {
		t.checkPartitions()
	}
	if s.dir != nil && possible != nil {
		err := s.dir.KeepOnly(slices.Collect(maps.Keys(possible)))
		if err != nil && s.warnings.allow() {
			s.log.Warn().Err(err).Msg("cannot remove the saved state of topics that have none any more")
		}
	}
}

// wanted returns the tables that there should be, by their topics in Kafka. possible has these topics,
// and those that may yet get a table. Both are nil before Kafka has listed its topics. The caller
// holds mu.
func (s *Service) wanted(catalog replica.Catalog) (tables map[string]*wantedTable, possible map[string]bool) {
	if !isClosed(s.replica.Listed()) {
		return nil, nil
	}
	tables = make(map[string]*wantedTable)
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
			tables[topic] = &wantedTable{deleteRetention: d.deleteRetention, policy: d.policy}
		}
		if m := s.replica.Mapping(name); m != nil {
			tables[topic].mappings = append(tables[topic].mappings, m)
		}
	}
	return tables, possible
}

// replaceTables stops the tables that are not wanted, and starts those that are missing. A table never
// gains or loses an index: a new table takes its place. The caller holds mu.
func (s *Service) replaceTables(ctx context.Context, wg *sync.WaitGroup, wanted map[string]*wantedTable) {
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

// releasePartitions stops partitions from waiting for indexes that will not come. Readers of a mapping whose
// state was refused get its live records, and a topic without a table keeps no recent ones. The caller holds mu.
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

// start runs a table, after the one before it has released the partitions and the file. The caller
// holds mu.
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
		s.Changed() // reconcile could not remove the file while it was open
	})
}

// stop makes a table end, and does not wait for that. The caller holds mu.
func (s *Service) stop(t *table) {
	t.stop()
	if s.tables[t.topic] == t {
		delete(s.tables, t.topic)
		s.stopped[t.topic] = t.done
	}
}
