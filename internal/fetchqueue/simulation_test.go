package fetchqueue

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"sort"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/sched"
)

// A simulation drives a core with events in virtual time. It has no goroutines, so a seed reproduces its run.
type simulation struct {
	t      *testing.T
	core   core
	random *rand.Rand
	now    int64
	wakeAt int64
	events []event // They are sorted by time.

	brokers map[string]*simBroker
	owners  map[*Ticket]*simReader
	// decodeTime is what each answer takes of the only CPU, which is free again at cpuFree.
	decodeTime time.Duration
	cpuFree    int64
}

type event struct {
	at int64
	do func()
}

type simBroker struct {
	latency time.Duration
	copes   int // Beyond so many fetches at a time, it gives empty answers. 0 means any number.
	running int
}

// A simReader reads as those of package past do: one fetch until its request has begun, and then several at once.
type simReader struct {
	broker, user   string
	class          class
	fetches, bytes int
	isLong         bool

	request           *Request
	tickets           []*Ticket
	asked, ended      int64
	done, read, ahead int
	isRefused         bool
}

const simStart = int64(time.Hour)

func simulate(t *testing.T, run func(*simulation)) {
	for seed := range uint64(4) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			s := &simulation{
				t: t, core: newCore(), random: rand.New(rand.NewPCG(seed, 0)), now: simStart, owners: map[*Ticket]*simReader{},
				brokers: map[string]*simBroker{"a": {latency: 50 * time.Millisecond}, "b": {latency: 50 * time.Millisecond}},
			}
			s.core.limits.Permits = 64
			run(s)
		})
	}
}

// bottlenecks each limit broker a to about 640 fetches of minCost a second.
var bottlenecks = map[string]func(*simulation){
	"broker": func(*simulation) {},
	"rate": func(s *simulation) {
		s.brokers["a"].latency, s.core.limits.BytesPerSecond = 2*time.Millisecond, 640*minCost
	},
	"CPU": func(s *simulation) { s.brokers["a"].latency, s.decodeTime = 2*time.Millisecond, time.Second/640 },
}

func simulateEachBottleneck(t *testing.T, run func(*simulation)) {
	for name, narrow := range bottlenecks {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(s *simulation) {
				narrow(s)
				run(s)
			})
		})
	}
}

func (s *simulation) after(d time.Duration, do func()) {
	at := s.now + int64(d)
	i := sort.Search(len(s.events), func(i int) bool { return s.events[i].at > at })
	s.events = slices.Insert(s.events, i, event{at, do})
}

func (s *simulation) runFor(d time.Duration) {
	end := s.now + int64(d)
	for s.dispatch(); len(s.events) > 0 && s.events[0].at <= end; s.dispatch() {
		next := s.events[0]
		s.now, s.events = next.at, s.events[1:]
		next.do()
	}
	s.now = end
}

func (s *simulation) dispatch() {
	for t := s.core.startNext(s.now); t != nil; t = s.core.startNext(s.now) {
		b := t.flow.broker
		if b.running > b.width.size || s.core.permits > s.core.limits.Permits || b.userPermits[t.user] > half(s.core.limits.Permits) {
			s.t.Fatalf("%d of %d places and %d permits are taken, %d by one user", b.running, b.width.size, s.core.permits, b.userPermits[t.user])
		}
		s.fetch(t, s.owners[t])
	}
	if at := s.core.wakeAt(s.now); at > 0 && at != s.wakeAt {
		s.wakeAt = at
		s.after(time.Duration(at-s.now), func() {})
	}
}

func (s *simulation) fetch(t *Ticket, r *simReader) {
	b := s.brokers[r.broker]
	b.running++
	hasExpired := b.copes > 0 && b.running > b.copes
	s.readAhead(r)
	s.after(b.latency*3/4+time.Duration(s.random.Int64N(int64(b.latency/2))), func() {
		b.running--
		if hasExpired {
			s.core.answered(t, Overloaded, s.now)
			s.core.end(t, s.now)
			s.core.enqueue(t, Fetch{Broker: r.broker, MaxBytes: r.bytes}, s.now)
			return
		}
		s.core.answered(t, Good, s.now)
		s.cpuFree = max(s.cpuFree, s.now) + int64(s.decodeTime)*int64(r.bytes/minCost)
		s.after(time.Duration(s.cpuFree-s.now), func() { s.decoded(t, r) })
	})
}

