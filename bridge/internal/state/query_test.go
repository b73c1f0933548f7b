package state_test

import (
	"context"
	"errors"
	"strconv"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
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
