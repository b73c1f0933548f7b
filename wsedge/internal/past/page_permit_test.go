package past

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/rights"
)

// slowKafkaPager has one key in each partition. The records of the topic "far" take a minute to come from
// Kafka.
type slowKafkaPager struct {
	oneTopic
	reading atomic.Int32 // the pages that are keeping what they have read in memory
}

func (*slowKafkaPager) StateKeys(_ context.Context, q bridge.KeyQuery) (*bridge.KeyList, error) {
	list := &bridge.KeyList{Parts: make([]bridge.ListedPart, len(q.Partitions))}
	for i := range q.Partitions {
		list.Keys = append(list.Keys, bridge.ListedKey{Key: []byte{byte(i)}, Part: i})
	}
	return list, nil
}

func (p *slowKafkaPager) StateOfKeys(ctx context.Context, tp bridge.TopicPartition, keys [][]byte) (*bridge.State, error) {
	near, err := busyPager{}.StateOfKeys(ctx, tp, keys)
	if tp.Topic != "far" {
		return near, err
	}
	return bridge.NewState(tp, bridge.TopicID{}, near.Head, near.List.Positions(), func(ctx context.Context, before func(context.Context) error, emit func(bridge.Replayed) error) error {
		p.reading.Add(1)
		defer p.reading.Add(-1)
		if err := before(ctx); err != nil {
			return err
		}
		time.Sleep(time.Minute)
		return near.Read(ctx, nil, emit)
	}), nil
}

// Many pages wait for a slow Kafka. They must not hold the permits that pages need which are read locally.
func TestPagesDoNotWaitForTheFetchesOfOthers(t *testing.T) {
	for _, order := range []bridge.Order{bridge.ByKey, bridge.ByChange} {
		synctest.Test(t, func(t *testing.T) {
			svc, pager := newRoom(t).svc, new(slowKafkaPager)
			svc.Backend = pager
			ask := func(ctx context.Context, user, topic string) {
				subject := &protocol.Subject{Topic: topic, Kind: protocol.TopicPattern}
				p, oe := svc.buildPage(rights.WithUser(ctx, rights.User{Name: user}), subject, nil, protocol.Page{Limit: 5, Order: order}, bridge.TopicView{Partitions: 2})
				if ctx.Err() == nil && (oe != nil || len(p.rows) != 2) {
					t.Errorf("order %d, a page of %s: %+v, %v", order, topic, p, oe)
				}
			}
			var wg sync.WaitGroup
			expiring, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			for i := range 3 * maxPages {
				wg.Go(func() { ask([]context.Context{t.Context(), t.Context(), expiring}[i%3], fmt.Sprint(i%4), "far") })
			}
			if synctest.Wait(); pager.reading.Load() != maxPages {
				t.Errorf("order %d: %d pages wait for Kafka with their records", order, pager.reading.Load())
			}
			begun := time.Now()
			if ask(t.Context(), "0", "near"); time.Since(begun) > 0 {
				t.Errorf("order %d: a page that needs no Kafka took %v", order, time.Since(begun))
			}
			if wg.Wait(); svc.pages.InUse()+svc.fetchingPages.InUse() > 0 {
				t.Errorf("order %d: permits are left", order)
			}
		})
	}
}
