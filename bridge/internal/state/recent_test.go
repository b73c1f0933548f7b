package state

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/state/rowfile"
	"github.com/tidewire/tidewire/bridge/port"
)

// An applier pauses when its partition's writer lags. It does not pause once the buffer has overflowed, or for the
// backlog of another partition.
func TestPause(t *testing.T) {
	var all atomic.Int64
	q, quiet, next, value := newRecentBatches(&all, 0), newRecentBatches(&all, 0), port.Offset(0), make([]byte, 1<<20)
	quiet.add(rowfile.Batch{To: rowfile.Checkpoint{Next: 1}, Records: []port.Record{{}}})
	add := func(megabytes int) {
		for range megabytes {
			q.add(rowfile.Batch{From: next, To: rowfile.Checkpoint{Next: next + 1}, Records: []port.Record{{Offset: next, Value: value}}})
			next++
		}
	}
	want := func(when string, worked, pause time.Duration) {
		t.Helper()
		if got := q.pause(worked); got != pause || quiet.pause(worked) != 0 {
			t.Errorf("%s: %v and %v, want %v and none", when, got, quiet.pause(worked), pause)
		}
	}
	add(7)
	want("a short backlog", time.Millisecond, 0)
	add(2)
	want("a long one", time.Millisecond, 2*time.Millisecond)
	want("after a stall", time.Minute, maxPause)
	add(30)
	want("after records were dropped", time.Millisecond, 0)
	q.drop(q.endingAfter(0)[0].From)
	want("while the writer reads them from Kafka", time.Millisecond, 0)
	q.drop(next - 20)
	want("when it is back", time.Millisecond, 2*time.Millisecond)
	if q.clear(); all.Load() != quiet.bytes {
		t.Errorf("%d bytes are still counted", all.Load()-quiet.bytes)
	}
}
