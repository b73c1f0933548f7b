package console

// maxTopics is how many topics the page lists.
const maxTopics = 200

// Topics sums up partitions by topic, for the page.
type Topics struct {
	All   int     `json:"all"`
	Shown []Topic `json:"shown"` // the first ones
	last  string
}

// A Topic has the sums of its partitions. Rate is in offsets per second, and null while it is not known.
type Topic struct {
	Topic      string   `json:"topic"`
	Partitions int      `json:"partitions"`
	Lag        int64    `json:"lag"`
	Rate       *float64 `json:"rate"`
	// Mapping is how the node makes the topic from another, as in orders:${customerId}/${key}. Empty: it is in Kafka.
	Mapping string `json:"mapping,omitempty"`
}

// Add adds a partition. Those of a topic must follow each other. A negative lag is not known.
func (all *Topics) Add(topic string, lag int64, rate *float64) {
	if topic != all.last {
		if all.All, all.last = all.All+1, topic; all.All <= maxTopics {
			all.Shown = append(all.Shown, Topic{Topic: topic})
		}
	}
	if all.All > maxTopics {
		return
	}
	t := &all.Shown[all.All-1]
	t.Partitions, t.Lag = t.Partitions+1, t.Lag+max(lag, 0)
	if rate != nil {
		if t.Rate == nil {
			t.Rate = new(float64)
		}
		*t.Rate += *rate
	}
}
