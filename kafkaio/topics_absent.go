package kafkaio

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/kafkaio/internal/wire"
)

// Kafka has one answer for a deleted topic and for one that a broker has not heard of yet. After a restart of a cluster
// with ZooKeeper, all brokers give it for all topics, until the controller has sent them its metadata. A deletion ends
// subscriptions and makes apps drop their stored lists, so a known topic that answers lack is first only absent: it
// stays as it last was. If it is created again meanwhile, its new id shows that at once.

const (
	// deletedAfter is how long answers must lack a topic before it counts as deleted.
	deletedAfter = 30 * time.Second
	// deletedAfterOutage replaces it if a request has failed since the topic was last seen. Brokers have then probably
	// restarted, and a controller may need minutes for many partitions.
	deletedAfterOutage = 5 * time.Minute
	// maxAbsenceStep limits how much one answer adds to an absence, so that a pause of this process does not count.
	maxAbsenceStep = 2 * defaultTopicsInterval
)

// An absence is a series of answers that lack a known topic. Its zero value means that the last answer had it.
type absence struct {
	answers   int
	duration  time.Duration // Only the time in which Kafka has answered counts.
	hadOutage bool
	// isWitnessed means that the first answer came on the connection that had just shown the topic, so that broker has
	// not restarted.
	isWitnessed bool
	// informed counts the answers from brokers that knew other topics, and so had their metadata.
	informed int
}

// mayBeDeletion reports whether an absence is more than a restart of the brokers explains.
func (a absence) mayBeDeletion() bool {
	return a.informed >= maxMisses || a.answers >= maxMisses && !a.hadOutage
}

// extendAbsence adds an answer to the absence of a known topic, and drops the topic if it now counts as deleted. It
// reports whether another broker should be asked next.
func (c *topicClassifier) extendAbsence(name string, req metadataRequest) (askAnother bool) {
	s := c.topics[name]
	a, before := &s.absence, s.absence.duration
	if a.answers == 0 {
		a.isWitnessed = req.isSameConn
	} else if !req.followsFailure {
		a.duration += min(req.asked.Sub(c.lastAsked), maxAbsenceStep)
	}
	a.answers++
	if req.isInformed {
		a.informed++
	}
	a.hadOutage = a.hadOutage || req.followsFailure
	c.topics[name] = s
	if s.isDeleted() || s.isReplacedBy(c.ids[name]) {
		delete(c.topics, name)
		c.forgetLeaders(name, s.partitions)
		return false
	}
	// One broker that is behind must not decide. But each change costs a login, so not every refresh gets one.
	return a.answers == 1 || a.duration/defaultTopicsInterval > before/defaultTopicsInterval
}

// limit returns how long the absence must last before the topic counts as deleted.
func (a absence) limit() time.Duration {
	if a.hadOutage {
		return deletedAfterOutage
	}
	return deletedAfter
}

func (s *topicState) isDeleted() bool {
	a := s.absence
	if !a.hadOutage && s.id.IsZero() && a.isWitnessed {
		// Without an id, a topic that is created again would pass for the old one, and subscribers could miss records.
		return a.answers >= maxMisses
	}
	return a.duration >= a.limit()
}

// noteReappearance is called for each topic that an answer has. After an absence, one without an id may be another
// topic, whose leader epochs start again and whose rows must be read again.
func (c *topicClassifier) noteReappearance(name string, at time.Time) {
	s := c.topics[name]
	if s.id.IsZero() && s.absence.answers >= maxMisses {
		c.forgetLeaders(name, s.partitions)
		if s.absence.mayBeDeletion() {
			s.reappearedAt = at
			c.topics[name] = s
		}
	}
}

// isKnown reports whether a broker knows a topic. It refuses a name because of its ACLs even if it does not.
func isKnown(a wire.TopicAnswer) bool {
	return a.Code != wire.TopicMissing && a.Code != wire.TopicHidden
}

// isInformed reports whether the broker that gave an answer knows any topic. It asks for all topics only while the
// absence of one without an id depends on that.
func (t *Topics) isInformed(ctx context.Context, conn *wire.Conn, m wire.ClusterMeta) (bool, error) {
	if slices.ContainsFunc(m.Topics, isKnown) {
		return true, nil
	}
	for name, s := range t.classifier.topics {
		_, isHidden := t.classifier.hidden[name]
		if s.id.IsZero() && !isHidden && !s.absence.mayBeDeletion() && t.poller.names != nil {
			all, err := conn.Metadata(ctx, nil)
			return len(all.Topics) > 0, err
		}
	}
	return false, nil
}

