package fetchqueue

import (
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/limiter"
	"github.com/tidewire/tidewire/internal/sched"
)

const (
	// rateBurst is how much unused time the rate saves. It is short, because live records wait while a burst is decoded.
	rateBurst = 20 * time.Millisecond
	// A fetch first counts with the size of its flow's last answer, within these limits, so that fetches which wait
	// together do not start at the same moment. A smaller fetch takes about as much CPU as one of minCost bytes.
	minCost, maxCost = 32 << 10, 1 << 20
	// A fetch is small if it asks for no more than maxSmallFetch bytes.
	maxSmallFetch = 256 << 10
)

// An Obstacle is what keeps a fetch from starting.
type Obstacle uint8

const (
	None    Obstacle = iota
	Broker           // The broker has no free place, or has throttled the node.
	Permits          // The node, or the fetch's user, has too many fetches under way.
	Rate             // The node has read too many bytes.
)

// A core has the state of a Scheduler. Its times are those of mono.Now.
type core struct {
	limits  Limits
	brokers map[string]*broker
	active  []*flow // These flows have waiting tickets.
	serial  int64   // This is the last serial number of a rank.
	served  int64   // This is the virtual time at which the last fetch has started: see flow.used.
	// largeEnd is the virtual time at which the last large fetch ends. Small ones that end before it need not wait for
	// the rate, or the reader of one key would wait for a megabyte of a scan before each of its batches.
	largeEnd int64

	permits, longPermits int // So many are held.
	longWaiting          int // So many tickets of the class long wait.
	rate                 limiter.Rate
	rateLimitedAt        int64 // The rate has last kept a fetch from starting then.
}

// A broker has the queue for one address. The empty address stands for fetches whose broker the caller does not know.
type broker struct {
	addr    string
	width   width
	running int // So many fetches have a place.
	permits int // Its fetches hold so many of the node's permits.
	// userPermits has those of each user. With one count for all brokers, a slow one could take all of a user's.
	userPermits map[sched.User]int
	pauseEnds   int64
	isPauseLong bool
	flows       [classes]flow

	// admitted counts each user's searches that have yet to begin: see admission.go.
	admitted     map[sched.User]int
	isOverloaded bool
	lastRefusal  int64 // A refusal has last prolonged the overload then, whatever the obstacle was.

	refusals  int64
	refusedAt int64 // A search was last refused then while it waited for the broker itself.
}

func newCore() core { return core{brokers: map[string]*broker{}} }

func (c *core) broker(addr string) *broker {
	b := c.brokers[addr]
	if b == nil {
		b = &broker{addr: addr, width: width{size: FirstWidth}, userPermits: map[sched.User]int{}, admitted: map[sched.User]int{}}
		for i := range classes {
			b.flows[i] = flow{broker: b, class: i, lastBytes: map[bool]int{}, users: map[sched.User]*userQueue{}}
		}
		c.brokers[addr] = b
	}
	return b
}

func (c *core) newRank(time int64) rank {
	c.serial++
	return rank{time, c.serial}
}

// enqueue makes an idle ticket wait.
func (c *core) enqueue(t *Ticket, fetch Fetch, now int64) {
	t.fetch, t.queuedAt = fetch, now
	t.state = waiting
	c.insert(t)
	for _, r := range t.sharers {
		r.waitsIn = t.flow
	}
}

func (c *core) insert(t *Ticket) {
	t.flow, t.user = &c.broker(t.fetch.Broker).flows[t.class()], t.request.user
	t.rank = t.request.asked
	if !t.flow.class.keepsPlace() {
		t.rank = c.newRank(t.queuedAt)
	}
	if len(t.flow.order) == 0 {
		c.active = append(c.active, t.flow)
		// Each fetch under way may be the first of a search like this one.
		t.flow.burst = burst{began: t.queuedAt, promised: t.flow.running * t.request.expected}
	}
	t.flow.add(t)
	if t.flow.class == long {
		c.longWaiting++
	}
}

func (c *core) withdraw(t *Ticket) {
	t.flow.remove(t)
	c.noteRemoval(t.flow)
}

// noteRemoval must follow when a ticket has left a flow.
func (c *core) noteRemoval(f *flow) {
	if f.class == long {
		c.longWaiting--
	}
	if len(f.order) == 0 {
		c.active = slices.DeleteFunc(c.active, func(other *flow) bool { return other == f })
	}
}

