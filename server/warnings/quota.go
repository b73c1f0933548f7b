package warnings

import (
	"fmt"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge/port"
)

// quotaWarningTime is how long the warning stays after a throttle. Replays probe the quota about once a minute, so a
// shorter time would make it come and go.
const quotaWarningTime = 2 * time.Minute

// A Quota reports in the log and the status that Kafka throttles the node. Its zero value has no warning.
type Quota struct {
	mu      sync.Mutex
	message string
	last    time.Time
}

// Throttled records a throttle, and logs it unless the warning stands already. Kafka does not say which quota it has
// applied.
func (q *Quota) Throttled(log *zerolog.Logger, clientID string) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if time.Since(q.last) >= quotaWarningTime {
		q.message = fmt.Sprintf("Kafka throttles the client id %s, because it or its user exceeds a quota: consumer_byte_rate, "+
			"producer_byte_rate or request_percentage. Raise that quota, or lower TIDEWIRE_MAX_REPLAY_BYTES_PER_SECOND", clientID)
		log.Warn().Msg(q.message)
	}
	q.last = time.Now()
}

// Warnings returns the warning while it stands.
func (q *Quota) Warnings() []port.TopicWarning {
	q.mu.Lock()
	defer q.mu.Unlock()
	if time.Since(q.last) >= quotaWarningTime {
		return nil
	}
	return []port.TopicWarning{{Kind: port.ProblemQuota, Key: "quota", Message: q.message}}
}