func (s *simulation) decoded(t *Ticket, r *simReader) {
	s.core.read(t, r.bytes, s.now)
	s.core.end(t, s.now)
	delete(s.owners, t)
	r.tickets = slices.DeleteFunc(r.tickets, func(other *Ticket) bool { return other == t })
	r.done, r.read = r.done+1, r.read+r.bytes
	if r.done == r.fetches {
		r.ended = s.now
	}
	s.readAhead(r)
}

func (s *simulation) readAhead(r *simReader) {
	for r.done+len(r.tickets) < r.fetches && (len(r.tickets) == 0 || r.request.HasBegun() && len(r.tickets) < r.ahead) {
		t := new(Ticket)
		r.tickets, s.owners[t] = append(r.tickets, t), r
		s.core.add(t, r.request, r.isLong, s.now)
		s.core.enqueue(t, Fetch{Broker: r.broker, MaxBytes: r.bytes}, s.now)
	}
}

// ask starts a reader. By default it is a search of a new user, for 20 small batches of broker a.
func (s *simulation) ask(r simReader) *simReader {
	r.asked, r.broker, r.user = s.now, cmp.Or(r.broker, "a"), cmp.Or(r.user, fmt.Sprint(s.random.Int64()))
	r.fetches, r.bytes, r.ahead = cmp.Or(r.fetches, 20), cmp.Or(r.bytes, minCost), cmp.Or(r.ahead, 16)
	r.request = &Request{user: sched.User{Name: r.user}, class: r.class, expected: r.fetches, asked: s.core.newRank(s.now), begun: make(chan struct{})}
	if r.class == search && !s.core.admit(r.request, []string{r.broker}, s.now) {
		r.isRefused, r.ended = true, s.now
		return &r
	}
	s.readAhead(&r)
	if r.class == search {
		s.after(QueueTimeout, func() {
			if !s.core.refuse(r.request, s.now) {
				s.readAhead(&r)
			} else {
				s.core.end(r.tickets[0], s.now)
				r.request.leave()
				r.isRefused, r.ended = true, s.now
			}
		})
	}
	return &r
}

// arrive starts readers at random times, whatever happens to the earlier ones. The result fills as they come.
func (s *simulation) arrive(perSecond float64, d time.Duration, like simReader) *[]*simReader {
	all, end := new([]*simReader), s.now+int64(d)
	var next func()
	next = func() {
		if s.now < end {
			*all = append(*all, s.ask(like))
			s.after(time.Duration(s.random.ExpFloat64()/perSecond*float64(time.Second)), next)
		}
	}
	next()
	return all
}

// served returns how many readers have all their records, and the longest time that any reader has taken so far.
func (s *simulation) served(readers []*simReader) (n int, longest time.Duration) {
	for _, r := range readers {
		longest = max(longest, time.Duration(cmp.Or(r.ended, s.now)-r.asked))
		if r.done == r.fetches {
			n++
		}
	}
	return n, longest
}

func (s *simulation) wantIdle() {
	c := &s.core
	if len(c.active) > 0 || c.permits != 0 || c.longPermits != 0 || c.longWaiting != 0 || len(c.brokers["a"].userPermits)+len(c.brokers["a"].admitted) > 0 {
		s.t.Errorf("%d flows and %d permits are left", len(c.active), c.permits)
	}
}

// The capacity is 32 searches a second. Each search either gets all its records soon after the timeout, or none.
func TestACrowdGetsTheCapacity(t *testing.T) {
	for _, load := range []float64{2.5, 10} {
		simulateEachBottleneck(t, func(s *simulation) {
			const seconds = 15
			crowd := s.arrive(32*load, seconds*time.Second, simReader{})
			s.runFor(time.Minute)
			served, longest := s.served(*crowd)
			_, lastingWait := s.served((*crowd)[len(*crowd)/2:])
			if served < 32*seconds || longest > burstTime+time.Second/2 || lastingWait > QueueTimeout+time.Second {
				s.t.Errorf("at %v times the capacity, %d searches are served, in up to %v, and later in %v", load, served, longest, lastingWait)
			}
			refused := slices.DeleteFunc(*crowd, func(r *simReader) bool { return r.done == r.fetches })
			if slices.ContainsFunc(refused, func(r *simReader) bool { return !r.isRefused || r.done > 0 }) {
				s.t.Error("a search has cost fetches in vain")
			}
			status := s.core.status(s.core.brokers["a"], s.now)
			if isBrokerSlow := s.brokers["a"].latency > 2*time.Millisecond; status.Refusals != int64(len(refused)) || status.LimitsReaders != isBrokerSlow {
				s.t.Errorf("after %d refusals: %+v", len(refused), status)
			}
			s.wantIdle()
		})
	}
}

