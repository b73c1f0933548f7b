package bench

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/mono"
)

// failurePause keeps a phone whose room has failed from filling the cores with its next attempts.
const failurePause = 100 * time.Millisecond

// phones are the clients of the scenarios wake-…. Each has slept since before the topic's first record.
type phones struct {
	topic  *wakeTopic
	setup  wakeSetup
	addr   string
	offer  string     // The phones offer these WebSocket extensions, if any.
	vector [][3]int64 // It has the position before the first record of each partition.
	woken  atomic.Int64

	rooms        int // The phones open one of so many rooms. If it is zero, they resume.
	failed       atomic.Int64
	firstFailure atomic.Pointer[error]

	isAtCentrifugo bool
}

// subject returns a subject of the topic to which the phones subscribe.
func (p *phones) subject(key string) string {
	if p.setup.isMapped {
		return "/" + mappedTopic + "/" + key
	}
	return "/" + p.topic.topic + "/" + key
}

// subscribe sends a sub over a new WebSocket, and passes each frame to handle until that is done.
func (p *phones) subscribe(ctx context.Context, sub map[string]any, handle func(frame []byte) (isDone bool, err error)) error {
	sub["op"] = "sub"
	op, err := json.Marshal(sub)
	if err != nil {
		return err
	}
	return p.exchange(ctx, "/ws", op, handle)
}

func (p *phones) exchange(ctx context.Context, path string, op []byte, handle func([]byte) (bool, error)) error {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", p.addr)
	if err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	c := newListClient(p.addr)
	c.conn, c.path, c.offer = conn, path, p.offer
	c.in.Reset(conn)
	err = c.follow(op, handle)
	if err != nil {
		return fmt.Errorf("%.200s: %w", op, cmp.Or(context.Cause(ctx), err))
	}
	return nil
}

// prepare chooses the phones' node. It asks where the topic begins, and warms the node up with lone phones.
func (p *phones) prepare(ctx context.Context, addr string, rooms int, warmup time.Duration) error {
	p.addr, p.rooms = addr, rooms
	if p.vector == nil && !p.isAtCentrifugo {
		if err := p.findStart(ctx); err != nil {
			return err
		}
	}
	_, err := p.lone(ctx, warmup)
	p.failed.Store(0)
	p.firstFailure.Store(nil)
	return err
}

// findStart asks the node where the topic begins.
func (p *phones) findStart(ctx context.Context) error {
	return p.subscribe(ctx, map[string]any{"subject": p.subject("*"), "since": "1d"}, func(frame []byte) (bool, error) {
		if !bytes.HasPrefix(frame, []byte(`{"op":"subbed"`)) {
			return false, nil
		}
		var subbed struct{ At [][3]int64 }
		err := json.Unmarshal(frame, &subbed)
		p.vector = subbed.At
		return true, err
	})
}

// next returns another of the names. The step from one to the next is a large prime, because neighbours share batches.
func (p *phones) next(names []string) string {
	return names[p.woken.Add(1)*2_147_483_647%int64(len(names))]
}

// wakeNext lets another phone resume or open a room, and appends the milliseconds until it is live. A room that fails
// is only counted.
func (p *phones) wakeNext(ctx context.Context, waits []float64) (_ []float64, err error) {
	var took float64
	if p.rooms > 0 {
		took, err = p.openRoom(ctx, p.rooms)
	} else {
		took, err = p.resume(ctx)
	}
	if errors.Is(err, errRoomFailed) {
		p.failed.Add(1)
		p.firstFailure.CompareAndSwap(nil, new(err))
		return waits, mono.Sleep(ctx, failurePause)
	}
	return append(waits, took), err
}

// resume resumes another phone, and returns the milliseconds until it is live.
func (p *phones) resume(ctx context.Context) (float64, error) {
	name := p.next(p.topic.phones)
	if p.isAtCentrifugo {
		commands := `{"id":1,"connect":{}}` + "\n" + `{"id":2,"subscribe":{"channel":"` + name + `","recover":true}}`
		check, began := newResumeCheck(name, p.topic.each, true), time.Now()
		err := p.exchange(ctx, centrifugoPath, []byte(commands), check.centrifugoFrame)
		return millis(time.Since(began)), err
	}
	subject, vector := p.subject(name), p.vector
	own := subject + `"`
	switch {
	case !p.setup.isSpread:
		partition := int64(bridge.PartitionFor([]byte(name), wakePartitions))
		vector = slices.DeleteFunc(slices.Clone(vector), func(at [3]int64) bool { return at[0] != partition })
	case !p.setup.isMapped:
		subject, own = subject+"/*", subject+"/"
	}
	check, began := newResumeCheck(own, p.topic.each, !p.setup.isSpread), time.Now()
	err := p.subscribe(ctx, map[string]any{"subject": subject, "resume": vector}, check.frame)
	return millis(time.Since(began)), err
}

// A resumeCheck accepts only a resume that brings each of a phone's records once, and no gap.
type resumeCheck struct {
	subject   []byte
	isOrdered bool   // The records are in one partition.
	first     uint64 // This is the number of the oldest wanted record.
	seen      []bool
	got       int
}

