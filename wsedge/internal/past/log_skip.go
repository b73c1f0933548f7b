package past

import (
	"context"
	"slices"
	"sort"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

// This file lets the reader of a key or prefix skip what the index of keys rules out. The reader moves on as after an
// empty batch, and passes fetch the rest as for any other reader, only in smaller pieces.

// needsCandidates reports whether the reader has passed all that the index has told it.
func (r *LogReader) needsCandidates() bool {
	return r.subject.Kind != protocol.TopicPattern && !r.ahead.AtEnd.After(r.at)
}

// isSparse reports whether the reader needs only its candidates. Once compaction has removed one, it reads whole
// fetches until it finds a record, because most of the others may be gone too.
func (r *LogReader) isSparse() bool {
	return r.ahead.Coverage == port.Sparse && !r.needsCandidates() && !r.hasMissed
}

// lookAhead asks the index and skips, until the reader has to fetch. It may wait, so a pass must not call it.
func (r *LogReader) lookAhead(ctx context.Context) error {
	for ctx.Err() == nil {
		if r.needsCandidates() {
			r.cpu.Release()
			r.ahead = r.reads.svc.Backend.Candidates(ctx, r.tp, r.subject.Key, r.subject.Kind == protocol.PrefixPattern, r.at, r.offset)
			if r.needsCandidates() { // The answer does not get the reader any further, so it asks again after a batch.
				return nil
			}
		}
		if HeadEpoch(r.log) != r.epoch {
			return errNewEpoch
		}
		if err := r.skip(); err != nil || !r.needsCandidates() {
			return err
		}
	}
	return ctx.Err()
}

// passCandidates drops the candidates that the reader has passed, and reports whether there were any.
func (r *LogReader) passCandidates() bool {
	list := r.ahead.List
	r.ahead.List = list[sort.Search(len(list), func(i int) bool { return list[i].After.After(r.at) }):]
	return len(r.ahead.List) < len(list)
}

// skipAfter is skip for a reader that has just taken these records.
func (r *LogReader) skipAfter(records []bridge.ReplayedRecord) error {
	if r.passCandidates() {
		r.hasMissed = !slices.ContainsFunc(records, func(rec bridge.ReplayedRecord) bool { return r.subject.Matches(rec.Key) })
	}
	return r.skip()
}

// skip moves the reader to its next candidate, or to the end of what the index has told it. A reader that has paused
// first finishes the batch that it keeps.
func (r *LogReader) skip() error {
	if r.ahead.Coverage != port.Sparse || r.pace == pacePaused {
		return nil
	}
	r.passCandidates()
	next := port.Candidate{Offset: r.ahead.End, Before: r.ahead.AtEnd}
	if len(r.ahead.List) > 0 {
		next = r.ahead.List[0]
		// A short skip saves nothing, and would leave a hole between the recent batches that others must fetch again.
		if next.Before.Epoch == r.at.Epoch && next.Before.Seqno <= r.at.Seqno+bridge.Seqno(r.maxGap) {
			return nil
		}
	}
	if !next.Before.After(r.at) {
		return nil
	}
	r.at, r.offset = next.Before, next.Offset
	_, err := r.emit(bridge.Replayed{At: r.at})
	return err
}

const (
	// wholeFetch and oneBatch are sizes for Backend.Replay. Kafka always sends the first record batch whole.
	wholeFetch, oneBatch = 0, 1
	wholeFetchBytes      = 1 << 20
	// unlimitedReplayRate stands for the speed of a scan, in bytes a second, if no limit says that.
	unlimitedReplayRate = 256 << 20
)

// fetchCosts are what a partition's last fetches have cost. sharedReads.mu guards them.
type fetchCosts struct {
	took           []time.Duration // These are the times of the last eight.
	bytes, offsets float64
	batchBytes     int
}

// add counts a fetch of a size that has led from one position to another.
func (c *fetchCosts) add(size int, took time.Duration, from bridge.Position, fetched bridge.Replayed) {
	if fetched.Fetched == 0 || fetched.At.Epoch != from.Epoch || fetched.At == from {
		return
	}
	c.took = append(c.took[max(0, len(c.took)-7):], took)
	c.bytes, c.offsets = c.bytes+float64(fetched.Fetched), c.offsets+float64(fetched.At.Seqno-from.Seqno)
	if size == oneBatch {
		c.batchBytes = fetched.Fetched
	}
	if size != wholeFetch { // A wanted offset is on average in the middle of its batch, whose first half has not counted.
		c.bytes, c.offsets = c.bytes-float64(min(c.batchBytes, fetched.Fetched))/2, c.offsets-0.5
	}
}

// maxGap returns up to how many offsets between two wanted ones are fetched with them, because they take less time, at
// the replay rate, than a fetch of its own. The caller holds sharedReads.mu.
func (q *readQueue) maxGap() bridge.Offset {
	costs := &q.costs
	if len(costs.took) == 0 {
		return 0
	}
	rate := q.reads.svc.Limits.ReplayBytes
	if rate < 1 {
		rate = unlimitedReplayRate
	}
	// The batches at both ends of a gap come in any case.
	bytes := slices.Min(costs.took).Seconds()*float64(rate) + 2*float64(costs.batchBytes)
	return bridge.Offset(min(bytes, wholeFetchBytes) * costs.offsets / costs.bytes)
}

// fetchSize returns how much to fetch for a group: up to the last offset that some reader wants before a long gap. The
// caller holds sharedReads.mu.
func (q *readQueue) fetchSize(first *readerGroup) int {
	costs := &q.costs
	if !first.isSparse {
		return wholeFetch
	}
	if len(costs.took) == 0 {
		return oneBatch
	}
	maxGap, offsetsPerByte := q.maxGap(), costs.offsets/costs.bytes
	last := first.offset
	for _, wanted := range q.wantedIn(first.offset, first.offset+bridge.Offset(wholeFetchBytes*offsetsPerByte)) {
		if wanted-last > maxGap {
			break
		}
		last = wanted
	}
	if last == first.offset {
		return oneBatch
	}
	return int(float64(last-first.offset)/offsetsPerByte) + 2*costs.batchBytes // The batches at both ends must fit whole.
}

// wantedIn returns, sorted, the candidates of the waiting readers from one offset up to another.
func (q *readQueue) wantedIn(from, to bridge.Offset) (wanted []bridge.Offset) {
	for _, g := range q.groups {
		if !g.isSparse || g.offset < from || g.offset >= to {
			continue
		}
		for r := range g.readers {
			for _, c := range r.ahead.List {
				if c.Offset >= to {
					break
				}
				wanted = append(wanted, c.Offset)
			}
			if len(wanted) > maxWanted {
				break
			}
		}
	}
	slices.Sort(wanted)
	return wanted
}

// maxWanted bounds the work for a group of many readers, which mostly have the same subject.
const maxWanted = 256

// ReplayedBytes returns how many bytes replays have read from Kafka: by scanning, and where the index of keys led them.
func (svc *Service) ReplayedBytes() (scanned, indexed int64) {
	return svc.reads.scanned.Load(), svc.reads.indexed.Load()
}
