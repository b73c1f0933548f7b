package node

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/internal/mono"
)

// alwaysHeld begins the keys that a client holds from the start of each connection to its end.
const alwaysHeld = "online/"

// A stormHolder is a client in a storm of presence. It reconnects until the storm is over.
type stormHolder struct {
	storm *presenceStorm
	name  string
	idle  bool // it holds one key, and neither changes it nor leaves

	// Of its goroutine.
	rng    *rand.Rand
	node   int
	values int
	// previous has the last key of each subject, which the next connection replaces.
	previous map[string]string

	held map[string]heldKey // by subject, on the open connection; guarded by storm.mu
}

type heldKey struct {
	key, value string
	node       int
}

func (h *stormHolder) run(ctx context.Context) {
	h.previous = map[string]string{}
	for ctx.Err() == nil {
		h.visit(ctx)
		h.node = h.rng.IntN(len(h.storm.addrs))
		_ = mono.Sleep(ctx, 500*time.Millisecond)
	}
}

// visit uses one connection until it breaks, or the client decides to leave.
func (h *stormHolder) visit(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	timeout := time.AfterFunc(5*time.Second, cancel)
	w, err := dialWire(ctx, h.storm.addrs[h.node])
	timeout.Stop()
	if err != nil {
		cancel()
		return
	}
	// Only a client that reads answers pings, and notices that its connection has ended.
	answers := make(chan *frame, 1)
	var isAbandoned atomic.Bool
	go func() {
		defer close(answers)
		defer cancel()
		for f, err := w.next(ctx); err == nil && f.Op != "bye"; f, err = w.next(ctx) {
			if f.Op == "unheld" && isAbandoned.Load() {
				return
			}
			if f.ID == 0 {
				h.storm.t.Errorf("%s has got %+v", h.name, f)
				return
			}
			answers <- f
		}
	}()
	defer func() {
		h.storm.mu.Lock()
		h.held = nil
		h.storm.mu.Unlock()
		h.storm.clients.Go(func() {
			if !isAbandoned.Load() {
				w.close()
			}
			for range answers { // until the reader has ended
			}
			w.close()
		})
	}()

	ok := h.hold(ctx, w, answers, "/presence/"+alwaysHeld+h.name, true)
	for ok && mono.Sleep(ctx, time.Duration(h.rng.Int64N(int64(4*time.Second)))) == nil {
		h.storm.mu.Lock()
		resting := h.idle || h.storm.resting
		h.storm.mu.Unlock()
		switch choice := h.rng.IntN(10); {
		case resting:
			<-ctx.Done()
		case choice == 0:
			return
		case choice == 1 && h.letGoOfViews(ctx, w, answers):
			// As after a change of network, the node believes that the connection lives. It learns otherwise
			// when the key is replaced.
			isAbandoned.Store(true)
			h.storm.abandon(cancel)
			return
		case choice < 3:
			ok = h.hold(ctx, w, answers, "/presence/"+alwaysHeld+h.name, true)
		default:
			ok = h.hold(ctx, w, answers, fmt.Sprintf("/presence/viewing/%d/%s", h.rng.IntN(2), h.name), choice < 7)
		}
	}
}

// letGoOfViews leaves the connection with only the key that the next one will hold too.
func (h *stormHolder) letGoOfViews(ctx context.Context, w *wire, answers <-chan *frame) bool {
	return h.hold(ctx, w, answers, "/presence/viewing/0/"+h.name, false) && h.hold(ctx, w, answers, "/presence/viewing/1/"+h.name, false)
}

// hold gives a subject a new value, or lets go of it. It returns false if the node has not taken that.
func (h *stormHolder) hold(ctx context.Context, w *wire, answers <-chan *frame, subject string, withValue bool) bool {
	op := map[string]any{"op": "hold", "id": 1, "subject": subject}
	h.values++
	value := fmt.Sprint(h.values)
	if withValue {
		op["text"] = value
	}
	if previous := h.previous[subject]; previous != "" {
		op["previous"] = previous
	}
	if w.send(ctx, op) != nil {
		return false
	}
	f := <-answers
	if f == nil || f.Op != "held" {
		if f != nil && f.RetryMS == 0 {
			h.storm.t.Errorf("%s was refused for good: %+v", h.name, f)
		}
		return false
	}
	h.storm.mu.Lock()
	defer h.storm.mu.Unlock()
	if h.held == nil {
		h.held = map[string]heldKey{}
	}
	h.previous[subject] = f.Subject
	if withValue {
		h.held[subject] = heldKey{strings.TrimPrefix(f.Subject, "/presence/"), value, h.node}
	} else {
		delete(h.held, subject)
	}
	return true
}

// abandon notes a connection that its client has left without closing it. A replacement is lost if the node that has
// taken it stops, and the heartbeat then finds the connection dead. The next stop of a node stands in for that here.
func (s *presenceStorm) abandon(end func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.abandoned = append(s.abandoned, end)
}

func (s *presenceStorm) endAbandoned() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, end := range s.abandoned {
		end()
	}
	s.abandoned = nil
}
