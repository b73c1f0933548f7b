package limiter

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
)

// Users acquire, cancel and release at random. No user holds more than half of the permits, and no request
// waits that could have one.
func TestFairSemaphoreAgainstModel(t *testing.T) {
	type request struct {
		who      int
		cancel   func()
		has      bool
		reported int
	}
	for seed := range uint64(50) {
		synctest.Test(t, func(t *testing.T) {
			r := rand.New(rand.NewPCG(seed, 0))
			size := 1 + r.IntN(8)
			sem := NewFairSemaphore[int](size)
			var all []*request
			var running sync.WaitGroup
			for range 200 {
				if i := r.IntN(2*len(all) + 3); i < len(all) {
					all[i].cancel()
					all = slices.Delete(all, i, i+1)
					synctest.Wait()
				} else {
					ctx, cancel := context.WithCancel(t.Context())
					q := &request{who: r.IntN(2) * r.IntN(3), cancel: cancel}
					all = append(all, q)
					running.Go(func() {
						if end, err := sem.Acquire(ctx, q.who, func() { q.reported++ }); err == nil {
							q.has = true
							<-ctx.Done()
							end()
						}
					})
					if synctest.Wait(); q.has == (q.reported == 1) {
						t.Fatalf("seed %d: has a turn: %v; reported %d waits", seed, q.has, q.reported)
					}
				}
				held, sum := make(map[int]int), 0
				for _, q := range all {
					if q.has {
						held[q.who]++
						sum++
					}
				}
				for _, q := range all {
					most := (size + 1) / 2
					if q.who == 0 {
						most = size
					}
					if held[q.who] > most || sum > size || sem.InUse() != sum || !q.has && sum < size && held[q.who] < most {
						t.Fatalf("seed %d: of %d turns the users have %v, and user %d waits: %v", seed, size, held, q.who, !q.has)
					}
					wanted := slices.ContainsFunc(all, func(w *request) bool {
						return !w.has && (w.who == q.who || w.who == 0 || held[w.who] < (size+1)/2)
					})
					if q.has && sem.HasWaiters(q.who) != wanted {
						t.Fatalf("seed %d: of %d turns the users have %v; one of user %d is wanted: %v", seed, size, held, q.who, wanted)
					}
				}
			}
			for _, q := range all {
				q.cancel()
			}
			if running.Wait(); len(sem.users) != 0 || sem.InUse() != 0 {
				t.Errorf("seed %d: %d users and %d turns are left", seed, len(sem.users), sem.InUse())
			}
		})
	}
}
