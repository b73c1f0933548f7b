package node

import (
	"math"
	runtimemetrics "runtime/metrics"
	"sort"

	"github.com/prometheus/client_golang/prometheus"
)

// gcPauses exports the garbage collector's pauses, as the runtime counts them.
type gcPauses struct{ desc *prometheus.Desc }

const runtimeGCPauses = "/sched/pauses/total/gc:seconds"

// gcBuckets are finer around 5 ms, which no pause should exceed.
var gcBuckets = []float64{0.0001, 0.00025, 0.0005, 0.001, 0.002, 0.003, 0.004, 0.005, 0.0075, 0.01, 0.025, 0.05, 0.1, 0.5}

func newGCPauses() prometheus.Collector {
	return &gcPauses{prometheus.NewDesc("tidewire_gc_pause_seconds", "Seconds for which the garbage collector stopped all goroutines.", nil, nil)}
}

func (c *gcPauses) Describe(ch chan<- *prometheus.Desc) { ch <- c.desc }

func (c *gcPauses) Collect(ch chan<- prometheus.Metric) {
	sample := []runtimemetrics.Sample{{Name: runtimeGCPauses}}
	runtimemetrics.Read(sample)
	if sample[0].Value.Kind() != runtimemetrics.KindFloat64Histogram {
		return
	}
	count, sum, buckets := toGCBuckets(sample[0].Value.Float64Histogram())
	ch <- prometheus.MustNewConstHistogram(c.desc, count, sum, buckets)
}

// toGCBuckets converts the runtime's histogram to gcBuckets. Each count goes where the upper end of
// its old bucket belongs, so that no pause looks shorter than it was. The sum uses those ends too.
func toGCBuckets(h *runtimemetrics.Float64Histogram) (count uint64, sum float64, out map[float64]uint64) {
	in := make([]uint64, len(gcBuckets))
	for i, n := range h.Counts {
		end := h.Buckets[i+1]
		if math.IsInf(end, 1) {
			end = h.Buckets[i]
		} else if k := sort.SearchFloat64s(gcBuckets, end); k < len(in) {
			in[k] += n
		}
		count += n
		sum += float64(n) * end
	}
	out = make(map[float64]uint64, len(in))
	total := uint64(0)
	for i, n := range in {
		total += n
		out[gcBuckets[i]] = total
	}
	return count, sum, out
}
