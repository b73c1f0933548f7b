package verify

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/coder/websocket"

	"github.com/tidewire/tidewire/internal/mono"
)

// recorder is a subscriber. It keeps its subscription like a good client, but ignores nothing and
// records everything.
type recorder struct {
	d      *Driver
	pinned bool // it returns to its home node when it can
	crowd  bool // it must stay together with the rest of Options.Crowd
	home   int
	pace   *throttle // of a slow reader; nil: as fast as possible
	begun  chan struct{}

	mu     sync.Mutex
	sub    Subscriber
	conn   *wire
	vector map[int32]Pos // nil: it has had no subscription yet
	cutBy  bool          // the test has cut the connection
	on     bool          // it has a subscription now
	rng    *rand.Rand    // only run uses it
}

func (r *recorder) run(ctx context.Context) {
	r.d.counters.subscribers.Add(1)
	defer r.d.counters.subscribers.Add(-1)
	home := r.home % len(r.d.o.Nodes)
	node := home
	for failures := 0; ctx.Err() == nil; {
		wait, met := r.connection(ctx, r.d.o.Nodes[node])
		if met {
			failures = 0
		} else {
			failures++
		}
		switch {
		case r.crowd:
			node = r.crowdNext(node)
		case r.pinned:
			node = pinnedNext(node, home, len(r.d.o.Nodes), failures)
		default:
			// Choose another node.
			node = (node + 1 + r.rng.IntN(max(1, len(r.d.o.Nodes)-1))) % len(r.d.o.Nodes)
		}
		if failures > 0 {
			wait = max(wait, time.Duration(r.rng.Int64N(int64(min(50*time.Millisecond<<min(failures, 5), time.Second)))))
		}
		_ = mono.Sleep(ctx, wait)
	}
}

// crowdNext returns which node a subscriber of the crowd tries after node: the first one until it has
// subscribed there, and then the first two in turn. With more choice, the attempts that time out on
// a slow machine would scatter the crowd.
func (r *recorder) crowdNext(node int) int {
	select {
	case <-r.begun:
		return (node + 1) % min(2, len(r.d.o.Nodes))
	default:
		return 0
	}
}

// pinnedTries is how many times a pinned subscriber tries the same other node before it moves on to
// the next. It tries its home node in between. A node may refuse some clients when thousands move
// to it at once, but they should all get there.
const pinnedTries = 4

// pinnedNext returns which node a pinned subscriber tries after node. It alternates between its
// home and another node. nodes is their number, and failures how many attempts in a row have
// failed.
func pinnedNext(node, home, nodes, failures int) int {
	if node != home || nodes == 1 {
		return home
	}
	return (home + 1 + failures/(2*pinnedTries)%(nodes-1)) % nodes
}

// notExposed reports whether the last answer was that the topic is not exposed.
func (r *recorder) notExposed() (topic string, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	topic, _, _ = strings.Cut(strings.TrimPrefix(r.sub.Subject, "/"), "/")
	n := len(r.sub.Events)
	return topic, n > 0 && r.sub.Events[n-1].Kind == SubRefused && r.sub.Events[n-1].Code == "bad_subject"
}

func (r *recorder) record(e Event) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.note(e)
}

// note is like record, for callers that hold mu.
func (r *recorder) note(e Event) {
	e.Time = r.d.Now()
	r.sub.Events = append(r.sub.Events, e)
}

// snapshot returns what was recorded so far. The events are shared, because they never change.
func (r *recorder) snapshot() Subscriber {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.sub
	s.Events = slices.Clip(s.Events)
	return s
}

// cut ends the connection without a close frame, as when a phone loses its network. It returns
// false if there is no subscription.
func (r *recorder) cut() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.conn == nil || !r.on {
		return false
	}
	r.cutBy = true
	r.conn.close()
	return true
}

