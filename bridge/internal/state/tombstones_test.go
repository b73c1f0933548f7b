package state_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/bridge/port"
)

func mineAfter(partition int32, key string, isPrefix bool, after bridge.Position) port.TombstoneQuery {
	return port.TombstoneQuery{TP: bridge.TopicPartition{Topic: "mine", Partition: partition}, Key: []byte(key), Prefix: isPrefix, After: after}
}

// wantTombstones checks which keys a reader gets tombstones for, and whether it is told that it may miss others.
func (n *shopNode) wantTombstones(q port.TombstoneQuery, keys string, hasGap bool) (head bridge.Position) {
	t := n.s.t
	t.Helper()
	found, err := n.Tombstones(Context(t), q)
	var got []string
	for _, r := range found.Records {
		got = append(got, string(r.Key))
	}
	if err != nil || fmt.Sprint(got) != "["+keys+"]" || (found.MissingTo != bridge.Position{}) != hasGap {
		t.Errorf("a reader of %s after %v gets %v, missing to %v, %v; want %s, with a gap: %v", q.Key, q.After, got, found.MissingTo, err, keys, hasGap)
	}
	return found.Head
}

func TestEvictedTombstonesAreMissingOnlyWhereTheIndexCannotTell(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		n := s.start(t.TempDir(), "", nil)
		for _, key := range []string{"evicted", "stays", "later"} {
			s.order(0, key, "anna")
		}
		first := n.wantTombstones(mineAfter(0, "", true, bridge.Position{}), "", false)
		s.order(0, "evicted", "")
		second := n.wantTombstones(mineAfter(0, "anna/", true, first), "anna/evicted", false)
		serviceOf(n.Node).EvictTombstones("mine")
		s.order(0, "later", "ben")

		n.wantTombstones(mineAfter(0, "anna/", true, first), "anna/later", true)
		n.wantTombstones(mineAfter(0, "anna/evicted", false, first), "", true)
		n.wantTombstones(mineAfter(0, "anna/stays", false, first), "", false)
		n.wantTombstones(mineAfter(0, "anna/later", false, first), "anna/later", false)
		n.wantTombstones(mineAfter(0, "anna/", true, second), "anna/later", false)
		n.wantTombstones(mineAfter(1, "anna/", true, bridge.Position{}), "", false)
	})
}

// A reader may get the old partition's value after the new partition's tombstone.
func TestTombstoneInAnotherPartitionComesWithAGap(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		n := s.start(t.TempDir(), "", nil)
		s.order(0, "moves", "anna")
		s.order(0, "stays", "cleo")
		s.order(1, "moves", "ben")
		s.order(1, "stays", "cleo")
		n.wantTombstones(mineAfter(1, "anna/", true, bridge.Position{}), "anna/moves", true)
		for p := range int32(2) {
			n.wantTombstones(mineAfter(p, "cleo/", true, bridge.Position{}), "", false)
		}
	})
}

func TestTombstonesAreMissingWithoutAState(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		n := s.start(t.TempDir(), "", nil)
		s.order(0, "1", "anna")
		before := n.wantTombstones(mineAfter(0, "", true, bridge.Position{}), "", false)
		serviceOf(n.Node).DisableState("orders")
		time.Sleep(time.Second)
		s.order(0, "1", "")
		q := mineAfter(0, "anna/1", false, before)
		n.wantTombstones(q, "", true)
		if to, err := n.MissingTombstones(Context(t), q); err != nil || !to.After(before) {
			t.Errorf("a reader may miss tombstones up to %v, %v; want a position after %v", to, err, before)
		}
	})
}
