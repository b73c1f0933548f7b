package door

import (
	"context"
	"runtime"
	"sync"
	"time"

	"github.com/tidewire/tidewire/internal/sched"
)

// hellos decides when the node answers the first message of a TLS handshake. It has two queues, so an address that begins
// many handshakes, and perhaps finishes none, fills only the window of the overflow queue.
type hellos struct {
	normal, overflow helloQueue

	mu       sync.Mutex
	inNormal map[sched.User]int
}

// answersPerThread is the initial window. It keeps the permits busy at a round trip of a few hundred milliseconds.
const answersPerThread = 256

func (h *hellos) init() {
	h.inNormal = make(map[sched.User]int)
	for _, q := range [...]*helloQueue{&h.normal, &h.overflow} {
		q.window.initial, q.ended = answersPerThread*runtime.GOMAXPROCS(0), make(chan struct{}, 1)
	}
}

// join returns the queue for a handshake, at whose end leave must be called. A connection that will only be told why it
// is refused gets the overflow queue, or the retries of refused clients would overtake all who are admitted.
func (h *hellos) join(who sched.User, isRefused bool) (q *helloQueue, leave func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if isRefused || h.inNormal[who] >= sched.MaxNormalWaiters {
		return &h.overflow, func() {}
	}
	h.inNormal[who]++
	return &h.normal, func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.inNormal[who]--
		if h.inNormal[who] == 0 {
			delete(h.inNormal, who)
		}
	}
}

// A helloQueue has the hellos that wait for room in an answerWindow, and for the CPU.
type helloQueue struct {
	first sched.ConnectionMutex // Only its holder waits for those, so the handshakes that have begun are not behind a crowd.
	ended chan struct{}         // It has one slot, and wakes that holder.

	mu     sync.Mutex
	window answerWindow
}

// begin waits until a hello may be answered, and acquires cpu. Unless it returns the error of ctx, end must follow.
func (q *helloQueue) begin(ctx context.Context, who sched.User, cpu *sched.Permit) (*answer, error) {
	if err := q.first.Lock(ctx, who); err != nil {
		return nil, err
	}
	defer q.first.Unlock()
	for wait := q.untilRoom(); wait > 0; wait = q.untilRoom() {
		select {
		case <-q.ended:
		case <-time.After(wait):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	if err := cpu.Acquire(ctx); err != nil {
		return nil, err
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	return new(q.window.begin(time.Now())), nil
}

func (q *helloQueue) untilRoom() time.Duration {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.window.untilRoom(time.Now())
}

func (q *helloQueue) end(a answer, isFinished bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.window.end(a, isFinished, time.Now())
	select {
	case q.ended <- struct{}{}:
	default:
	}
}
