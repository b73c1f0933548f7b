package kafkaio

import (
	"context"
	"time"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/mono"
)

// logPolicyAttempts is how often LogPolicy asks, a second apart.
const logPolicyAttempts = 3

// LogPolicy implements bridge.Offsets. A failover must also work with a service that has no DescribeConfigs, so a
// lasting failure counts as hidden settings.
func (o *Offsets) LogPolicy(ctx context.Context, topic string) (port.LogPolicy, error) {
	// kafka-go opens a connection for each concurrent request, and thousands of partitions may ask at once.
	result := <-o.policies.DoChan(topic, func() (any, error) { return o.askLogPolicy(ctx, topic) })
	return result.Val.(port.LogPolicy), result.Err
}

func (o *Offsets) askLogPolicy(ctx context.Context, topic string) (port.LogPolicy, error) {
	const timeLimit, sizeLimit, timestampType = "retention.ms", "retention.bytes", "message.timestamp.type"
	var v map[string]string
	for attempt := 1; ; attempt++ {
		err := step(ctx, func(ctx context.Context) error {
			values, _, err := topicSettings(ctx, o.topics.client, []string{topic}, cleanupPolicy, timeLimit, sizeLimit, timestampType)
			v = values[topic]
			return err
		})
		if err == nil || attempt == logPolicyAttempts || mono.Sleep(ctx, time.Second) != nil {
			break
		}
	}
	policy := port.LogPolicy{IsCompacted: compacts(v[cleanupPolicy]), SetsTimestamps: v[timestampType] == "LogAppendTime"}
	switch {
	case policy.IsCompacted && !deletes(v[cleanupPolicy]):
		policy.Retention = forever
	case v[sizeLimit] == "-1":
		policy.Retention = keptFor(v[timeLimit])
	}
	return policy, ctx.Err()
}
