package kafkaio

import (
	"context"

	"github.com/tidewire/tidewire/bridge/port"
)

var (
	_ port.RecordFinder = (*Offsets)(nil)
	_ port.LogPolicies  = (*Offsets)(nil)
)

// LogPolicy implements port.LogPolicies. A failover must also work with a service that has no DescribeConfigs, so any
// failure counts as hidden settings.
func (o *Offsets) LogPolicy(ctx context.Context, topic string) (port.LogPolicy, error) {
	const timeLimit, sizeLimit, timestampType = "retention.ms", "retention.bytes", "message.timestamp.type"
	asking, cancel := context.WithTimeout(ctx, checkStep)
	defer cancel()
	values, _, _ := topicSettings(asking, o.topics.client, []string{topic}, cleanupPolicy, timeLimit, sizeLimit, timestampType)
	v := values[topic]
	policy := port.LogPolicy{IsCompacted: compacts(v[cleanupPolicy]), SetsTimestamps: v[timestampType] == "LogAppendTime"}
	switch {
	case policy.IsCompacted && !deletes(v[cleanupPolicy]):
		policy.Retention = forever
	case v[sizeLimit] == "-1":
		policy.Retention = keptFor(v[timeLimit])
	}
	return policy, ctx.Err()
}
