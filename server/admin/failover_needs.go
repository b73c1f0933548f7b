package admin

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/kafkaio"
	"github.com/tidewire/tidewire/server/auditlog"
	"github.com/tidewire/tidewire/server/health"
	"github.com/tidewire/tidewire/server/warnings"
)

// A plan examines a mirror's records. This file examines what else the nodes need there, such as ACLs.
//
// What it finds fails a rehearsal, but is only a warning in the failover itself. It can be corrected afterwards, and a
// refusal would keep all apps waiting, or make the operator use -force, which also accepts the loss of records.

var errUnmetNeeds = errors.New("the nodes could not do all their work with this mirror: correct the problems above. Nothing has changed")

// reportNeeds prints what the nodes would lack in a mirror with these topics, and reports whether that fails the request.
func (m *Mover) reportNeeds(ctx context.Context, c KafkaChange, client *kafkaio.Client, topics map[string]bridge.TopicMeta, out changeOutput) (fails bool) {
	if c.Force && !c.DryRun {
		return false // The plan may need all of forcedPlanTimeout.
	}
	found := slices.Concat(
		m.checkAccess(ctx, client, topics),
		m.checkPublishTopics(topics),
		m.checkLists(ctx, client, topics),
		auditlog.Check(ctx, client, m.Config.Audit.Topic),
		warnings.RetentionFindings(ctx, client, m.Config, slices.Collect(maps.Keys(topics))),
	)
	for _, f := range found {
		label := "warning"
		if c.DryRun && !f.Minor {
			label, fails = "problem", !c.Force
		}
		out.tell("%s: %s: %s.", label, f.Where, f.What)
	}
	return fails
}

// checkAccess runs the checks of `tidewire check --kafka`. It leaves missing topics to the plan, which knows those that were deleted.
func (m *Mover) checkAccess(ctx context.Context, client *kafkaio.Client, topics map[string]bridge.TopicMeta) []kafkaio.Finding {
	var read, written []string
	for name, topic := range topics {
		if topic.Exposed {
			read = append(read, name)
		}
		if topic.Publish {
			written = append(written, name)
		}
	}
	expose, readErr := kafkaio.ParseSelectors(strings.Join(read, ","))
	publish, writeErr := kafkaio.ParseSelectors(strings.Join(written, ","))
	if err := errors.Join(readErr, writeErr); err != nil {
		return []kafkaio.Finding{{Where: "topics", What: err.Error()}}
	}
	_, found := kafkaio.Check(ctx, client, kafkaio.CheckConfig{
		Expose: expose, Publish: publish, GroupID: m.Config.KafkaGroupID,
		NeedsSettings: func(string) bool { return false }, // checkLists asks for those that matter.
	})
	return found
}

// checkPublishTopics finds the missing topics that apps only publish to. They have no ledger from which a plan could know them.
func (m *Mover) checkPublishTopics(topics map[string]bridge.TopicMeta) (found []kafkaio.Finding) {
	for _, name := range m.publishOnlyTopics() {
		if topics[name].Partitions == 0 {
			found = append(found, kafkaio.Finding{Where: "topic " + name, What: "apps publish to it: create it in the mirror, and give the Kafka user the permission Write on it"})
		}
	}
	return found
}

// publishOnlyTopics returns, sorted, the topics that apps publish to and cannot read. A node that was restarted with the
// mirror's addresses has no list of the first Kafka's topics, and knows only those that its settings name.
func (m *Mover) publishOnlyTopics() []string {
	own, isListed := m.KafkaTopics()
	if !isListed {
		return slices.DeleteFunc(m.Config.PublishTopics.Names(), func(name string) bool { return m.Config.Topics.Match(name, false) })
	}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(own)), func(name string) bool { return !own[name].Publish || own[name].Exposed })
}

// stateTopics returns, sorted, the topics that have a state. Without a list of the first Kafka's topics the node has
// started none, so it returns those of the mirror's topics that had one for being compacted.
func (m *Mover) stateTopics(mirrored map[string]bridge.TopicMeta) (names []string) {
	if _, isListed := m.KafkaTopics(); !isListed && !m.Config.NoState {
		return slices.DeleteFunc(slices.Sorted(maps.Keys(mirrored)), func(name string) bool { return !m.Bridge.WasCompacted(name) })
	}
	for _, state := range m.Bridge.StateTopics() {
		names = append(names, state.Topic)
	}
	return names
}

// checkLists finds the topics that have a state because Kafka compacts them, and would have none in the mirror.
func (m *Mover) checkLists(ctx context.Context, client *kafkaio.Client, topics map[string]bridge.TopicMeta) (found []kafkaio.Finding) {
	names := slices.DeleteFunc(m.stateTopics(topics), func(name string) bool { return !topics[name].Exposed || m.Config.State.Match(name, false) })
	if len(names) == 0 {
		return nil
	}
	compacted, err := askCompacted(ctx, client, names)
	if err != nil {
		return []kafkaio.Finding{{Where: "state", What: err.Error()}}
	}
	for _, name := range names {
		switch isCompacted, isKnown := compacted[name]; {
		case !isKnown:
			found = append(found, kafkaio.Finding{Where: "topic " + name, What: "its lists would end: give the Kafka user the permission DescribeConfigs on it"})
		case !isCompacted:
			found = append(found, kafkaio.Finding{Where: "topic " + name, What: "its lists would end: set cleanup.policy=compact in the mirror, " +
				"or name it in TIDEWIRE_STATE. " + health.CompactionDeletes})
		}
	}
	return found
}

// topicSettingsTimeout limits the request of askCompacted.
const topicSettingsTimeout = 10 * time.Second

// askCompacted asks through a producer, as the bridge does. That writes nothing, so it needs to know no leaders.
func askCompacted(ctx context.Context, client *kafkaio.Client, names []string) (map[string]bool, error) {
	producer, err := kafkaio.NewProducer(kafkaio.ProducerConfig{Client: client, Leaders: kafkaio.NewTopics(client, kafkaio.TopicsConfig{})})
	if err != nil {
		return nil, err
	}
	defer func() { _ = producer.Close() }()
	ctx, cancel := context.WithTimeout(ctx, topicSettingsTimeout)
	defer cancel()
	return producer.Compacted(ctx, names)
}
