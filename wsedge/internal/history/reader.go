package history

import (
	"errors"
	"slices"

	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/sched"
	"github.com/tidewire/tidewire/wsedge/filter"
	"github.com/tidewire/tidewire/wsedge/subject"
	"github.com/tidewire/tidewire/wsedge/wsframe"
)

// A Reader reads a history directly from the cache. It merges the partitions by timestamp, and
// keeps the order of each.
type Reader struct {
	cpu     *sched.Permit
	subject *subject.Subject
	filter  *filter.Filter // nil: every record fits
	left    int            // how many records Next may still return
	reels   []*partReader

	partition int32
	at        cache.Position
	timestamp int64
}

// Timestamp returns the timestamp of the record that Next has returned last, in unix milliseconds.
func (r *Reader) Timestamp() int64 { return r.timestamp }

// Position returns the position of the record that Next has returned last.
func (r *Reader) Position() (partition int32, at cache.Position) { return r.partition, r.at }

// Read returns a Reader for the n newest records in the parts that Newest has found with the same
// filter. Later records are not included. The caller does not hold cpu: Next does while it filters.
func Read(cpu *sched.Permit, s *subject.Subject, f *filter.Filter, n int, parts []Part) *Reader {
	r := &Reader{cpu: cpu, subject: s, filter: f, left: n}
	for _, p := range parts {
		if p.Found {
			r.reels = append(r.reels, &partReader{log: p.Log, next: p.From, end: p.Bounds.End})
		}
	}
	for _, l := range r.reels {
		l.step = min(readStep, readAhead/len(r.reels))
	}
	return r
}

// ErrHole means that records were dropped from the cache before the Reader reached them.
var ErrHole = errors.New("records left the cache while they were read")

// Next returns the frame of the next record, or nil after the last. Other readers may share the
// frame, so it must not be changed.
func (r *Reader) Next() ([]byte, error) {
	if r.left == 0 {
		return nil, nil
	}
	defer r.cpu.Release()
	var first *partReader
	for i := 0; i < len(r.reels); {
		l := r.reels[i]
		some, err := l.fill(r.cpu, r.subject, r.filter)
		if err != nil {
			return nil, err
		}
		if !some {
			r.reels = append(r.reels[:i], r.reels[i+1:]...)
			continue
		}
		if first == nil || l.items[0].Timestamp < first.items[0].Timestamp {
			first = l
		}
		i++
	}
	if first == nil {
		return nil, nil
	}
	frame := first.items[0].Frame
	r.partition, r.at = first.log.Partition(), first.items[0].Pos
	r.timestamp = first.items[0].Timestamp
	first.items, first.begun = first.items[1:], true
	r.left--
	return frame, nil
}

// A Reader reads up to readStep bytes of frames from a partition at a time, and up to readAhead from all together. The
// frames of old records are made for it, and a slow client holds them, so they must not grow with the partitions.
const (
	readStep  = 32 << 10
	readAhead = 256 << 10
)

// partReader is the part of a history in one partition.
type partReader struct {
	log       *cache.Log
	next, end cache.Index
	items     []cache.Item // read but not returned yet
	store     []cache.Item // the memory of items, for reuse
	step      int          // It reads so many bytes at a time.
	begun     bool
}

// fill reads more records if none are left, and reports whether there is one.
func (l *partReader) fill(cpu *sched.Permit, s *subject.Subject, f *filter.Filter) (bool, error) {
	for len(l.items) == 0 && l.next < l.end {
		var next cache.Index
		var behind bool
		clear(l.store)
		l.store = l.store[:0]
		switch s.Kind {
		case subject.WholeTopic:
			ch := l.log.ReadAll(l.next, l.step)
			next, behind = ch.Next, ch.Behind
			for k := range ch.Count() {
				l.store = append(l.store, ch.Item(k))
			}
		case subject.KeyPrefix:
			r := l.log.ReadPrefix(l.next, s.Key, l.step, l.store)
			l.store, next, behind = r.Items, r.Next, r.Behind
		default:
			r := l.log.ReadKey(l.next, s.Key, l.step, l.store)
			l.store, next, behind = r.Items, r.Next, r.Behind
		}
		if behind {
			// The history may start later than planned. But it must not have a hole in the middle.
			if l.begun {
				return false, ErrHole
			}
			l.next = max(l.next, l.log.Bounds().Start)
			continue
		}
		l.items, l.next = l.store, next
		for n := len(l.items); n > 0 && l.items[n-1].Index >= l.end; n-- {
			l.items = l.items[:n-1]
		}
		if f != nil {
			cpu.Yield()
			l.items = slices.DeleteFunc(l.items, func(it cache.Item) bool { return !f.Test(wsframe.Payload(it.Frame)) })
		}
	}
	return len(l.items) > 0, nil
}
