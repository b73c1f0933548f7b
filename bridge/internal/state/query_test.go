package state_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
)

// The query of a list waits for a permit, however short the list is. That of a single key does not.
func TestQueriesOfListsNeedAPermit(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.threeOrders()
		n := s.start(t.TempDir(), "", nil)
		ask := func(q bridge.StateQuery) error {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			_, err := n.State(ctx, q)
			return err
		}
		list, key := bridge.StateQuery{TP: Orders0, Prefix: true, Most: 10}, bridge.StateQuery{TP: Orders0, Key: []byte("1"), Most: 10}
		end := serviceOf(n).HoldQueries()
		if err := ask(key); err != nil {
			t.Errorf("a key: %v", err)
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
