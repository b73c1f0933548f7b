package warnings

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/internal/refusals"
)

const (
	// refusalsEvery is how often a node decides whether it refuses most clients.
	refusalsEvery = 2 * time.Second
	// logRefusalsEvery is how often the log repeats that. It also limits the lines of a verdict that comes and goes.
	logRefusalsEvery = time.Minute
)

// Refusals warns while a node refuses most clients. It is also the collector of the metric for that.
type Refusals struct {
	Tracker refusals.Tracker
	warning atomic.Pointer[port.TopicWarning] // Only Run writes it.
}

// Run keeps the warning current until ctx ends.
func (r *Refusals) Run(ctx context.Context, node port.NodeID, load func() refusals.Load, log zerolog.Logger) {
	var nextLine, raisedAt time.Duration
	isLogged := false
	for mono.Sleep(ctx, refusalsEvery) == nil {
		now := time.Duration(mono.Now())
		v := r.Tracker.Decide(load(), now)
		if v == nil {
			r.warning.Store(nil)
			if isLogged {
				log.Info().Msg("the node no longer refuses most clients")
			}
			isLogged = false
			continue
		}
		if r.warning.Load() == nil {
			raisedAt = now
		}
		w := &port.TopicWarning{Kind: refusals.WarningKind, Key: string(v.Reason), Message: v.Message(string(node)), Seconds: int64((now - raisedAt).Seconds())}
		if nextLine == 0 || now >= nextLine {
			log.Warn().Str("reason", w.Key).Msg(w.Message)
			nextLine, isLogged = now+logRefusalsEvery, true
		}
		r.warning.Store(w)
	}
}

// Warnings returns the warning for the node's status, or none.
func (r *Refusals) Warnings() []port.TopicWarning {
	w := r.warning.Load()
	if w == nil {
		return nil
	}
	return []port.TopicWarning{*w}
}

var refusedDesc = prometheus.NewDesc("tidewire_most_clients_refused", "1 while this node refuses most of its clients or most new ones, by the most frequent reason.", []string{"reason"}, nil)

// Describe implements prometheus.Collector.
func (*Refusals) Describe(ch chan<- *prometheus.Desc) { ch <- refusedDesc }

// Collect implements prometheus.Collector.
func (r *Refusals) Collect(ch chan<- prometheus.Metric) {
	for _, w := range r.Warnings() {
		ch <- prometheus.MustNewConstMetric(refusedDesc, prometheus.GaugeValue, 1, w.Key)
	}
}
