package bench

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"
)

// Load is a large number of WebSocket clients on a few OS threads. It must use less CPU time
// than any server that it measures. So each thread has one epoll instance, reads everything that a
// connection has with one read(2), parses frames without copying them, and allocates nothing for a
// message.
//
// Each thread owns its connections and its counters. Other goroutines use them through do, which
// runs a function between two turns of the thread.
type Load struct {
	threads []*thread
	wg      sync.WaitGroup
}

// dialect is the protocol of a WebSocket.
type dialect uint8

const (
	speakTidewire   dialect = iota
	speakCentrifuge         // JSON, with several objects in a frame
	speakFloor              // only Tidewire's msg frames
)

// client describes a connection that a thread opens.
type client struct {
	dialect  dialect
	addr     netip.AddrPort
	other    netip.AddrPort // next server if this one is lost, see Load.roam; zero: the same
	host     string         // for the header Host
	path     string
	tls      *tls.Config // nil: no TLS
	token    string      // may be empty
	offer    string      // WebSocket extensions to offer; may be empty
	subject  string      // Tidewire's subject or Centrifuge's channel
	filter   string      // of Tidewire's subscription; may be empty
	group    uint8       // latencies are counted for each group
	small    bool        // has a small receive buffer, which is soon full
	several  bool        // gets several keys, so missing records can only be found by their number
	resumes  bool        // keeps its vector for resuming
	holds    bool        // holds its subject instead of subscribing to it
	backsOff bool        // connects as the clients of a crowd do, see backOff
	list     *listing    // not nil: it asks for the state, which is checked and not counted
	since    string      // not empty: it replays from then on, and counts as subscribed when it is live
	slowList bool        // it asks for the state, and reads only in readSlowly
	audience bool        // it reads only in readSlowly
	app      *appClient  // not nil: it sends these ops instead of one subscription
}

// maxGroups is how many groups of clients there may be: client.group is less than this.
const maxGroups = 8

// counters are what a thread counts. They only increase, except open and ready.
type counters struct {
	open       int64 // open connections
	ready      int64 // open connections with a subscription
	opened     int64 // subscriptions so far
	messages   int64
	bytes      int64
	reads      int64
	missing    int64 // records that are missing between others of a key
	repeated   int64 // records that arrived more than once
	foreign    int64 // records that another program wrote
	closed     int64 // connections that the server closed
	resumed    int64 // resumes after which the server reported no missing records
	notResumed int64 // resumes after which the server reported missing records
	refused    int64 // ops that an app had to retry; only collect reports them
	lastReady  int64 // time of the last subscription, in unix nanoseconds
}

// window has what arrived since the previous window.
type window struct {
	groups [maxGroups]histogram
	cpu    time.Duration // CPU time of the load's threads
	wait   time.Duration // how long these threads waited for a core
	count  counters      // totals since the load started
}

// newLoad starts threads without connections.
func newLoad(threads int) (*Load, error) {
	l := &Load{}
	for i := range threads {
		t, err := newThread(i)
		if err != nil {
			return nil, errors.Join(err, l.Close())
		}
		l.threads = append(l.threads, t)
		l.wg.Go(t.run)
	}
	return l, nil
}

// open opens connections and waits until all have their subscriptions.
func (l *Load) open(ctx context.Context, clients []client) error {
	before := l.counters()
	parts := make([][]client, len(l.threads))
	for i := range clients {
		p := &parts[i%len(parts)]
		*p = append(*p, clients[i])
	}
	for i, t := range l.threads {
		t.do(func() { t.add(parts[i]) })
	}
	return l.until(ctx, func(c counters) (bool, string) {
		n := c.opened - before.opened // includes connections that were closed in the meantime
		return n >= int64(len(clients)), fmt.Sprintf("%d of %d clients are subscribed", n, len(clients))
	})
}

