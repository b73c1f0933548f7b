package warnings

import (
	"context"
	"strings"
	"time"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/kafkaio"
	"github.com/tidewire/tidewire/server/health"
)

// OfPresence asks Kafka whether the topic of presence is as it should be.
func OfPresence(ctx context.Context, client *kafkaio.Client, topic string) ([]port.TopicWarning, error) {
	ctx, cancel := context.WithTimeout(ctx, retentionTimeout)
	defer cancel()
	uncompacted, err := kafkaio.IsUncompacted(ctx, client, topic)
	if err != nil {
		return nil, err
	}
	if !uncompacted {
		return slowCompactionWarnings(ctx, client, topic)
	}
	message := "Kafka does not compact the topic of TIDEWIRE_PRESENCE, so it keeps records of connections that are long gone, " +
		"and its retention removes keys that are held: set cleanup.policy=compact on " + topic + ". " + health.CompactionDeletes
	return []port.TopicWarning{{Topic: topic, Message: message}}, nil
}

// slowCompactionWarnings warns if the topic of presence keeps the records of closed connections for days, as it does
// with Kafka's defaults. It advises an hour but accepts a day, because some providers allow no less than several hours.
func slowCompactionWarnings(ctx context.Context, client *kafkaio.Client, topic string) ([]port.TopicWarning, error) {
	slow, err := kafkaio.SlowCompaction(ctx, client, topic, 24*time.Hour)
	if len(slow) == 0 {
		return nil, err
	}
	message := "the topic of TIDEWIRE_PRESENCE keeps the records of closed connections for more than a day, " +
		"and a new node must read them all before it is ready: set " + strings.Join(slow, "=3600000 and ") + "=3600000 on " + topic +
		". Kafka then deletes replaced records and tombstones within hours, so a consumer that is further behind misses them"
	return []port.TopicWarning{{Topic: topic, Message: message}}, nil
}
