package kafkaio

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/kafkaio/internal/wire"
)

// Topics has the cluster's metadata: which of the configured topics exist, how many partitions they
// have, and who leads each partition. One goroutine (Run) asks Kafka every Interval, and at once
// when Refresh is called after a request to a wrong leader. All others read its results.
//
// A metadataPoller gets the answers, and a topicClassifier decides what they mean. Topics sends the
// follow-up requests that the classifier needs, and shares the results with other goroutines.
type Topics struct {
	cfg    TopicsConfig
	client *Client
	log    zerolog.Logger
	// isForCheck means that only one answer is asked for, and that no partition starts from it.
	isForCheck bool

	poller  *metadataPoller
	answers brokerAnswers // the Feed writes them for Reach; it has its own lock

	mu sync.Mutex
	// Only Run's goroutine changes the classifier, so that goroutine may read it without mu.
	classifier topicClassifier
	changed    []func()                  // called after each answer
	absent     []bridge.NotServed        // configured topics that Kafka does not have
	sought     map[string]bridge.TopicID // see seek

	// Owned by Run.
	reported map[string]bridge.TopicMeta // the topics that the listener got last
	missing  map[string]missing          // by entry of the configuration
	empty    emptyStart                  // see confirmFirst
}

var _ bridge.TopicIDs = (*Topics)(nil)

// TopicsConfig selects the topics. Listener may be nil. Run's goroutine calls it, so it must not
// call Refresh.
type TopicsConfig struct {
	Expose   Selectors     // TIDEWIRE_KAFKA_TOPICS
	Publish  Selectors     // TIDEWIRE_KAFKA_PUBLISH_TOPICS
	Interval time.Duration // between requests; default 5 s, and twice that for large answers
	Listener bridge.TopicListener
	Setting  string // the setting that lists the topics, for messages; default: the two above
	Presence string // a topic that TIDEWIRE_PRESENCE has added to both lists, for messages
	// WasRead returns whether the cluster has ever read a topic of this name, and its id. It may be nil.
	WasRead func(topic string) (bridge.TopicID, bool)
}

const defaultTopicsInterval = 5 * time.Second

// NewTopics returns a Topics. It knows no topics until Run is called.
func NewTopics(client *Client, cfg TopicsConfig) *Topics {
	if cfg.Interval <= 0 {
		cfg.Interval = defaultTopicsInterval
	}
	t := &Topics{cfg: cfg, client: client, log: client.Config().Log, classifier: newTopicClassifier(cfg)}
	t.poller = newMetadataPoller(client, cfg.Interval, cfg.names(), t.handleAnswer)
	return t
}

// Run asks for metadata until ctx ends. It never gives up, however long Kafka is unreachable.
func (t *Topics) Run(ctx context.Context) { t.poller.run(ctx, t.report) }

// Refresh asks the cluster again and returns the error of that request, which starts after the
// call. Any number of callers share a request.
func (t *Topics) Refresh(ctx context.Context) error { return t.poller.refresh(ctx) }

// Leader returns the address of the partition's leader and its leader epoch (-1 if unknown). ok is
// false if no leader is known.
func (t *Topics) Leader(tp bridge.TopicPartition) (addr string, epoch int32, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	l, ok := t.classifier.leaders[tp]
	if l.mayBeOutdated {
		l.epoch = -1
	}
	return l.addr, l.epoch, ok && l.addr != ""
}

// eachLeader calls f with each partition that has a leader, and the leader's address. f must not
// call Topics.
func (t *Topics) eachLeader(f func(tp bridge.TopicPartition, addr string)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for tp, l := range t.classifier.leaders {
		if l.addr != "" {
			f(tp, l.addr)
		}
	}
}

// Selects reports whether the settings select a topic of this name, provided that Kafka does not
// mark it as internal.
func (t *Topics) Selects(topic string) bool {
	return t.cfg.Expose.Match(topic, false) || t.cfg.Publish.Match(topic, false)
}

