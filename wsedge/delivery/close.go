package delivery

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/tidewire/tidewire/wsedge/limits"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/socket"
)

// This file ends a connection: it leads a subscriber through the phases from phaseClosing on.

// Ending reports whether the client gets no more records. The lock is held.
func (s *Subscriber) Ending() bool { return s.phase.isEnding() }

// Close sends a bye and a close frame, then ends the connection. The client has CloseTimeout to
// read and answer the close frame, then the connection is cut.
func (s *Subscriber) Close(code int, bye, reason string) {
	s.mu.Lock()
	s.CloseLocked(code, bye, reason)
	s.mu.Unlock()
	s.Enqueue()
}

// CloseLocked is Close for callers that hold the lock.
func (s *Subscriber) CloseLocked(code int, bye, reason string) {
	if s.Ending() {
		return
	}
	retry := 1 + rand.Int64N(limits.ReconnectSpread.Milliseconds())
	nodes := slices.Clone(s.svc.Nodes) // Clients try them in order, and must not all go to the same one.
	rand.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	s.SendLocked(protocol.Bye{Reason: bye, Retry: retry, Nodes: nodes})
	s.writer.addClose(code, reason)
	s.closeCode = uint16(code)
	s.beginClosing()
	_ = s.Conn.SetReadDeadline(time.Now().Add(s.svc.CloseTimeout))
}

// CloseCode returns the code with which the node has closed the connection, or 0 if it has not. The lock is held.
func (s *Subscriber) CloseCode() int { return int(s.closeCode) }

// closeSlow disconnects a client that is too slow. Subscriber.mu is held. The caller must call
// Enqueue.
func (s *Subscriber) closeSlow() {
	if s.Ending() {
		return
	}
	s.svc.slowCloses.Add(1)
	s.svc.Log.Info().Str("session", s.Name()).Msg("disconnecting a slow client: its next record left the cache")
	s.CloseLocked(4008, "slow", "slow")
}

// beginClosing ends all subscriptions. Before it, a close frame was added to control, or nothing
// more can be sent. mu is held.
func (s *Subscriber) beginClosing() {
	s.phase.advance(phaseClosing)
	s.owner.Ends()
	for sub := range s.subs.all {
		sub.release()
	}
	s.subs.clear()
	s.queue.clear()
	s.unthrottle()
	s.setUnresponsive(false)
	s.writer.wakeReader()
}

// Abort ends a connection to which nothing more can be written. The lock is held.
func (s *Subscriber) Abort() {
	if s.phase.isAborted() {
		return
	}
	s.phase.advance(phaseAborted)
	s.beginClosing()
	s.writer.discard()
	s.updateHeld()
	s.svc.wheel.stop(s)
	s.writer.signalAllSent()
	_ = s.Conn.SetReadDeadline(time.Unix(1, 0))
}

// Withhold cuts the connection if a frame was begun whose subscription has lost its right: such a
// frame cannot be taken back. An answer with records of such a subscription counts as begun even
// while it waits in control, as it is not searched there. The lock is held.
func (s *Subscriber) Withhold(lost func(*Subscription) bool) {
	if !s.phase.isAborted() && s.writer.hasBegun(lost) {
		s.Abort()
		s.phase.advance(phaseRevoked)
		s.writer.discardSealed()
		_ = s.Conn.SetDeadline(time.Unix(1, 0)) // stops a write that is under way
	}
}

// Finish is called when the session has stopped reading. With linger, it waits up to CloseTimeout
// until everything is sent. It reports whether the node decided to end the connection.
func (s *Subscriber) Finish(linger bool) (ours bool) {
	var wait <-chan struct{}
	s.mu.Lock()
	ours = s.closeCode != 0
	if !s.Ending() {
		// The client left without a close frame.
		s.beginClosing()
	}
	if !s.phase.isAborted() && s.writer.unsent() > 0 {
		wait = s.writer.notifyAllSent()
	}
	s.mu.Unlock()
	if wait != nil && linger {
		s.Enqueue()
		select {
		case <-wait:
		case <-time.After(s.svc.CloseTimeout):
		}
	}
	return ours
}

// HangUp closes the connection after Finish. It calls free before: when the client sees the end of
// the connection, all that it used is free again.
func (s *Subscriber) HangUp(free func()) {
	s.mu.Lock()
	unsent := s.phase == phaseRevoked || s.writer.unsent() > 0
	s.Abort()
	s.mu.Unlock()
	if unsent {
		socket.DiscardUnsent(s.Conn) // the client has had enough time to read it
	}
	free()
	s.Conn.Close()
	s.mu.Lock()
	s.updateHeld() // the encrypted bytes are freed with the connection
	s.mu.Unlock()
}
