package console

import (
	"time"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/server/health"
)

// maxUnobserved is the longest time between two looks at the cluster over which a problem counts as one. A View looks
// only while a console is open, and the problem may have ended and returned meanwhile.
const maxUnobserved = 30 * time.Second

// A Duration says how long a problem has lasted.
type Duration struct {
	Seconds int64 `json:"seconds"`
	// IsLowerBound means that the problem may have begun before a console saw it.
	IsLowerBound bool `json:"at_least,omitempty"`
}

// A problemClock remembers since when each problem has been seen.
type problemClock struct {
	at        time.Time
	firstSeen map[string]time.Time
}

// observe returns the durations of the problems, by their keys.
func (c *problemClock) observe(cluster health.Cluster, problems []health.Problem, now time.Time) map[string]Duration {
	firstSeen, durations := map[string]time.Time{}, map[string]Duration{}
	for _, p := range problems {
		first, wasSeen := c.firstSeen[p.Key]
		if !wasSeen || now.Sub(c.at) > maxUnobserved {
			first = now
		}
		firstSeen[p.Key] = first
		d := reportedDuration(cluster, p.Key)
		d.Seconds = max(d.Seconds, p.Seconds, int64(now.Sub(first).Seconds()))
		durations[p.Key] = d
	}
	c.at, c.firstSeen = now, firstSeen
	return durations
}

// reportedDuration returns what the nodes know of an outage, which they time also while no console is open.
func reportedDuration(cluster health.Cluster, key string) Duration {
	d := Duration{IsLowerBound: true}
	if key == health.KeyUnreachable {
		for id := range cluster.Unreachable {
			d.Seconds = max(d.Seconds, cluster.SilentSeconds[id])
		}
		d.IsLowerBound = len(cluster.SilentSeconds) < len(cluster.Unreachable)
	}
	for _, n := range cluster.Nodes {
		if n.Kafka == nil || key != health.KafkaKey(n.Kafka.Failure) || n.Kafka.Failure == port.KafkaIsAnother {
			continue
		}
		// A node that has started during the outage has seen no broker, and knows only a part of it.
		if n.Kafka.FailingSeconds > d.Seconds {
			d = Duration{Seconds: n.Kafka.FailingSeconds, IsLowerBound: len(n.Kafka.Brokers) == 0}
		}
	}
	return d
}
