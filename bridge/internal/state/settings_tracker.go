package state

import (
	"sync"
	"time"

	"github.com/tidewire/tidewire/bridge/port"
)

// A settingsTracker runs on the leader of Raft group 0, and has the settings hashes that nodes have last reported. Any
// goroutine may use it.
//
// During a rolling restart with new settings, nodes serve different states for the same positions, and clients move
// between them. So each node keeps reporting its settings, and makes resuming clients resync for as long as any other
// node's differ. The tracker need not know which node reported what: while any two nodes differ, the last reported hash
// keeps changing.
type settingsTracker struct {
	mu       sync.Mutex
	topics   map[string]reportedSettings // topics is keyed by the names of topics and mappings.
	lackedAt [len(sentinels)]time.Time   // lackedAt is when a node last reported hashes without each sentinel.
}

// sentinels are the names by which nodes tell that they are newer than a release.
var sentinels = [...]string{revisionSentinel, extensionsSentinel, decoderSentinel}

type reportedSettings struct {
	hash       uint64    // hash is the last one that any node has reported.
	differedAt time.Time // differedAt is when a reported hash last differed from the one before.
	changedAt  int64     // changedAt is the latest known resyncPoint.SettingsChangedAt.
}

// maxTrackedTopics limits the number of topics in a settingsTracker. A tracker that exceeds it is cleared, and the
// nodes' next reports fill it again.
const maxTrackedTopics = 100_000

// compare records one node's settings, and returns the response for port.StateService.CompareSettings.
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
	for i, sentinel := range sentinels {
		if own.Hashes[sentinel] == 0 && len(own.Hashes) > 0 {
			t.lackedAt[i] = time.Now()
		} else if time.Since(t.lackedAt[i]) >= resyncOpenTime {
			out.Changed[sentinel] = 1
		}
	}
	return out
}
