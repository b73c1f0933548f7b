package fetchqueue

import (
	"context"
	"iter"
	"time"

	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/internal/sched"
)

// limitedAfter is how long a fetch must wait for the rate before that counts as a limit that was reached. Short waits
// are normal.
const limitedAfter = 100 * time.Millisecond

// A Ticket makes one fetch at a time, for one or more requests. One goroutine owns it, and must call End. Others may
// call Add.
type Ticket struct {
	scheduler *Scheduler
	ready     chan struct{} // It has one slot, which is filled when the fetch starts.

	// Scheduler.mu guards the rest.
	request *Request   // The ticket has the place of this one.
	isLong  bool       // The request's class does not apply.
	sharers []*Request // These have yet to begin, and do so with the next fetch.

	state ticketState
	ranked
	fetch    Fetch
	flow     *flow
	user     sched.User
	queuedAt int64

	hasPlace bool
	round    int // See width.round.
	expected int // So many bytes have been counted, but not read yet.
}

type ticketState uint8

const (
	idle ticketState = iota
	waiting
	started
)

// A Fetch describes the next fetch of a ticket.
type Fetch struct {
	// Broker is the address of the partition's leader. Without one, only the node's limits apply.
	Broker string
	// MaxBytes is the limit of the answer, which a single batch may exceed. It is 0 if that is not known.
	MaxBytes int
	// IsTail means that the fetch waits at the end of a log.
	IsTail bool
	// Pace is called when nothing else keeps the fetch from starting. If it returns a positive duration, all fetches
	// from the broker pause for so long. It must return at once, and must not call the Scheduler. It may be nil.
	Pace func() time.Duration
}

func (f *Fetch) isSmall() bool { return 0 < f.MaxBytes && f.MaxBytes <= maxSmallFetch }

// An Outcome is what a fetch has shown about its broker's load.
type Outcome uint8

const (
	Inconclusive Outcome = iota
	Good
	Overloaded
)

// NewTicket returns a ticket for the requests of clients. Add must precede Start.
func (s *Scheduler) NewTicket() *Ticket { return &Ticket{scheduler: s, ready: make(chan struct{}, 1)} }

// NewInternalTicket returns a ticket with which the node reads for itself.
func (s *Scheduler) NewInternalTicket() *Ticket { return s.newTicketOf(internal) }

// NewBackfillTicket returns a ticket for the backfill of the key index.
func (s *Scheduler) NewBackfillTicket() *Ticket { return s.newTicketOf(backfill) }

func (s *Scheduler) newTicketOf(c class) *Ticket {
	t := s.NewTicket()
	t.request = s.newRequest(sched.User{}, c)
	return t
}

func (t *Ticket) class() class {
	switch c := t.request.class; {
	case t.fetch.IsTail:
		return tail
	case c.keepsPlace() && (t.isLong || t.request.IsLong()):
		return long
	case c.keepsPlace() && !t.fetch.isSmall():
		return scan
	default:
		return c
	}
}

// estimate returns how many bytes the ticket's fetch counts for until it has read them.
func (t *Ticket) estimate() int {
	return min(max(t.flow.lastBytes[t.fetch.isSmall()], minCost), maxCost)
}

// isUnderWay reports whether a waiting ticket has the place of an earlier fetch of its request.
func (t *Ticket) isUnderWay() bool { return t.flow.class.keepsPlace() && t.request.HasBegun() }

// Add makes a request one of those that wait for the ticket's fetch. isLong says that the request is known to be long.
func (t *Ticket) Add(r *Request, isLong bool) {
	t.scheduler.update(func(c *core, now int64) { c.add(t, r, isLong, now) })
}

// Assign is Add for at least one request. The ticket must be idle, and gives up the place that it has had.
func (t *Ticket) Assign(requests iter.Seq[*Request], isLong bool) {
	t.scheduler.update(func(c *core, now int64) {
		t.request = nil
		for r := range requests {
			c.add(t, r, isLong, now)
		}
	})
}

// Start ends the ticket's previous fetch, and waits until the next may start. Its only error is that of ctx.
func (t *Ticket) Start(ctx context.Context, fetch Fetch) error {
	if ctx.Err() != nil {
		t.End()
		return ctx.Err()
	}
	s := t.scheduler
	s.mu.Lock()
	queuedAt := mono.Now()
	s.core.end(t, queuedAt)
	s.core.enqueue(t, fetch, queuedAt)
	s.dispatch(queuedAt)
	if t.state == started {
		s.mu.Unlock()
		<-t.ready
		return nil
	}
	obstacle, _ := s.core.obstacle(t.flow, queuedAt)
	isLimited, reached := t.flow.class.isLimited(), s.core.limits.Reached
	lacksPermit := obstacle == Permits || isLimited && !s.core.mayHoldMore(t.flow.broker, t.user)
	s.mu.Unlock()
	if lacksPermit {
		reached(Permits)
	}
	err := t.wait(ctx)
	if isLimited && mono.Now()-queuedAt > int64(limitedAfter) && s.rateLimitedAt() >= queuedAt {
		reached(Rate)
	}
	return err
}

func (t *Ticket) wait(ctx context.Context) error {
	select {
	case <-t.ready:
		return nil
	case <-ctx.Done():
	}
	t.End()
	select {
	case <-t.ready: // The fetch had started before End.
	default:
	}
	return ctx.Err()
}

// Answered releases the broker's place.
func (t *Ticket) Answered(outcome Outcome) {
	t.scheduler.update(func(c *core, now int64) { c.answered(t, outcome, now) })
}

// Read counts bytes that the fetch has brought.
func (t *Ticket) Read(bytes int) {
	t.scheduler.update(func(c *core, now int64) { c.read(t, bytes, now) })
}

// End releases all that the ticket has. It does nothing if the ticket has no fetch.
func (t *Ticket) End() {
	t.scheduler.update(func(c *core, now int64) { c.end(t, now) })
}
