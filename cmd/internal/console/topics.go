package console

import (
	"time"

	"github.com/tidewire/tidewire/cmd/internal/health"
)

// maxTopics is how many topics the page lists.
const maxTopics = 200

// Topics sums up partitions by topic, for the page.
type Topics struct {
	All   int     `json:"all"`
	Shown []Topic `json:"shown"` // the first ones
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

	behind time.Duration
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