// add makes a request one of a ticket's readers. The ticket gets the best place that any of them has.
func (c *core) add(t *Ticket, r *Request, isLong bool, now int64) {
	isLong = isLong && !r.IsSearch() || r.IsLong() // Searches that took turns would all run out of time.
	if t.request == nil || t.isLong && !isLong || !t.isLong && !isLong && r.asked.isBefore(t.request.asked) {
		if t.state == waiting {
			c.withdraw(t)
			defer c.insert(t)
		}
		t.request, t.isLong = r, isLong
	}
	switch {
	case r.HasBegun():
	case t.state == started:
		r.begin(r.asked.time, now)
	default:
		t.sharers = append(t.sharers, r)
		if t.state == waiting {
			r.waitsIn = t.flow
		}
	}
}

// isFull reports whether the flow's broker has no place for it.
func (f *flow) isFull() bool {
	b := f.broker
	return b.addr != "" && (b.running >= b.width.size || !f.class.keepsPlace() && f.running >= half(b.width.size))
}

// lacksPermit reports whether the node has no permit for the flow.
func (c *core) lacksPermit(f *flow) bool {
	most := c.limits.Permits
	return most > 0 && (c.permits >= most || c.hasItsPermits(f.broker) || f.class == long && c.longPermits >= half(most))
}

// hasItsPermits reports whether a broker's fetches hold twice as many permits as are free. They get no more, so that
// slow brokers cannot take them all.
func (c *core) hasItsPermits(b *broker) bool {
	return c.limits.Permits > 0 && b.permits >= 2*(c.limits.Permits-c.permits+1)
}

// waitsForBroker reports whether a flow waits for its broker's answers, and not for the node's CPU or rate.
func (c *core) waitsForBroker(f *flow, now int64) bool {
	b := f.broker
	return f.isFull() || now < b.pauseEnds || c.hasItsPermits(b) && b.running > b.permits*3/4
}

func (c *core) mayHoldMore(b *broker, user sched.User) bool {
	return user == sched.User{} || c.limits.Permits < 1 || b.userPermits[user] < half(c.limits.Permits)
}

// charge counts bytes against the rate, and returns how long to wait before more. Negative bytes undo a charge.
func (c *core) charge(bytes int, now int64) time.Duration {
	return c.rate.ChargeWithBurst(rateBurst, now, bytes, c.limits.BytesPerSecond)
}

// chargeFor counts bytes of a ticket, which its flow has counted already.
func (c *core) chargeFor(t *Ticket, bytes int, now int64) {
	c.charge(bytes, now)
	if !t.fetch.isSmall() {
		c.largeEnd = max(c.largeEnd, t.flow.used)
	}
}

func (c *core) overtakes(t *Ticket) bool {
	return t.fetch.isSmall() && max(c.served, t.flow.used)+int64(t.estimate()) <= c.largeEnd
}

// obstacle returns what keeps all fetches of a flow from starting. If nothing does, it also returns whose turn it is.
func (c *core) obstacle(f *flow, now int64) (Obstacle, *userQueue) {
	switch {
	case f.isFull() || now < f.broker.pauseEnds:
		return Broker, nil
	case !f.class.isLimited():
		return None, f.next(func(sched.User) bool { return true })
	case c.lacksPermit(f):
		return Permits, nil
	}
	next := f.next(func(user sched.User) bool { return c.mayHoldMore(f.broker, user) })
	switch {
	case next == nil:
		return Permits, nil
	case c.charge(0, now) > 0 && !c.overtakes(next.tickets[0]):
		c.rateLimitedAt = now
		return Rate, nil
	}
	return None, next
}

// startNext starts the fetch whose turn it is, and returns its ticket. It returns nil if none can start.
func (c *core) startNext(now int64) *Ticket {
	for {
		var best *flow
		var next *userQueue
		for _, f := range c.active {
			if best != nil && f.used >= best.used {
				continue
			}
			if obstacle, q := c.obstacle(f, now); obstacle == None {
				best, next = f, q
			}
		}
		if best == nil {
			return nil
		}
		if pace := next.tickets[0].fetch.Pace; pace != nil {
			if pause := pace(); pause > 0 {
				best.broker.pauseEnds = now + int64(pause)
				best.broker.isPauseLong = pause >= longPause
				continue
			}
		}
		t := best.take(next, now)
		c.noteRemoval(best)
		c.start(t, now)
		return t
	}
}

