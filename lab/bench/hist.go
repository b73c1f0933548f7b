package bench

import (
	"math/bits"
	"time"
)

// histogram counts durations in buckets whose width is 1/128 of their value. So each quantile is
// exact to 0.8%, from nanoseconds to centuries, in 60 KB. It works like HdrHistogram, but without a
// range check and two function calls for each value, because the load must be cheap.
//
// Only one goroutine may use it. Negative durations count as zero.
type histogram struct {
	counts [(64 - histBits) << histBits]uint64
	n      uint64
	max    int64
	neg    uint64 // number of negative durations: the clocks of sender and receiver differ
}

const histBits = 7

func bucketOf(v uint64) int {
	if v < 1<<histBits {
		return int(v)
	}
	shift := bits.Len64(v) - histBits - 1
	return shift<<histBits + int(v>>shift)
}

// bucketTop returns the highest value of a bucket.
func bucketTop(i int) uint64 {
	if i < 2<<histBits {
		return uint64(i)
	}
	shift := i>>histBits - 1
	return (uint64(i-shift<<histBits)+1)<<shift - 1
}

func (h *histogram) add(d int64) {
	if d < 0 {
		h.neg++
		d = 0
	}
	h.counts[bucketOf(uint64(d))]++
	h.n++
	h.max = max(h.max, d)
}

// merge adds the values of o.
func (h *histogram) merge(o *histogram) {
	for i, c := range o.counts {
		h.counts[i] += c
	}
	h.n += o.n
	h.neg += o.neg
	h.max = max(h.max, o.max)
}

// quantile returns the smallest duration that a share q of the values, from 0 to 1, does not
// exceed. It returns 0 if there are no values.
func (h *histogram) quantile(q float64) time.Duration {
	if h.n == 0 {
		return 0
	}
	want := max(1, uint64(q*float64(h.n)+0.999999))
	var seen uint64
	for i, c := range h.counts {
		if seen += c; seen >= want {
			return time.Duration(min(bucketTop(i), uint64(h.max)))
		}
	}
	return time.Duration(h.max)
}