// TopicID asks Kafka for the current id of a topic name. See bridge.TopicIDs.
func (t *Topics) TopicID(ctx context.Context, topic string) (bridge.TopicID, error) {
	t.seek(topic)
	if err := t.Refresh(ctx); err != nil {
		return bridge.TopicID{}, fmt.Errorf("ask for the id of topic %s: %w", topic, err)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if _, hidden := t.classifier.hidden[topic]; hidden {
		return bridge.TopicID{}, fmt.Errorf("ask for the id of topic %s: %w", topic, errHidden)
	}
	id, ok := t.classifier.ids[topic]
	if !ok {
		return bridge.TopicID{}, fmt.Errorf("ask for the id of topic %s: %w", topic, bridge.ErrNoTopic)
	}
	return id, nil
}

// Err returns why the last request to Kafka failed; nil if it succeeded.
func (t *Topics) Err() error { return t.poller.lastErr() }

// BrokerAddrs returns the addresses of all brokers in the last answer.
func (t *Topics) BrokerAddrs() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Clone(t.classifier.brokers)
}

// OnChange registers fn, which Run's goroutine calls after each answer. fn must return at once.
func (t *Topics) OnChange(fn func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.changed = append(t.changed, fn)
}

// handleAnswer is the poller's metadataHandler. It asks about what the answer leaves open, gives all of
// it to the classifier, and announces the result.
func (t *Topics) handleAnswer(ctx context.Context, conn *wire.Conn, m wire.ClusterMeta, req metadataRequest) (answerSummary, error) {
	err := t.confirmFirst(ctx, conn, &m, req)
	if err != nil {
		return answerSummary{}, err
	}
	err = t.askAgain(ctx, conn, &m)
	if err != nil {
		return answerSummary{}, err
	}
	err = t.findHidden(ctx, conn, m)
	if err != nil {
		return answerSummary{}, err
	}
	req.isInformed, err = t.isInformed(ctx, conn, m)
	if err != nil {
		return answerSummary{}, err
	}
	m.Topics = t.classifier.markHidden(m.Topics)
	revealed, err := t.findRevealed(ctx, conn, m)
	if err != nil {
		return answerSummary{}, err
	}

	t.mu.Lock()
	summary := t.classifier.update(m, revealed, req)
	m.Topics = t.classifier.withAbsent(m.Topics)
	lost, found := t.updateMissing(m, summary.hasDeletion) // One lock covers the step from absent to missing.
	t.client.Learn(t.classifier.brokers, conn.Addr())
	t.client.LearnClusterID(m.ClusterID)
	changed := slices.Clone(t.changed)
	t.mu.Unlock()
	for _, fn := range changed {
		fn()
	}
	t.logMissing(lost, found)
	return summary, nil
}

func (cfg *TopicsConfig) hasPatterns() bool {
	return len(cfg.Expose.patterns)+len(cfg.Publish.patterns) > 0
}

// names returns the topics to ask for; nil for all, because patterns need all names.
func (cfg *TopicsConfig) names() []string {
	if cfg.hasPatterns() {
		return nil
	}
	// Without names this is an empty slice, not nil.
	return append([]string{}, slices.Sorted(maps.Keys(cfg.namedTopics()))...)
}

// namedTopics returns the topics that the configuration names in full.
func (cfg *TopicsConfig) namedTopics() map[string]bool {
	all := map[string]bool{}
	maps.Copy(all, cfg.Expose.names)
	maps.Copy(all, cfg.Publish.names)
	return all
}

// report calls the listener if the topics have changed since the last call.
func (t *Topics) report() {
	now := t.classifier.snapshot()
	if t.reported != nil && maps.Equal(now, t.reported) {
		return
	}
	t.reported = now
	t.log.Info().Int("topics", len(now)).Msg("topics changed")
	if t.cfg.Listener != nil {
		t.cfg.Listener(maps.Clone(now))
	}
}
