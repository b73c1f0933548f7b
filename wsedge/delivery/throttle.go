package delivery

import (
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/wsedge/internal/flow"
	"github.com/tidewire/tidewire/wsedge/socket"
	"github.com/tidewire/tidewire/wsedge/wsframe"
)

// This file applies flow control to a subscriber. While its flow.Window is full, the subscriber is throttled: a flush
// sends answers, but reads no cursors unless the client is unresponsive (see grant.go).
//
// Holding a record back pays only if a newer one may replace it, or if an answer may overtake it. So flow control is on
// only while a connection has a subscription that skips records or is publishing, and for a minute afterwards. Any other
// connection gets no pings for it, and only its socket limits it. The answer to a first publish therefore waits behind
// whatever is in the buffers by then. A connection with holds always has flow control, because without its pings a slow
// client cannot be told from a dead one.

const (
	// throttleTick is how often a throttled subscriber is flushed without a pong, in milliseconds, because time alone
	// may open its window or show that it is too slow.
	throttleTick = 100
	// keepFlowControl is for how many milliseconds it stays on after a publish or a list, because another is likely to
	// follow, or a backend's reply.
	keepFlowControl = 60_000
	// streamUnsent replaces socket.MaxUnsent for an event stream with a list. Such a stream has no pongs, so only its
	// socket can show a backlog.
	streamUnsent = 8 << 10
)

// startFlowControl is called for each new subscription, before its first record. Subscriber.mu is held.
func (s *Subscriber) startFlowControl(sub *Subscription, now int64) {
	s.updateFlowControl(now)
	if s.Stream && sub.state {
		socket.LimitUnsent(s.Conn, streamUnsent)
	}
}

// updateFlowControl turns flow control on if the connection gains by it now, and otherwise off. Subscriber.mu is held.
func (s *Subscriber) updateFlowControl(now int64) {
	peer := s.pacer.peer
	if !peer.AllowsFlowControl() {
		return
	}
	neededAt := max(s.pacer.listEndedAt, peer.LastPublish())
	switch gains := s.subs.skipping > 0 || peer.HasHolds() || now-neededAt < keepFlowControl; {
	case gains && s.pacer.flow.Start(now):
		s.ping(now)
	case !gains && s.pacer.flow.IsStarted():
		s.pacer.flow.Stop()
		s.pacer.pingDeferred = false
		s.setUnresponsive(false)
	}
}

// ping asks the client to acknowledge the records that were sent. Subscriber.mu is held.
func (s *Subscriber) ping(now int64) {
	frame := s.pacer.flow.AppendPing(append(make([]byte, 0, 2+flow.PayloadSize), wsframe.Ping, flow.PayloadSize), now)
	// A client cannot answer in the middle of a frame. Some libraries stop reading until they can, and coder/websocket
	// closes the connection after five seconds. So one ping after the message stands for all that were due during it.
	s.pacer.pingDeferred = s.pacer.peer.IsReceiving()
	if !s.pacer.pingDeferred && !s.Ending() {
		s.pacer.peer.ExpectPong()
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
	s.pacer.pong(payload, now)
	if !s.pacer.flow.IsUnresponsive(now) {
		s.setUnresponsive(false)
	}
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

// throttle makes the active cursors wait if the window is full, and reports whether nothing is left for another flush
// until a pong or a timer comes. Subscriber.mu is held.
func (s *Subscriber) throttle(now int64) bool {
	w := &s.pacer.flow
	if w.Room(now) > 0 {
		return false
	}
	if s.pacer.peer.IsWorking() {
		w.NotePongsBlocked(now)
	}
	if !s.pacer.isThrottled() {
		s.pacer.throttledAt = now
		s.svc.throttled.add(s)
	}
	// The tick slows down, so that clients that read nothing cost little.
	s.WakeAt(now + min(max(throttleTick, w.Silence(now)/16), maxDelay))
	s.setUnresponsive(w.IsUnresponsive(now))
	if w.ShouldRetry(now) {
		s.ping(now)
		s.heartbeat(now)
		return false
	}
	room, _ := s.room(now)
	return room == 0
}

// unthrottle is called when no cursor waits any more. Subscriber.mu is held.
func (s *Subscriber) unthrottle() {
	if s.pacer.isThrottled() {
		s.pacer.throttledAt = 0
		s.svc.throttled.remove(s)
	}
}

// setUnresponsive records whether the client has left records waiting without answering pings. Subscriber.mu is held.
func (s *Subscriber) setUnresponsive(is bool) {
	if s.pacer.unresponsive != is {
		s.pacer.unresponsive = is
		s.updateBlocked()
	}
}
