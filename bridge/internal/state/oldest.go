package state

import "github.com/tidewire/tidewire/bridge/internal/state/keyindex"

// OldestRows returns the timestamp of the oldest row in each partition of a Kafka topic, or 0 where there is none. A
// node that has not loaded the topic's state answers as of its last save.
func (s *Service) OldestRows(topic string) []int64 {
	t := s.tableOf(topic)
	if t != nil {
		g := t.current.Load()
		if g != nil && g.isBuilt() {
			return t.indexes[0].snapshot().OldestRows()
		}
	}
	if s.dir == nil {
		return nil
	}
	return s.dir.OldestRows(topic)
}

func (g *generation) saveOldestRows(keys *keyindex.Snapshot) {
	err := g.svc.dir.SaveOldestRows(g.topic, keys.OldestRows())
	if err != nil && g.svc.warnings.Allow(logInterval) {
		g.log.Warn().Err(err).Msg("cannot save the age of the topic's rows: the plan of a failover may not notice that a mirror lacks some")
	}
}