// connection connects once, and returns when the connection has ended. met reports whether it
// reached a node, and wait is the pause that the node requested.
func (r *recorder) connection(ctx context.Context, addr string) (wait time.Duration, met bool) {
	w, err := r.d.o.dial(ctx, addr, r.pace)
	if err != nil {
		return 0, false
	}
	defer w.close()
	r.mu.Lock()
	r.conn, r.cutBy, r.on = w, false, false
	r.note(Event{Kind: Connect, Detail: &Detail{Node: w.node, Message: addr}})
	r.mu.Unlock()
	bye := ""
	err = r.converse(ctx, w, func(f *frame) { bye, wait = f.Reason, time.Duration(f.RetryMS)*time.Millisecond })
	r.mu.Lock()
	defer r.mu.Unlock()
	r.conn = nil
	r.off()
	d := &Detail{By: or(bye, ByBreak), Message: fmt.Sprint(err)}
	var closed websocket.CloseError
	switch {
	case ctx.Err() != nil || r.cutBy:
		d.By = Ours
	case errors.As(err, &closed):
		if bye == "" {
			d.By = fmt.Sprintf("closed with %d", closed.Code)
		}
		d.Code = fmt.Sprint(int(closed.Code))
	}
	r.note(Event{Kind: Disconnect, Detail: d})
	r.d.counters.disconnects.Add(1)
	var bad *errFrame
	if errors.As(err, &bad) || closed.Code == websocket.StatusProtocolError || closed.Code == websocket.StatusInvalidFramePayloadData {
		r.note(Event{Kind: Violation, Detail: &Detail{Message: err.Error()}})
	}
	return min(wait, maxWait), true
}

// maxWait limits the pause that a node may request. When it drains, it spreads its clients over
// some seconds.
const maxWait = 15 * time.Second

// off records that the subscription has ended. The caller holds mu.
func (r *recorder) off() {
	if r.on {
		r.on = false
		r.d.counters.subscribed.Add(-1)
	}
}

// subscribe sends the sub op, and returns the vector in it.
func (r *recorder) subscribe(ctx context.Context, w *wire, id int64) (resume []Place, resuming bool, err error) {
	op := map[string]any{"op": "sub", "id": id, "subject": r.sub.Subject}
	r.mu.Lock()
	if r.sub.State {
		op["state"] = true
		if !r.pinned && r.rng.IntN(2) == 0 {
			r.vector = nil // like an application that was restarted, request the whole state
		}
	}
	if r.sub.History != 0 {
		op["history"] = r.sub.History
	}
	if resuming = r.vector != nil; resuming {
		v := [][3]uint64{}
		for p, at := range r.vector {
			v = append(v, [3]uint64{uint64(p), at.Epoch, at.Seqno})
			resume = append(resume, Place{p, at})
		}
		op["resume"] = v
	}
	r.mu.Unlock()
	return resume, resuming, w.send(ctx, op)
}

// retrySub is the pause before a refused subscription is repeated, if the node does not name one.
const retrySub = 200 * time.Millisecond

func (r *recorder) converse(ctx context.Context, w *wire, bye func(f *frame)) error {
	id := int64(1)
	resume, resuming, err := r.subscribe(ctx, w, id)
	if err != nil {
		return err
	}
	again := func(wait time.Duration) error {
		_ = mono.Sleep(ctx, max(wait, retrySub))
		id++
		resume, resuming, err = r.subscribe(ctx, w, id)
		return err
	}
	for {
		f, err := w.next(ctx)
		if err != nil {
			return err
		}
		switch f.Op {
		case "msg":
			r.msg(f)
		case "subbed":
			if r.sub.State && !f.State {
				_ = mono.Sleep(ctx, retrySub)
				return errNoState
			}
			r.subbed(f, resume, resuming)
		case "live":
			r.live(f)
		case "at": // it only spares a resume some scanning, so the vector stays at the last records
			if _, ok := places(f.At); !ok {
				r.violation("an invalid at: %v", f.At)
			}
		case "gap":
			r.gap(f)
		case "bye":
			bye(f)
		case "unsubbed":
			r.mu.Lock()
			r.off()
			r.note(Event{Kind: Unsubbed, Detail: &Detail{Reason: f.Reason}})
			r.mu.Unlock()
			err = again(0)
		case "error":
			r.record(Event{Kind: SubRefused, Detail: &Detail{Code: f.Code, Message: f.Message}})
			switch f.Code {
			// With bad_subject or no_state, the topic is not exposed yet, or was deleted.
			case "unavailable", "rate_limited", "bad_subject", "no_state":
				err = again(time.Duration(f.RetryMS) * time.Millisecond)
			default:
				err = fmt.Errorf("%s: %s", f.Code, f.Message)
				r.d.fail(fmt.Errorf("%w: subscribe to %s at %s: %w", ErrRefused, r.sub.Subject, w.node, err))
			}
		default:
			r.violation("unexpected op %q", f.Op)
		}
		if err != nil {
			return err
		}
	}
}