// Once searches have timed out, those beyond the capacity cost no lookup, and the others wait less than the timeout.
func TestALastingOverloadIsRefusedAtOnce(t *testing.T) {
	simulateEachBottleneck(t, func(s *simulation) {
		const seconds = 10
		s.arrive(320, 3*seconds*time.Second, simReader{})
		s.runFor(2 * seconds * time.Second)
		others := s.arrive(4, seconds*time.Second, simReader{broker: "b"})
		crowd := s.arrive(320, seconds*time.Second, simReader{})
		s.runFor(time.Minute)
		admitted := slices.DeleteFunc(*crowd, func(r *simReader) bool { return r.isRefused && r.ended == r.asked })
		if served, longest := s.served(admitted); served < len(admitted) || served < 32*seconds/3 || longest >= QueueTimeout {
			s.t.Errorf("%d of %d admitted searches are served, in up to %v", served, len(admitted), longest)
		}
		if served, _ := s.served(*others); served < len(*others) {
			s.t.Errorf("%d of %d searches of another broker are served", served, len(*others))
		}
		var burst []*simReader
		for range 200 {
			burst = append(burst, s.ask(simReader{}))
		}
		s.runFor(time.Minute)
		if served, _ := s.served(burst); served < len(burst) {
			s.t.Errorf("after the overload, %d of %d searches are served", served, len(burst))
		}
		s.wantIdle()
	})
}

// A busy node always has some search between its admission and its first fetch. Its limit must end all the same.
func TestAnOverloadEndsOnANodeThatIsNeverIdle(t *testing.T) {
	simulate(t, func(s *simulation) {
		s.core.admit(&Request{user: user("slow lookup"), class: search}, []string{"a"}, s.now)
		s.arrive(320, 10*time.Second, simReader{})
		s.runFor(30 * time.Second)
		var burst []*simReader
		for range 100 {
			burst = append(burst, s.ask(simReader{}))
		}
		s.runFor(time.Minute)
		if served, _ := s.served(burst); served < len(burst) {
			s.t.Errorf("after the overload, %d of %d searches are served", served, len(burst))
		}
	})
}

// One user alone overloads the broker. That one's searches are limited, and leave room for those of others.
func TestOneUsersOverloadLeavesRoomForOthers(t *testing.T) {
	simulateEachBottleneck(t, func(s *simulation) {
		s.arrive(320, 30*time.Second, simReader{user: "flood"})
		s.runFor(20 * time.Second)
		others := s.arrive(4, 5*time.Second, simReader{})
		s.runFor(8 * time.Second)
		waiting := s.core.brokers["a"].admitted[user("flood")]
		if served, _ := s.served(*others); served < len(*others) || waiting > userBurst {
			s.t.Errorf("%d of %d others are served, and %d searches of the user wait", served, len(*others), waiting)
		}
	})
}

// The capacity is 32 searches a second, so a burst of 200 is no reason to refuse any. Of a larger one, as many stay.
func TestABurstIsServedAsFarAsTimeAllows(t *testing.T) {
	for _, size := range []int{200, 1000} {
		simulateEachBottleneck(t, func(s *simulation) {
			var crowd []*simReader
			for range size {
				crowd = append(crowd, s.ask(simReader{}))
			}
			s.runFor(time.Minute)
			if served, longest := s.served(crowd); served < 200 || longest > burstTime+time.Second/2 {
				s.t.Errorf("%d of %d are served, and one has taken %v", served, size, longest)
			}
		})
	}
}

// One user has asked for minutes of work before the others come, and goes on asking.
func TestOneUserCannotStarveOthers(t *testing.T) {
	simulateEachBottleneck(t, func(s *simulation) {
		kind := []class{search, short}[s.random.IntN(2)]
		flood := simReader{user: "flood", class: kind, fetches: ShortFetches - 1}
		for range 500 {
			s.ask(flood)
		}
		s.arrive(100, 10*time.Second, flood)
		s.runFor(time.Second)
		others := s.arrive(4, 8*time.Second, simReader{class: kind})
		s.runFor(10 * time.Second)
		if served, longest := s.served(*others); served < len(*others) || longest > time.Second {
			s.t.Errorf("%d of %d others are served, and one has taken %v", served, len(*others), longest)
		}
	})
}

