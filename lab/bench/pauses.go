package bench

import (
	"cmp"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/tidewire/tidewire/lab/rig"
)

// pauses has a node's garbage collection pauses, from its histogram tidewire_gc_pause_seconds. Each
// bucket has its upper limit in seconds, and how many pauses were not longer. All nodes have the
// same buckets.
type pauses []pauseBucket

type pauseBucket struct {
	atMost float64
	count  float64
}

// pausesIn returns the pauses in a node's metrics. Older builds do not have this metric.
func pausesIn(m rig.Metrics) (p pauses) {
	for name, count := range m {
		if rest, ok := strings.CutPrefix(name, `tidewire_gc_pause_seconds_bucket{le="`); ok {
			// ParseFloat also accepts +Inf.
			if atMost, err := strconv.ParseFloat(strings.TrimSuffix(rest, `"}`), 64); err == nil {
				p = append(p, pauseBucket{atMost, count})
			}
		}
	}
	slices.SortFunc(p, func(a, b pauseBucket) int { return cmp.Compare(a.atMost, b.atMost) })
	return p
}

// since returns the pauses since before, or nil if the buckets are different.
func (p pauses) since(before pauses) pauses {
	if len(p) != len(before) {
		return nil
	}
	out := make(pauses, len(p))
	for i, b := range p {
		if b.atMost != before[i].atMost {
			return nil
		}
		out[i] = pauseBucket{b.atMost, b.count - before[i].count}
	}
	return out
}

// millisAtMost returns a quantile in milliseconds. If it is in the last bucket, which has no upper
// limit, it returns an hour, because JSON has no infinity.
func millisAtMost(p pauses, q float64) float64 { return 1000 * min(p.quantile(q), 3600) }

// quantile returns the time in seconds that a share q of the pauses did not exceed, or 0 if there
// were none.
func (p pauses) quantile(q float64) float64 {
	if len(p) == 0 || p[len(p)-1].count <= 0 {
		return 0
	}
	want := q * p[len(p)-1].count
	for _, b := range p {
		if b.count >= want {
			return b.atMost
		}
	}
	return math.Inf(1)
}
