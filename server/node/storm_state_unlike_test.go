package node

import (
	"strings"
	"testing"

	"github.com/tidewire/tidewire/server/config"
)

// A lack is what a node's settings leave out in a storm of states.
type lack string

const (
	lacksNothing lack = ""
	lacksMapping lack = "the mapping"
	lacksTopic   lack = "the topic"
)

func (l lack) apply(t *testing.T, cfg *config.Config) {
	topics := "orders"
	if l == lacksTopic {
		topics = "chat"
	}
	setTopics(t, cfg, topics)
	if l != lacksNothing {
		cfg.Mappings = nil
	}
}

// hides reports whether a node with this lack refuses a subject.
func (l lack) hides(subject string) bool {
	return l == lacksTopic || l == lacksMapping && strings.HasPrefix(subject, "/mine/")
}

// rollBackSome restarts one or two nodes without the topic or the mapping. The clients of the others must go
// on getting all records, also after one more fault. Then these nodes get their settings back.
func (s *stateStorm) rollBackSome() {
	nodes := s.rng.Perm(len(s.nodes))[:1+s.rng.IntN(2)]
	for _, i := range nodes {
		s.lacking[i] = []lack{lacksTopic, lacksTopic, lacksMapping}[s.rng.IntN(3)]
		s.note("%s will lack %s", s.running[i].name, s.lacking[i])
		s.without([]int{i}, func() {})
	}
	[]func(){s.restartOthers, s.restartOthers, s.restartOne, s.isolate}[s.rng.IntN(4)]()
	s.beCalm() // until the groups are spread again

	s.write(s.rng, 12, false)
	s.mu.Lock()
	written := s.model.ends
	s.mu.Unlock()
	eventually(s.t, "all records to be read while nodes differ", func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		return s.sure.read.max(written) == s.sure.read
	})

	for _, i := range nodes {
		s.lacking[i] = lacksNothing
		s.without([]int{i}, func() {})
	}
}

// restartOthers restarts each voter that lacks nothing, so that the groups need new leaders. There are too
// few of them for a node to get one just by coming back.
func (s *stateStorm) restartOthers() {
	for i := range stormVoters {
		if s.lacking[i] == lacksNothing {
			s.without([]int{i}, s.compact)
		}
	}
}
