package state

import (
	"sync"
	"time"

	"github.com/tidewire/tidewire/bridge/port"
)

// A settingsTracker has the settings that nodes have last reported. Any goroutine may use it.
//
// While a cluster restarts with other settings, its nodes give different states for the same positions,
// and clients move between them. So each node keeps telling the leader of group 0 its settings, and
// doubts its clients for as long as they differ from any other node's. The board need not know who has
// reported what: while any two nodes differ, the last hash keeps changing.
type settingsTracker struct {
	mu              sync.Mutex
	topics          map[string]reportedSettings // by the names of topics and mappings
	olderNodeSeenAt time.Time                   // when a node last reported hashes without revisionSentinel
}

type reportedSettings struct {
	hash       uint64    // the last one, from any node
	differedAt time.Time // when a hash last differed from the one before
	changedAt  int64     // as doubt.Changed
}

// maxTrackedTopics limits the number of topics in a settingsTracker. A board that exceeds it is emptied, and the nodes'
// next reports fill it again.
const maxTrackedTopics = 100_000

// compare takes a node's settings, and answers as port.StateService.CompareSettings.
func (t *settingsTracker) compare(own port.StateSettings) port.ComparedSettings {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.topics == nil || len(t.topics) > maxTrackedTopics {
		t.topics = make(map[string]reportedSettings)
	}
	out := port.ComparedSettings{Changed: make(map[string]int64)}
	for topic, hash := range own.Hashes {
		last, had := t.topics[topic]
		if had && last.hash != hash {
			last.differedAt = time.Now()
			last.changedAt = max(last.changedAt, last.differedAt.UnixMilli())
		}
		last.hash = hash
		last.changedAt = max(last.changedAt, own.Changed[topic])
		t.topics[topic] = last

		if time.Since(last.differedAt) < resyncOpenTime {
			out.Differ = append(out.Differ, topic)
		}
		if last.changedAt > own.Changed[topic] {
			out.Changed[topic] = last.changedAt
		}
	}
	if own.Hashes[revisionSentinel] == 0 && len(own.Hashes) > 0 {
		t.olderNodeSeenAt = time.Now()
	} else if time.Since(t.olderNodeSeenAt) >= resyncOpenTime {
		out.Changed[revisionSentinel] = 1
	}
	return out
}
