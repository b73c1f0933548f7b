package shaper

import (
	"slices"
	"testing"
	"time"
)

// arrivals returns the times of the packets that are due by a time.
func arrivals(q *queue, by time.Duration) (times []time.Duration) {
	for p, ok := q.pop(by); ok; p, ok = q.pop(by) {
		times = append(times, p.due)
	}
	return times
}

func TestRateAndDelay(t *testing.T) {
	const ms = time.Millisecond
	down, up := newQueues(Link{Down: 100_000, Up: 50_000, RoundTrip: 200 * ms}, 1)
	for _, at := range []time.Duration{0, 0, 5000 * ms} {
		down.push(at, make([]byte, 1250))
		up.push(at, make([]byte, 1250))
	}
	for _, step := range []struct {
		name string
		q    *queue
		by   time.Duration
		want []time.Duration
	}{
		{"down, too early", down, 199 * ms, nil},
		{"down", down, time.Hour, []time.Duration{200 * ms, 300 * ms, 5200 * ms}},
		{"up", up, time.Hour, []time.Duration{300 * ms, 500 * ms, 5300 * ms}},
	} {
		got := arrivals(step.q, step.by)
		if !slices.Equal(got, step.want) {
			t.Errorf("%s: packets arrive at %v, want %v", step.name, got, step.want)
		}
	}
}

func TestFullQueueDrops(t *testing.T) {
	for rate, want := range map[int]int{100_000: 32, 1_000_000: 125} {
		q, _ := newQueues(Link{Down: rate}, 1)
		for _, at := range []time.Duration{0, 3 * time.Second} {
			for range 1000 {
				q.push(at, make([]byte, 1000))
			}
			got := len(arrivals(q, time.Hour))
			if got != want {
				t.Errorf("%d bit/s: %d packets of the burst at %v arrive, want %d", rate, got, at, want)
			}
		}
	}
}

func TestUpQueueLengthensOnlyTheUplink(t *testing.T) {
	down, up := newQueues(Link{Down: 1_000_000, Up: 1_000_000, UpQueue: 4 * time.Second}, 1)
	for range 1000 {
		down.push(0, make([]byte, 1000))
		up.push(0, make([]byte, 1000))
	}
	gotDown, gotUp := len(arrivals(down, time.Hour)), len(arrivals(up, time.Hour))
	if gotDown != 125 || gotUp != 500 {
		t.Errorf("%d packets arrive down and %d up, want 125 and 500", gotDown, gotUp)
	}
}

func TestLossFollowsTheSeed(t *testing.T) {
	run := func(seed uint64) []time.Duration {
		q, _ := newQueues(Link{Down: 1_000_000, Loss: 0.05}, seed)
		for range 10_000 {
			q.push(0, []byte{0})
		}
		return arrivals(q, time.Hour)
	}
	first := run(1)
	if len(first) < 9400 || len(first) > 9600 {
		t.Errorf("%d of 10,000 packets arrive, want about 9,500", len(first))
	}
	if !slices.Equal(first, run(1)) || slices.Equal(first, run(2)) {
		t.Error("the seed must decide which packets are lost")
	}
}
