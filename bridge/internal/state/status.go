package state

import (
	"cmp"
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/port"
)

// This file reports the status of the states to operators, through logs, metrics and the node's status.

// logInterval is how often the progress of a long build, or a persistent error, is logged.
const logInterval = 10 * time.Second

// buildPercent returns the build's progress: the percentage of the offsets up to the ledgers' ends that the indexes
// have seen. It returns at most 99, because the build has more to do after that.
func (g *generation) buildPercent() int {
	var lacking, all port.Offset
	for i, p := range g.partitions {
		next := g.nextOffset(p)
		first := port.Offset(g.backfillStarts[i].Load())
		p.View(func(l *ledger.Ledger) {
			if l.Started() {
				lacking += max(0, l.Next()-max(next, first))
				all += max(0, l.Next()-first)
			}
		})
	}
	return int(min(99, 100*(all-lacking)/max(all, 1)))
}

// reportProgress logs the progress of a long build.
func (g *generation) reportProgress() {
	if time.Since(g.startedAt) >= logInterval && g.progressLogs.Allow(logInterval) {
		counts, _ := g.indexes[0].size()
		g.log.Info().Int("percent", g.buildPercent()).Int("keys", counts.Keys).Msg("indexing the topic's keys")
	}
}

// StateTopics returns the status of the topics and mappings that have a state, and of those whose state is disabled for
// lack of memory, sorted by name.
func (s *Service) StateTopics() (out []port.StateTopic) {
	s.mu.Lock()
	for name, d := range s.decisions {
		if d.shouldHaveState() {
			status := port.StateTopic{Topic: name, Message: d.noStateReason, Room: max(0, s.freeMemory())}
			if d.noStateReason == reasonTooLarge {
				status.Needs = d.requiredBytes
			}
			out = append(out, status)
		}
	}
	s.mu.Unlock()
	slices.SortFunc(out, func(a, b port.StateTopic) int { return cmp.Compare(a.Topic, b.Topic) })

	storeShown := make(map[*table]bool) // A topic and its mappings share one disk store, which must be counted once.
	for i := range out {
		status := &out[i]
		if status.Message != "" {
			continue
		}
		m, _ := s.replica.TopicMeta(status.Topic)
		status.Waiting = int(m.Partitions)
		t := s.tableOf(status.Topic)
		if t == nil || t.index(status.Topic) == nil {
			continue
		}
		t.describe(status)
		if !storeShown[t] {
			t.store.describe(status)
			storeShown[t] = true
		}
	}
	return out
}

// describe adds the size of an index to its status, and subtracts the finished partitions from status.Waiting.
func (t *table) describe(status *port.StateTopic) {
	counts, bytes := t.index(status.Topic).size()
	status.Keys = int64(counts.Keys)
	status.Bytes = bytes
	status.Scattered = int64(counts.Conflicts)
	status.Tied = int64(counts.TiedConflicts)
	status.Unlisted = max(0, t.index(status.Topic).unmappedRows())
	if g := t.serving(); g != nil {
		status.Waiting = max(0, status.Waiting-len(g.partitions))
		status.Seconds = time.Duration(g.buildDuration.Load()).Seconds()
	} else if g := t.current.Load(); g != nil && g.ctx.Err() == nil {
		status.Waiting = max(1, status.Waiting-int(g.attached.Load()))
		status.Percent = g.buildPercent()
	}
}

// StateDisk returns the current size limit for all disk stores together, or 0 if the node has no disk.
func (s *Service) StateDisk() int64 {
	if s.dir == nil {
		return 0
	}
	_, limit := s.dir.Usage()
	return limit
}

// StatesServed returns how many requests for a state the node has answered since its start, and how many
// records it has fetched from Kafka for them.
func (s *Service) StatesServed() (states, records int64) {
	return s.queriesServed.Load(), s.fetchCache.reads.Load()
}

// Unindexed returns the number of partitions whose index is not built yet, including those of topics for which it is
// not yet decided whether they have a state.
func (s *Service) Unindexed() (waiting int) {
	for _, t := range s.StateTopics() {
		waiting += t.Waiting
	}
	catalog := s.replica.Catalog()
	defer catalog.Release()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, name := range catalog.Stateful() {
		if s.decisions[name] == nil {
			m, _ := catalog.Meta(name)
			waiting += int(m.Partitions)
		}
	}
	return waiting
}
