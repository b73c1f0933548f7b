package warnings

import (
	"context"
	"fmt"
	"slices"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/kafkaio"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/server/health"
)

// This file warns of tables that lose rows to Kafka's retention. A row that nobody writes again is deleted
// with its last record, also under the policy compact,delete. That is wanted in a topic such as that of
// replies, so a compacted topic is reported only if a rule or a mapping with state depends on it. It is also wanted in
// a topic of measurements, whose older records apps read. An operator says so by naming that topic in TIDEWIRE_STATE.

// ruleSources returns the topics in Kafka whose rows give permissions, directly or through a mapping.
func ruleSources(cfg *config.Config) []string {
	topics := cfg.Rules().Tables()
	for _, m := range cfg.Mappings {
		if i := slices.Index(topics, m.Name); i >= 0 {
			topics[i] = m.Source
		}
	}
	return topics
}

// tableSources returns, sorted, the topics in Kafka that rules and mappings with state depend on. The topic
// of presence is not among them, because nodes write its keys again.
func tableSources(cfg *config.Config) []string {
	topics := ruleSources(cfg)
	for _, m := range cfg.Mappings {
		if m.HasState() && m.Source != cfg.Presence {
			topics = append(topics, m.Source)
		}
	}
	slices.Sort(topics)
	return slices.Compact(topics)
}

// watchedTables returns, sorted, the existing topics whose retention the node asks Kafka for: the
// tableSources, and those that have a state because TIDEWIRE_STATE says so.
func (w *Watcher) watchedTables() []string {
	if w.Config.NoState {
		return nil
	}
	topics := slices.DeleteFunc(tableSources(w.Config), func(topic string) bool {
		_, exists := w.Bridge.Topic(topic)
		return !exists
	})
	if !w.Config.State.Empty() {
		mapped := map[string]bool{}
		for _, m := range w.Config.Mappings {
			mapped[m.Name] = true
		}
		for _, name := range w.Bridge.Topics() {
			if !mapped[name] && w.Config.State.Match(name, false) {
				topics = append(topics, name)
			}
		}
	}
	slices.Sort(topics)
	return slices.Compact(topics)
}

// expiringTables returns the warnings about the watchedTables. Those in logOnly are about topics that the operator
// keeps uncompacted on purpose, so they raise no alert.
func (w *Watcher) expiringTables(ctx context.Context, topics []string) (lasting, logOnly []port.TopicWarning, err error) {
	ctx, cancel := context.WithTimeout(ctx, retentionTimeout)
	defer cancel()
	if i := slices.Index(topics, w.Config.Presence); i >= 0 {
		topics = slices.Concat(topics[:i], topics[i+1:]) // nodes write its keys again, so none leaves a list
		lasting, err = OfPresence(ctx, w.Client, w.Config.Presence)
		if err != nil {
			return nil, nil, err
		}
	}
	compacted, err := w.Producer.Compacted(ctx, topics)
	if err != nil {
		return nil, nil, err
	}
	sources := tableSources(w.Config)
	topics = slices.DeleteFunc(slices.Clone(topics), func(topic string) bool { return compacted[topic] && !slices.Contains(sources, topic) })
	warnings, err := expiryWarnings(ctx, w.Client, w.Config, topics)
	ofRules := ruleSources(w.Config)
	for _, warning := range warnings {
		// A rule's table keeps its alert, because nobody chooses that permissions end with Kafka's retention.
		if topic := warning.Topic; !compacted[topic] && w.Config.State.Match(topic, false) && !slices.Contains(ofRules, topic) {
			logOnly = append(logOnly, warning)
		} else {
			lasting = append(lasting, warning)
		}
	}
	return lasting, logOnly, err
}

// expiryWarnings asks Kafka which of the topics lose rows to retention, and returns a warning for each.
func expiryWarnings(ctx context.Context, client *kafkaio.Client, cfg *config.Config, topics []string) (out []port.TopicWarning, err error) {
	ctx, cancel := context.WithTimeout(ctx, retentionTimeout)
	defer cancel()
	limits, err := kafkaio.Expiring(ctx, client, topics)
	ofRules := ruleSources(cfg)
	for _, topic := range topics {
		limit, expires := limits[topic]
		if !expires {
			continue
		}
		effect := "rows that do not change leave the lists"
		if slices.Contains(ofRules, topic) {
			effect = "users lose the permissions of rows that do not change"
		}
		out = append(out, port.TopicWarning{Topic: topic, Key: "retention", Message: fmt.Sprintf(
			"the cleanup.policy of topic %s includes delete, so %s when Kafka deletes their records (%s): set cleanup.policy=compact on it, if no consumer needs its history. %s",
			topic, effect, limit, health.CompactionDeletes)})
	}
	return out, err
}

// RetentionFindings returns the warnings about retention and compaction for `tidewire check --kafka`. topics are
// those that exist. It ignores Kafka's errors, because kafkaio.Check reports them.
func RetentionFindings(ctx context.Context, client *kafkaio.Client, cfg *config.Config, topics []string) (found []kafkaio.Finding) {
	var ofPresence []port.TopicWarning
	if slices.Contains(topics, cfg.Presence) {
		ofPresence, _ = OfPresence(ctx, client, cfg.Presence)
	}
	sources := slices.DeleteFunc(tableSources(cfg), func(topic string) bool { return !slices.Contains(topics, topic) })
	ofTables, _ := expiryWarnings(ctx, client, cfg, sources)
	for _, warning := range slices.Concat(ofPresence, ofTables) {
		found = append(found, kafkaio.Finding{Where: "topic " + warning.Topic, What: warning.Message, Minor: true})
	}
	return found
}
