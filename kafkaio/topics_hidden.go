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
// answer does not show. It stores which of them are hidden.
func (t *Topics) findHidden(ctx context.Context, conn *wire.Conn, m wire.ClusterMeta) error {
	t.mu.Lock()
	sought := maps.Clone(t.sought)
	t.mu.Unlock()
	unseen := t.classifier.unseen(m, sought)
	due := t.classifier.dueForCheck(unseen, time.Now())
	exist, err := conn.MayExist(ctx, due)
	if err != nil {
		return err
	}
	t.mu.Lock()
	t.classifier.updateHidden(unseen, due, exist, time.Now())
	maps.DeleteFunc(t.sought, func(name string, _ bridge.TopicID) bool {
		_, asked := unseen[name]
		_, isHidden := t.classifier.hidden[name]
		_, known := t.classifier.topics[name]
		return known || asked && !isHidden
	})
	t.mu.Unlock()
	t.noteHidden(t.classifier.hidden)
	return nil
}

// noteHidden records hidden topics in the client's failures, because nothing may fetch them on this node.
func (t *Topics) noteHidden(hidden map[string]hiddenTopic) {
	var err error
	if len(hidden) > 0 {
		err = fmt.Errorf("topic %s: %w", slices.Min(slices.Collect(maps.Keys(hidden))), errHidden)
	}
	t.client.Failures().Record(wire.OpMetadata, t, err)
}

// isHidden reports whether the last answer found the topic hidden.
func (t *Topics) isHidden(topic string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	_, ok := t.classifier.hidden[topic]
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
	if wasRead && t.classifier.ids[topic].IsZero() {
		if t.sought == nil {
			t.sought = map[string]bridge.TopicID{}
		}
		t.sought[topic] = id
	}
}

// findRevealed returns, for the topics that appear with an answer and may have been hidden before, the
// value of bridge.TopicMeta.HiddenUntil.
func (t *Topics) findRevealed(ctx context.Context, conn *wire.Conn, m wire.ClusterMeta) (map[string]int64, error) {
	names := t.classifier.appeared(m)
	if len(names) == 0 {
		return nil, nil
	}
	restricted, err := conn.Restricted(ctx, names)
	if err != nil {
		return nil, err
	}
	return t.classifier.revealed(names, restricted), nil
}
