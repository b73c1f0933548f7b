package sched

import (
	"fmt"
	"math"
	"math/rand/v2"
	"testing"
	"time"
)

// A job always wants to compute. It queues again as soon as it has had a turn.
type job struct {
	waiter
	class   Class
	step    time.Duration
	used    time.Duration
	queued  int64
	longest time.Duration // of its waits
}

// simulate runs jobs on one permit, whose pauses take that long.
func simulate(jobs []*job, pause, duration time.Duration) {
	c, now, jobOf := newCore(1), int64(0), map[*waiter]*job{}
	for _, j := range jobs {
		jobOf[&j.waiter] = j
		if !c.tryAcquire(&j.waiter, j.class, now) {
			c.enqueue(&j.waiter, j.class, now)
		}
	}
	for j := jobs[0]; now < int64(duration); {
		j.longest = max(j.longest, time.Duration(now-j.queued))
		now += int64(j.step)
		j.used, j.queued = j.used+j.step, now
		c.enqueue(&j.waiter, j.class, now)
		next := c.release(&j.waiter, now)
		if next == nil {
			now += int64(pause)
			next = c.resume(pause, now)
		}
		j = jobOf[next]
	}
	for _, j := range jobs {
		j.longest = max(j.longest, time.Duration(now-j.queued))
	}
}

// crowd returns jobs of one user, or without a name of as many users.
func crowd(n int, class Class, step time.Duration, name string) (jobs []*job) {
	for i := range n {
		j := &job{class: class, step: step}
		j.user.Name = name
		if name == "" {
			j.user.Name = fmt.Sprint(i)
		}
		jobs = append(jobs, j)
	}
	return jobs
}

func usedBy(jobs []*job) (sum time.Duration) {
	for _, j := range jobs {
		sum += j.used
	}
	return sum
}

// Whatever happens, all classes together hold no more than the permits, and the slow ones no more than half. No permit
// is lost, or idle while anybody waits who may have it. A slow step may wait for a permit that is paused.
func TestPermitsAreConserved(t *testing.T) {
	for seed := range uint64(200) {
		random := rand.New(rand.NewPCG(seed, 0))
		permits := 1 + random.IntN(4)
		c, now := newCore(permits), int64(0)
		jobs := crowd(60, 0, 0, "one")
		holders, waiters := map[*waiter]bool{}, map[*waiter]bool{}
		for range 1000 {
			now += random.Int64N(int64(50 * time.Microsecond))
			j := jobs[random.IntN(len(jobs))]
			w := &j.waiter
			var next *waiter
			switch holder, _ := c.nextExpiry(); {
			case c.paused > 0 && random.IntN(3) == 0:
				next = c.resume(time.Duration(random.IntN(2e6)), now)
			case holder != nil && random.IntN(3) == 0:
				w = holder
				fallthrough
			case holders[w]:
				delete(holders, w)
				next = c.release(w, now)
			case waiters[w]:
				delete(waiters, w)
				c.queues[j.class].remove(w)
			default:
				j.class = Class(random.Uint64N(1 + seed%uint64(numClasses)))
				if c.tryAcquire(w, j.class, now) {
					holders[w] = true
				} else {
					waiters[w] = true
					c.enqueue(w, j.class, now)
				}
			}
			if next != nil {
				if !waiters[next] {
					t.Fatalf("seed %d: a permit went to somebody who did not wait", seed)
				}
				delete(waiters, next)
				holders[next] = true
			}
			slow, mayGo := 0, false
			for _, j := range jobs {
				if holders[&j.waiter] && j.class.isSlow() {
					slow++
				}
			}
			for _, j := range jobs {
				mayGo = mayGo || waiters[&j.waiter] && (!j.class.isSlow() || slow < max(1, permits/2) && c.paused == 0)
			}
			if len(holders)+len(c.free)+c.paused != permits || slow > max(1, permits/2) || len(c.free) > 0 && mayGo {
				t.Fatalf("seed %d: of %d permits, %d are held, %d free and %d paused; %d wait", seed, permits, len(holders), len(c.free), c.paused, len(waiters))
			}
		}
	}
}

