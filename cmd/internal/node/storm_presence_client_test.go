package node

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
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

	held map[string]heldKey // by subject, on the open connection; guarded by storm.mu
}

type heldKey struct {
	key, value string
	node       int
}

func (h *stormHolder) run(ctx context.Context) {
	for ctx.Err() == nil {
		h.visit(ctx)
		h.storm.mu.Lock()
		h.held = nil
		h.storm.mu.Unlock()
		h.node = h.rng.IntN(len(h.storm.addrs))
		_ = mono.Sleep(ctx, 500*time.Millisecond)
	}
}

// visit uses one connection until it breaks, or the client decides to leave.
func (h *stormHolder) visit(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	patience := time.AfterFunc(5*time.Second, cancel)
	w, err := dialWire(ctx, h.storm.addrs[h.node])
	patience.Stop()
	if err != nil {
		return
	}
	// Only a client that reads answers pings, and notices that its connection has ended.
	answers := make(chan *frame, 1)
	go func() {
		defer close(answers)
		defer cancel()
		for f, err := w.next(ctx); err == nil && f.Op != "bye"; f, err = w.next(ctx) {
			if f.ID == 0 {
				h.storm.t.Errorf("%s has got %+v", h.name, f)
				return
			}
			answers <- f
		}
	}()
	defer func() {
		w.close()
		for range answers { // until the reader has ended
		}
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
		case choice < 3:
			ok = h.hold(ctx, w, answers, "/presence/"+alwaysHeld+h.name, true)
		default:
			ok = h.hold(ctx, w, answers, fmt.Sprintf("/presence/viewing/%d/%s", h.rng.IntN(2), h.name), choice < 7)
		}
	}
}

// hold gives a subject a new value, or lets go of it. It returns false if the node has not taken that.
func (h *stormHolder) hold(ctx context.Context, w *wire, answers <-chan *frame, subject string, withValue bool) bool {
	op := map[string]any{"op": "hold", "id": 1, "subject": subject}
	h.values++
	value := fmt.Sprint(h.values)
	if withValue {
		op["text"] = value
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
	if withValue {
		h.held[subject] = heldKey{strings.TrimPrefix(f.Subject, "/presence/"), value, h.node}
	} else {
		delete(h.held, subject)
	}
	return true
}
