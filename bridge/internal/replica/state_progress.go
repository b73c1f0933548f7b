package replica

import (
	"cmp"
	"slices"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/mono"
)

// This file tells operators about the state.

// progress is how far a round has caught up.
type progress struct {
	attached atomic.Int32 // partitions whose ledgers the indexes follow
	// When a line was last logged, by mono.Now.
	logged, warned atomic.Int64
}

// reportEvery is how often a long build is logged.
const reportEvery = 10 * time.Second

// due reports whether it is time for another line in the log.
func due(last *atomic.Int64) bool {
	was, now := last.Load(), mono.Now()
	return (was == 0 || now-was >= int64(reportEvery)) && last.CompareAndSwap(was, max(now, 1))
}

// behind returns how many offsets the indexes lack, and how many Kafka has up to the ledgers' ends.
func (r *round) behind() (lacking, all int64) {
	for i, p := range r.parts {
		next, start := r.next(p), port.Offset(r.firsts[i].Load())
		p.View(func(l *ledger.Ledger) {
			if l.Started() {
				lacking, all = lacking+int64(max(0, l.Next()-max(next, start))), all+int64(max(0, l.Next()-start))
			}
		})
	}
	return lacking, all
}

func (r *round) percent() int {
	lacking, all := r.behind()
	return int(min(99, 100*(all-lacking)/max(all, 1)))
}

// report logs the progress of a long build.
func (r *round) report() {
	if time.Since(r.begun) >= reportEvery && due(&r.progress.logged) {
		counts, _ := r.indexes[0].size()
		r.log.Info().Int("percent", r.percent()).Int("keys", counts.Keys).Msg("indexing the topic's keys")
	}
}

// ready lets clients get the state of a round.
func (ix *indexer) ready(r *round) {
	took := max(time.Since(r.begun), 1)
	for _, x := range r.indexes {
		x.whole.Store(true)
		counts, bytes := x.size()
		ix.b.log.Info().Str("topic", x.name).Int("keys", counts.Keys).Int64("bytes", bytes).Dur("took_ms", took).Msg("clients can get the topic's state")
	}
	r.took.Store(int64(took))
	r.copy.WakeUp()
	ix.mu.Lock()
	defer ix.mu.Unlock()
	ix.signal()
}

// StateTopics returns the topics that have state, and those whose keys do not fit into memory.
func (b *Replica) StateTopics() (out []port.StateTopic) {
	ix := b.states
	ix.mu.Lock()
	for name, t := range ix.topics {
		if t.none == "" || t.none == stateTooLarge {
			out = append(out, port.StateTopic{Topic: name, Message: t.none})
		}
	}
	ix.mu.Unlock()
	slices.SortFunc(out, func(a, b port.StateTopic) int { return cmp.Compare(a.Topic, b.Topic) })
	described := make(map[*table]bool)
	for i := range out {
		s := &out[i]
		if s.Message != "" {
			continue
		}
		m, _ := b.TopicMeta(s.Topic)
		s.Waiting = int(m.Partitions)
		if t := ix.tableOf(s.Topic); t != nil && t.index(s.Topic) != nil {
			if t.describe(s); !described[t] {
				t.copy.Describe(s)
			}
			described[t] = true
		}
	}
	return out
}

func (t *table) describe(s *port.StateTopic) {
	counts, bytes := t.index(s.Topic).size()
	s.Keys, s.Bytes, s.Scattered = int64(counts.Keys), bytes, int64(counts.Rivals)
	if r := t.serving(); r != nil {
		s.Waiting, s.Seconds = max(0, s.Waiting-len(r.parts)), time.Duration(r.took.Load()).Seconds()
	} else if r := t.round.Load(); r != nil && r.ctx.Err() == nil {
		s.Waiting, s.Percent = max(1, s.Waiting-int(r.progress.attached.Load())), r.percent()
	}
}

// StateDisk returns how many bytes the files of all states may have now. 0: the node has no disk.
func (b *Replica) StateDisk() int64 {
	if b.states.dir == nil {
		return 0
	}
	_, most := b.states.dir.Usage()
	return most
}

// StatesServed returns how many States clients have got, and how many records were read from Kafka
// for them.
func (b *Replica) StatesServed() (states, records int64) {
	return b.states.served.Load(), b.kept.Reads()
}

// Unindexed returns the number of partitions whose index is not built yet, or whose topic is not
// decided yet.
func (b *Replica) Unindexed() (waiting int) {
	for _, t := range b.StateTopics() {
		waiting += t.Waiting
	}
	b.mu.RLock()
	defer b.mu.RUnlock()
	b.states.mu.Lock()
	defer b.states.mu.Unlock()
	for _, name := range b.stateful() {
		if m, _ := b.knownMeta(name); b.states.topics[name] == nil {
			waiting += int(m.Partitions)
		}
	}
	return waiting
}
