package state_test

import (
	"fmt"
	"testing"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/waitctx"
)

// The partitions of a page have a query each. An edge node still needs only as many calls to its voter as the rows need
// batches.
func TestPartitionsOfAPageShareTheirCalls(t *testing.T) {
	for rowsEach, wantCalls := range map[int]int64{10: 1, 200: 2} {
		inShop(t, func(t *testing.T, s *shop) {
			var keys [2][][]byte
			for i := range 2 * rowsEach {
				keys[i%2] = append(keys[i%2], fmt.Append(nil, i))
				s.order(int32(i%2), fmt.Sprint(i), "anna")
			}
			edge := s.start("", "", s.start(t.TempDir(), "", nil))
			var states []*bridge.State
			for p := range int32(2) {
				state, err := edge.StateOfKeys(Context(t), orders(p), keys[p])
				if err != nil {
					t.Fatal(err)
				}
				states = append(states, state)
			}
			states[1].List.(interface{ PrefetchWith(port.StateList) }).PrefetchWith(states[0].List)
			edge.calls.Store(0)
			for p, state := range states {
				var got [][]byte
				err := state.Read(Context(t), nil, func(batch bridge.Replayed) error {
					for _, r := range batch.Records {
						got = append(got, r.Key)
					}
					return nil
				})
				if err != nil || fmt.Sprint(got) != fmt.Sprint(keys[p]) {
					t.Errorf("partition %d has %s, %v", p, got, err)
				}
			}
			if edge.wantFetched("on the edge", 0); edge.calls.Load() != wantCalls {
				t.Errorf("%d calls for %d rows in each partition, want %d", edge.calls.Load(), rowsEach, wantCalls)
			}
		})
	}
}

// A reader keeps its CPU permit from one batch to the next, so it must learn of each call to the voter.
func TestShortListAnnouncesEachCallToTheVoter(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		var keys [][]byte
		for i := range 600 {
			keys = append(keys, fmt.Append(nil, i))
			s.order(0, fmt.Sprint(i), "anna")
		}
		edge := s.start("", "", s.start(t.TempDir(), "", nil))
		state, err := edge.StateOfKeys(Context(t), orders(0), keys)
		if err != nil {
			t.Fatal(err)
		}
		edge.calls.Store(0)
		announced := map[int64]bool{}
		ctx := waitctx.OnWait(Context(t), func() { announced[edge.calls.Load()] = true })
		if err := state.Read(ctx, nil, func(bridge.Replayed) error { return nil }); err != nil {
			t.Fatal(err)
		}
		if calls := edge.calls.Load(); calls != 3 || !announced[0] || !announced[1] || !announced[2] {
			t.Errorf("%d calls, and waits were announced after so many of them: %v", calls, announced)
		}
	})
}