// Two users can take all turns between them, but only for a burst of requests each.
func TestABacklogOfSeveralUsersLetsOthersIn(t *testing.T) {
	simulateEachBottleneck(t, func(s *simulation) {
		for i := range 3000 {
			s.ask(simReader{user: fmt.Sprint("flood", i%3), class: short})
		}
		s.runFor(time.Second)
		others := s.arrive(2, 5*time.Second, simReader{class: short})
		s.runFor(10 * time.Second)
		if served, longest := s.served(*others); served < len(*others) || longest > QueueTimeout {
			s.t.Errorf("%d of %d others are served, and one has taken %v", served, len(*others), longest)
		}
	})
}

// Long replays are older than any short one. Some are known to be long, and the others turn out to be.
func TestALongReplayDelaysNoShortOne(t *testing.T) {
	simulateEachBottleneck(t, func(s *simulation) {
		var replays []*simReader
		for i := range 100 {
			replays = append(replays, s.ask(simReader{class: short, fetches: 100_000, isLong: i >= 4}))
		}
		s.runFor(5 * time.Second)
		phones := s.arrive(4, 10*time.Second, simReader{class: short})
		s.runFor(11 * time.Second)
		if served, longest := s.served(*phones); served < len(*phones) || longest > 500*time.Millisecond {
			s.t.Errorf("%d of %d short replays are served, and one has taken %v", served, len(*phones), longest)
		}
		if slices.ContainsFunc(replays, func(r *simReader) bool { return r.done < 16 }) {
			s.t.Error("a long replay has starved")
		}
	})
}

// Resumes have no deadline, so their backlog is older than any search.
func TestABacklogOfResumesLeavesSearchesTheirShare(t *testing.T) {
	simulateEachBottleneck(t, func(s *simulation) {
		for range 2000 {
			s.ask(simReader{class: short})
		}
		rooms := s.arrive(8, 10*time.Second, simReader{})
		s.runFor(12 * time.Second)
		if served, _ := s.served(*rooms); served < len(*rooms) {
			s.t.Errorf("%d of %d searches are served", served, len(*rooms))
		}
	})
}

func TestTheWidthReturnsAfterAnOverload(t *testing.T) {
	simulate(t, func(s *simulation) {
		copes := 2 + s.random.IntN(12)
		s.brokers["a"].copes = copes
		crowd := s.arrive(80, 40*time.Second, simReader{})
		s.runFor(5 * time.Second)
		width := &s.core.brokers["a"].width
		for range 200 {
			s.runFor(100 * time.Millisecond)
			if width.size > copes+3 || width.size < copes/2 {
				s.t.Fatalf("the width is %d for a broker that copes with %d", width.size, copes)
			}
		}
		if served, _ := s.served(*crowd); served < 25*copes/2 { // Each place serves one search a second.
			s.t.Errorf("%d searches are served with %d places", served, copes)
		}
		s.brokers["a"].copes = 0
		s.runFor(5 * time.Second)
		if width.size != MaxWidth {
			s.t.Errorf("the width has returned to %d", width.size)
		}
	})
}

func TestALoneReaderLeavesTheWidthAlone(t *testing.T) {
	simulate(t, func(s *simulation) {
		s.ask(simReader{class: short, fetches: 200, ahead: FirstWidth / 2})
		s.runFor(time.Minute)
		if size := s.core.brokers["a"].width.size; size != FirstWidth {
			s.t.Errorf("the width is %d", size)
		}
	})
}

func TestSlowBrokersDelayNoOther(t *testing.T) {
	simulate(t, func(s *simulation) {
		for i := range 1 + s.random.IntN(4) {
			slow := fmt.Sprint("slow", i)
			s.brokers[slow] = &simBroker{latency: 12 * time.Second}
			s.arrive(20, time.Minute, simReader{broker: slow, class: []class{search, short}[i%2]})
		}
		rooms := s.arrive(1, time.Minute, simReader{broker: "b", fetches: 4})
		s.runFor(time.Minute + time.Second)
		if served, longest := s.served(*rooms); served < len(*rooms) || longest > 3*s.brokers["b"].latency {
			s.t.Errorf("%d of %d are served, and one has taken %v", served, len(*rooms), longest)
		}
		for addr, b := range s.core.brokers {
			if status := s.core.status(b, s.now); status.LimitsReaders != (addr != "b") {
				s.t.Errorf("%+v", status)
			}
		}
	})
}

