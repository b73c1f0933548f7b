// Package history finds and reads the newest records of a subject in the cache.
package history

import (
	"container/heap"
	"slices"

	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/sched"
	"github.com/tidewire/tidewire/wsedge/filter"
	"github.com/tidewire/tidewire/wsedge/subject"
	"github.com/tidewire/tidewire/wsedge/wsframe"
)

// A Part is the part of a history in one partition: the subject's records from From on.
type Part struct {
	Log    *cache.Log
	Bounds cache.Bounds // the bounds of the log at the time of Newest
	Found  bool         // false: the history has no records of this partition
	From   cache.Index

	isCut bool // The search for records that fit a filter has ended before it had found enough or seen them all.
}

// Warning returns a sentence for the client if its history may lack older records that fit its filter.
func Warning(parts []Part) string {
	if !slices.ContainsFunc(parts, func(p Part) bool { return p.isCut }) {
		return ""
	}
	return "The history may lack older records that match, because only the newest 10,000 are tested, or fewer long ones: " +
		"use since, or a narrower subject."
}

// Last returns the index of a subject's newest record within a part's bounds, if there is one.
func Last(s *subject.Subject, p *Part) (_ cache.Index, found bool) {
	t := tail{part: p, subject: s, want: 1}
	if !t.load(p.Bounds.End) {
		return 0, false
	}
	return t.newest().Index, true
}

// maxTested is how many records are tested to find those that fit a filter. A history may have
// fewer records for this reason. A long record counts once more for each testedBytes.
const (
	maxTested   = 10_000
	testedBytes = 4 << 10
)

// Newest finds the n newest records of a subject that fit a filter in several logs, by timestamp.
// Without a filter all fit. With a negative n it finds all cached records. Records are taken from
// the end of each log, so that no partition has holes, even if its timestamps are not in order. The
// parts are in the order of logs.
//
// The client chooses n, so the memory for a history must not grow with n. Therefore Newest examines
// a few records at a time, and returns only where each part starts.
//
// The caller holds cpu, which Newest yields from time to time.
func Newest(cpu *sched.Permit, s *subject.Subject, f *filter.Filter, n int, logs []*cache.Log) []Part {
	parts := make([]Part, len(logs))
	for i, l := range logs {
		parts[i] = Part{Log: l, Bounds: l.Bounds()}
	}
	return NewestWithin(cpu, s, f, n, parts)
}

// NewestWithin is Newest for parts whose Log and Bounds are set. It ignores the records outside those bounds.
func NewestWithin(cpu *sched.Permit, s *subject.Subject, f *filter.Filter, n int, parts []Part) []Part {
	cached := 0
	for i := range parts {
		cached += int(parts[i].Bounds.End - parts[i].Bounds.Start)
	}
	if n < 0 || n > 0 && n >= cached {
		for i := range parts {
			parts[i].Found, parts[i].From = true, parts[i].Bounds.Start
		}
		return parts
	}
	tails, want := make(tailHeap, 0, len(parts)), n
	if f != nil {
		want = tailStep
	}
	for i := range parts {
		t := &tail{part: &parts[i], order: i, subject: s, want: want}
		if n > 0 && t.load(parts[i].Bounds.End) {
			tails = append(tails, t)
		}
	}
	heap.Init(&tails)
	for tests := maxTested; n > 0 && tests > 0 && len(tails) > 0; {
		cpu.Yield()
		t := tails[0]
		it := t.newest()
		if f == nil || fits(f, t.part.Log, it.Index, &tests) {
			t.part.Found, t.part.From = true, it.Index
			n--
		}
		if t.items = t.items[:len(t.items)-1]; len(t.items) > 0 || !t.ended && t.load(it.Index) {
			heap.Fix(&tails, 0)
		} else {
			heap.Pop(&tails)
		}
	}
	for _, t := range tails {
		t.part.isCut = n > 0
	}
	return parts
}

// fits reports whether the record at an index fits a filter, and subtracts the cost of the test
// from the budget *tests. A record that has left the log does not fit.
func fits(f *filter.Filter, l *cache.Log, i cache.Index, tests *int) bool {
	ch := l.ReadAll(i, 1)
	*tests -= 1 + len(ch.Bytes)/testedBytes
	return ch.Count() > 0 && f.Test(wsframe.Payload(ch.Item(0).Frame))
}

// tailStep is how many records of a partition are examined at a time.
const tailStep = 64

// tail has the newest records of one partition that Newest has not taken yet.
type tail struct {
	part    *Part
	order   int // index of the partition in logs
	subject *subject.Subject
	want    int
	items   []cache.Item // the newest ones, oldest first
	ended   bool         // there are no records before items
}

func (t *tail) newest() *cache.Item { return &t.items[len(t.items)-1] }

// load loads the next older records before an index, and reports whether there are any.
func (t *tail) load(before cache.Index) bool {
	n := min(t.want, tailStep)
	switch l := t.part.Log; t.subject.Kind {
	case subject.WholeTopic:
		t.items = l.OlderAll(before, n)
	case subject.KeyPrefix:
		t.items = l.OlderPrefix(before, t.subject.Key, n)
	default:
		t.items = l.OlderKey(before, t.subject.Key, n)
	}
	// A fill may have prepended older records since the part's bounds were read.
	t.items = slices.DeleteFunc(t.items, func(it cache.Item) bool { return it.Index < t.part.Bounds.Start })
	t.ended = len(t.items) < n
	return len(t.items) > 0
}

// tailHeap has the tail with the newest record at the top. With equal timestamps, the first
// partition comes first.
type tailHeap []*tail

func (h tailHeap) Len() int { return len(h) }

func (h tailHeap) Less(i, j int) bool {
	a, b := h[i].newest().Timestamp, h[j].newest().Timestamp
	return a > b || a == b && h[i].order < h[j].order
}

func (h tailHeap) Swap(i, j int) { h[i], h[j] = h[j], h[i] }
func (h *tailHeap) Push(x any)   { *h = append(*h, x.(*tail)) }

func (h *tailHeap) Pop() any {
	old := *h
	last := old[len(old)-1]
	old[len(old)-1] = nil
	*h = old[:len(old)-1]
	return last
}
