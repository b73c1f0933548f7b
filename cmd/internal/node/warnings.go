package node

import (
	"cmp"
	"context"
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

// watchLists finds out why lists are empty or will lose rows, until ctx ends. It logs each reason
// when it appears. What producers send can change the reasons of records again and again, so those
// are logged once for each topic and kind.
func (n *Node) watchLists(ctx context.Context) {
	var (
		asked    []string
		askedAt  time.Time
		expiring []port.TopicWarning
		noticed  []port.TopicWarning // by the formats of topics
		logged   = map[port.TopicWarning]bool{}
	)
	isNew := func(w port.TopicWarning) bool {
		was := logged[w.Identity()]
		logged[w.Identity()] = true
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
			w := port.TopicWarning{Topic: u.Topic, Kind: port.ProblemUnmapped, Key: u.Reason, Message: u.Message}
			empty = append(empty, w)
			if isNew(w) {
				n.log.Warn().Str("topic", u.Topic).Str("reason", u.Reason).Int32("partition", u.Partition).Int64("offset", int64(u.Offset)).Msg(u.Message)
			}
		}
		others := slices.Concat(n.cfg.FieldWarnings(n.bridge.Topics), n.bridge.WrongLists(), n.ruleTables.warnings(), n.memoryWarnings())
		for _, w := range others {
			if isNew(w) {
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
		all := slices.Concat(empty, others, expiring, noticed)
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
