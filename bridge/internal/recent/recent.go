// Package recent has the last records that a partition's ledger has read, until the indexes have caught up
// and the file has them. The ledger does not depend on either: if there are too many, the oldest are dropped,
// and read from Kafka again.
package recent

import (
	"cmp"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/state/rowfile"
	"github.com/tidewire/tidewire/bridge/port"
)

// Runs are the recent records of a partition. Its lock guards them. The zero value keeps none.
type Runs struct {
	on      bool
	runs    []rowfile.Run // without gaps, up to the ledger's next offset
	bytes   int64
	all     *atomic.Int64 // bytes of all partitions
	most    int64         // limits all
	dropped bool          // there was no room for the run before the first
}

const (
	// All partitions together may have a quarter of the cache's budget, within these limits.
	leastTogether, mostTogether = 32 << 20, 256 << 20
	// leastOwn is how many bytes a partition may have in any case.
	leastOwn = 64 << 10
)

// New returns Runs that count their bytes in all, which the partitions of a node share. They keep records
// from the start, before it is known whether the topic has a state: a node that restarts gets what it has
// missed from Raft at once.
func New(all *atomic.Int64, cacheBudget int64) Runs {
	return Runs{on: true, all: all, most: min(max(cacheBudget/4, leastTogether), mostTogether)}
}

// BytesOf returns about how much memory records take.
func BytesOf(records []port.Record) int {
	n := 0
	for _, r := range records {
		n += len(r.Key) + len(r.Value) + 64
		for _, h := range r.Headers {
			n += len(h.Key) + len(h.Value)
		}
	}
	return n
}

func runBytes(run *rowfile.Run) int64 { return int64(BytesOf(run.Records)) + 128 }

// Bytes returns about how much memory the runs take.
func (q *Runs) Bytes() int64 { return q.bytes }

// IsFilling reports whether the runs should be written soon, or some may be dropped.
func (q *Runs) IsFilling() bool { return q.bytes > leastOwn && q.all.Load() >= q.most/4 }

// maxPause limits Pause.
const maxPause = 50 * time.Millisecond

// Pause returns how long a ledger should pause after it has worked for a time. In a burst it would else take
// the cores from the writer, and most records would be fetched twice. It does not pause for a writer that has
// fallen behind all the same, as on a disk that hangs.
func (q *Runs) Pause(worked time.Duration) time.Duration {
	if !q.IsFilling() || q.dropped {
		return 0
	}
	return min(2*worked, maxPause)
}

// Add adds the next run, if anybody needs it.
func (q *Runs) Add(run rowfile.Run) {
	if !q.on {
		return
	}
	q.runs = append(q.runs, run)
	q.count(runBytes(&run))
	for q.bytes > leastOwn && q.all.Load() > q.most {
		q.Drop(q.runs[0].To.Next)
		q.dropped = true
	}
}

func (q *Runs) count(bytes int64) {
	q.bytes += bytes
	q.all.Add(bytes)
}

// Drop drops the runs that end at or before an offset.
func (q *Runs) Drop(next port.Offset) {
	for len(q.runs) > 0 && q.runs[0].To.Next <= next {
		q.count(-runBytes(&q.runs[0]))
		q.runs[0], q.runs, q.dropped = rowfile.Run{}, q.runs[1:], false
	}
}

// Clear drops all runs.
func (q *Runs) Clear() { q.Drop(math.MaxInt64) }

// Keep says whether anybody needs the records.
func (q *Runs) Keep(needed bool) {
	if q.on = needed; !needed {
		q.Clear()
	}
}

// Needed returns what Keep was told last.
func (q *Runs) Needed() bool { return q.on }

// After returns the runs that end after an offset.
func (q *Runs) After(next port.Offset) []rowfile.Run {
	i, _ := slices.BinarySearchFunc(q.runs, next+1, func(run rowfile.Run, o port.Offset) int { return cmp.Compare(run.To.Next, o) })
	return q.runs[i:]
}

// Find returns the records at the last of some offsets, which rise: for each that is not before the runs,
// its record or nil.
func (q *Runs) Find(offsets []port.Offset) (found []*port.Record) {
	if len(q.runs) == 0 {
		return nil
	}
	older, _ := slices.BinarySearch(offsets, q.runs[0].From)
	for _, at := range offsets[older:] {
		var r *port.Record
		if runs := q.After(at); len(runs) > 0 {
			if i, ok := Search(runs[0].Records, at); ok {
				r = &runs[0].Records[i]
			}
		}
		found = append(found, r)
	}
	return found
}

// Search returns where the record at an offset is, or would be.
func Search(records []port.Record, at port.Offset) (int, bool) {
	return slices.BinarySearchFunc(records, at, func(r port.Record, at port.Offset) int { return cmp.Compare(r.Offset, at) })
}
