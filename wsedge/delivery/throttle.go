package delivery

import (
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/wsedge/internal/flow"
	"github.com/tidewire/tidewire/wsedge/socket"
	"github.com/tidewire/tidewire/wsedge/wsframe"
)

// This file applies flow control to a subscriber. While its flow.Window is full, the subscriber is throttled: a flush
// sends answers, but reads no cursors.

const (
	// throttleTick is how often a throttled subscriber is flushed without a pong, in milliseconds, because time alone
	// may open its window or show that it is too slow.
	throttleTick = 100
	// streamUnsent replaces socket.MaxUnsent for an event stream with a list. Such a stream has no pongs, so only its
	// socket can show a backlog.
	streamUnsent = 8 << 10
)

// A pongReader is an Owner that calls Pong, Received and MessageEnded. Other owners have no flow control.
type pongReader interface {
	// IsWorking reports whether it is carrying out an op, during which it reads nothing.
	IsWorking() bool
	// IsReceiving reports whether it has read only a part of a message.
	IsReceiving() bool
}

// startFlowControl is called for each new subscription. Subscriber.mu is held.
func (s *Subscriber) startFlowControl(sub *Subscription, now int64) {
	_, readsPongs := s.owner.(pongReader)
	switch {
	case s.Stream && sub.state:
		socket.LimitUnsentTo(s.Conn, streamUnsent)
	case !s.Stream && readsPongs && s.pacer.flow.Start(now):
		s.ping(now)
	}
}

// ping asks the client to acknowledge the records that were sent. Subscriber.mu is held.
func (s *Subscriber) ping(now int64) {
	frame := s.pacer.flow.AppendPing(append(make([]byte, 0, 2+flow.PayloadSize), wsframe.Ping, flow.PayloadSize), now)
	// A client cannot answer in the middle of a frame. Some libraries stop reading until they can, and coder/websocket
	// closes the connection after five seconds. So one ping after the message stands for all that were due during it.
	owner, ok := s.owner.(pongReader)
	s.pacer.pingDeferred = ok && owner.IsReceiving()
	if !s.pacer.pingDeferred && !s.Ending() {
		s.writer.addFrame(frame)
	}
}

// MessageEnded reports that a message from the client is complete.
func (s *Subscriber) MessageEnded() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.pacer.pingDeferred {
		s.ping(mono.Milliseconds())
		s.Enqueue()
	}
}

// Pong takes the payload of a WebSocket pong from the client.
func (s *Subscriber) Pong(payload []byte) {
	s.mu.Lock()
	now := mono.Milliseconds()
	s.pacer.flow.Pong(payload, now)
	throttled := s.pacer.isThrottled()
	releasesRecords := throttled && s.pacer.flow.Room(now) > 0
	s.mu.Unlock()
	// Linux delays an acknowledgement by 40 ms unless data carries it. Until then, a client with Nagle's algorithm, such as
	// OkHttp, holds back its next op, or the pong that would open the window. Heartbeats are too rare for that to matter.
	if !releasesRecords && len(payload) == flow.PayloadSize {
		socket.AckNow(s.Conn)
	}
	if throttled {
		s.Enqueue()
	}
}

// Received counts bytes from the client.
func (s *Subscriber) Received(n int) {
	s.mu.Lock()
	s.pacer.flow.Received(n, mono.Milliseconds())
	s.mu.Unlock()
}

// throttle makes the active cursors wait if the window is full, and reports whether they must. Subscriber.mu is held.
func (s *Subscriber) throttle(now int64) bool {
	if s.pacer.flow.Room(now) > 0 {
		return false
	}
	if owner, ok := s.owner.(pongReader); ok && owner.IsWorking() {
		s.pacer.flow.Obstructed(now)
	}
	if s.pacer.throttle(now) {
		s.svc.throttled.add(s)
	}
	// The tick slows down, so that clients that read nothing cost little.
	s.WakeAt(now + min(max(throttleTick, s.pacer.flow.Silence(now)/16), maxDelay))
	return true
}

// unthrottle is called when no cursor waits any more. Subscriber.mu is held.
func (s *Subscriber) unthrottle() {
	if s.pacer.unthrottle() {
		s.svc.throttled.remove(s)
	}
}
