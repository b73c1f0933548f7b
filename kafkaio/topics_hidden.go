package kafkaio

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/kafkaio/internal/wire"
)

// ACLs can hide a topic, for example while a tool replaces them. In a list of all topics that looks like
// a deletion, after which apps would drop their stored lists. So a topic that disappears counts as
// deleted only if Kafka confirms it (see wire.Conn.MayExist). Until then it stays as it last was.
//
// The reverse is as ambiguous: a topic that appears may be new, or years old. Kafka does not say when
// it was created, so the timestamps of its records must decide (see bridge.TopicMeta.HiddenUntil).

// recheckHidden is how often Kafka is asked whether a hidden topic still exists. Brokers log each such
// request as a refusal. A topic that becomes visible again is noticed with the next regular request.
const recheckHidden = time.Minute

// clockMargin is how much older than its topic the timestamp of a record may be, because the producer's
// clock is behind or the record has waited for the topic.
const clockMargin = time.Minute

// errHidden: Kafka has the topic, or may have it, but does not show it to our user.
var errHidden = errors.New("the Kafka user may not see it")

// hiddenTopic is a topic that Kafka does not show, and has not reported as deleted.
type hiddenTopic struct{ checked time.Time }

// findHidden asks Kafka about the topics that this node knows, or that TopicID wonders about, and that an
// answer does not show. It stores which of them are hidden. It makes the answer say the same of each
// known topic: wire.TopicHidden, or nothing if it is deleted.
func (t *Topics) findHidden(ctx context.Context, m *wire.ClusterMeta) error {
	t.mu.Lock()
	unseen, before := maps.Clone(t.sought), t.hidden
	t.mu.Unlock()
	if unseen == nil {
		unseen = map[string]bridge.TopicID{}
	}
	for name, s := range t.topics {
		unseen[name] = s.id
	}
	for _, a := range m.Topics {
		if a.Code != wire.TopicHidden {
			delete(unseen, a.Name)
		}
	}
	hidden := map[string]hiddenTopic{}
	due := maps.Clone(unseen)
	for name, h := range before {
		if _, ok := unseen[name]; ok && time.Since(h.checked) < recheckHidden {
			hidden[name] = h
			delete(due, name)
		}
	}
	exist, err := t.conn.MayExist(ctx, due)
	if err != nil {
		return err
	}
	for name := range due {
		if exist[name] {
			hidden[name] = hiddenTopic{checked: time.Now()}
		}
	}
	m.Topics = slices.DeleteFunc(m.Topics, func(a wire.TopicAnswer) bool {
		_, known := t.topics[a.Name]
		return known && a.Code == wire.TopicHidden
	})
	for name := range hidden {
		if s, known := t.topics[name]; known {
			m.Topics = append(m.Topics, wire.TopicAnswer{Name: name, ID: s.id, Internal: s.internal, Code: wire.TopicHidden})
		}
	}
	t.mu.Lock()
	t.hidden = hidden
	maps.DeleteFunc(t.sought, func(name string, _ bridge.TopicID) bool {
		_, asked := unseen[name]
		_, isHidden := hidden[name]
		_, known := t.topics[name]
		return known || asked && !isHidden
	})
	t.mu.Unlock()
	t.noteHidden(hidden)
	return nil
}

// noteHidden records hidden topics in the client's failures, because nothing may fetch them on this node.
func (t *Topics) noteHidden(hidden map[string]hiddenTopic) {
	var err error
	if len(hidden) > 0 {
		err = fmt.Errorf("topic %s: %w", slices.Min(slices.Collect(maps.Keys(hidden))), errHidden)
	}
	wire.FailuresOf(t.client).Record(wire.OpMetadata, &t.hidden, err)
}

// isHidden reports whether the last answer found the topic hidden.
func (t *Topics) isHidden(topic string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	_, ok := t.hidden[topic]
	return ok
}

// seek makes the next request find out whether a topic is hidden, if the cluster has read it. This node
// may have started while it was. Other names are never asked for: clients choose them, and could fill
// the brokers' logs with refusals.
func (t *Topics) seek(topic string) {
	if t.cfg.WasRead == nil {
		return
	}
	id, wasRead := t.cfg.WasRead(topic)
	t.mu.Lock()
	defer t.mu.Unlock()
	// A hidden topic that the settings name is listed too, but without an id.
	if wasRead && t.ids[topic].IsZero() {
		if t.sought == nil {
			t.sought = map[string]bridge.TopicID{}
		}
		t.sought[topic] = id
	}
}

// findRevealed returns, for the topics that appear with an answer and may have been hidden before, the
// value of bridge.TopicMeta.HiddenUntil. Those are certainly new that Kafka has just called unknown by
// name, that replace a known topic, or for which no ACL limits our user or has just done so.
func (t *Topics) findRevealed(ctx context.Context, m wire.ClusterMeta) (map[string]int64, error) {
	if t.initial == nil {
		return nil, nil
	}
	var names []string
	for _, a := range m.Topics {
		_, known := t.topics[a.Name]
		if !known && t.lastCodes[a.Name] != wire.TopicMissing && t.wanted(a) && (a.Code == 0 || len(a.Partitions) > 0) {
			names = append(names, a.Name)
		}
	}
	if len(names) == 0 {
		return nil, nil
	}
	restricted, err := t.conn.Restricted(ctx, names)
	// Whatever is older than this process would not be read either if the topic had been visible.
	until := max(t.lastAsked.Add(-clockMargin).UnixMilli(), t.firstAsked.UnixMilli())
	revealed := map[string]int64{}
	for _, name := range names {
		if restricted[name] || t.lastCodes[name] == wire.TopicHidden {
			revealed[name] = until
		}
	}
	return revealed, err
}

// rememberAnswer stores what findRevealed needs to know of an answer to a request from the given time.
func (t *Topics) rememberAnswer(m wire.ClusterMeta, asked time.Time) {
	if t.firstAsked.IsZero() {
		t.firstAsked = asked
	}
	t.lastAsked = asked
	t.lastCodes = map[string]int16{}
	for _, a := range m.Topics {
		if a.Code != 0 {
			t.lastCodes[a.Name] = a.Code
		}
	}
}
