package console

import (
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/server/health"
)

// maxTopics is how many topics the page lists.
const maxTopics = 200

// Topics sums up partitions by topic, for the page.
type Topics struct {
	All      int     `json:"all"`
	Mappings int     `json:"mappings"` // All includes this many mappings.
	Shown    []Topic `json:"shown"`    // the first ones
}

// A Topic has the sums of its partitions. Rate is in offsets per second, and null while it is not known.
type Topic struct {
	Topic      string   `json:"topic"`
	Partitions int      `json:"partitions"`
	Lag        int64    `json:"lag"`                   // It is -1 if no partition's lag is known.
	UnknownLag int      `json:"unknown_lag,omitempty"` // Lag leaves out this many partitions.
	IsLagging  bool     `json:"lagging,omitempty"`
	Rate       *float64 `json:"rate"`
	// Mapping is how the node makes the topic from another, as in orders:${customerId}/${key}. Empty: it is in Kafka.
	Mapping string `json:"mapping,omitempty"`

	behind   time.Duration
	isBroken bool
	isRead   bool // isRead is false for a topic that the cluster remembers, but no longer reads.
}

// sumByTopic needs the partitions of each topic to follow each other.
func sumByTopic(partitions []Partition) []Topic {
	all := []Topic{}
	for i, p := range partitions {
		if i == 0 || p.Topic != partitions[i-1].Topic {
			all = append(all, Topic{Topic: p.Topic, Lag: -1})
		}
		all[len(all)-1].add(p)
	}
	return all
}

// withUnstarted adds the partitions that should be read and that no node reports. It sorts the topics by name.
func withUnstarted(topics []Topic, inKafka map[string]bridge.TopicMeta, mappings []*bridge.Mapping) []Topic {
	index := make(map[string]int, len(topics))
	for i, t := range topics {
		index[t.Topic] = i
	}
	for name, meta := range inKafka {
		_, mapping := sourceOf(mappings, name)
		if !meta.Exposed || mapping != "" { // A mapping replaces a topic of the same name.
			continue
		}
		i, hasStarted := index[name]
		if !hasStarted {
			i = len(topics)
			topics = append(topics, Topic{Topic: name, Lag: -1})
		}
		unstarted := max(0, int(meta.Partitions)-topics[i].Partitions)
		topics[i].Partitions += unstarted
		topics[i].UnknownLag += unstarted
	}
	slices.SortFunc(topics, func(a, b Topic) int { return strings.Compare(a.Topic, b.Topic) })
	return topics
}

// brokenTopics returns the topics whose records or state some node cannot serve.
func brokenTopics(nodes []bridge.NodeStatus) map[string]bool {
	broken := map[string]bool{}
	for _, n := range nodes {
		for _, t := range n.NotServed {
			broken[t.Topic] = true
		}
		for _, s := range n.State {
			if s.Message != "" {
				broken[s.Topic] = true
			}
		}
	}
	return broken
}

// severity orders the list. It ignores the size of the lag, so that rows do not move with each refresh.
func (t *Topic) severity() int {
	switch {
	case t.isBroken:
		return 2
	case t.IsLagging:
		return 1
	}
	return 0
}

func (t *Topic) add(p Partition) {
	t.Partitions++
	if p.Lag < 0 {
		t.UnknownLag++
	} else {
		t.Lag = max(t.Lag, 0) + p.Lag
	}
	t.behind = max(t.behind, p.behind)
	t.IsLagging = t.behind >= health.MaxBehind
	if p.Rate != nil {
		if t.Rate == nil {
			t.Rate = new(float64)
		}
		*t.Rate += *p.Rate
	}
}

func (t *Topic) progress() health.Progress {
	return health.Progress{Topic: t.Topic, Partitions: t.Partitions, Unknown: t.UnknownLag, Lag: max(t.Lag, 0), Behind: t.behind}
}
