package kafkaio

import (
	"maps"
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/kafkaio/internal/wire"
)

// topicClassifier derives from a series of metadata answers which topics are visible, hidden, new or
// deleted, and who leads their partitions. It is deterministic: it has no connection, clock, log or lock.
//
// An answer may come from a broker that is behind. So as long as a topic keeps its id:
//
//  1. It is dropped only after an absence (topics_absent.go), and never while it is hidden.
//  2. Its number of partitions never falls.
//  3. A leader is replaced by one of an older epoch only after maxOlderAnswers such answers.
type topicClassifier struct {
	expose, publish Selectors

	topics  map[string]topicState
	leaders map[bridge.TopicPartition]leaderInfo
	hidden  map[string]hiddenTopic

	// These describe the first answer.
	initial    map[string]bridge.TopicID // nil before it
	firstAsked time.Time

	// These describe the last answer.
	brokers   []string                  // their addresses, sorted
	ids       map[string]bridge.TopicID // of the selected topics
	lastCodes map[string]int16          // the error codes of the topics
	lastAsked time.Time
}

const (
	// maxMisses is after how many answers in a row without a topic it is reported as missing. One
	// is not enough: a broker that has just started, or is behind, knows fewer topics.
	maxMisses = 2
	// maxOlderAnswers is how many answers in a row with an older leader epoch are ignored. After that the
	// older epoch is accepted, because the cluster may have been restored from a backup. The
	// answers come from all brokers in turn.
	maxOlderAnswers = 20
)

// maxPartitions limits how many partitions of a topic are accepted.
const maxPartitions = 1 << 17

type leaderInfo struct {
	addr         string // empty: no leader now
	epoch        int32
	id           bridge.TopicID
	olderAnswers int // answers in a row with an older epoch
	// mayBeOutdated is as in wire.PartitionAnswer. An epoch that is too old delays a new leader by at most maxOlderAnswers answers.
	mayBeOutdated bool
}

type topicState struct {
	id           bridge.TopicID
	partitions   int32
	internal     bool
	absence      absence
	hidden       bool
	hiddenUntil  int64     // see bridge.TopicMeta
	reappearedAt time.Time // see bridge.TopicMeta
}

func newTopicClassifier(cfg TopicsConfig) topicClassifier {
	return topicClassifier{
		expose:  cfg.Expose,
		publish: cfg.Publish,
		topics:  map[string]topicState{},
		leaders: map[bridge.TopicPartition]leaderInfo{},
	}
}

// update applies the answer to a request. Its topics have passed through
// markHidden, and revealed is the result of the method of that name.
func (c *topicClassifier) update(m wire.ClusterMeta, revealed map[string]int64, req metadataRequest) answerSummary {
	first := c.initial == nil
	if first {
		c.initial = map[string]bridge.TopicID{}
	}
	seen := map[string]bool{}
	summary := answerSummary{brokers: len(m.Brokers)}
	c.brokers = c.brokers[:0]
	for _, addr := range m.Brokers {
		c.brokers = append(c.brokers, addr)
	}
	slices.Sort(c.brokers)
	c.ids = make(map[string]bridge.TopicID, len(m.Topics))
	for _, a := range m.Topics {
		summary.partitions += len(a.Partitions)
		if a.Code == wire.TopicMissing || !c.wanted(a) {
			continue
		}
		c.ids[a.Name] = a.ID
		if s, known := c.topics[a.Name]; known && s.lacksPartitions(a) {
			continue
		}
		seen[a.Name] = true
		if first && a.Code != wire.TopicHidden {
			c.initial[a.Name] = a.ID
		}
		c.noteReappearance(a.Name, req.asked)
		if a.Code == 0 || len(a.Partitions) > 0 {
			hasOlderLeader := c.updateTopic(a, m.Brokers, revealed[a.Name])
			summary.contradictsEarlier = summary.contradictsEarlier || hasOlderLeader
		}
		if s, known := c.topics[a.Name]; known {
			s.hidden, s.absence = a.Code == wire.TopicHidden, absence{}
			c.topics[a.Name] = s
		}
	}
	for name := range c.topics {
		if !seen[name] && c.extendAbsence(name, req) {
			summary.contradictsEarlier = true
		}
		if _, isKept := c.topics[name]; !isKept {
			summary.hasDeletion = true
		}
	}
	c.rememberAnswer(m, req.asked)
	return summary
}

func (c *topicClassifier) wanted(a wire.TopicAnswer) bool {
	return c.expose.Match(a.Name, a.Internal) || c.publish.Match(a.Name, a.Internal)
}

// updateTopic updates one topic, and reports whether it has ignored a leader of an older epoch.
func (c *topicClassifier) updateTopic(a wire.TopicAnswer, brokers map[int32]string, hiddenUntil int64) (hasOlderLeader bool) {
	s, known := c.topics[a.Name]
	if known && s.id != a.ID {
		c.forgetLeaders(a.Name, s.partitions)
	}
	known = known && s.id == a.ID
	if !known {
		s = topicState{id: a.ID, internal: a.Internal, hiddenUntil: hiddenUntil, reappearedAt: s.reappearedAt}
	}
	for _, p := range a.Partitions {
		if p.Index < 0 || p.Index >= maxPartitions {
			continue
		}
		// Kafka never removes partitions from a topic, so a smaller number comes from a broker that
		// is behind.
		s.partitions = max(s.partitions, p.Index+1)
		tp := bridge.TopicPartition{Topic: a.Name, Partition: p.Index}
		l := leaderInfo{addr: brokers[p.Leader], epoch: p.Epoch, id: a.ID, mayBeOutdated: p.MayBeOutdated}
		old, had := c.leaders[tp]
		isOlder := p.Epoch < old.epoch && (p.Epoch >= 0 || l.addr == "") // A leader may come without an epoch.
		if had && old.id == a.ID && isOlder && old.olderAnswers < maxOlderAnswers {
			old.olderAnswers++
			l, hasOlderLeader = old, true
		}
		c.leaders[tp] = l
	}
	c.topics[a.Name] = s
	return hasOlderLeader
}

