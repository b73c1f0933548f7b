package state_test

import (
	"context"
	"errors"
	"strconv"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/bridge/internal/state"
)

// The query of a long list waits for a permit. Those of a short list and of a single key do not.
func TestQueriesOfListsNeedAPermit(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		for i := range 300 {
			s.order(0, strconv.Itoa(i), "anna")
		}
		n := s.start(t.TempDir(), "", nil)
		ask := func(q bridge.StateQuery) error {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			_, err := n.State(ctx, q)
			return err
		}
		list, key := bridge.StateQuery{TP: Orders0, Prefix: true, Most: 1000}, bridge.StateQuery{TP: Orders0, Key: []byte("1"), Most: 10}
		end := serviceOf(n).HoldQueries()
		if err := ask(key); err != nil {
			t.Errorf("a key: %v", err)
		}
		if err := ask(bridge.StateQuery{TP: Orders0, Key: []byte("29"), Prefix: true, Most: 1000}); err != nil {
			t.Errorf("a short list: %v", err)
		}
		if err := ask(list); !errors.As(err, new(*bridge.UnavailableError)) {
			t.Errorf("a list without a permit: %v, want unavailable", err)
		}
		end()
		for range 1000 { // These are more than there are permits.
			if err := ask(list); err != nil {
				t.Fatalf("a list: %v", err)
			}
		}
	})
}

// A list that has freed its walk must decode all keys for its next query, and not only those of that partition.
func TestListFreesItsWalkWhenItShrinksOrWaits(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		const few, many = 10, 300
		for i := range few {
			s.order(0, "a"+strconv.Itoa(i), "anna")
		}
		for i := range many {
			s.order(1, "b"+strconv.Itoa(i), "anna")
		}
		n := s.start(t.TempDir(), "", nil)
		ask := func(partition int32, with *bridge.State) (*bridge.State, error) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			tp := bridge.TopicPartition{Topic: Orders0.Topic, Partition: partition}
			return n.State(ctx, bridge.StateQuery{TP: tp, Prefix: true, Most: 1000, With: with})
		}
		first, err := ask(0, nil)
		if err != nil {
			t.Fatal(err)
		}
		expectDecoded := func(when string, want int) {
			before := state.Visited(first)
			_, err := ask(0, first)
			if got := state.Visited(first) - before; err != nil || got != want {
				t.Errorf("%s, a query decoded %d keys, want %d: %v", when, got, want, err)
			}
		}
		expectDecoded("with the walk", few)
		first.List.Shrink()
		expectDecoded("after Shrink", few+many)
		end := serviceOf(n).HoldQueries()
		if _, err := ask(1, first); err == nil {
			t.Error("a long query has needed no permit")
		}
		end()
		expectDecoded("after a wait", few+many)
	})
}
