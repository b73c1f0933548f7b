package waitctx

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/internal/mono"
)

func TestTimeoutEndsLikeThatOfPackageContext(t *testing.T) {
	for _, end := range []string{"nothing", "timeout", "cancel", "parent"} {
		for _, hasWaited := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				parent, cancelParent := context.WithCancel(t.Context())
				defer cancelParent()
				lazy, cancelLazy := WithTimeout(parent, time.Second)
				defer cancelLazy()
				want, cancel := context.WithTimeout(parent, time.Second)
				defer cancel()
				if hasWaited {
					Announce(lazy)
				}
				switch end {
				case "timeout":
					time.Sleep(2 * time.Second)
				case "cancel":
					cancel()
					cancelLazy()
				case "parent":
					cancelParent()
				}
				if lazy.Err() != want.Err() {
					t.Errorf("after %s: got %v, want %v", end, lazy.Err(), want.Err())
				}
				child, cancelChild := context.WithCancel(lazy)
				defer cancelChild()
				<-want.Done()
				synctest.Wait()
				if child.Err() != want.Err() {
					t.Errorf("a child after %s: got %v, want %v", end, child.Err(), want.Err())
				}
			})
		}
	}
}

func TestOnlyAWaitIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var hasWaited atomic.Bool
		ctx, cancel := WithTimeout(OnWait(t.Context(), func() { hasWaited.Store(true) }), time.Second)
		defer cancel()
		closed := make(chan struct{})
		close(closed)
		if Closed(ctx, closed) != nil || ctx.Err() != nil || hasWaited.Load() {
			t.Error("a closed channel counts as a wait")
		}
		if Closed(ctx, nil) == nil || !hasWaited.Load() {
			t.Error("a wait was not reported")
		}
	})
}

func TestForEachIsConcurrentFromTheFirstWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began, calls := time.Now(), make([]int, 20)
		err := ForEach(t.Context(), len(calls), 4, func(ctx context.Context, i int) error {
			calls[i]++
			if i < 8 {
				return nil
			}
			return mono.Sleep(ctx, time.Second)
		})
		if err != nil || time.Since(began) != 3*time.Second {
			t.Errorf("%v after %v", err, time.Since(began))
		}
		err = ForEach(t.Context(), len(calls), 4, func(_ context.Context, i int) error {
			calls[i] += i
			return errors.ErrUnsupported
		})
		for i, n := range calls {
			if n != 1 || !errors.Is(err, errors.ErrUnsupported) {
				t.Errorf("%d was called again, or after an error: %v", i, err)
			}
		}
	})
}

func TestDerivedContextDoesNotResume(t *testing.T) {
	calls := 0
	ctx := OnResume(t.Context(), func() { calls++ })
	derived, cancel := context.WithCancel(ctx)
	defer cancel()
	Resume(ctx)
	Resume(derived)
	if calls != 1 {
		t.Errorf("%d calls", calls)
	}
}
