package node

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/replication"
)

// metrics are the node's own metrics. The bridge reports some, and others are read from the parts
// when Prometheus asks. The edge registers its own in the same registry.
type metrics struct {
	registry *prometheus.Registry

	records, recordBytes  atomic.Int64 // of all topics, for /status
	ageMillis, ageSamples atomic.Int64 // the sum and the count of delay, for /status

	ingested  *prometheus.CounterVec
	bytes     *prometheus.CounterVec
	lag       *prometheus.GaugeVec
	published *prometheus.CounterVec
	delay     *prometheus.HistogramVec
	scattered *prometheus.CounterVec
	passed    *prometheus.CounterVec
	passedAt  *prometheus.GaugeVec
	undecoded *prometheus.CounterVec
	throttled prometheus.Counter

	mu         sync.Mutex
	topics     map[string]*topicSeries
	ingestedAt time.Time // of the last batch
}

// topicSeries are the series that each batch of a topic changes. To find them by their labels would
// cost more than to change them.
type topicSeries struct {
	records, bytes prometheus.Counter
	delay          prometheus.Observer
}

var _ bridge.Metrics = (*metrics)(nil)

// delayBuckets, in seconds, cover the time from a record's timestamp until it is in a node's cache.
var delayBuckets = []float64{.0005, .001, .002, .005, .01, .02, .05, .1, .2, .5, 1, 2, 5, 10}

func newMetrics(node bridge.NodeID) *metrics {
	m := &metrics{
		registry: prometheus.NewRegistry(),
		topics:   map[string]*topicSeries{},
		ingested: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "tidewire_ingest_records_total",
			Help: "Records that were committed by the cluster and put into this node's cache."}, []string{"topic"}),
		bytes: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "tidewire_ingest_bytes_total",
			Help: "Bytes of the keys and values of the records that were put into this node's cache."}, []string{"topic"}),
		lag: prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: "tidewire_ingest_lag_offsets",
			Help: "Offsets in Kafka that the cluster has not committed yet. Only the partition's coordinator has this metric."}, []string{"topic", "partition"}),
		published: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "tidewire_publishes_coordinated_total",
			Help: "Publishes that this node coordinated, by outcome."}, []string{"outcome"}),
		scattered: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "tidewire_scattered_topics_total",
			Help: "1 for a topic whose keys were found in several partitions, or which has grown: the vectors of its keys have all partitions."}, []string{"topic"}),
		passed: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "tidewire_ingest_passed_over_total",
			Help: "How often this node, as coordinator, skipped unreadable records. Their subscribers got a gap."}, []string{"topic", "partition"}),
		passedAt: prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: "tidewire_ingest_passed_over_offset",
			Help: "Offset at which this node, as coordinator, last skipped unreadable records."}, []string{"topic", "partition"}),
		undecoded: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "tidewire_undecoded_total",
			Help: "How often this node could not decode a value or key with its schema, or find the subjects of a record in a mapping."}, []string{"topic"}),
		throttled: prometheus.NewCounter(prometheus.CounterOpts{Name: "tidewire_kafka_throttled_seconds_total",
			Help: "Seconds for which Kafka made connections of this node wait because of a quota."}),
		delay: prometheus.NewHistogramVec(prometheus.HistogramOpts{Name: "tidewire_replication_seconds",
			Help: "Seconds from a record's Kafka timestamp until the record is in this node's cache. Measured for one record of each batch.", Buckets: delayBuckets}, []string{"topic"}),
	}
	m.registry.MustRegister(m.ingested, m.bytes, m.lag, m.published, m.delay, m.scattered, m.passed, m.passedAt, m.undecoded, m.throttled,
		collectors.NewGoCollector(), newGCPauses(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "tidewire_node_info", Help: "The node and its version, as labels. The value is always 1.",
			ConstLabels: prometheus.Labels{"node": string(node), "version": Version()}}, func() float64 { return 1 }))
	return m
}

// watchCache adds the metrics of the cache.
func (m *metrics) watchCache(store *cache.Store) {
	gauge := func(name, help string, f func(cache.Stats) float64) {
		m.registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help},
			func() float64 { return f(store.Stats()) }))
	}
	gauge("tidewire_cache_bytes", "Bytes that the cache holds, overhead included.", func(s cache.Stats) float64 { return float64(s.Bytes) })
	gauge("tidewire_cache_budget_bytes", "Limit for the bytes of the cache (TIDEWIRE_CACHE_BYTES).", func(s cache.Stats) float64 { return float64(s.Budget) })
	gauge("tidewire_cache_records", "Records in the cache.", func(s cache.Stats) float64 { return float64(s.Records) })
}

// watchRevocations adds the number of revocations.
func (m *metrics) watchRevocations(b *bridge.Bridge) {
	m.registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "tidewire_revocations",
		Help: "Revocations of tokens that this node has applied and that have not expired."}, func() float64 { return float64(b.RevocationCount()) }))
}

