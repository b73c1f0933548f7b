// Package warnings finds what is probably not as a node's operator wants it, such as a table that loses rows to
// retention, or a certificate that expires. It reports that in the node's status, metrics and log, and to
// `tidewire check --kafka`. Package health merges the warnings of all nodes by their causes.
//
// The tests that need a whole node are in package node.
package warnings

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/kafkaio"
	"github.com/tidewire/tidewire/server/config"
)

const (
	// ListsEvery is how often a node looks for reasons why lists are empty, and RetentionEvery how
	// often it asks Kafka for that.
	ListsEvery     = time.Second
	RetentionEvery = time.Minute
	// retentionTimeout limits that request.
	retentionTimeout = 5 * time.Second
)

// A Watcher has the warnings of a node's status. Run looks for those that take time to find, so the other
// methods never wait for Kafka. The exported fields must be set before the first call, and do not change.
type Watcher struct {
	Config   *config.Config
	Log      zerolog.Logger
	Bridge   *bridge.Bridge
	Client   *kafkaio.Client
	Producer *kafkaio.Producer
	// KafkaTopics returns Kafka's last list of topics, if there has been one.
	KafkaTopics func() (topics map[string]bridge.TopicMeta, isListed bool)

	ruleTables ruleTables
	lists      atomic.Pointer[[]port.TopicWarning] // Only Run writes it.
	logOnly    atomic.Pointer[[]port.TopicWarning] // Run writes here the warnings that it only logs.
}

// Collectors returns the metrics of the warnings.
func (w *Watcher) Collectors() []prometheus.Collector {
	return []prometheus.Collector{warningsMetric{w}, unlistedMetric(w.Bridge.Unlisted), kafkaFailingMetric{w.Client}}
}

// OfTopics returns, sorted, what is probably not as the operator wants it.
func (w *Watcher) OfTopics() []port.TopicWarning {
	all := w.Bridge.TopicWarnings()
	if lists := w.lists.Load(); lists != nil {
		all = append(all, *lists...)
	}
	slices.SortFunc(all, func(a, b port.TopicWarning) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Message, b.Message))
	})
	return all
}

// Run finds out why lists are empty or will lose rows, until ctx ends. It logs each reason
// when it appears. What producers send can change the reasons of records again and again, so those
// are logged once for each topic and kind.
func (w *Watcher) Run(ctx context.Context) {
	var (
		asked    []string
		askedAt  time.Time
		expiring []port.TopicWarning
		logOnly  []port.TopicWarning // These are about retention too, but are not part of the status.
		noticed  []port.TopicWarning // by the formats of topics
		logged   = map[port.TopicWarning]bool{}
	)
	isNew := func(warning port.TopicWarning) bool {
		was := logged[warning.Identity()]
		logged[warning.Identity()] = true
		return !was
	}
	warn := func(warning port.TopicWarning) { w.Log.Warn().Str("topic", warning.Topic).Msg(warning.Message) }
	for mono.Sleep(ctx, ListsEvery) == nil {
		if topics := w.watchedTables(); !slices.Equal(topics, asked) || time.Since(askedAt) >= RetentionEvery {
			asked, askedAt = topics, time.Now()
			if now, nowLogOnly, err := w.expiringTables(ctx, topics); err == nil { // other parts log that Kafka fails
				for _, warning := range slices.Concat(now, nowLogOnly) {
					if !slices.Contains(expiring, warning) && !slices.Contains(logOnly, warning) {
						warn(warning)
					}
				}
				expiring, logOnly = now, nowLogOnly
				w.logOnly.Store(&nowLogOnly)
			}
		}
		var empty []port.TopicWarning
		for _, u := range w.Bridge.Unlisted() {
			if !u.Warns {
				continue
			}
			warning := port.TopicWarning{Topic: u.Topic, Kind: port.ProblemUnmapped, Key: u.Reason, Message: u.Message}
			empty = append(empty, warning)
			if isNew(warning) {
				w.Log.Warn().Str("topic", u.Topic).Str("reason", u.Reason).Int32("partition", u.Partition).Int64("offset", int64(u.Offset)).Msg(u.Message)
			}
		}
		others := slices.Concat(w.Config.FieldWarnings(w.Bridge.Topics), w.Bridge.WrongLists(), w.ruleTables.warnings(), w.memoryWarnings(),
			keyIndexWarnings(w.Config.NodeID, w.Bridge.KeyIndexStatus().Shortfalls, time.Now()))
		for _, warning := range others {
			if isNew(warning) {
				warn(warning)
			}
		}
		if topics, isListed := w.KafkaTopics(); isListed {
			now := w.Config.Records.Warnings(topics)
			for _, warning := range now {
				if !slices.Contains(noticed, warning) {
					warn(warning)
				}
			}
			noticed = now
		}
		all := slices.Concat(empty, others, expiring, noticed)
		w.lists.Store(&all)
	}
}

// warningsMetric counts the warnings of each topic. A topic whose warning is only logged has 0, which raises no alert.
type warningsMetric struct{ watcher *Watcher }

var warningsDesc = prometheus.NewDesc("tidewire_topic_warnings", "Warnings about a topic in this node's status.", []string{"topic"}, nil)

func (warningsMetric) Describe(ch chan<- *prometheus.Desc) { ch <- warningsDesc }

func (m warningsMetric) Collect(ch chan<- prometheus.Metric) {
	counts := map[string]float64{}
	if logOnly := m.watcher.logOnly.Load(); logOnly != nil {
		for _, w := range *logOnly {
			counts[w.Topic] = 0
		}
	}
	for _, warning := range m.watcher.OfTopics() {
		counts[warning.Topic]++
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
