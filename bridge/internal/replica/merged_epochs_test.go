package replica_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/bridge/internal/ledger"
)

// A merge lowers the positions of old records. If it came between two fetches of a fill's step, the cache panicked
// because its positions fell, or it kept positions that no reader could resume from.
func TestEpochsAreMergedDuringAFill(t *testing.T) {
	const perEpoch = 6 // The fake Kafka returns three records at a time.
	// The merge gives new positions to the offsets from perEpoch to 2*perEpoch.
	for name, mergeAt := range map[string]bridge.Offset{"within": perEpoch + 3, "after": 3 * perEpoch} {
		t.Run("the step is "+name+" the merged epochs", func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRestart(t, 8)
				r.start(2 << 20) // This starts the leader.
				written := 0
				openEpoch := func() {
					r.leader.TakeLead()
					for range perEpoch {
						written++
						r.kafka.Write(Orders0, "", fmt.Sprint(written))
					}
					r.leader.WantNext(Orders0, r.kafka.EndOf(Orders0))
				}
				epochs := func() (n int) {
					r.leader.Replica.StartedPartition(Orders0).View(func(l *ledger.Ledger) { n = len(l.Epochs()) })
					return n
				}
				for epochs() < ledger.MaxEpochs {
					openEpoch()
				}

				n := r.start(1 << 20)
				var once sync.Once
				r.beforeFetch = func(_ context.Context, from bridge.Offset) error {
					if from == mergeAt {
						once.Do(func() {
							openEpoch()
							n.WantNext(Orders0, r.kafka.EndOf(Orders0))
						})
					}
					return nil
				}
				finishFill(t, n)
				got, want := n.Shown(Orders0), Replay(t, n.Bridge, Orders0, 0, written)
				if !slices.Equal(got, want) {
					t.Errorf("the cache has\n%.100s\nwant\n%.100s", fmt.Sprint(got), fmt.Sprint(want))
				}
				if written <= (ledger.MaxEpochs-1)*perEpoch {
					t.Errorf("no epoch was merged after %d records", written)
				}
			})
		})
	}
}
