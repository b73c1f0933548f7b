package replication

import (
	"context"
	"reflect"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/replication/follow"
)

// An edge node can copy the cache of the voter that it follows, byte for byte. If it cannot, it
// gets an error at once.
func TestCacheOfAVoter(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		orders, to := bridge.TopicPartition{Topic: "orders", Partition: 3}, bridge.Position{Epoch: 7, Seqno: 9}
		want := []bridge.CachedRun{
			{Settings: 1 << 63, Arrived: 1 << 41, Before: bridge.Position{Epoch: 5, Seqno: 1}, Kept: [][]byte{{1, 'a'}, {2, 0xff}}, Records: []cache.Record{
				{Pos: cache.Position{Epoch: 5, Seqno: 2}, Timestamp: -1}, {Key: []byte{}, Pos: cache.Position{Epoch: 7, Seqno: 1}, Timestamp: 1 << 50}}},
			{Before: bridge.Position{Epoch: 7, Seqno: 1}, Kept: [][]byte{{0}}, Records: []cache.Record{{Key: []byte("k"), Pos: to}}},
		}
		busy, free := make(chan struct{}), make(chan struct{})
		c := newCluster(t, 1, 1, withEdges)
		c.svcs[0].cached = func(ctx context.Context, tp bridge.TopicPartition, up bridge.Position, emit func(bridge.CachedRun) error) error {
			switch {
			case tp.Topic == "slow":
				busy <- struct{}{}
				<-free
			case tp == orders && up == to:
				for _, r := range want {
					if err := emit(r); err != nil {
						return err
					}
				}
				return nil
			case tp.Topic == "odd":
				return emit(bridge.CachedRun{Before: to, Kept: [][]byte{{1}}, Records: []cache.Record{{Pos: to}}})
			}
			return bridge.ErrNotCached
		}
		c.propose(0, "a")
		e := c.edge("e1", nil)
		e.waitCaughtUp(t)
		ask := func(tp bridge.TopicPartition) (got []bridge.CachedRun, err error) {
			err = e.Cached(t.Context(), tp, to, func(r bridge.CachedRun) error { got = append(got, r); return nil })
			return got, err
		}
		if got, err := ask(orders); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%v %+v", err, got)
		}
		refused := func(topic, why string) {
			t.Helper()
			if got, err := ask(bridge.TopicPartition{Topic: topic}); len(got) > 0 || err == nil || !strings.Contains(err.Error(), why) {
				t.Errorf("%s: %v %v", topic, got, err)
			}
		}
		refused("none", bridge.ErrNotCached.Error())
		refused("odd", "invalid record")
		slow := make(chan error)
		for range follow.MaxCopies {
			eventually(t, "a copy takes its time", func() bool {
				go func() {
					_, err := ask(bridge.TopicPartition{Topic: "slow"})
					slow <- err
				}()
				select {
				case <-busy:
					return true
				case <-slow: // the voter was not reached
					return false
				}
			})
		}
		refused("orders", "other edge nodes")
		close(free)
		for range follow.MaxCopies {
			if err := <-slow; err == nil {
				t.Error("a slow copy succeeded, although the voter returned an error")
			}
		}
	})
}
