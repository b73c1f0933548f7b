package state

import (
	"github.com/tidewire/tidewire/bridge/internal/state/keyindex"
	"github.com/tidewire/tidewire/bridge/port"
)

// RowTimes returns the times of each partition of a Kafka topic. A node that has not loaded the topic's state
// answers as of its last save.
func (s *Service) RowTimes(topic string) []port.RowTimes {
	t := s.tableOf(topic)
	if t != nil {
		g := t.current.Load()
		if g != nil && g.isBuilt() {
			return t.indexes[0].snapshot().RowTimes()
		}
	}
	if s.dir == nil {
		return nil
	}
	return s.dir.RowTimes(topic)
}

func (g *generation) saveRowTimes(keys *keyindex.Snapshot) {
	err := g.svc.dir.SaveRowTimes(g.topic, keys.RowTimes())
	if err != nil && g.svc.warnings.Allow(logInterval) {
		g.log.Warn().Err(err).Msg("cannot save the age of the topic's rows: the plan of a failover may not notice that a mirror lacks some")
	}
}
