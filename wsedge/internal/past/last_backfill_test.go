package past

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/rights"
)

// backfilledPartition has a second partition, which the index of keys does not cover yet.
type backfilledPartition struct{ oneTopic }

func (backfilledPartition) Topic(string) (bridge.TopicView, bool) {
	return bridge.TopicView{Partitions: 2, Exposed: true, Scattered: true}, true
}

func (backfilledPartition) Earlier(_ context.Context, tp bridge.TopicPartition, _ []byte, at bridge.Position, _ int) (port.Earlier, error) {
	if tp.Partition == 1 {
		return port.Earlier{From: at, Stops: true, Limited: port.LastBackfilling}, nil
	}
	return port.Earlier{From: at, Stops: true}, nil
}

// The second partition may have newer records than the first, which a later page would deliver out of order.
func TestEarlierPageTakesNothingWhileAPartitionIsBackfilled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRoom(t)
		r.svc.Backend = backfilledPartition{}
		r.put("k")
		r.svc.Cache.Log("t", 1).Reset(positionBefore(5))
		subject, _ := protocol.ParseSubject("/t/k")
		before := protocol.Vector{{Partition: 0, Position: r.head}, {Partition: 1, Position: positionBefore(5)}}
		page, oe := r.svc.LastPage(t.Context(), &protocol.Op{Subject: subject, Last: 5, Resume: before, Resumed: true})
		if oe != nil {
			t.Fatal(oe)
		}
		if len(page.Frames) > 0 || !page.More || page.Limited != port.LastBackfilling || len(page.Before) != 2 || page.Before[0] != before[0] {
			t.Errorf("the page is %+v", page)
		}
	})
}

// limitedPartitions has two partitions, each of which ends the search for its own reason.
type limitedPartitions struct {
	backfilledPartition
	reasons [2]string
}

func (b limitedPartitions) Earlier(_ context.Context, tp bridge.TopicPartition, _ []byte, at bridge.Position, _ int) (port.Earlier, error) {
	return port.Earlier{From: at, Stops: true, Limited: b.reasons[tp.Partition]}, nil
}

// A client that is told of the cluster's start would not try since, which still finds what a full index has lost.
func TestFullIndexIsNamedBeforeTheStart(t *testing.T) {
	for _, reasons := range [][2]string{{port.LastNoIndex, port.SinceStart}, {port.SinceStart, port.LastNoIndex}} {
		synctest.Test(t, func(t *testing.T) {
			r := newRoom(t)
			r.svc.Backend = limitedPartitions{reasons: reasons}
			r.svc.Cache.Log("t", 0).Reset(positionBefore(5))
			r.svc.Cache.Log("t", 1).Reset(positionBefore(5))
			subject, _ := protocol.ParseSubject("/t/k")
			page, oe := r.svc.LastPage(t.Context(), &protocol.Op{Subject: subject, Last: 5})
			if oe != nil || page.Limited != port.LastNoIndex {
				t.Errorf("%v: the page is %+v, %v", reasons, page, oe)
			}
		})
	}
}

// partlyBackfilled answers for the key "new" that the index does not cover it yet, as after a failover.
type partlyBackfilled struct{ Backend }

func (b partlyBackfilled) Earlier(ctx context.Context, tp bridge.TopicPartition, key []byte, at bridge.Position, n int) (port.Earlier, error) {
	if string(key) == "new" {
		return port.Earlier{From: at, Stops: true, Limited: port.LastBackfilling}, nil
	}
	return b.Backend.Earlier(ctx, tp, key, at, n)
}

// During an overload, most searches wait for a backfill. They need no fetch, so the broker must still serve the rest.
func TestSearchesThatAwaitABackfillKeepNoOthersOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const keys, last, capacity, perSecond, seconds = 40_000, 20, 16, 160, 20
		r, topic := newIndexedRoom(t, keys, last)
		topic.delay = func(bridge.Offset) time.Duration { return 100 * time.Millisecond }
		r.svc.Backend = partlyBackfilled{topic}
		uncovered, _ := protocol.ParseSubject("/t/new")
		var searches sync.WaitGroup
		for i := range bridge.Offset(perSecond * seconds) {
			op := &protocol.Op{Subject: uncovered, Last: last}
			if i%5 == 0 {
				op.Subject = *keySubject(i * 337 % keys)
			}
			searches.Go(func() { _, _ = r.svc.Locate(rights.WithUser(t.Context(), rights.User{Name: fmt.Sprint(i)}), op) })
			time.Sleep(time.Second / perSecond)
		}
		if served := topic.fetches.Load() / last; served < capacity*seconds*9/10 {
			t.Errorf("the broker has served %d of %d rooms", served, capacity*seconds)
		}
		searches.Wait()
		r.wantIdle()
	})
}
