package bench

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/lab/rig"
)

const (
	// maxArrivals limits the clients of one overload, because most of them keep a connection until its end.
	maxArrivals = 15_000
	// A client that has lost its connection waits a random time up to minReconnect, doubled for each attempt, as the
	// libraries do.
	minReconnect, maxReconnect = 250 * time.Millisecond, 20 * time.Second
)

// env returns the variables with which a node has this bottleneck, and no other.
func (by bottleneck) env() []string {
	const rate = "TIDEWIRE_MAX_REPLAY_BYTES_PER_SECOND="
	switch by {
	case byRate:
		return []string{fmt.Sprint(rate, narrowReplayBytes)}
	case byCPU:
		return []string{rate + "0", "GOMAXPROCS=1"}
	}
	return nil
}

// throttleCPU stops and continues a process until ctx ends. A container's quota does the same, but needs root.
func throttleCPU(ctx context.Context, pid int) {
	for mono.Sleep(ctx, narrowCPUShare) == nil {
		_ = unix.Kill(pid, unix.SIGSTOP) // The scenario fails anyway if the node has died.
		_ = mono.Sleep(ctx, narrowCPUPeriod-narrowCPUShare)
		_ = unix.Kill(pid, unix.SIGCONT)
	}
}

// measureOverloads measures the capacity with a closed crowd, and then what the node serves of each overload.
func (b *bench) measureOverloads(ctx context.Context, s *Scenario, n *wakeNodes, pid int, v map[string]float64) error {
	ctx, cancel := context.WithCancel(ctx)
	var throttle sync.WaitGroup
	defer throttle.Wait()
	defer cancel()
	if s.wake.bottleneck == byCPU {
		throttle.Go(func() { throttleCPU(ctx, pid) })
	}
	// The first crowd uses up the rate limit's burst, which would count as capacity.
	_, err := n.phones.crowd(ctx, s.Clients, b.o.Warmup)
	if err != nil {
		return err
	}
	n.noteTraffic(v, "each", 0)
	err = n.measureCrowd(ctx, s, s.Clients, b.o.Duration, v)
	if err != nil {
		return err
	}
	capacity := v[s.wake.rateMetric()]
	if capacity == 0 {
		return errors.New("no room has opened, so the capacity is unknown")
	}
	for _, overload := range overloads {
		load := openLoad{phones: n.phones, rate: overload.factor * capacity, window: b.o.Duration}
		if err := load.run(ctx); err != nil {
			return err
		}
		v["served"+overload.suffix] = float64(load.opened) / load.window.Seconds() / capacity
		v["unanswered_s"+overload.suffix] = load.longestUnanswered.Seconds()
		if load.longestRefusal > 0 {
			v["refusal_s"+overload.suffix] = load.longestRefusal.Seconds()
		}
		b.o.Progress("  %.0f clients a second: %d rooms have opened, %d refusals, %d rooms without all records, %d lost connections",
			load.rate, load.opened, load.refusals, load.incomplete, load.lost)
	}
	return nil
}

// An openLoad lets clients arrive at a fixed rate for two windows. It counts rooms only in the second, when the node's
// queues are full.
type openLoad struct {
	phones *phones
	rate   float64 // So many clients arrive each second.
	window time.Duration
	began  time.Time

	mu                                 sync.Mutex
	opened, refusals, incomplete, lost int
	longestRefusal                     time.Duration
	longestUnanswered                  time.Duration // An attempt has waited so long when the load ended.
}

func (l *openLoad) run(ctx context.Context) error {
	arrivals := int(l.rate * 2 * l.window.Seconds())
	if arrivals > maxArrivals {
		return fmt.Errorf("%d clients would arrive, and the bench allows %d: use a shorter duration", arrivals, maxArrivals)
	}
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	l.began = time.Now()
	running, cancel := context.WithTimeout(ctx, 2*l.window)
	defer cancel()
	var clients sync.WaitGroup
	for i := range arrivals {
		due := l.began.Add(time.Duration(float64(i) / l.rate * float64(time.Second)))
		if mono.Sleep(running, time.Until(due)) != nil {
			break
		}
		clients.Go(func() {
			if err := l.openRoom(running); err != nil {
				fail(err)
			}
		})
	}
	clients.Wait()
	return context.Cause(ctx)
}

func (l *openLoad) note(change func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	change()
}

// openRoom is one client. It tries until its room is live or ctx ends, and returns an error only for a wrong answer.
func (l *openLoad) openRoom(ctx context.Context) error {
	subject := l.phones.subject(l.phones.next(l.phones.topic.rooms))
	for pause := minReconnect; ; pause = min(2*pause, maxReconnect) {
		a := roomAttempt{load: l, subject: subject, asked: time.Now()}
		err := a.connect(ctx)
		switch {
		case err == nil:
			if time.Since(l.began) >= l.window {
				l.note(func() { l.opened++ })
			}
			return nil
		case errors.Is(a.wrong, errRoomFailed):
			l.note(func() { l.incomplete++ })
			return nil
		case a.wrong != nil:
			return a.wrong
		case ctx.Err() != nil:
			if !a.asked.IsZero() {
				l.note(func() { l.longestUnanswered = max(l.longestUnanswered, time.Since(a.asked)) })
			}
			return nil
		}
		l.note(func() { l.lost++ })
		if mono.Sleep(ctx, rand.N(pause)) != nil {
			return nil
		}
	}
}

// A roomAttempt is one connection of such a client.
type roomAttempt struct {
	load    *openLoad
	subject string
	asked   time.Time // It began to connect then, or sent its last sub. It is zero while the client waits for retry_ms.
	wrong   error     // The node has answered, but neither with the room nor with retry_ms.
}

func (a *roomAttempt) connect(ctx context.Context) error {
	l := a.load
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", l.phones.addr)
	if err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	// Thousands of these wait at once, so the buffer is small.
	c := &listClient{addr: l.phones.addr, path: "/ws", conn: conn, in: bufio.NewReader(conn), buffer: make([]byte, 8<<10)}
	sub := fmt.Appendf(nil, `{"op":"sub","subject":%q,"last":%d}`, a.subject, roomLast)
	c.onError = func(frame []byte) error {
		var refusal struct {
			RetryMS int64 `json:"retry_ms"`
		}
		if json.Unmarshal(frame, &refusal) != nil || refusal.RetryMS <= 0 {
			a.wrong = fmt.Errorf("%w %.200q", errNodeSays, frame)
			return a.wrong
		}
		l.note(func() { l.refusals, l.longestRefusal = l.refusals+1, max(l.longestRefusal, time.Since(a.asked)) })
		a.asked = time.Time{}
		if err := mono.Sleep(ctx, time.Duration(refusal.RetryMS)*time.Millisecond); err != nil {
			return err
		}
		a.asked = time.Now()
		return c.send(rig.OpText, sub)
	}
	check := newRoomCheck(a.subject, true)
	return c.follow(sub, func(frame []byte) (isLive bool, err error) {
		isLive, err = check.frame(frame)
		a.wrong = cmp.Or(a.wrong, err)
		return isLive, err
	})
}
