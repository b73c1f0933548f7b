package sched

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

// roundTrip answers as many hellos as the window allows. Each handshake ends after that time. It returns their number.
func roundTrip(w *answerWindow, now *time.Time, took time.Duration, isFinished bool) int {
	var answers []answer
	for w.untilRoom(*now) <= 0 {
		answers = append(answers, w.begin(*now))
	}
	*now = now.Add(took)
	for _, a := range answers {
		w.end(a, isFinished, *now)
	}
	return len(answers)
}

// busyWindow returns a window that has grown, and that a crowd keeps from emptying.
func busyWindow(t *testing.T, now *time.Time, usual time.Duration) (_ *answerWindow, size int) {
	w := &answerWindow{initial: 16, usual: usual}
	for range w.initial / 4 {
		w.begin(*now)
	}
	for range 3 {
		size = roundTrip(w, now, usual, true)
	}
	if size < 2*w.initial {
		t.Fatalf("the window has grown only to %d", size)
	}
	return w, size
}

func TestWindowShrinksWhenHandshakesAreSlowOrFail(t *testing.T) {
	const usual = 100 * time.Millisecond
	for took, isFinished := range map[time.Duration]bool{2 * usual: true, usual: false} {
		now := time.Unix(0, 0)
		w, grown := busyWindow(t, &now, usual)
		roundTrip(w, &now, took, isFinished)
		if size := roundTrip(w, &now, usual, true); size > w.initial {
			t.Errorf("after handshakes of %v, finished %v, the window has gone from %d to %d", took, isFinished, grown, size)
		}
	}
}

// A handshake that has outlasted stallTime leaves its client too little time, even if that is usual.
func TestStalledHandshakesGrowNoWindow(t *testing.T) {
	now := time.Unix(0, 0)
	w := &answerWindow{initial: 16, usual: time.Minute}
	if roundTrip(w, &now, stallTime+time.Second, true); w.growth != 0 {
		t.Errorf("the window has grown by %d", w.growth)
	}
}

// Otherwise a long trickle of handshakes would open the window wide for a crowd that follows it.
func TestWindowGrowsOnlyAsFarAsItIsUsed(t *testing.T) {
	now := time.Unix(0, 0)
	w := &answerWindow{initial: 16, usual: time.Second}
	for range w.initial / 2 {
		w.begin(now)
	}
	for range 1000 {
		w.end(w.begin(now), true, now)
	}
	if w.growth != w.initial {
		t.Errorf("the window has grown by %d", w.growth)
	}
}

// A crowd's first handshakes teach its round trip quickly. A window that never empties learns it too, but slowly.
func TestUsualTimeFollowsTheClients(t *testing.T) {
	for others, handshakes := range map[int]int{0: 16, 8: 256} {
		now := time.Unix(0, 0)
		w := &answerWindow{initial: 16}
		for range others {
			w.begin(now)
		}
		for range handshakes {
			w.end(w.begin(now), true, now.Add(time.Second))
		}
		if w.usual < 600*time.Millisecond || w.usual > 700*time.Millisecond {
			t.Errorf("after %d handshakes of a second beside %d others, the usual time is %v", handshakes, others, w.usual)
		}
	}
}

// The next crowd may be a gateway with one core, so it begins with the initial window.
func TestWindowIsResetAfterACrowd(t *testing.T) {
	now := time.Unix(0, 0)
	w := &answerWindow{initial: 16, usual: time.Second}
	for range 3 {
		if size := roundTrip(w, &now, time.Second, true); size != w.initial {
			t.Errorf("a new crowd has got a window of %d", size)
		}
	}
}

// Refused clients retry at once. In the normal queue they would be the newest, and overtake all who are admitted.
func TestRefusedClientsDelayNoAdmittedOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const window = 4
		s, h := withPermits(1), NewHellos(window)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		begin := func(name string, isRefused bool) {
			cpu := s.Permit(Handshake, User{Name: name})
			defer cpu.Release()
			_, _ = h.Begin(ctx, cpu, isRefused)
		}
		for i := range 10 * window {
			go begin(fmt.Sprint(i), true)
		}
		synctest.Wait()
		began := time.Now()
		if begin("anna", false); time.Since(began) > 0 {
			t.Errorf("the admitted client has waited for %v", time.Since(began))
		}
	})
}
