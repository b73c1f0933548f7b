package sched

import (
	"context"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/internal/mono"
)

func withPermits(n int) *Scheduler {
	s := New()
	s.core = newCore(n)
	return s
}

func TestSlowStepsGetHalfOfTheThreadsAndOthersAll(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	for threads, half := range map[int]int{1: 1, 2: 1, 3: 1, 8: 4} {
		runtime.GOMAXPROCS(threads)
		s := New()
		s.keepsHeld = true
		for i := range 2 * threads {
			s.Permit([]Class{Handshake, LongRead}[i%2], User{}).TryAcquire()
		}
		slow := s.Held()
		for range 2 * threads {
			s.Permit(ShortRead, User{}).TryAcquire()
		}
		if slow != half || s.Held() != threads {
			t.Errorf("of %d threads, slow steps have got %d, and all steps %d", threads, slow, s.Held())
		}
	}
}

// Work that was judged short beforehand, as a pass through Kafka's log is, stays so however long it runs.
func TestYieldMakesWorkLongUnlessItKeepsItsClass(t *testing.T) {
	for keepsClass, wantLong := range map[bool]bool{false: true, true: false} {
		synctest.Test(t, func(t *testing.T) {
			s := withPermits(1)
			p := s.Permit(ShortRead, User{})
			p.KeepsClass, p.Began = keepsClass, mono.Now()
			for range 2 * maxShortSlices {
				p.Yield()
				time.Sleep(time.Millisecond)
			}
			p.Release()
			if long := s.Turns(LongRead); long > 0 != wantLong {
				t.Errorf("with KeepsClass %v, it has had %d turns as a long read", keepsClass, long)
			}
		})
	}
}

// Some give up at the very moment of their turn.
func TestAllClassesShareThePermits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := withPermits(3)
		var computing atomic.Int32
		var all sync.WaitGroup
		for i := range 900 {
			all.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), time.Duration(i%200)*time.Millisecond)
				defer cancel()
				p := s.Permit(Class(i%int(numClasses)), User{})
				if p.Acquire(ctx) != nil {
					return
				}
				defer p.Release()
				defer computing.Add(-1)
				if n := computing.Add(1); n > 3 {
					t.Errorf("%d compute at once", n)
				}
				time.Sleep(time.Millisecond)
			})
		}
		all.Wait()
		synctest.Wait()
		if len(s.core.free) != 3 {
			t.Errorf("%d permits are free", len(s.core.free))
		}
	})
}

// A holder that waits for something unforeseen loses its permit, and its late release frees no second one.
func TestPermitExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := withPermits(1)
		stuck, next, third := s.Permit(ShortRead, User{}), s.Permit(Handshake, User{}), s.Permit(Token, User{})
		for range 2 { // The second time, the timer is set for a later expiry.
			began := time.Now()
			if !stuck.TryAcquire() || next.Acquire(t.Context()) != nil || time.Since(began) != MaxHold {
				t.Fatalf("the next holder waited for %v", time.Since(began))
			}
			stuck.Release()
			if third.TryAcquire() {
				t.Fatal("two hold the only permit")
			}
			next.Release()
		}
	})
}

func TestWaitingForASecondPermitReleasesTheFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New()
		s.SetStrict()
		outer, inner := s.Permit(Subscription, User{}), s.Permit(ShortRead, User{})
		ctx := outer.UntilWait(t.Context())
		for _, acquire := range []func(){func() { inner.Await(ctx) }, func() { _ = inner.Acquire(ctx) }} {
			outer.Await(t.Context())
			acquire()
			if outer.IsHeld() || !inner.IsHeld() {
				t.Error("the wrong permit is held")
			}
			inner.Release()
		}
	})
}

// Ops that take far longer than a permit lasts still compute one at a time, and a short op overtakes them all.
func TestLongOpsYield(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := withPermits(1)
		var computing atomic.Int32
		var long sync.WaitGroup
		for range 10 {
			long.Go(func() {
				p := s.Permit(Subscription, User{})
				defer p.Release()
				for range 100 {
					p.Yield()
					if computing.Add(1) > 1 {
						t.Error("two ops compute at once")
					}
					time.Sleep(time.Millisecond)
					computing.Add(-1)
				}
			})
		}
		time.Sleep(200 * time.Millisecond)
		began, short := time.Now(), s.Permit(Subscription, User{})
		short.Await(t.Context())
		short.Release()
		if waited := time.Since(began); waited > 2*time.Millisecond {
			t.Errorf("the short op waited %v", waited)
		}
		long.Wait()
	})
}

// Some give up at the very moment of their turn. Each must get exactly one answer.
func TestPassThenAnswersOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := withPermits(1)
		s.Permit(Token, User{}).TryAcquire()
		var passed, failed atomic.Int32
		for i := range 300 {
			ctx, cancel := context.WithTimeout(t.Context(), time.Duration(i%3)*MaxHold)
			s.PassThen(ctx, Session, User{}, func(err error) {
				cancel()
				if err == nil {
					passed.Add(1)
				} else {
					failed.Add(1)
				}
			})
		}
		time.Sleep(time.Second)
		if passed.Load() < 100 || failed.Load() < 100 || passed.Load()+failed.Load() != 300 || s.Held() > 0 {
			t.Errorf("%d passed, %d failed, and %d permits are held", passed.Load(), failed.Load(), s.Held())
		}
	})
}

// PassThen released the caller's permit with the scheduler's lock held, which was a deadlock.
func TestPassThenReleasesTheCallersPermit(t *testing.T) {
	s := New()
	s.SetStrict()
	outer, passed := s.Permit(Subscription, User{}), make(chan error)
	outer.Await(t.Context())
	s.PassThen(outer.UntilWait(t.Context()), Session, User{}, func(err error) { passed <- err })
	if err := <-passed; err != nil || s.Held() > 0 {
		t.Errorf("%v, and %d permits are held", err, s.Held())
	}
}

// The grant is dated back, as if the waiter's goroutine had got a thread only a second after it.
func TestLateStartDoesNotCountForTheClass(t *testing.T) {
	for name, pass := range map[string]func(*Scheduler){
		"Pass":     func(s *Scheduler) { _ = s.Pass(context.Background(), Session, User{}) },
		"PassThen": func(s *Scheduler) { s.PassThen(context.Background(), Session, User{}, func(error) {}) },
	} {
		synctest.Test(t, func(t *testing.T) {
			s := New()
			s.SetStrict()
			s.core.free, s.core.paused = nil, 1
			go pass(s)
			synctest.Wait()
			s.mu.Lock()
			granted := mono.Now() - int64(time.Second)
			s.wake(s.core.resume(0, granted), granted)
			s.mu.Unlock()
			synctest.Wait()
			if used := s.core.used[Session]; used >= time.Second {
				t.Errorf("%s has used %v", name, used)
			}
		})
	}
}