func (c *core) start(t *Ticket, now int64) {
	f := t.flow
	t.state, t.hasPlace, t.round = started, true, f.broker.width.round
	f.running++
	f.broker.running++
	t.request.fetches.Add(1)
	for _, r := range t.sharers {
		r.begin(r.asked.time, now)
	}
	t.sharers = nil

	t.expected = t.estimate()
	begins := max(c.served, f.used)
	f.used = begins + int64(t.expected)
	if c.charge(0, now) == 0 { // A fetch that passes those which wait for the rate must not cost them their turn.
		c.served = begins
	}
	if f.class.isLimited() {
		c.countPermit(t, 1)
		c.chargeFor(t, t.expected, now)
	}
}

func (c *core) countPermit(t *Ticket, n int) {
	b := t.flow.broker
	c.permits += n
	b.permits += n
	if t.flow.class == long {
		c.longPermits += n
	}
	b.userPermits[t.user] += n
	if b.userPermits[t.user] == 0 {
		delete(b.userPermits, t.user)
	}
}

// wakeAt returns when a fetch may be able to start without any other event, or 0.
func (c *core) wakeAt(now int64) (at int64) {
	rateEnds := now + int64(c.charge(0, now))
	for _, f := range c.active {
		ends := f.broker.pauseEnds
		if f.class.isLimited() {
			ends = max(ends, rateEnds)
		}
		if ends > now && (at == 0 || ends < at) {
			at = ends
		}
	}
	return at
}

// answered releases a ticket's place, if it has one, and adapts the broker's width.
func (c *core) answered(t *Ticket, outcome Outcome, now int64) {
	if !t.hasPlace {
		return
	}
	b := t.flow.broker
	switch outcome {
	case Overloaded:
		b.width.halve(t.round, now)
		t.flow.burst.overloadedAt, t.flow.burst.answeredThen = now, t.flow.burst.answered
	case Good:
		t.flow.burst.answered++
		if slices.ContainsFunc(c.active, func(f *flow) bool { return f.broker == b && f.class != tail && f.isFull() }) {
			b.width.grow(now)
		}
	}
	t.hasPlace = false
	t.flow.running--
	b.running--
}

// read replaces the bytes that a ticket was expected to read. Those of further calls are added.
func (c *core) read(t *Ticket, bytes int, now int64) {
	if t.state != started {
		return
	}
	f := t.flow
	if t.expected > 0 {
		f.lastBytes[t.fetch.isSmall()] = bytes
		f.used += int64(max(bytes, minCost) - t.expected)
	} else {
		f.used += int64(bytes)
	}
	if f.class.isLimited() {
		c.chargeFor(t, bytes-t.expected, now)
	}
	t.expected = 0
}

// end makes a ticket idle, and releases all that it has.
func (c *core) end(t *Ticket, now int64) {
	switch t.state {
	case waiting:
		c.withdraw(t)
	case started:
		c.answered(t, Inconclusive, now)
		if t.flow.class.isLimited() {
			c.countPermit(t, -1)
			c.charge(-t.expected, now)
		}
	}
	t.state = idle
}

// refuse decides about a search whose timeout has passed, and reports whether it is refused. Otherwise it has begun.
func (c *core) refuse(r *Request, now int64) bool {
	f := r.waitsIn
	switch {
	case r.HasBegun():
		return false
	case r.isRefused || f == nil:
	case f.class == search && f.burst.hasRoomFor(r, f.running, now):
		f.burst.promised += r.expected
		r.begin(r.asked.time, now)
		return false
	default:
		// The readers of a scan share its fetches, so the more of them wait, the more the broker serves.
		f.broker.isOverloaded = f.broker.isOverloaded || f.class == search
		f.broker.lastRefusal = now
		c.countRefusal(f, now)
	}
	r.isRefused = true
	return true
}

func (c *core) countRefusal(f *flow, now int64) {
	f.broker.refusals++
	if c.waitsForBroker(f, now) {
		f.broker.refusedAt = now
	}
}