// until waits until cond is true. It returns an error if ctx ends or a connection fails for good.
func (l *Load) until(ctx context.Context, cond func(counters) (done bool, state string)) error {
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for {
		done, state := cond(l.counters())
		if done {
			return nil
		}
		if err := l.err(); err != nil {
			return fmt.Errorf("%s: %w", state, err)
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("%s: %w", state, context.Cause(ctx))
		case <-tick.C:
		}
	}
}

// err returns the first error of a connection. If the server closes a connection that has
// subscribed, that is not an error.
func (l *Load) err() error {
	for _, t := range l.threads {
		if p := t.failed.Load(); p != nil {
			return *p
		}
	}
	return nil
}

// counters returns the sum of the threads' counters after their last turns.
func (l *Load) counters() counters {
	var sum counters
	for _, t := range l.threads {
		sum.add(t.published.load())
	}
	return sum
}

func (c *counters) add(o counters) {
	c.open += o.open
	c.ready += o.ready
	c.opened += o.opened
	c.messages += o.messages
	c.bytes += o.bytes
	c.reads += o.reads
	c.missing += o.missing
	c.repeated += o.repeated
	c.foreign += o.foreign
	c.closed += o.closed
	c.refused += o.refused
	c.resumed += o.resumed
	c.notResumed += o.notResumed
	c.lastReady = max(c.lastReady, o.lastReady)
}

// sub returns what was counted since o. open, ready and lastReady are the current values.
func (c counters) sub(o counters) counters {
	c.opened -= o.opened
	c.messages -= o.messages
	c.bytes -= o.bytes
	c.reads -= o.reads
	c.missing -= o.missing
	c.repeated -= o.repeated
	c.foreign -= o.foreign
	c.closed -= o.closed
	c.refused -= o.refused
	c.resumed -= o.resumed
	c.notResumed -= o.notResumed
	return c
}

// collect returns what was counted since the last call.
func (l *Load) collect() *window {
	w := &window{}
	for _, t := range l.threads {
		t.do(func() {
			for i := range w.groups {
				w.groups[i].merge(&t.latency[i])
				t.latency[i] = histogram{}
			}
			cpu := threadCPU()
			w.cpu += cpu - t.cpuTaken
			t.cpuTaken = cpu
			wait := threadWait()
			w.wait += wait - t.waitTaken
			t.waitTaken = wait
			w.count.add(t.count)
		})
	}
	return w
}

// roam makes clients that lose their server connect to the next one and resume there.
func (l *Load) roam() {
	for _, t := range l.threads {
		t.do(func() { t.roaming = true })
	}
}

// deaden makes the clients of a group stop reading.
func (l *Load) deaden(group uint8) {
	for _, t := range l.threads {
		t.do(func() { t.deaden(group) })
	}
}

// got returns how many messages the clients of a group have received.
func (l *Load) got(group uint8) (n int64) {
	for _, t := range l.threads {
		t.do(func() { n += t.got[group] })
	}
	return n
}

// cut closes all connections from the clients' side. After roam, the clients connect again.
func (l *Load) cut() {
	for _, t := range l.threads {
		t.do(t.cut)
	}
}

// Close closes all connections and ends all threads.
func (l *Load) Close() error {
	for _, t := range l.threads {
		t.do(func() { t.ending = true })
	}
	l.wg.Wait()
	return nil
}

// published has a copy of a thread's counters for other goroutines. Its fields may be from
// different turns, which does no harm.
type published [13]atomic.Int64

func (p *published) store(c *counters) {
	for i, v := range [...]int64{c.open, c.ready, c.messages, c.bytes, c.reads, c.missing, c.repeated, c.foreign, c.closed, c.resumed, c.notResumed, c.lastReady, c.opened} {
		p[i].Store(v)
	}
}

func (p *published) load() counters {
	return counters{open: p[0].Load(), ready: p[1].Load(), messages: p[2].Load(), bytes: p[3].Load(), reads: p[4].Load(), missing: p[5].Load(),
		repeated: p[6].Load(), foreign: p[7].Load(), closed: p[8].Load(), resumed: p[9].Load(), notResumed: p[10].Load(), lastReady: p[11].Load(), opened: p[12].Load()}
}