// One job's wait does not depend on the size of a crowd in another class, or of one user's flood in its own.
func TestNoClassAndNoUserStarves(t *testing.T) {
	for seed := range uint64(50) {
		random := rand.New(rand.NewPCG(seed, 0))
		step := func() time.Duration { return time.Duration(1+random.IntN(10)) * 100 * time.Microsecond }
		anna := crowd(1, Class(random.IntN(int(numClasses))), step(), "anna")
		jobs := crowd(500, anna[0].class, step(), "eve")
		for class := range numClasses {
			if class != anna[0].class && random.IntN(3) == 0 {
				jobs = append(jobs, crowd(200, class, step(), "")...)
			}
		}
		simulate(append(jobs, anna...), 0, 5*time.Second)
		if turns := anna[0].used / anna[0].step; turns < 25 {
			t.Errorf("seed %d: anna had %d turns in class %d", seed, turns, anna[0].class)
		}
	}
}

func TestSharesOfClasses(t *testing.T) {
	const step = 100 * time.Microsecond
	for class, want := range map[Class]time.Duration{Token: 500, ShortRead: 500, LongRead: 100, Session: 170, Request: 170, Accept: 90} {
		many := crowd(1000, class, step, "")
		simulate(append(crowd(2, Subscription, step, ""), many...), 0, time.Second)
		if got := usedBy(many).Round(10 * time.Millisecond); got != want*time.Millisecond {
			t.Errorf("beside subscriptions, class %d got %v of a second", class, got)
		}
	}
}

// A crowd with cheap first ops waits outside, which takes less memory. One with costly ops would time out there.
func TestAdmissionsKeepPaceWithFirstOps(t *testing.T) {
	for step, want := range map[time.Duration]float64{20 * time.Microsecond: 0.75, time.Millisecond: 10} {
		outside, inside := crowd(10, Session, stepCost, ""), crowd(10, FirstOps, step, "")
		simulate(append(inside, outside...), 0, time.Second)
		if got := float64(usedBy(outside)/stepCost) / float64(usedBy(inside)/step); math.Abs(got/want-1) > 0.05 {
			t.Errorf("for each first op of %v, %.2f clients were admitted, want %v", step, got, want)
		}
	}
}

// A pause that the slice itself has caused lengthens no slice, and after a stall others still get their turns soon.
func TestSliceAfterAPause(t *testing.T) {
	for pause, want := range map[time.Duration]time.Duration{2 * time.Millisecond: minSlice, 13 * time.Millisecond: 10 * time.Millisecond, time.Minute: maxSlice} {
		c := newCore(1)
		c.free, c.paused = nil, 1
		if c.resume(pause, 0); c.free[0] != want {
			t.Errorf("a pause of %v is followed by a slice of %v, want %v", pause, c.free[0], want)
		}
	}
}

// If a slow signature lost its permit, further ones would begin beside it, and take all threads.
func TestSlowHandshakeKeepsItsPermit(t *testing.T) {
	c := newCore(1)
	c.tryAcquire(new(waiter), Handshake, 0)
	if _, at := c.nextExpiry(); time.Duration(at) < 100*time.Millisecond {
		t.Errorf("it expires after %v", time.Duration(at))
	}
}

// Waking the next holder takes time too. If that were free, a slice of tiny steps would last many times as long.
func TestHandoverCountsAgainstTheSlice(t *testing.T) {
	const handover = 100 * time.Microsecond
	c, now := newCore(1), int64(0)
	for w := new(waiter); c.tryAcquire(w, Token, now); c.release(w, now) {
		now += int64(handover)
		c.start(w, now)
	}
	if time.Duration(now) > minSlice+handover {
		t.Errorf("the slice has lasted %v", time.Duration(now))
	}
}

func TestIdleClassSavesNothingUp(t *testing.T) {
	c, now := newCore(1), int64(0)
	var busy, first, second waiter
	for range 1000 {
		c.tryAcquire(&busy, ShortRead, now)
		now += int64(time.Millisecond)
		c.release(&busy, now)
		c.resume(0, now)
	}
	c.tryAcquire(&first, Token, now)
	c.enqueue(&second, Token, now)
	c.enqueue(&busy, ShortRead, now)
	c.release(&first, now+int64(2*time.Millisecond))
	if c.resume(0, now) != &busy {
		t.Error("the class that was idle goes on")
	}
}

// Each client connects again as soon as it is in, so it is always the newest.
func TestSteadyLoadStarvesNoConnection(t *testing.T) {
	for _, address := range []string{"", "proxy"} {
		jobs := crowd(200, Session, time.Millisecond, address)
		simulate(jobs, 0, 10*time.Second)
		for i, j := range jobs {
			if j.longest > 500*time.Millisecond {
				t.Fatalf("client %d waited %v", i, j.longest)
			}
		}
	}
}

