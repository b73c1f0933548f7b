package kafkaio

import (
	"context"
	"strconv"
	"time"
)

// Expiring returns those of the topics whose old records Kafka deletes, each with the setting that
// says when, such as retention.ms=604800000. With the policy compact,delete Kafka also deletes the
// newest record of a key, so such a topic is among them. Topics whose settings Kafka hides are left
// out, and after an error those that it did not answer for.
func Expiring(ctx context.Context, client *Client, topics []string) (map[string]string, error) {
	limits := []string{"retention.bytes", "retention.ms"}
	values, _, err := topicSettings(ctx, client, topics, append(limits, cleanupPolicy)...)
	expiring := make(map[string]string)
	for topic, v := range values {
		if !deletes(v[cleanupPolicy]) {
			continue
		}
		for _, name := range limits {
			if limit := v[name]; limit != "" && limit[0] != '-' {
				expiring[topic] = name + "=" + limit
			}
		}
	}
	return expiring, err
}

// IsUncompacted reports whether Kafka says that it does not compact a topic. It does not say so of a
// topic that is missing, or whose settings it hides.
func IsUncompacted(ctx context.Context, client *Client, topic string) (bool, error) {
	values, _, err := topicSettings(ctx, client, []string{topic}, cleanupPolicy)
	policy, told := values[topic][cleanupPolicy]
	return told && !compacts(policy), err
}

// SlowCompaction returns the names of those settings of a topic with which Kafka may keep replaced records or
// tombstones for longer than limit. Settings that Kafka hides are left out.
func SlowCompaction(ctx context.Context, client *Client, topic string, limit time.Duration) (slow []string, err error) {
	names := []string{"segment.ms", "max.compaction.lag.ms", "delete.retention.ms"}
	values, _, err := topicSettings(ctx, client, []string{topic}, names...)
	for _, name := range names {
		if ms, err := strconv.ParseInt(values[topic][name], 10, 64); err == nil && ms > limit.Milliseconds() {
			slow = append(slow, name)
		}
	}
	return slow, err
}
