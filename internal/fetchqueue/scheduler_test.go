package fetchqueue

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/internal/sched"
)

func ticketOf(s *Scheduler, r *Request) *Ticket {
	t := s.NewTicket()
	t.Add(r, false)
	return t
}

func user(name string) sched.User { return sched.User{Name: name} }

// blockedScheduler returns a Scheduler whose broker has one place, and the ticket that has it.
func blockedScheduler(t *testing.T) (*Scheduler, *Ticket) {
	s := New()
	s.Narrow("a", 1, time.Hour)
	blocker := s.NewInternalTicket()
	if err := blocker.Start(t.Context(), Fetch{Broker: "a"}); err != nil {
		t.Fatal(err)
	}
	return s, blocker
}

func TestASharedFetchHasThePlaceOfItsOldestReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, blocker := blockedScheduler(t)
		oldest, middle, newest := s.NewRequest(user("a")), s.NewRequest(user("b")), s.NewRequest(user("c"))
		own, shared := ticketOf(s, middle), ticketOf(s, newest)
		var order []*Ticket
		var fetches sync.WaitGroup
		for _, ticket := range []*Ticket{own, shared} {
			fetches.Go(func() {
				defer ticket.End()
				if ticket.Start(t.Context(), Fetch{Broker: "a"}) == nil {
					order = append(order, ticket)
				}
			})
		}
		synctest.Wait()
		shared.Add(oldest, false)
		blocker.End()
		fetches.Wait()
		if !slices.Equal(order, []*Ticket{shared, own}) || !oldest.HasBegun() || !newest.HasBegun() {
			t.Errorf("the shared fetch was number %d", 1+slices.Index(order, shared))
		}
	})
}

func TestOnlyASearchThatHasNotBegunIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := blockedScheduler(t)
		for broker, want := range map[string]error{"a": ErrBusy, "b": nil} {
			began, search := time.Now(), s.NewSearch(user("u"), 1)
			err := search.Await(t.Context(), func(ctx context.Context) error {
				ticket := ticketOf(s, search)
				defer ticket.End()
				if err := ticket.Start(ctx, Fetch{Broker: broker}); err != nil {
					return err
				}
				time.Sleep(2 * QueueTimeout)
				return ctx.Err()
			})
			if !errors.Is(err, want) || err != nil && time.Since(began) != QueueTimeout {
				t.Errorf("broker %s: %v after %v", broker, err, time.Since(began))
			}
		}
		want := []BrokerStatus{{Addr: "a", Width: 1, Refusals: 1, LimitsReaders: true}, {Addr: "b", Width: FirstWidth}}
		if got := s.Brokers(); !slices.Equal(got, want) {
			t.Errorf("got %+v", got)
		}
		time.Sleep(refusalMemory)
		if s.Brokers()[0].LimitsReaders {
			t.Error("the broker is still named")
		}
	})
}

// A fetch that ends while it waits, or that has read less than was counted, leaves no debt to the others.
func TestFetchesThatEndOweNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, reached := New(), map[Obstacle]int{}
		s.SetLimits(Limits{Permits: 4, BytesPerSecond: 1 << 10, Reached: func(limit Obstacle) { reached[limit]++ }})
		start := func(timeout time.Duration) (*Ticket, time.Duration) {
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			began, ticket := time.Now(), ticketOf(s, s.NewRequest(user("u")))
			_ = ticket.Start(ctx, Fetch{Broker: "a"})
			return ticket, time.Since(began)
		}
		unread, _ := start(time.Hour)
		if _, took := start(time.Second); took != time.Second || s.PermitsHeld() != 1 {
			t.Errorf("nothing was counted before it was read: %v", took)
		}
		unread.End()
		small, took := start(time.Hour)
		if took > 0 {
			t.Errorf("%v are owed for nothing", took)
		}
		small.Read(2 << 10)
		small.End()
		last, took := start(time.Hour)
		last.End()
		if took < time.Second-rateBurst || took > 2*time.Second || reached[Rate] != 2 || reached[Permits] > 0 {
			t.Errorf("two seconds' worth cost %v, and these limits were reached: %v", took, reached)
		}
	})
}

// Lookups count towards an exhausted quota, so only one search waits for it. Those that can use another broker pass.
func TestALongPauseAdmitsOneSearch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New()
		admit := func(brokers ...string) error {
			return s.NewSearch(user("anna"), 1).Admit(len(brokers), func(i int) string { return brokers[i] })
		}
		ctx, cancel := context.WithTimeout(t.Context(), longPause/2)
		defer cancel()
		if s.NewInternalTicket().Start(ctx, Fetch{Broker: "paused", Pace: func() time.Duration { return longPause }}) == nil {
			t.Fatal("a fetch has started during the pause")
		}
		if first, second, third := admit("paused"), admit("paused"), admit("paused", "free"); first != nil || !errors.Is(second, ErrBusy) || third != nil {
			t.Errorf("the searches have got %v, %v and %v", first, second, third)
		}
		time.Sleep(longPause)
		if err := admit("paused"); err != nil {
			t.Errorf("after the pause: %v", err)
		}
	})
}

// A broker stalls once. Afterwards it has room for all searches, but their lookups are so slow that more than
// maxAdmittedUsers make them at a time.
func TestSlowLookupsDoNotProlongAnOverload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const perSecond, seconds = 200, 15
		const stall, lookup, fetch = 4 * time.Second, 300 * time.Millisecond, 2 * time.Millisecond
		s, blocker := blockedScheduler(t)
		time.AfterFunc(stall, blocker.End)
		search := func(who sched.User) error {
			r := s.NewSearch(who, 1)
			if err := r.Admit(1, func(int) string { return "a" }); err != nil {
				return err
			}
			defer r.Leave()
			time.Sleep(lookup)
			ticket := ticketOf(s, r)
			defer ticket.End()
			small := Fetch{Broker: "a", MaxBytes: 1}
			err := r.Await(t.Context(), func(ctx context.Context) error { return ticket.Start(ctx, small) })
			time.Sleep(fetch)
			return err
		}
		var searches sync.WaitGroup
		var early, late atomic.Int64
		for i := range perSecond * seconds {
			refusals := &early
			if time.Duration(i)*time.Second/perSecond > stall+overloadMemory+2*time.Second {
				refusals = &late
			}
			searches.Go(func() {
				if search(user(strconv.Itoa(i))) != nil {
					refusals.Add(1)
				}
			})
			time.Sleep(time.Second / perSecond)
		}
		if searches.Wait(); early.Load() == 0 || late.Load() > 0 {
			t.Errorf("%d searches were refused around the stall, and %d long after it", early.Load(), late.Load())
		}
	})
}