// newResumeCheck returns a check for records whose subjects begin with own.
func newResumeCheck(own string, records int, isOrdered bool) *resumeCheck {
	return &resumeCheck{subject: []byte(`"subject":"` + own), isOrdered: isOrdered, seen: make([]bool, records)}
}

func (c *resumeCheck) frame(frame []byte) (isLive bool, _ error) {
	switch {
	case bytes.HasPrefix(frame, []byte(`{"op":"msg"`)):
		_, n, _, found, _ := nextStamp(frame)
		n -= c.first // An older record wraps around, and is refused like one too many.
		if !found || !bytes.Contains(frame, c.subject) || n >= uint64(len(c.seen)) || c.seen[n] || c.isOrdered && int(n) != c.got {
			return false, fmt.Errorf("after %d records, one is wrong, repeated or out of order: %.200s", c.got, frame)
		}
		c.seen[n] = true
		c.got++
	case isGap(frame):
		return false, fmt.Errorf("it has a gap: %.200s", frame)
	case bytes.HasPrefix(frame, []byte(`{"op":"live"`)):
		if c.got != len(c.seen) {
			return false, fmt.Errorf("it is live after %d of %d records", c.got, len(c.seen))
		}
		return true, nil
	}
	return false, nil
}

// centrifugoFrame checks the reply to a subscription, which has all recovered records.
func (c *resumeCheck) centrifugoFrame(frame []byte) (isLive bool, _ error) {
	_, reply, isReply := bytes.Cut(frame, []byte(`{"id":2,`))
	if !isReply {
		return false, nil
	}
	for _, n, rest, found, _ := nextStamp(reply); found; _, n, rest, found, _ = nextStamp(rest) {
		if int(n) != c.got {
			return false, fmt.Errorf("after %d records, one is repeated or out of order", c.got)
		}
		c.got++
	}
	if c.got != len(c.seen) || !bytes.Contains(reply, []byte(`"recovered":true`)) {
		return false, fmt.Errorf("it has a gap, with %d of %d records: %.200s", c.got, len(c.seen), reply)
	}
	return true, nil
}

// isGap reports whether a frame of a resume says that records are missing.
func isGap(frame []byte) bool {
	return bytes.HasPrefix(frame, []byte(`{"op":"gap"`)) ||
		bytes.HasPrefix(frame, []byte(`{"op":"subbed"`)) && !bytes.Contains(frame, []byte(`"recovered":true`))
}

// lone wakes one phone after the other during a window, and returns their waits. After each the node rests for as long
// as it took, so that no phone waits for the replay rate that the one before has used.
func (p *phones) lone(ctx context.Context, window time.Duration) (waits []float64, err error) {
	for end := time.Now().Add(window); ; {
		began := time.Now()
		waits, err = p.wakeNext(ctx, waits)
		if err == nil {
			err = mono.Sleep(ctx, min(time.Since(began), time.Second))
		}
		if err != nil || time.Now().After(end) {
			return waits, err
		}
	}
}

// readTopic reads the whole topic, and calls onRecord for each record.
func (p *phones) readTopic(ctx context.Context, onRecord func()) error {
	sub := map[string]any{"subject": p.subject("*"), "resume": p.vector}
	return p.subscribe(ctx, sub, func(frame []byte) (bool, error) {
		if bytes.HasPrefix(frame, []byte(`{"op":"msg"`)) {
			onRecord()
		} else if isGap(frame) {
			return false, fmt.Errorf("it has a gap: %.200s", frame)
		}
		return bytes.HasPrefix(frame, []byte(`{"op":"live"`)), nil
	})
}

// loneBesideReader is like lone, while another client reads the whole topic again and again.
func (p *phones) loneBesideReader(ctx context.Context, window time.Duration) ([]float64, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	var reader sync.WaitGroup
	defer reader.Wait()
	defer cancel(nil)
	reading := make(chan struct{})
	noteReading := sync.OnceFunc(func() { close(reading) })
	reader.Go(func() {
		var err error
		for err == nil {
			err = p.readTopic(ctx, noteReading)
		}
		cancel(err)
	})
	select {
	case <-reading:
	case <-ctx.Done():
	}
	waits, err := p.lone(ctx, window)
	return waits, cmp.Or(context.Cause(ctx), err)
}

// crowd keeps a number of phones waking during a window, and returns their waits once the last one is live. Without
// those that end after the window, a build whose phones need longer than the window would have served none.
func (p *phones) crowd(ctx context.Context, atATime int, window time.Duration) ([]float64, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	waits, end := make([][]float64, atATime), time.Now().Add(window)
	var all sync.WaitGroup
	for i := range waits {
		all.Go(func() {
			for isFirst := true; isFirst || time.Now().Before(end); isFirst = false {
				var err error
				waits[i], err = p.wakeNext(ctx, waits[i])
				if err != nil {
					cancel(err)
					return
				}
			}
		})
	}
	all.Wait()
	return slices.Concat(waits...), context.Cause(ctx)
}