// All clients have one address. Its fetches from a slow broker must leave permits for those from another.
func TestOneUsersSlowBrokerDelaysNoOther(t *testing.T) {
	simulate(t, func(s *simulation) {
		s.arrive(100, time.Minute, simReader{user: "all"})
		s.runFor(2 * time.Second)
		s.brokers["a"].latency = 8 * time.Second
		rooms := s.arrive(5, 20*time.Second, simReader{user: "all", broker: "b", fetches: 4})
		s.runFor(21 * time.Second)
		if served, longest := s.served(*rooms); served < len(*rooms) || longest > 4*s.brokers["b"].latency {
			s.t.Errorf("%d of %d are served, and one has taken %v", served, len(*rooms), longest)
		}
	})
}

// Each fetch of a scan takes seconds of a low rate. Small ones overtake it, but not for more bytes than it has read.
func TestSmallFetchesOvertakeAScan(t *testing.T) {
	for _, like := range []simReader{{class: short}, {class: short, isLong: true}, {class: backfill}} {
		simulate(t, func(s *simulation) {
			s.core.limits.BytesPerSecond, s.brokers["a"].latency = 256<<10, 2*time.Millisecond
			like.fetches, like.bytes, like.ahead = 1000, maxCost, 1
			scan := s.ask(like)
			s.runFor(time.Second)
			for range 20 {
				phone := s.ask(simReader{class: []class{search, short}[s.random.IntN(2)], fetches: 4})
				s.runFor(3 * time.Second)
				if served, took := s.served([]*simReader{phone}); served == 0 || took > 50*time.Millisecond {
					s.t.Fatalf("four small fetches have taken %v", took)
				}
			}
			before := scan.read
			greedy := s.ask(simReader{class: short, fetches: ShortFetches - 1})
			s.runFor(30 * time.Second)
			if scanned := scan.read - before; greedy.read > scanned+2*maxCost || scanned > greedy.read+2*maxCost {
				s.t.Errorf("small fetches have read %d bytes, and the scan %d", greedy.read, scanned)
			}
		})
	}
}

func TestABackfillHasItsShareWhileClientsScan(t *testing.T) {
	simulateEachBottleneck(t, func(s *simulation) {
		var readers []*simReader
		for i := range 108 {
			r := simReader{class: short, fetches: 100_000, bytes: maxCost, ahead: 1, isLong: true}
			if i < MaxWidth/4 {
				r.class, r.user = backfill, "node"
			}
			readers = append(readers, s.ask(r))
		}
		phones := s.arrive(100, 20*time.Second, simReader{class: short})
		rooms := s.arrive(100, 20*time.Second, simReader{})
		s.runFor(20 * time.Second)
		read := map[class]int{}
		for _, r := range slices.Concat(readers, *phones, *rooms) {
			read[r.class] += r.read
		}
		if share := float64(read[backfill]) / float64(read[backfill]+read[short]+read[search]); share < 0.2 || share > 0.5 {
			s.t.Errorf("the backfill has read %.2f of %v", share, read)
		}
	})
}

// Readers that each read as fast as they may keep to the rate together, whatever the size of their fetches.
func TestReadersKeepToTheRate(t *testing.T) {
	simulate(t, func(s *simulation) {
		const rate, seconds = 4 << 20, 20
		s.core.limits.BytesPerSecond, s.brokers["a"].latency, s.brokers["b"].latency = rate, time.Millisecond, time.Millisecond
		var readers []*simReader
		for i := range 10 {
			readers = append(readers, s.ask(simReader{broker: []string{"a", "b"}[i%2], class: short, fetches: 1 << 30, bytes: 4000 << s.random.IntN(9)}))
		}
		s.runFor(seconds * time.Second)
		read := 0
		for _, r := range readers {
			read += r.read
		}
		if read < rate*seconds*95/100 || read > rate*seconds*105/100 {
			s.t.Errorf("%d bytes were read, want about %d", read, rate*seconds)
		}
	})
}