// The oldest of a large crowd have too little time left, so they get no turns, while those of a small one do.
func TestNewestOfALargeCrowdGoFirst(t *testing.T) {
	const turns = 10
	for size, wantOldest := range map[int]int{maxFairWaiters: turns / 2, maxFairWaiters + turns: 0} {
		q := queue{isForConnections: true}
		for _, j := range crowd(size, Session, 0, "") {
			q.push(&j.waiter, 0)
		}
		oldest := 0
		for range turns {
			if q.pop(0).number <= turns {
				oldest++
			}
		}
		if oldest != wantOldest {
			t.Errorf("the oldest of %d have got %d of %d turns, want %d", size, oldest, turns, wantOldest)
		}
	}
}

// A connection that has waited too long would time out during its handshake, so its turn goes to a younger one.
func TestFairTurnSkipsWhoWaitedTooLong(t *testing.T) {
	q, jobs := queue{isForConnections: true}, crowd(4, Session, 0, "")
	for i, j := range jobs {
		q.push(&j.waiter, int64(i)*int64(time.Second))
	}
	if now := int64(3500 * time.Millisecond); q.pop(now) != &jobs[3].waiter || q.pop(now) != &jobs[1].waiter {
		t.Error("the turns are not those of the newest, and of the oldest that has waited less than three seconds")
	}
}

// A slow step that ends a slice leaves room for another, but that room is for the one that waits already.
func TestNewSlowStepOvertakesNoneThatWaits(t *testing.T) {
	c := newCore(2)
	var first, second, third waiter
	c.tryAcquire(&first, LongRead, 0)
	c.enqueue(&second, LongRead, 0)
	c.release(&first, int64(time.Millisecond))
	if c.tryAcquire(&third, LongRead, 0) || c.resume(0, 0) != &second {
		t.Error("the step that has waited is not next")
	}
}

// Live records fill the core, so each pause is long. The waiters neither starve nor take over.
func TestBusyNodeGivesAlmostHalfOfItsTime(t *testing.T) {
	for _, pause := range []time.Duration{minSlice, 10 * time.Millisecond, maxSlice} {
		jobs := crowd(100, ShortRead, 100*time.Microsecond, "")
		simulate(jobs, pause, 10*time.Second)
		if used := usedBy(jobs); used < 4*time.Second || used > 5100*time.Millisecond {
			t.Errorf("with pauses of %v, the waiters got %v of 10 s", pause, used)
		}
	}
}

func TestNobodyIsAdmittedWhileManyWaitForTheirFirstOps(t *testing.T) {
	for waiting, isAdmitted := range map[int]bool{maxFirstOps - 2: true, maxFirstOps + 2: false} {
		outside := crowd(10, Session, stepCost, "")
		simulate(append(crowd(waiting, FirstOps, stepCost, ""), outside...), 0, 10*time.Millisecond)
		if usedBy(outside) > 0 != isAdmitted {
			t.Errorf("beside %d, admissions got %v", waiting, usedBy(outside))
		}
	}
}

func TestOverflowGetsEverySecondTurn(t *testing.T) {
	flood := crowd(500, Token, time.Millisecond, "eve")
	simulate(append(crowd(100, Token, time.Millisecond, ""), flood...), 0, 10*time.Second)
	if used := usedBy(flood); used.Round(time.Second) != 5*time.Second {
		t.Errorf("one user's flood got %v of 10 s", used)
	}
}

// On a full core, a holder may run long after its grant. If that used up the slice, each pause would allow only one step.
func TestLateStartKeepsTheSlice(t *testing.T) {
	c, late := newCore(1), int64(15*time.Millisecond)
	var first, second waiter
	c.tryAcquire(&first, Token, 0)
	c.enqueue(&second, Token, 0)
	c.start(&first, late)
	if c.release(&first, late) != &second {
		t.Error("the permit has paused")
	}
}

// Key exchanges share a pause, but a signature with RSA does not.
func TestHandshakesBetweenTwoPauses(t *testing.T) {
	for step, want := range map[time.Duration]int{400 * time.Microsecond: 6, 3 * time.Millisecond: 1} {
		c := newCore(1)
		for range 2 {
			var w waiter
			steps := 0
			for ; c.tryAcquire(&w, Handshake, 0); steps++ {
				c.release(&w, int64(step))
			}
			if steps != want {
				t.Errorf("the permit paused after %d steps of %v, want %d", steps, step, want)
			}
			c.resume(0, 0)
		}
	}
}
