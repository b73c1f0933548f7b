package delivery

import (
	"fmt"
	"testing"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/wsedge/protocol/native"
)

// A crowdedBucket has subscriptions to a whole topic whose subscribers get no flush, and a dispatcher that the test runs.
type crowdedBucket struct {
	*dispatcher
	cursors []*cursor
	last    bridge.Position
}

func newCrowdedBucket(subscriptions int) *crowdedBucket {
	th := &topicHub{svc: &Service{}}
	b := &crowdedBucket{last: bridge.Position{Epoch: 1}}
	b.dispatcher = newDispatcher(th, cache.NewStore(cache.Config{}).Log("t", 0), 0, b.last)
	for range subscriptions {
		sub := &Subscription{s: new(Subscriber)}
		sub.s.Hold()
		c := &cursor{sub: sub, d: b.dispatcher, log: b.log}
		sub.cursors.Store(&[]*cursor{c})
		th.all.subs, b.cursors = append(th.all.subs, sub), append(b.cursors, c)
	}
	return b
}

// burst appends a record for each key, and dispatches them in one step.
func (b *crowdedBucket) burst(keys ...string) {
	records := make([]cache.Record, len(keys))
	for i, key := range keys {
		b.last.Seqno++
		records[i] = cache.Record{Key: []byte(key), Pos: b.last}
	}
	b.log.Append(cache.Batch{Records: records, Head: b.last, Encode: func(dst []byte, i int, prev bridge.Position, hasPrev bool) []byte {
		return native.NewFrameEncoder(nil).AppendMsg(dst, bridge.TopicPartition{Topic: "t"}, bridge.Record{Key: records[i].Key}, records[i].Pos, prev, hasPrev)
	}})
	b.step()
}

func TestBurstMarksEachCursorAtItsFirstRecord(t *testing.T) {
	b := newCrowdedBucket(minSharedBucket)
	b.cursors[0].sub.pages = &loadedRange{keys: bridge.KeyRange{Low: []byte("b")}}
	for burst := range uint64(2) {
		b.burst("a", "b", "c")
		for i, c := range b.cursors {
			want := 3*burst + 1
			if c.sub.pages != nil {
				want++
			}
			if found := c.found.Swap(0); found != want {
				t.Errorf("burst %d: cursor %d is marked with %d, want %d", burst, i, found, want)
			}
		}
	}
}

// BenchmarkDispatchToSlowLists measures what a record costs while 1,500 lists cannot send.
func BenchmarkDispatchToSlowLists(b *testing.B) {
	for _, records := range []int{1, 10, 100} {
		b.Run(fmt.Sprint("burst of ", records), func(b *testing.B) {
			bucket, keys := newCrowdedBucket(1500), make([]string, records)
			for b.Loop() {
				bucket.burst(keys...)
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*records), "ns/record")
		})
	}
}
