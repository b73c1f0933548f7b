package node

import (
	"cmp"
	"context"
	"regexp"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/mono"
)

const (
	// listsEvery is how often a node looks for reasons why lists are empty, and retentionEvery how
	// often it asks Kafka for that.
	listsEvery     = time.Second
	retentionEvery = time.Minute
	// retentionTimeout limits that request.
	retentionTimeout = 5 * time.Second
)

// topicWarnings returns, sorted, what is probably not as the operator wants it.
func (n *Node) topicWarnings() []port.TopicWarning {
	all := n.bridge.TopicWarnings()
	if lists := n.listWarnings.Load(); lists != nil {
		all = append(all, *lists...)
	}
	slices.SortFunc(all, func(a, b port.TopicWarning) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Message, b.Message))
	})
	return all
}

// rowCounts matches the numbers in a warning that change while its cause stays the same.
var rowCounts = regexp.MustCompile(`\d+ rows?`)

// watchLists finds out why lists are empty or will lose rows, until ctx ends. It logs each reason
// when it appears. What producers send can change the reasons of records again and again, so those
// are logged once for each topic and kind.
func (n *Node) watchLists(ctx context.Context) {
	var (
		asked    []string
		askedAt  time.Time
		expiring []port.TopicWarning
		noticed  []port.TopicWarning // by the formats of topics
		logged   = map[[2]string]bool{}
	)
	isNew := func(topic, kind string) bool {
		was := logged[[2]string{topic, kind}]
		logged[[2]string{topic, kind}] = true
		return !was
	}
	warn := func(w port.TopicWarning) { n.log.Warn().Str("topic", w.Topic).Msg(w.Message) }
	for mono.Sleep(ctx, listsEvery) == nil {
		if topics := n.watchedTables(); !slices.Equal(topics, asked) || time.Since(askedAt) >= retentionEvery {
			asked, askedAt = topics, time.Now()
			if now, err := n.expiringTables(ctx, topics); err == nil { // other parts log that Kafka fails
				for _, w := range now {
					if !slices.Contains(expiring, w) {
						warn(w)
					}
				}
				expiring = now
			}
		}
		var empty []port.TopicWarning
		for _, u := range n.bridge.Unlisted() {
			if !u.Warns {
				continue
			}
			empty = append(empty, port.TopicWarning{Topic: u.Topic, Message: u.Message})
			if isNew(u.Topic, u.Reason) {
				n.log.Warn().Str("topic", u.Topic).Str("reason", u.Reason).Int32("partition", u.Partition).Int64("offset", int64(u.Offset)).Msg(u.Message)
			}
		}
		cut := n.cfg.FieldWarnings(n.bridge.Topics)
		for _, w := range cut {
			if isNew(w.Topic, "fields") {
				warn(w)
			}
		}
		wrong := append(n.bridge.WrongLists(), n.ruleTables.warnings()...)
		for _, w := range wrong {
			if isNew(w.Topic, rowCounts.ReplaceAllString(w.Message, "")) {
				warn(w)
			}
		}
		if topics := n.kafkaTopics.Load(); topics != nil {
			now := n.cfg.Records.Warnings(*topics)
			for _, w := range now {
				if !slices.Contains(noticed, w) {
					warn(w)
				}
			}
			noticed = now
		}
		short := n.memoryWarnings()
		for _, w := range short {
			if isNew(w.Topic, w.kind) {
				warn(w.TopicWarning)
			}
		}
		all := slices.Concat(empty, cut, wrong, expiring, noticed)
		for _, w := range short {
			all = append(all, w.TopicWarning)
		}
		n.listWarnings.Store(&all)
	}
}

// warningsMetric counts the warnings of each topic.
type warningsMetric func() []port.TopicWarning

var warningsDesc = prometheus.NewDesc("tidewire_topic_warnings", "Warnings about a topic in this node's status.", []string{"topic"}, nil)

func (warningsMetric) Describe(ch chan<- *prometheus.Desc) { ch <- warningsDesc }

func (warnings warningsMetric) Collect(ch chan<- prometheus.Metric) {
	counts := map[string]float64{}
	for _, w := range warnings() {
		counts[w.Topic]++
	}
	for topic, count := range counts {
		ch <- prometheus.MustNewConstMetric(warningsDesc, prometheus.GaugeValue, count, topic)
	}
}

// unlistedMetric counts the unmapped records.
type unlistedMetric func() []port.Unlisted

var unlistedDesc = prometheus.NewDesc("tidewire_unlisted_records_total", "Unmapped records of a topic or mapping: those that appear in no list.", []string{"topic", "reason"}, nil)

func (unlistedMetric) Describe(ch chan<- *prometheus.Desc) { ch <- unlistedDesc }

func (unlisted unlistedMetric) Collect(ch chan<- prometheus.Metric) {
	for _, u := range unlisted() {
		ch <- prometheus.MustNewConstMetric(unlistedDesc, prometheus.CounterValue, float64(u.Records), u.Topic, u.Reason)
	}
}
