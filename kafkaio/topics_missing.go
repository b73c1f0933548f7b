package kafkaio

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/kafkaio/internal/wire"
)

// A configured topic that Kafka does not have, or does not show to our user, is not an error: it
// may be created later, and is served from then on. But it may also be a typing mistake. So it is
// logged once, and /status shows it for as long as it lasts.

// missing is an entry of the configuration for which there is no topic.
type missing struct {
	bridge.NotServed
	answers int // answers in a row without the topic; it is reported from maxMisses on
}

// selector is an entry of the configuration: a topic name or a pattern.
type selector struct {
	read, publish bool // which of the two lists has it
	pattern       *pattern
	setting       string // TopicsConfig.Setting
}

// settings returns the names of the settings that have the entry.
func (s selector) settings() string {
	if s.setting != "" {
		return s.setting
	}
	return both(s, "TIDEWIRE_KAFKA_TOPICS", "TIDEWIRE_KAFKA_PUBLISH_TOPICS")
}

// rights returns the rights that the Kafka user needs.
func (s selector) rights() string { return both(s, "read", "write") }

func both(s selector, read, publish string) string {
	switch {
	case s.read && s.publish:
		return read + " and " + publish
	case s.read:
		return read
	}
	return publish
}

// selectors returns all entries of the configuration.
func (cfg *TopicsConfig) selectors() map[string]selector {
	all := map[string]selector{}
	add := func(s Selectors, read, publish bool) {
		one := func(entry string, p *pattern) {
			old := all[entry]
			all[entry] = selector{read: old.read || read, publish: old.publish || publish, pattern: p, setting: cfg.Setting}
		}
		for name := range s.names {
			one(name, nil)
		}
		for i, p := range s.patterns {
			one(p.entry, &s.patterns[i])
		}
	}
	add(cfg.Expose, true, false)
	add(cfg.Publish, false, true)
	if s, ok := all[cfg.Presence]; ok {
		s.setting = "TIDEWIRE_PRESENCE"
		all[cfg.Presence] = s
	}
	return all
}

// askAgain asks for those named topics that are missing from an answer about all topics. Kafka
// leaves out the topics that our user may not see, and reports the missing right only if asked by
// name.
func (t *Topics) askAgain(ctx context.Context, conn *wire.Conn, m *wire.ClusterMeta) error {
	if !t.cfg.hasPatterns() {
		return nil // The request has already named them.
	}
	names := t.cfg.namedTopics()
	for _, a := range m.Topics {
		delete(names, a.Name)
	}
	if len(names) == 0 {
		return nil
	}
	more, err := conn.Metadata(ctx, slices.Sorted(maps.Keys(names)))
	m.Topics = append(m.Topics, more.Topics...)
	return err
}

// missingReason returns why there is no topic for an entry, and what to do; "" if there is one.
func (s selector) missingReason(entry string, topics map[string]wire.TopicAnswer) string {
	if s.pattern != nil {
		for _, a := range topics {
			if a.Code != wire.TopicMissing && s.pattern.match(a.Name, a.Internal) {
				return ""
			}
		}
		return fmt.Sprintf("no topic that the Kafka user may see matches %s: create one, correct %s, or give the user permission to %s", entry, s.settings(), s.rights())
	}
	a, ok := topics[entry]
	switch { // if the user has no right to a topic, Kafka does not say whether the topic exists
	case !ok || a.Code == wire.TopicMissing:
		return fmt.Sprintf("Kafka has no topic %s: create it, or correct %s", entry, s.settings())
	case a.Code == wire.TopicHidden:
		return fmt.Sprintf("the Kafka user may not see a topic %s: correct %s, or give the user permission to %s", entry, s.settings(), s.rights())
	}
	return ""
}

// classifyMissing compares an answer with the configuration. It returns the entries that have no topic
// now, and those that were reported before and have one again. It changes none of its arguments.
func classifyMissing(cfg TopicsConfig, before map[string]missing, m wire.ClusterMeta, hasDeletion bool) (now map[string]missing, found []string) {
	topics := make(map[string]wire.TopicAnswer, len(m.Topics))
	for _, a := range m.Topics {
		topics[a.Name] = a
	}
	now = map[string]missing{}
	entries := cfg.selectors()
	for name, a := range topics { // A hidden topic is reported by name, even if a pattern selects it.
		if _, named := entries[name]; !named && a.Code == wire.TopicHidden {
			entries[name] = selector{read: cfg.Expose.Match(name, a.Internal), publish: cfg.Publish.Match(name, a.Internal), setting: cfg.Setting}
		}
	}
	for entry, s := range entries {
		old, why := before[entry], s.missingReason(entry, topics)
		switch {
		case why != "" && old.Message == why:
			old.answers++
			now[entry] = old
		case why != "":
			kind := port.ProblemMissing
			if topics[entry].Code == wire.TopicHidden {
				kind = port.ProblemHidden
			}
			answers := 1
			// Earlier answers have confirmed these cases. To wait for another one would report no problem meanwhile.
			if hasDeletion || old.answers >= maxMisses {
				answers = maxMisses
			}
			now[entry] = missing{NotServed: bridge.NotServed{Topic: entry, Kind: kind, Message: why}, answers: answers}
		}
	}
	for entry, old := range before {
		_, isMissing := now[entry]
		_, configured := entries[entry]
		_, listed := topics[entry]
		if old.answers >= maxMisses && !isMissing && (configured || listed) {
			found = append(found, entry)
		}
	}
	return now, found
}

// updateMissing updates the result of Missing, and returns what an answer changes about it. mu is held.
func (t *Topics) updateMissing(m wire.ClusterMeta, hasDeletion bool) (lost []bridge.NotServed, found []string) {
	t.missing, found = classifyMissing(t.cfg, t.missing, m, hasDeletion)
	t.absent = nil
	for _, entry := range slices.Sorted(maps.Keys(t.missing)) {
		x := t.missing[entry]
		if x.answers == maxMisses {
			lost = append(lost, x.NotServed)
		}
		if x.answers >= maxMisses {
			t.absent = append(t.absent, x.NotServed)
		}
	}
	return lost, found
}

func (t *Topics) logMissing(lost []bridge.NotServed, found []string) {
	for _, entry := range found {
		t.log.Info().Str("topic", entry).Msg("the topic exists now")
	}
	for _, x := range lost {
		t.log.Warn().Str("topic", x.Topic).Msg(x.Message)
	}
}

// Missing returns the configured topics that Kafka does not have or does not show, sorted, with
// advice.
func (t *Topics) Missing() []bridge.NotServed {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.absent
}
