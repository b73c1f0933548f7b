package delivery

import (
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/wsframe"
)

// This file queues frames that are for one client alone, and counts the memory of all that waits for it.

// SendLocked is Send for callers that hold the lock. They must call Enqueue afterwards.
func (s *Subscriber) SendLocked(m protocol.Message) { s.writer.addMessage(s.Protocol, m) }

// Send sends a message to the client, unless the connection is ending.
func (s *Subscriber) Send(m protocol.Message) {
	s.mu.Lock()
	if !s.Ending() {
		s.SendLocked(m)
	}
	s.mu.Unlock()
	s.Enqueue()
}

// SendFrame sends a frame after the waiting answers: one of WebSocket's control frames, or an
// answer that was too long to be made with the lock held.
func (s *Subscriber) SendFrame(frame []byte) {
	s.mu.Lock()
	if !s.Ending() {
		s.writer.addFrame(frame)
		if len(frame) > 0 && frame[0] == wsframe.Close {
			s.beginClosing()
		}
	}
	s.mu.Unlock()
	s.Enqueue()
}

// SendRecordsLocked sends an answer with records of op's subject. If the client loses the right to
// them, it gets no more of the answer, see Withhold. The result stands for the answer in Readings
// until everything is sent. It is nil if no right has to be watched. The lock is held. The caller
// must call Enqueue.
func (s *Subscriber) SendRecordsLocked(op *protocol.Op, frame []byte) (answer *Subscription) {
	if s.Ending() {
		return nil
	}
	if s.Revocable {
		answer = &Subscription{Subject: op.Subject, Text: op.Text, answer: true}
	}
	s.writer.addRecords(frame, answer)
	return answer
}

// TakeReservedLocked replaces n bytes of limits.State.Reserve by what is now kept for the client. It does so in
// one step, so that the memory counts neither twice nor as free in between. The lock is held.
func (s *Subscriber) TakeReservedLocked(n int) {
	s.held += n
	s.updateHeld()
}

// Preface sends bytes before everything else. Call it before the first flush.
func (s *Subscriber) Preface(b []byte) {
	s.mu.Lock() // replays may already run
	s.writer.keepRest(b, nil)
	s.busy.welcomedAt = mono.Milliseconds()
	s.updateHeld()
	s.mu.Unlock()
}

// Beat adds a heartbeat of the client's protocol, a WebSocket ping, or both. No heartbeat is needed
// while something else waits to be sent. A ping is, because some clients accept nothing else as a
// sign of life. It returns false if it added nothing. The lock is held.
func (s *Subscriber) Beat(heartbeat, ping bool) bool {
	busy := s.pacer.isBlocked() || len(s.writer.control) > 0
	if busy && (s.Stream || !ping) {
		return false
	}
	switch {
	case !ping:
	case s.wrapper != nil:
		s.reportProgressToWrapper()
	default:
		s.reportProgress()
	}
	// The heartbeat comes first, because only the first frame in control decides whether a flush counts for lastText.
	if heartbeat && !busy {
		s.heartbeat(mono.Milliseconds())
	}
	if ping && !s.Stream {
		s.writer.addFrame([]byte{wsframe.Ping, 0})
		if s.pacer.flow.AwaitsPong() { // A client may answer only the last ping.
			s.ping(mono.Milliseconds())
		}
	}
	return true
}

// heartbeat makes the next flush send a heartbeat of the client's protocol. Subscriber.mu is held.
func (s *Subscriber) heartbeat(now int64) {
	if s.busy.hasDeadline { // A plain heartbeat would cancel the deadline, so the next check is made now.
		s.busy.checkAt = now
	} else {
		s.SendLocked(protocol.Heartbeat{})
	}
}

// WaitRoom blocks the session's reader while too many answers wait for the client.
func (s *Subscriber) WaitRoom() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.updateHeld(); s.writer.isOverLimit(s.svc.Limits) && !s.Ending(); s.updateHeld() {
		s.writer.awaitRoom(&s.mu)
	}
}

// Kept is how many bytes are kept in memory until they can be written to the socket.
type Kept struct {
	Answers  int // and other frames for this client alone
	Rest     int // of a frame that was begun
	Sealed   int // encrypted by TLS
	Copied   int // being written by a goroutine, see writeCopy
	Replayed int // read from Kafka
}

// Kept returns what is kept for the client. The lock is held.
func (s *Subscriber) Kept() Kept {
	k := s.writer.kept()
	if s.backlog != nil {
		k.Replayed = s.backlog.bytes
	}
	return k
}

// updateHeld updates limits.State.Held after a change of what is kept. mu is held.
func (s *Subscriber) updateHeld() {
	k := s.Kept()
	n := k.Answers + k.Rest + k.Sealed + k.Copied + k.Replayed
	if n != s.held {
		s.svc.Limits.Held.Add(int64(n - s.held))
		s.held = n
	}
}

// lacksMemory reports whether the node cannot keep a large frame for the client, which updateHeld has already counted.
// A client that exceeds the limit by itself would be cut off at the same record whenever it resumes. So it may keep the
// frame if all others together are within the limit, which is true of one such client at a time. mu is held.
func (s *Subscriber) lacksMemory() bool {
	node, own := s.svc.Limits, int64(s.held)
	if own > node.PendingBytes {
		return node.PendingBytes > 0 && node.Held.Load()-own > node.PendingBytes
	}
	return node.Full()
}