// lacksPartitions reports whether an answer may be about a smaller topic that has replaced the known one. Subscriptions
// cannot continue in that, so the known one must be deleted first.
func (s *topicState) lacksPartitions(a wire.TopicAnswer) bool {
	mayBeReplaced := s.id.IsZero() && a.ID.IsZero() || s.isReplacedBy(a.ID) && s.absence.answers >= maxMisses
	return mayBeReplaced && a.Code == 0 && len(a.Partitions) < int(s.partitions)
}

func (s *topicState) isReplacedBy(id bridge.TopicID) bool {
	return !s.id.IsZero() && !id.IsZero() && id != s.id
}

func (c *topicClassifier) forgetLeaders(topic string, partitions int32) {
	for p := range partitions {
		delete(c.leaders, bridge.TopicPartition{Topic: topic, Partition: p})
	}
}

// withAbsent returns the topics of an answer as if it had the absent ones, which nobody should be told to create.
func (c *topicClassifier) withAbsent(topics []wire.TopicAnswer) []wire.TopicAnswer {
	topics = slices.DeleteFunc(slices.Clone(topics), func(a wire.TopicAnswer) bool { return c.topics[a.Name].absence.answers > 0 })
	for name, s := range c.topics {
		if s.absence.answers > 0 {
			topics = append(topics, wire.TopicAnswer{Name: name, Internal: s.internal})
		}
	}
	return topics
}

// isAbsent reports whether the last answer lacked a topic that does not count as deleted yet.
func (t *Topics) isAbsent(topic string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.classifier.topics[topic].absence.answers > 0
}

// Absent returns the topics that several answers in a row have lacked, and that do not count as deleted yet.
func (t *Topics) Absent() (all []port.TopicWarning) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for name, s := range t.classifier.topics {
		if s.absence.answers >= maxMisses {
			all = append(all, port.TopicWarning{Topic: name, Kind: port.ProblemAbsent, Key: "absent", Message: fmt.Sprintf(
				"Kafka answers, but does not list the topic %s: it was deleted, or the brokers have restarted and do not know it yet. "+
					"It counts as deleted once Kafka has not listed it for %.0f seconds", name, s.absence.limit().Seconds())})
		}
	}
	slices.SortFunc(all, func(a, b port.TopicWarning) int { return cmp.Compare(a.Topic, b.Topic) })
	return all
}

// errNoTopics may also mean an empty Kafka, or one whose ACLs hide everything.
var errNoTopics = errors.New("the broker shows no topic at all: it has just started, or the Kafka user may see none, or none was created yet")

// An emptyStart measures for how long Kafka has answered without any topic, before the first answer is accepted.
type emptyStart struct {
	duration  time.Duration
	lastAsked time.Time
}

// maxEmptyStep limits how much one answer adds to an emptyStart, so that the time in which Kafka is down does not count.
// A refused answer is asked for again within a second.
const maxEmptyStep = 2 * time.Second

func (e *emptyStart) extend(asked time.Time) {
	if !e.lastAsked.IsZero() {
		e.duration += min(asked.Sub(e.lastAsked), maxEmptyStep)
	}
	e.lastAsked = asked
}

// hasReadNamedTopic reports whether the cluster has ever read a topic that the settings name.
func (t *Topics) hasReadNamedTopic() bool {
	if t.cfg.WasRead == nil {
		return false
	}
	for name := range t.cfg.namedTopics() {
		_, wasRead := t.cfg.WasRead(name)
		if wasRead {
			return true
		}
	}
	return false
}

// confirmFirst refuses a first answer from a broker with ZooKeeper that knows no topic, for up to deletedAfter, or
// deletedAfterOutage if Kafka is known to have had one. Topics that the first answer lacks count as new when they
// appear, so they would be read from their first record, and a mirror's copies would count as created again. Other
// brokers do not answer before they have their metadata.
func (t *Topics) confirmFirst(ctx context.Context, conn *wire.Conn, m *wire.ClusterMeta, req metadataRequest) error {
	if t.classifier.initial != nil || t.isForCheck || !conn.UsesZooKeeper() {
		return nil
	}
	names := t.poller.names
	if slices.ContainsFunc(m.Topics, isKnown) || names != nil && len(names) == 0 {
		return nil
	}
	t.empty.extend(req.asked)
	if t.empty.duration >= deletedAfterOutage || t.empty.duration >= deletedAfter && !t.hasReadNamedTopic() {
		return nil
	}
	all, err := conn.Metadata(ctx, nil)
	if err != nil {
		return err
	}
	if len(all.Topics) == 0 {
		return errNoTopics
	}
	*m, err = conn.Metadata(ctx, names) // The broker may have got its metadata after the first answer.
	return err
}