// watchStuck adds the number of partitions that are not read.
func (m *metrics) watchStuck(stuck func() (int, []bridge.NotServed)) {
	m.registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "tidewire_ingest_stuck_partitions",
		Help: "Partitions that this node, as coordinator, cannot read from Kafka, and those of its topics that no node reads."}, func() float64 {
		n, _ := stuck()
		return float64(n)
	}))
}

// watchReplication adds the metrics of replication.
func (m *metrics) watchReplication(r *replication.Node) {
	m.registry.MustRegister(
		prometheus.NewCounterFunc(prometheus.CounterOpts{Name: "tidewire_leader_changes_total",
			Help: "How often this node became the leader of a group."}, func() float64 { return float64(r.LeaderChanges()) }),
		prometheus.NewCounterFunc(prometheus.CounterOpts{Name: "tidewire_cluster_strangers_total",
			Help: "Connections to the cluster port that were refused because they did not come from a node of the cluster."}, func() float64 { return float64(r.Strangers()) }),
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "tidewire_edges",
			Help: "Edge nodes that follow this node."}, func() float64 { return float64(r.Edges()) }),
		membersAway{r},
	)
}

// membersAway exports which members a node cannot reach. There is a series for each member, because
// during a rolling restart one is always down.
type membersAway struct{ *replication.Node }

var memberAway = prometheus.NewDesc("tidewire_member_away", "1 if this node cannot reach the member, else 0.", []string{"member"}, nil)

func (m membersAway) Describe(ch chan<- *prometheus.Desc) { ch <- memberAway }

func (m membersAway) Collect(ch chan<- prometheus.Metric) {
	for _, id := range m.MemberIDs() {
		away := 1.0
		if m.PeerAlive(id) {
			away = 0
		}
		ch <- prometheus.MustNewConstMetric(memberAway, prometheus.GaugeValue, away, string(id))
	}
}

// Ingested implements bridge.Metrics.
func (m *metrics) Ingested(topic string, records []bridge.Record) {
	if len(records) == 0 {
		return
	}
	n := 0
	for i := range records {
		n += len(records[i].Key) + len(records[i].Value)
	}
	m.records.Add(int64(len(records)))
	m.recordBytes.Add(int64(n))
	now := time.Now()
	m.mu.Lock()
	m.ingestedAt = now
	s := m.topics[topic]
	if s == nil {
		s = &topicSeries{m.ingested.WithLabelValues(topic), m.bytes.WithLabelValues(topic), m.delay.WithLabelValues(topic)}
		m.topics[topic] = s
	}
	m.mu.Unlock()
	s.records.Add(float64(len(records)))
	s.bytes.Add(float64(n))
	last := records[len(records)-1].Timestamp
	age := max(0, now.Sub(time.UnixMilli(last)))
	if last >= 0 { // A record may have no timestamp.
		s.delay.Observe(age.Seconds())
		m.ageMillis.Add(age.Milliseconds())
		m.ageSamples.Add(1)
	}
}

// idleSeconds returns the time since the last record, or -1 if there was none.
func (m *metrics) idleSeconds() int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.ingestedAt.IsZero() {
		return -1
	}
	return int64(time.Since(m.ingestedAt).Seconds())
}

// Lag implements bridge.Metrics.
func (m *metrics) Lag(tp bridge.TopicPartition, offsets int64) {
	m.lag.WithLabelValues(tp.Topic, partitionLabel(tp.Partition)).Set(float64(offsets))
}

// LagGone implements bridge.Metrics.
func (m *metrics) LagGone(tp bridge.TopicPartition) {
	m.lag.DeleteLabelValues(tp.Topic, partitionLabel(tp.Partition))
}

// topicGone removes the series of a deleted topic.
func (m *metrics) topicGone(topic string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.topics, topic)
	for _, of := range []interface{ DeletePartialMatch(prometheus.Labels) int }{m.ingested, m.bytes, m.lag, m.delay, m.scattered, m.passed, m.passedAt, m.undecoded} {
		of.DeletePartialMatch(prometheus.Labels{"topic": topic})
	}
}

// Skipped implements bridge.Metrics.
func (m *metrics) Skipped(tp bridge.TopicPartition, at bridge.Offset) {
	m.passed.WithLabelValues(tp.Topic, partitionLabel(tp.Partition)).Inc()
	m.passedAt.WithLabelValues(tp.Topic, partitionLabel(tp.Partition)).Set(float64(at))
}

// Undecoded implements bridge.Metrics.
func (m *metrics) Undecoded(topic string) { m.undecoded.WithLabelValues(topic).Inc() }

// Scattered implements bridge.Metrics.
func (m *metrics) Scattered(topic string) { m.scattered.WithLabelValues(topic).Inc() }

// Published implements bridge.Metrics.
func (m *metrics) Published(outcome string) { m.published.WithLabelValues(outcome).Inc() }
