package sched

import (
	"slices"
	"time"
)

// A Class is a kind of work.
type Class uint8

const (
	Accept       Class = iota // a batch of connections from a listener
	Handshake                 // a step of a TLS handshake
	Session                   // the admission of a WebSocket, an event stream or a TLS handshake
	Request                   // the admission of another GET request
	Token                     // the verification of a token
	FirstOps                  // the first subscriptions and holds of a session
	Subscription              // its later ones, or a history from the cache
	ShortRead                 // a list, page or replay of few records
	LongRead                  // a step of one with many, or of any other work that has turned out long
	numClasses
)

// isSlow reports whether one step of the class can take milliseconds. If such steps had all threads, live records would
// wait for their end.
func (c Class) isSlow() bool { return c == Handshake || c == LongRead }

const (
	minSlice, maxSlice = 300 * time.Microsecond, 50 * time.Millisecond
	// ownPause is about how long the writes and wake-ups take that a slice itself has caused. If they lengthened the next
	// slice, that would cause more of them.
	ownPause = 3 * time.Millisecond
	// handshakeAllowance is how long TLS handshakes may compute between two pauses without counting against the slice. One
	// key exchange outlasts minSlice, so each client would otherwise cause several pauses.
	handshakeAllowance = 2 * time.Millisecond
	// stepCost stands for what any step causes outside its permit, such as a new goroutine or a write.
	stepCost = 30 * time.Microsecond
	// clientCost is more than an ordinary op causes in any other class. The steps of new clients count as that much, so
	// those classes finish their work faster than a crowd adds to it, and their queues stay short.
	clientCost = 500 * time.Microsecond
	// A cheap first op counts less than an admission, so a plain crowd waits outside, which takes the least memory. A
	// costly one counts more, so a crowd that would time out there is let in faster than it is served.
	firstOpCost, firstOpWeight = clientCost * 3 / 4, 5
	// acceptCost is about what the goroutines of a batch of new connections compute before they wait.
	acceptCost = time.Millisecond
	// longWeight leaves long work about a tenth of the time while short work waits.
	longWeight = 9
	// MaxHold is far longer than a step computes, so a holder that needs more is probably waiting.
	MaxHold = 20 * time.Millisecond
)

// rules has what differs between the classes.
var rules = [numClasses]struct {
	classCost, sliceCost time.Duration // A step counts at least so much for its class, and against the slice.
	weight               time.Duration // Its time counts so many times for its class.
	maxHold              time.Duration
}{
	Accept: {acceptCost, acceptCost, 1, MaxHold},
	// A signature with an RSA key of 4,096 bits can outlast MaxHold on a busy core.
	Handshake:    {stepCost, stepCost, 1, 10 * MaxHold},
	Session:      {clientCost, stepCost, 1, MaxHold},
	Request:      {clientCost, stepCost, 1, MaxHold},
	Token:        {stepCost, stepCost, 1, MaxHold},
	FirstOps:     {firstOpCost, stepCost, firstOpWeight, MaxHold},
	Subscription: {stepCost, stepCost, 1, MaxHold},
	ShortRead:    {stepCost, stepCost, 1, MaxHold},
	LongRead:     {stepCost, stepCost, longWeight, MaxHold},
}

// A core has the scheduler's state. Each permit is free, held or paused. None is free while anybody waits, except in a
// slow class. Times are those of mono.Now.
type core struct {
	free   []time.Duration // For each free permit, this has the rest of its slice.
	held   []holding
	paused int
	// slowRoom is how many more permits the slow classes may hold together.
	slowRoom int
	// allowanceUsed is how much of handshakeAllowance has been used since the last pause.
	allowanceUsed time.Duration

	queues [numClasses]queue
	used   [numClasses]time.Duration
	turns  [numClasses]int64 // turns counts the permits that each class has got.
	// floor is what the class had used that got the last permit. No class counts as having used less, so one that was
	// idle has saved nothing up.
	floor time.Duration
}

type holding struct {
	holder *waiter
	class  Class
	since  int64
	slice  time.Duration // This is what was left of the slice then.
}

func (h holding) expiry() int64 { return h.since + int64(rules[h.class].maxHold) }