// errNoState ends a connection to a node of an older release, which ignores the field for state.
var errNoState = errors.New("the node does not support state")

func (r *recorder) live(f *frame) {
	if !r.sub.State {
		r.record(Event{Kind: Live})
		return
	}
	at, ok := places(f.At)
	if !ok {
		r.violation("live at %v", f.At)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.note(Event{Kind: Live, Detail: &Detail{At: at}})
	for _, p := range at {
		if p.After(r.vector[p.Partition]) {
			r.adopt(p)
		}
	}
}

func (r *recorder) violation(format string, args ...any) {
	r.record(Event{Kind: Violation, Detail: &Detail{Message: fmt.Sprintf(format, args...)}})
}

func (r *recorder) subbed(f *frame, resume []Place, resuming bool) {
	at, ok := places(f.At)
	d := &Detail{At: at, Resume: resume, Resumed: resuming, Recovered: f.Recovered != nil && *f.Recovered, Reason: f.Gap}
	for _, l := range f.Lost {
		from, okFrom := pair(l.From)
		to, okTo := pair(l.To)
		ok = ok && okFrom && okTo
		d.Lost = append(d.Lost, LostRange{l.Partition, from, to})
	}
	if !ok || resuming && f.Recovered == nil {
		r.violation("an invalid subbed: at %v, lost %v, recovered %v", f.At, f.Lost, f.Recovered)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.note(Event{Kind: Subbed, Detail: d})
	r.vector = map[int32]Pos{}
	for _, p := range at {
		r.vector[p.Partition] = p.Pos
	}
	r.on = true
	r.d.counters.subscribed.Add(1)
	if resuming {
		r.d.counters.resumes.Add(1)
		if !d.Recovered {
			r.d.counters.gaps.Add(1)
		}
	}
	select {
	case <-r.begun:
	default:
		close(r.begun)
	}
}

func (r *recorder) gap(f *frame) {
	at, ok := places(f.At)
	if !ok {
		r.violation("an invalid gap at %v", f.At)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.d.counters.gaps.Add(1)
	r.note(Event{Kind: Gap, Detail: &Detail{At: at, Reason: f.Reason}})
	for _, p := range at {
		r.adopt(p)
	}
}

// adopt adds a position to the vector. The caller holds mu.
func (r *recorder) adopt(p Place) {
	if r.vector == nil {
		r.vector = map[int32]Pos{}
	}
	r.vector[p.Partition] = p.Pos
}

func (r *recorder) msg(f *frame) {
	at, ok := place(f.Pos)
	prev, okPrev := pair(f.Prev)
	if !ok || !okPrev && f.Prev != nil {
		r.violation("an invalid msg at %v after %v", f.Pos, f.Prev)
		return
	}
	form, value := f.value()
	e := Event{Kind: Msg, Place: at, Prev: prev, Subject: r.d.intern(f.Subject)}
	var id string
	if raw, found := f.Headers[headerID]; found && json.Unmarshal(raw, &id) == nil {
		e.ID, e.Damaged = r.d.intern(id), !intact(id, form, value)
	} else if !r.sub.State || !f.Null {
		e.ID = foreignID(f.Subject, f.TS, value)
	}
	r.d.counters.delivered.Add(1)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.note(e)
	r.adopt(at)
}
