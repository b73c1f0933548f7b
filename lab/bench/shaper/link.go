// Package shaper delays, queues and drops IP packets, as a mobile network does. A TCP relay could
// not stand in for it, because a relay hides loss and the round trip from the sender's TCP.
package shaper

import (
	"math/rand/v2"
	"time"
)

// A Link describes the network between one client and its server. Rates are bits per second, and
// include the headers of IP and TCP.
type Link struct {
	Down, Up  int
	RoundTrip time.Duration
	Loss      float64 // share of the packets that are lost, in each direction
	// UpQueue is how long the uplink's queue is, if that is more than the usual second.
	UpQueue time.Duration
}

// A queue holds a second of its link's rate. The minimum lets TCP's initial window pass a slow link.
const (
	queueTime     = time.Second
	minQueueBytes = 32 << 10
)

// A queue is one direction of a link: a drop-tail queue, followed by a constant delay. It has no
// clock, so the same seed and packets give the same result.
type queue struct {
	rate    int
	delay   time.Duration
	length  time.Duration
	loss    float64
	random  *rand.Rand
	idleAt  time.Duration // when the link has sent all packets that it has accepted
	packets []packet
}

type packet struct {
	data []byte
	due  time.Duration
}

func newQueues(l Link, seed uint64) (down, up *queue) {
	direction := func(rate int, length time.Duration, stream uint64) *queue {
		return &queue{rate: rate, delay: l.RoundTrip / 2, length: length, loss: l.Loss, random: rand.New(rand.NewPCG(seed, stream))}
	}
	return direction(l.Down, queueTime, 0), direction(l.Up, max(queueTime, l.UpQueue), 1)
}

func (q *queue) sendTime(bytes int) time.Duration {
	return time.Duration(bytes) * 8 * time.Second / time.Duration(q.rate)
}

// push accepts or drops a packet. One that is lost has still taken its time on the link.
func (q *queue) push(now time.Duration, data []byte) {
	sent := max(now, q.idleAt) + q.sendTime(len(data))
	if sent-now > max(q.length, q.sendTime(minQueueBytes)) {
		return
	}
	q.idleAt = sent
	if q.random.Float64() >= q.loss {
		q.packets = append(q.packets, packet{data, sent + q.delay})
	}
}

// pop returns the next packet if it is due.
func (q *queue) pop(now time.Duration) (p packet, ok bool) {
	if len(q.packets) == 0 || q.packets[0].due > now {
		return packet{}, false
	}
	p, q.packets[0] = q.packets[0], packet{}
	q.packets = q.packets[1:]
	return p, true
}
