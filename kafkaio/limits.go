package kafkaio

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/segmentio/kafka-go"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
)

var _ bridge.TopicPolicies = (*Producer)(nil)

// MaxMessageBytes asks Kafka how large a record batch of a topic may be. It fails if Kafka does not
// answer, or does not show the setting to this client. See bridge.Producer.
func (p *Producer) MaxMessageBytes(ctx context.Context, topic string) (int, error) {
	const name = "max.message.bytes"
	values, err := p.settings(ctx, []string{topic}, name)
	if err != nil {
		return 0, err
	}
	value, ok := values[topic][name]
	if !ok {
		return 0, fmt.Errorf("settings of topic %s: Kafka does not show %s to this client", topic, name)
	}
	n, err := strconv.Atoi(value)
	if err != nil {
		return 0, fmt.Errorf("settings of topic %s: %s: %w", topic, name, err)
	}
	return n, nil
}

// Compacted asks Kafka which topics it compacts. The result lacks the same topics as that of Cleanups.
func (p *Producer) Compacted(ctx context.Context, topics []string) (map[string]bool, error) {
	cleanups, err := p.Cleanups(ctx, topics)
	compacted := make(map[string]bool, len(cleanups))
	for topic, c := range cleanups {
		compacted[topic] = c.Compacted
	}
	return compacted, err
}

// Cleanups asks Kafka how it cleans up topics. See bridge.TopicPolicies.
func (p *Producer) Cleanups(ctx context.Context, topics []string) (map[string]port.Cleanup, error) {
	const keptName = "delete.retention.ms"
	values, err := p.settings(ctx, topics, cleanupPolicy, keptName)
	cleanups := make(map[string]port.Cleanup, len(values))
	for topic, v := range values {
		if policy, ok := v[cleanupPolicy]; ok {
			cleanups[topic] = port.Cleanup{Compacted: compacts(policy), KeepsDeletions: keptFor(v[keptName])}
		}
	}
	return cleanups, err
}

// Retention asks Kafka how long it keeps the records of a topic. See bridge.TopicPolicies.
func (p *Producer) Retention(ctx context.Context, topic string) (time.Duration, error) {
	const timeName, sizeName = "retention.ms", "retention.bytes"
	values, err := p.settings(ctx, []string{topic}, timeName, sizeName)
	if err != nil || values[topic][sizeName] != "-1" {
		return 0, err
	}
	return keptFor(values[topic][timeName]), nil
}

// cleanupPolicy is the setting that says compact, delete or both, with a comma.
const cleanupPolicy = "cleanup.policy"

func compacts(policy string) bool { return strings.Contains(policy, "compact") }

func deletes(policy string) bool { return strings.Contains(policy, "delete") }

// forever stands for a retention without an end. It can be added to a time without an overflow.
const forever = 100 * 365 * 24 * time.Hour

// keptFor parses a retention in milliseconds. A negative one has no end. Only one that is no number is 0,
// which stands for unknown.
func keptFor(setting string) time.Duration {
	ms, err := strconv.ParseInt(setting, 10, 64)
	switch {
	case err != nil:
		return 0
	case ms < 0 || ms > forever.Milliseconds():
		return forever
	}
	return time.Duration(max(ms, 1)) * time.Millisecond
}

// settings is topicSettings, but logs the topics that Kafka refuses.
func (p *Producer) settings(ctx context.Context, topics []string, names ...string) (map[string]map[string]string, error) {
	values, refused, err := topicSettings(ctx, p.cfg.Client, topics, names...)
	for topic := range values {
		p.setHidden(topic, false)
	}
	for _, topic := range refused {
		if p.setHidden(topic, true) {
			p.cfg.Log.Warn().Str("topic", topic).Msg("Kafka refuses DescribeConfigs, so this node cannot see whether the topic is compacted: " +
				"give its user that permission on the topic (with MSK IAM: DescribeTopicDynamicConfiguration). " +
				"Without it, a topic that has no state yet gets one only if TIDEWIRE_STATE names it")
		}
	}
	return values, err
}

// setHidden records whether Kafka hides the settings of a topic, and reports whether that is new.
func (p *Producer) setHidden(topic string, hidden bool) (changed bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	changed = p.hidden[topic] != hidden
	if delete(p.hidden, topic); hidden {
		p.hidden[topic] = true
	}
	return changed
}

// topicSettings asks Kafka for settings of topics, and returns them by topic and name. They lack the
// refused topics, whose settings this client may not see. After an error they also lack those that
// Kafka did not answer for.
func topicSettings(ctx context.Context, client *Client, topics []string, names ...string) (values map[string]map[string]string, refused []string, err error) {
	if len(topics) == 0 {
		return nil, nil, nil
	}
	req := &kafka.DescribeConfigsRequest{}
	for _, topic := range topics {
		req.Resources = append(req.Resources, kafka.DescribeConfigRequestResource{
			ResourceType: kafka.ResourceTypeTopic, ResourceName: topic, ConfigNames: names,
		})
	}
	res, err := client.Admin().DescribeConfigs(ctx, req)
	if err != nil {
		return nil, nil, fmt.Errorf("ask for the settings of topic %s: %w", topics[0], err)
	}
	values = make(map[string]map[string]string, len(topics))
	for _, r := range res.Resources {
		switch {
		case errors.Is(r.Error, kafka.TopicAuthorizationFailed), errors.Is(r.Error, kafka.ClusterAuthorizationFailed):
			refused = append(refused, r.ResourceName)
		case r.Error != nil:
			err = fmt.Errorf("settings of topic %s: %w", r.ResourceName, r.Error)
		default:
			values[r.ResourceName] = make(map[string]string, len(names))
			for _, e := range r.ConfigEntries {
				values[r.ResourceName][e.ConfigName] = e.ConfigValue
			}
		}
	}
	return values, refused, err
}
