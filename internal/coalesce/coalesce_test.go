package coalesce

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// Ten thousand questions at once need only a few requests, and each gets its own answer.
func TestManyQuestionsAreFewRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		requests, asked := 0, 0
		a := New(4, func(_ context.Context, place string, qs []int) (map[int]int, error) {
			mu.Lock()
			requests++
			asked += len(qs)
			mu.Unlock()
			time.Sleep(time.Second)
			out := map[int]int{}
			for _, q := range qs {
				out[q] = q * q
			}
			return out, nil
		})
		var wg sync.WaitGroup
		for i := range 10_000 {
			if i <= 4 { // else chance would decide how many questions the first requests have
				synctest.Wait()
			}
			wg.Go(func() {
				if got, err := a.Ask(t.Context(), "here", i/2); err != nil || got != i/2*(i/2) {
					t.Errorf("%d: %d, %v", i/2, got, err)
				}
			})
		}
		wg.Wait()
		a.Close()
		if requests > 8 || asked > 5_008 {
			t.Errorf("%d requests with %d questions for 5,000 different ones", requests, asked)
		}
		if len(a.destinations) != 0 {
			t.Error("the state of a destination is kept although nobody asks it")
		}
	})
}

// A question that comes while the same question is being asked gets the answer of a later request,
// because the first answer may be out of date.
func TestAnswersAreNotOlderThanTheQuestion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := 0
		a := New(1, func(context.Context, struct{}, []string) (map[string]int, error) {
			n++
			now := n
			time.Sleep(time.Second)
			return map[string]int{"q": now}, nil
		})
		defer a.Close()
		go func() { _, _ = a.Ask(t.Context(), struct{}{}, "q") }()
		time.Sleep(time.Millisecond)
		if got, err := a.Ask(t.Context(), struct{}{}, "q"); got != 2 || err != nil {
			t.Errorf("answer %d, %v: want the answer of the second request", got, err)
		}
	})
}

// If a destination does not answer, callers that ask it wait only until their context ends, and
// callers that ask another one do not wait for it.
func TestDestinationsAreIndependent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := New(1, func(ctx context.Context, place string, _ []int) (map[int]int, error) {
			if place == "silent" {
				<-ctx.Done()
				return nil, ctx.Err()
			}
			return map[int]int{1: 1}, nil
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := a.Ask(ctx, "silent", 1); !errors.Is(err, context.DeadlineExceeded) {
			t.Error(err)
		}
		if got, err := a.Ask(t.Context(), "other", 1); got != 1 || err != nil {
			t.Errorf("%d, %v", got, err)
		}
		a.Close()
		if _, err := a.Ask(t.Context(), "other", 1); !errors.Is(err, ErrClosed) {
			t.Errorf("after Close: %v", err)
		}
	})
}