func newCore(permits int) core {
	c := core{free: slices.Repeat([]time.Duration{minSlice}, permits), slowRoom: max(1, permits/2)}
	c.queues[Session].isForConnections = true
	return c
}

// tryAcquire gives w a permit if one is free, and its class may have it.
func (c *core) tryAcquire(w *waiter, class Class, now int64) bool {
	last := len(c.free) - 1
	if last < 0 || class.isSlow() && !c.hasRoomForSlowStep() {
		return false
	}
	c.grant(w, class, c.free[last], now)
	c.free = c.free[:last]
	return true
}

// hasRoomForSlowStep reports whether a new slow step is within the limit, and would overtake none that waits.
func (c *core) hasRoomForSlowStep() bool {
	return c.slowRoom > 0 && c.queues[Handshake].len()+c.queues[LongRead].len() == 0
}

// enqueue makes w wait, after tryAcquire has failed. began is when its work began.
func (c *core) enqueue(w *waiter, class Class, began int64) {
	c.queues[class].push(w, began)
}

func (c *core) grant(w *waiter, class Class, slice time.Duration, now int64) {
	c.turns[class]++
	c.floor = max(c.used[class], c.floor)
	c.used[class] = c.floor + rules[class].classCost
	c.held = append(c.held, holding{w, class, now, slice})
	if class.isSlow() {
		c.slowRoom--
	}
}

// maxHandover is how much of the time between a grant and the new holder's start counts against the slice. A short delay
// is the rest of the previous step. In a longer one other work had the thread, and a busy node would lose each slice that way.
const maxHandover = 150 * time.Microsecond

// start records that w, which has waited, runs now.
func (c *core) start(w *waiter, now int64) {
	for i := range c.held {
		if h := &c.held[i]; h.holder == w {
			h.slice -= min(time.Duration(now-h.since), maxHandover)
			h.since = now
		}
	}
}

// release takes the permit from its holder w. It returns the next holder, or nil if the permit is free or paused now.
func (c *core) release(w *waiter, now int64) *waiter {
	i := slices.IndexFunc(c.held, func(h holding) bool { return h.holder == w })
	h := c.held[i]
	c.held = slices.Delete(c.held, i, i+1)
	if h.class.isSlow() {
		c.slowRoom++
	}
	took, rule := time.Duration(now-h.since), rules[h.class]
	c.used[h.class] += max(0, took*rule.weight-rule.classCost)
	if h.class == Handshake {
		allowed := min(took, handshakeAllowance-c.allowanceUsed)
		c.allowanceUsed += allowed
		took -= allowed
	}
	left := h.slice - max(took, rule.sliceCost)
	if left <= 0 {
		c.paused++
		return nil
	}
	return c.passOn(left, now)
}

// resume ends the pause of one permit. It returns the next holder, or nil.
func (c *core) resume(pause time.Duration, now int64) *waiter {
	c.paused--
	c.allowanceUsed = 0
	return c.passOn(min(max(pause-ownPause, minSlice), maxSlice), now)
}

// maxFirstOps limits the memory of sessions that wait, to about 200 MB. It is so high because outside a client can wait only
// a few seconds, and each further attempt costs the node about as much as its ops.
const maxFirstOps = 12_000

func (c *core) mayGo(class Class) bool {
	switch {
	case c.queues[class].len() == 0:
		return false
	case class.isSlow():
		return c.slowRoom > 0
	}
	return class != Session || c.queues[FirstOps].len() < maxFirstOps
}

func (c *core) passOn(slice time.Duration, now int64) *waiter {
	next := numClasses
	for class := range numClasses {
		if c.mayGo(class) && (next == numClasses || c.used[class] < c.used[next]) {
			next = class
		}
	}
	if next == numClasses {
		c.free = append(c.free, slice)
		return nil
	}
	w := c.queues[next].pop(now)
	c.grant(w, next, slice, now)
	return w
}

// nextExpiry returns the holder that must be the first to give its permit back, and when. It returns nil without holders.
func (c *core) nextExpiry() (holder *waiter, at int64) {
	for _, h := range c.held {
		if holder == nil || h.expiry() < at {
			holder, at = h.holder, h.expiry()
		}
	}
	return holder, at
}
