package state_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/bridge/internal/state"
	"github.com/tidewire/tidewire/bridge/port"
)

// These tests start a node while its cluster lags behind Kafka, so that the build does not reach the end offsets.

// lagAfterRetention stops the coordinator, and returns the directory of a stopped node. Its saved indexes have the keys
// 1, 2 and 3. Kafka has deleted the record of 1 if hasExpired is set, and has an unread record of 4.
func (s *shop) lagAfterRetention(hasExpired bool) (dir string) {
	s.threeOrders()
	dir = s.t.TempDir()
	n := s.start(dir, "", nil, withPermissionTables)
	(&app{topic: "orders"}).want(n, viaResync, "1 2 3")
	n.Stop()
	if hasExpired {
		s.k.Evict(Orders0, 1)
	}
	s.leader.Depose()
	s.order(1, "4", "ben")
	return dir
}

func TestBuildWaitsForAShortLagOnlyIfKeysHaveExpired(t *testing.T) {
	for hasExpired, want := range map[bool]string{true: "anna/2 ben/3 ben/4", false: "anna/1 anna/2 ben/3"} {
		inShop(t, func(t *testing.T, s *shop) {
			n := s.start(s.lagAfterRetention(hasExpired), "", nil)
			endOfLag := time.AfterFunc(2*state.WatchInterval, func() { s.leader.TakeLead() })
			defer endOfLag.Stop()
			(&app{topic: "mine"}).want(n, viaResync, want)
		})
	}
}

func TestListWithExpiredKeysIsStaleUntilALongLagEnds(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		n, all := s.start(s.lagAfterRetention(true), "", nil), &app{topic: "orders"}
		time.Sleep(state.RaftCatchUpTimeout)
		all.want(n, viaResync, "1 2 3")
		if lag, _ := n.StateLag("orders"); lag < time.Minute {
			t.Errorf("the list with an expired key has a lag of only %v", lag)
		}
		s.leader.TakeLead()
		time.Sleep(2 * state.WatchInterval)
		all.want(n, viaResync, "2 3 4")
	})
}

// Each lag ends between a poll for freshness and the first poll for retention.
func TestExpiredKeyGrantsNothingWhenTheLagEnds(t *testing.T) {
	for _, wait := range []time.Duration{state.WatchInterval, state.RaftCatchUpTimeout} {
		inShop(t, func(t *testing.T, s *shop) {
			n := s.start(s.lagAfterRetention(true), "", nil, withPermissionTables)
			time.Sleep(wait + state.WatchInterval/4)
			s.leader.TakeLead()
			for range 30 {
				time.Sleep(state.WatchInterval / 10)
				if keys := n.keys("mine", ""); strings.Contains(keys, "anna/1") {
					t.Fatalf("after a lag of over %v, rules see %q", wait, keys)
				}
			}
			n.wantKeys("after the lag", "mine", "anna/2 ben/3 ben/4")
		})
	}
}

// endsWithHeldRecords makes a held partition look like one that lags, while the coordinator goes on with the others.
type endsWithHeldRecords struct{ port.Offsets }

func (o endsWithHeldRecords) Latest(ctx context.Context, tp port.TopicPartition) (port.Offset, error) {
	return o.End(ctx, tp)
}

// The node has served these keys until now, so a wait would keep nothing from its clients.
func TestAddedPartitionDoesNotWaitForExpiredKeys(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.threeOrders()
		n := s.start(t.TempDir(), "", nil, func(c *bridge.Config) { c.Offsets = endsWithHeldRecords{c.Offsets} })
		time.Sleep(time.Minute)
		s.hold(1, true)
		s.order(1, "4", "ben")
		s.k.Evict(Orders0, 1)
		s.leader.TopicsChanged(TopicMap("orders", 3, 1))
		n.TopicsChanged(TopicMap("orders", 3, 1))
		time.Sleep(2 * state.WatchInterval)
		if n.Unindexed() != 0 {
			t.Error("the build still waits")
		}
	})
}
