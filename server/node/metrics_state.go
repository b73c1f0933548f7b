package node

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/tidewire/tidewire/bridge"
)

// stateTopics exports the topics that have state.
type stateTopics struct{ *bridge.Bridge }

type stateGauge struct {
	*prometheus.Desc
	of func(bridge.StateTopic) float64
}

func newStateGauge(name, help string, of func(bridge.StateTopic) float64) stateGauge {
	return stateGauge{prometheus.NewDesc(name, help, []string{"topic"}, nil), of}
}

var stateGauges = []stateGauge{
	newStateGauge("tidewire_state_keys", "Keys in the index of a topic with state.", func(s bridge.StateTopic) float64 { return float64(s.Keys) }),
	newStateGauge("tidewire_state_scattered_keys", "Keys of a topic with state that have records in several partitions.", func(s bridge.StateTopic) float64 { return float64(s.Scattered) }),
	newStateGauge("tidewire_state_tied_keys", "Keys of a topic with state whose newest records have the same timestamp in several partitions.", func(s bridge.StateTopic) float64 { return float64(s.Tied) }),
	newStateGauge("tidewire_state_unlisted_keys", "Current rows from which a mapping with state makes no subject.", func(s bridge.StateTopic) float64 { return float64(s.Unlisted) }),
	newStateGauge("tidewire_state_index_bytes", "Bytes of the index of a topic with state.", func(s bridge.StateTopic) float64 { return float64(s.Bytes) }),
	newStateGauge("tidewire_state_refused", "1 if a topic has no state because its index does not fit into memory.", func(s bridge.StateTopic) float64 { return float64(min(len(s.Message), 1)) }),
	newStateGauge("tidewire_state_build_seconds", "Seconds that it took to build the index of a topic with state, or 0 if it is not complete.", func(s bridge.StateTopic) float64 { return s.Seconds }),
	newStateGauge("tidewire_state_disk_bytes", "Bytes of the copy of a topic's newest records on this voter's disk.", func(s bridge.StateTopic) float64 { return float64(s.DiskBytes) }),
	newStateGauge("tidewire_state_copy_missing", "1 if this voter cannot keep a copy of a topic's newest records, and reads lists from Kafka.", func(s bridge.StateTopic) float64 { return float64(min(len(s.NoCopy), 1)) }),
}

func (stateTopics) Describe(ch chan<- *prometheus.Desc) {
	for _, g := range stateGauges {
		ch <- g.Desc
	}
}

func (t stateTopics) Collect(ch chan<- prometheus.Metric) {
	for _, s := range t.StateTopics() {
		for _, g := range stateGauges {
			ch <- prometheus.MustNewConstMetric(g.Desc, prometheus.GaugeValue, g.of(s), s.Topic)
		}
	}
}

// watchState adds the metrics of the current state of keys.
func (m *metrics) watchState(b *bridge.Bridge) {
	m.registry.MustRegister(stateTopics{b},
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "tidewire_state_index_limit_bytes",
			Help: "Limit for the bytes of all indexes together."}, func() float64 { return float64(b.IndexMemory().Limit) }),
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "tidewire_state_index_needed_bytes",
			Help: "Bytes that all indexes need, without deleted keys, and with an estimate for those that do not fit."}, func() float64 { return float64(b.IndexMemory().Needed) }),
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "tidewire_cache_advised_bytes",
			Help: "A TIDEWIRE_CACHE_BYTES at which the indexes have room to grow."}, func() float64 { return float64(b.IndexMemory().Advised) }),
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "tidewire_state_disk_limit_bytes",
			Help: "Limit for the bytes of all copies of states on this voter's disk now."}, func() float64 { return float64(b.StateDisk()) }),
		prometheus.NewCounterFunc(prometheus.CounterOpts{Name: "tidewire_states_total",
			Help: "How often clients requested the state of a partition."}, func() float64 { states, _ := b.StatesServed(); return float64(states) }),
		prometheus.NewCounterFunc(prometheus.CounterOpts{Name: "tidewire_state_records_read_total",
			Help: "Records that were read from Kafka for clients that requested state."}, func() float64 { _, records := b.StatesServed(); return float64(records) }))
}