// snapshot returns the known topics, in a new map.
func (c *topicClassifier) snapshot() map[string]bridge.TopicMeta {
	all := make(map[string]bridge.TopicMeta, len(c.topics))
	for name, s := range c.topics {
		id, initial := c.initial[name]
		// A topic that was created again is a new one.
		initial = initial && (id == s.id || id.IsZero())
		all[name] = bridge.TopicMeta{
			ID:           s.id,
			Partitions:   s.partitions,
			Exposed:      c.expose.Match(name, s.internal),
			Publish:      c.publish.Match(name, s.internal),
			Initial:      initial,
			Hidden:       s.hidden,
			HiddenUntil:  s.hiddenUntil,
			ReappearedAt: s.reappearedAt,
		}
	}
	return all
}

// unseen returns the known and the sought topics that an answer does not show.
func (c *topicClassifier) unseen(m wire.ClusterMeta, sought map[string]bridge.TopicID) map[string]bridge.TopicID {
	unseen := map[string]bridge.TopicID{}
	maps.Copy(unseen, sought)
	for name, s := range c.topics {
		unseen[name] = s.id
	}
	for _, a := range m.Topics {
		if a.Code != wire.TopicHidden {
			delete(unseen, a.Name)
		}
	}
	return unseen
}

// dueForCheck returns the unseen topics of which Kafka must be asked whether they exist: all but those
// that were found hidden within recheckHidden.
func (c *topicClassifier) dueForCheck(unseen map[string]bridge.TopicID, now time.Time) map[string]bridge.TopicID {
	due := maps.Clone(unseen)
	for name, h := range c.hidden {
		if now.Sub(h.checked) < recheckHidden {
			delete(due, name)
		}
	}
	return due
}

// updateHidden stores which of the unseen topics are hidden: those that were not due for a check, and
// those that may exist according to Kafka.
func (c *topicClassifier) updateHidden(unseen, due map[string]bridge.TopicID, exist map[string]bool, now time.Time) {
	hidden := map[string]hiddenTopic{}
	for name := range unseen {
		_, wasChecked := due[name]
		switch {
		case !wasChecked:
			hidden[name] = c.hidden[name]
		case exist[name]:
			hidden[name] = hiddenTopic{checked: now}
		}
	}
	c.hidden = hidden
}

// markHidden makes an answer agree with updateHidden about each known topic that it does not show: the
// result has it as wire.TopicHidden, or not at all if it is deleted. It reuses the slice.
func (c *topicClassifier) markHidden(topics []wire.TopicAnswer) []wire.TopicAnswer {
	topics = slices.DeleteFunc(topics, func(a wire.TopicAnswer) bool {
		_, known := c.topics[a.Name]
		return known && a.Code == wire.TopicHidden
	})
	for name := range c.hidden {
		s, known := c.topics[name]
		if known {
			topics = append(topics, wire.TopicAnswer{Name: name, ID: s.id, Internal: s.internal, Code: wire.TopicHidden})
		}
	}
	return topics
}

// appeared returns the topics that appear with an answer and may be old. Those are certainly new that
// Kafka has just called unknown by name, or that replace a known topic.
func (c *topicClassifier) appeared(m wire.ClusterMeta) []string {
	if c.initial == nil {
		return nil
	}
	var names []string
	for _, a := range m.Topics {
		_, known := c.topics[a.Name]
		isNew := !known && c.lastCodes[a.Name] != wire.TopicMissing
		exists := a.Code == 0 || len(a.Partitions) > 0
		if isNew && c.wanted(a) && exists {
			names = append(names, a.Name)
		}
	}
	return names
}

// revealed returns bridge.TopicMeta.HiddenUntil for those of the appeared topics for which an ACL limits
// our user, or has just done so. The others are certainly new.
func (c *topicClassifier) revealed(appeared []string, restricted map[string]bool) map[string]int64 {
	// Whatever is older than this process would not be read either if the topic had been visible.
	until := max(c.lastAsked.Add(-clockMargin).UnixMilli(), c.firstAsked.UnixMilli())
	revealed := map[string]int64{}
	for _, name := range appeared {
		if restricted[name] || c.lastCodes[name] == wire.TopicHidden {
			revealed[name] = until
		}
	}
	return revealed
}

// rememberAnswer stores what appeared and revealed need to know of an answer to a request from the given time.
func (c *topicClassifier) rememberAnswer(m wire.ClusterMeta, asked time.Time) {
	if c.firstAsked.IsZero() {
		c.firstAsked = asked
	}
	c.lastAsked = asked
	c.lastCodes = map[string]int16{}
	for _, a := range m.Topics {
		if a.Code != 0 {
			c.lastCodes[a.Name] = a.Code
		}
	}
}
