package wsedge

import (
	"maps"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tidewire/tidewire/wsedge/limits"
)

// metrics are an edge's metrics. What is counted for every message is in plain counters of the
// shards, which are read when Prometheus asks.
type metrics struct {
	streams atomic.Int64

	latency   prometheus.Histogram
	listAge   prometheus.Histogram
	rechecks  prometheus.Histogram
	resumes   *prometheus.CounterVec
	publishes *prometheus.CounterVec
	errors    *prometheus.CounterVec
	requests  *prometheus.CounterVec
	ended     *prometheus.CounterVec
	all       []prometheus.Collector

	ageMillis, ageSamples atomic.Int64 // These are the sum and the count of latency, for Stats.
}

func (m *metrics) observeLatency(seconds float64) {
	m.latency.Observe(seconds)
	m.ageMillis.Add(int64(seconds*1000 + 0.5))
	m.ageSamples.Add(1)
}

func newMetrics() *metrics {
	return &metrics{
		latency: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name:    "tidewire_end_to_end_seconds",
			Help:    "Seconds from a record's Kafka timestamp until the record is written to a subscriber. Measured for a sample of records.",
			Buckets: prometheus.ExponentialBuckets(0.001, 2, 15),
		}),
		listAge: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name:    "tidewire_list_age_seconds",
			Help:    "Seconds that a client's list is behind Kafka at most. Measured every two seconds while its connection is busy.",
			Buckets: []float64{1, 2, 3, 4, 5, 7, 10, 15, 30, 60, 300},
		}),
		rechecks: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name:    "tidewire_permission_recheck_seconds",
			Help:    "Seconds that it took to end what was no longer allowed, after a table of permissions had lost a key.",
			Buckets: prometheus.ExponentialBuckets(0.001, 4, 7),
		}),
		resumes:   counters("tidewire_resumes_total", "Partitions that clients resumed, by where their records came from: cache, kafka, or nowhere (lost, unknown).", "outcome"),
		publishes: counters("tidewire_publishes_total", "Publishes of clients, by outcome.", "outcome"),
		errors:    counters("tidewire_errors_total", "Error answers to clients, by code.", "code"),
		requests:  counters("tidewire_http_requests_total", "Requests to /sse, /publish and /history, by HTTP status.", "path", "status"),
		ended:     counters("tidewire_token_closes_total", "Sessions and streams closed with 4001, by reason: expired, revoked, unauthenticated.", "reason"),
	}
}

func counters(name, help string, labels ...string) *prometheus.CounterVec {
	return prometheus.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, labels)
}

// watch adds the metrics that parts of the server count themselves.
func (m *metrics) watch(srv *Server) {
	tallies := func(name, help, label string, of limits.Tallies) {
		for value, t := range of {
			m.all = append(m.all, prometheus.NewCounterFunc(prometheus.CounterOpts{Name: name, Help: help, ConstLabels: prometheus.Labels{label: value}},
				func() float64 { return float64(t.Count.Load()) }))
		}
	}
	tallies("tidewire_limited_total", "How often a client reached a limit, by limit.", "limit", srv.limits.Limited)
	setup := maps.Clone(srv.api.Setup)
	setup["proxy_protocol"] = &srv.door.ProxyMismatches
	tallies("tidewire_setup_refusals_total", "Requests that were refused because of a setting of the node or a proxy, by reason: origin, host, forwarded, upgrade, proxy_protocol.", "reason", setup)
	gauge := func(name, help string, f func() int64) {
		m.all = append(m.all, prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, func() float64 { return float64(f()) }))
	}
	counter := func(name, help string, f func() int64) {
		m.all = append(m.all, prometheus.NewCounterFunc(prometheus.CounterOpts{Name: name, Help: help}, func() float64 { return float64(f()) }))
	}
	gauge("tidewire_connections", "Connections of clients.", func() int64 { return srv.Stats().Connections })
	gauge("tidewire_sse_connections", "Connections of clients that use Server-Sent Events.", m.streams.Load)
	gauge("tidewire_subscriptions", "Subscriptions of clients.", func() int64 { return srv.delivery.Stats().Subscriptions })
	gauge("tidewire_open_sockets", "Sockets of clients, handshakes and plain HTTP included.", srv.door.Connections)
	gauge("tidewire_handshakes", "Sockets of clients that are in the handshake.", srv.door.Handshakes)
	for what, count := range srv.waitingFor() {
		m.all = append(m.all, prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "tidewire_clients_waiting", Help: "Connections and requests that wait, by work: handshake, request, token, subscription, webhook.", ConstLabels: prometheus.Labels{"work": what},
		}, func() float64 { return float64(count()) }))
	}
	gauge("tidewire_pending_bytes", "Bytes that wait for slow sockets, and of incomplete messages.", srv.limits.Held.Load)
	gauge("tidewire_replays", "Fetches from Kafka for replays and lists.", func() int64 { return srv.delivery.Stats().Replays })
	gauge("tidewire_replays_waiting", "Replays that share a fetch from Kafka, or wait for one or for their clients.", func() int64 { return srv.delivery.Stats().Waiting })
	gauge("tidewire_blocked_connections", "Connections that take no data: their socket is full, or records wait for a pong that is seconds late.", func() int64 { return srv.delivery.Stats().Blocked })
	gauge("tidewire_throttled_connections", "Connections whose records wait until the client has read earlier ones.", func() int64 { return srv.delivery.Stats().Throttled })
	gauge("tidewire_stale_lists", "Lists whose clients were told that they are stale.", func() int64 { return srv.delivery.Stats().StaleLists })
	counter("tidewire_replay_scanned_bytes_total", "Bytes that replays have read from Kafka without help from the index of keys.", func() int64 { return srv.delivery.Stats().Scanned })
	counter("tidewire_replay_indexed_bytes_total", "Bytes that replays have read from Kafka where the index of keys led them.", func() int64 { return srv.delivery.Stats().Indexed })
	counter("tidewire_delivered_messages_total", "Messages written to subscribers.", func() int64 { return srv.delivery.Stats().Delivered })
	counter("tidewire_delivered_bytes_total", "Bytes of messages written to subscribers.", func() int64 { return srv.delivery.Stats().Bytes })
	counter("tidewire_compressed_frames_total", "How often a record was compressed for WebSocket clients. Clients with the same previous record share the result.", srv.delivery.Deflated.Frames.Load)
	counter("tidewire_compressed_bytes_in_total", "Bytes of records for WebSocket clients before compression.", srv.delivery.Deflated.Before.Load)
	counter("tidewire_compressed_bytes_out_total", "Bytes of records for WebSocket clients after compression.", srv.delivery.Deflated.After.Load)
	counter("tidewire_reads_without_write_total", "Reads that started without a publish that this node had acknowledged.", srv.publisher.ReadsWithoutWrite.Load)
	counter("tidewire_slow_closes_total", "Connections closed with 4008 because the client did not keep up.", func() int64 { return srv.delivery.Stats().SlowCloses })
	m.all = append(m.all, m.latency, m.listAge, m.rechecks, m.resumes, m.publishes, m.errors, m.requests, srv.door.TLSFailed, m.ended)
}

func (m *metrics) register(r prometheus.Registerer) error {
	for i, c := range m.all {
		if err := r.Register(c); err != nil {
			for _, done := range m.all[:i] {
				r.Unregister(done)
			}
			return err
		}
	}
	return nil
}

func (m *metrics) countError(code string) { m.errors.WithLabelValues(code).Inc() }
