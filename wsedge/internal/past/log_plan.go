package past

import (
	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
)

// This file plans a reader's own fetches, and compares them with a scan. It counts bytes and no times, because a fetch
// that spends bytes to save a round trip takes them from all other readers of a crowd.

const (
	// minFetchBytes is what a fetch costs at least: it takes about as much CPU as so many bytes of a scan.
	minFetchBytes = 32 << 10
	// scanCost is how many times its bytes a scan costs, because its readers wait for each other's records.
	scanCost = 1.5
	// Above maxOwnDensity, even a lone replay scans: that costs few more bytes, and later readers can share them.
	maxOwnDensity = 0.75
	// A search would run out of time in a long scan, however many share it. So it needs at least minSearchDensity.
	minSearchDensity = 0.25
	// maxSampled is from how many of a partition's subjects the demand of all is estimated.
	maxSampled = 256
)

// batchSizes adds up a partition's last fetches. Earlier ones count less and less, because producers change.
type batchSizes port.BatchSizes

func (b *batchSizes) add(s port.BatchSizes) {
	if s.Batches == 0 || s.Offsets == 0 {
		return
	}
	kept := 0.75
	if s.Bytes*b.Offsets > 2*b.Bytes*s.Offsets { // Runs that were planned for much smaller records would fall short.
		kept = 0
	}
	*b = batchSizes{b.Batches*kept + s.Batches, b.Bytes*kept + s.Bytes, b.Offsets*kept + s.Offsets}
}

func (b *batchSizes) isKnown() bool { return b.Batches > 0 }

// between returns about how many bytes there are from one offset to another.
func (b *batchSizes) between(from, to bridge.Offset) float64 {
	return float64(to-from) * b.Bytes / b.Offsets
}

// A run is the candidates that one fetch should bring.
type run struct {
	list  []port.Candidate
	size  int     // This is the size for Backend.Replay.
	bytes float64 // This is about what the fetch costs.
	// mayOverlap means that the fetch may bring the next candidate too, so the next run must wait for it.
	mayOverlap bool
}

// nextRun returns the first run of a list. Its candidates are less than a batch apart, or at most maxGap bytes.
func (b *batchSizes) nextRun(list []port.Candidate, maxGap float64) run {
	if !b.isKnown() {
		return run{list: list[:1], size: oneBatch, bytes: minFetchBytes, mayOverlap: true}
	}
	batch := b.Bytes / b.Batches
	r := run{list: list[:1], size: oneBatch, bytes: max(batch, minFetchBytes)}
	for n := 1; n < len(list); n++ {
		apart := list[n].Offset - list[n-1].Offset
		if float64(apart) >= b.Offsets/b.Batches && b.between(0, apart) > maxGap {
			break
		}
		span := b.between(list[0].Offset, list[n].Offset)
		if span >= batch/4 { // Closer candidates are mostly in one batch. Otherwise the batches at both ends must fit.
			r.mayOverlap = span+2*batch > wholeFetchBytes
			if r.mayOverlap {
				break
			}
			r.size, r.bytes = int(span+2*batch), max(span+2*batch, minFetchBytes)
		}
		r.list = list[:n+1]
	}
	return r
}

// A demand is the part of a partition that a subject's readers need.
type demand struct {
	from, to bridge.Offset
	density  float64 // Their own fetches have cost up to this fraction of a scan.
}

// prefersScan reports whether the reader should join the passes up to the end of its candidates: if its own fetches,
// and those of other subjects with as much to gain there, cost more than a scan. The caller holds sharedReads.mu.
func (r *LogReader) prefersScan() bool {
	s := r.subjectReads()
	q, from, to := s.queue, min(r.offset, r.ahead.List[0].Offset), r.ahead.End
	// A pass that started in the middle would be of no use to later readers, who would yet wait for its end.
	if !q.sizes.isKnown() || r.hasFetched && !q.hasPassBehind(r) {
		return false
	}
	cost := 0.0
	for list := r.ahead.List; len(list) > 0; {
		run := q.sizes.nextRun(list, r.maxGap)
		if f, _ := s.find(list[0]); f == nil {
			cost += run.bytes
		}
		list = list[len(run.list):]
	}
	density := cost / max(q.sizes.between(from, to), wholeFetchBytes)
	// A short scan stays among the recent batches, so it would also have served the readers that have just left.
	isShort := q.sizes.between(from, to)*float64(len(r.reads.queues)) < maxRecentBytes
	if r.request.IsSearch() && !isShort && density < minSearchDensity {
		return false
	}
	// The subject is probably as dense after its candidates. Otherwise a pass would lose its readers at their ends.
	s.demand = demand{min(from, s.demand.from), max(to, min(r.end, from+r.needs)), max(density, s.demand.density)}
	if density > maxOwnDensity && r.needs >= r.end-from {
		return true
	}
	total, sampled := 0.0, 0
	for _, other := range q.subjects {
		if d := other.demand; other.readers > 0 || isShort {
			total += min(density, d.density) * float64(max(0, min(to, d.to)-max(from, d.from))) / float64(to-from)
		}
		sampled++
		if sampled == maxSampled {
			break
		}
	}
	return total*float64(len(q.subjects))/float64(sampled) > scanCost
}
