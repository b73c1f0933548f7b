package wsedge

// This file tells flow control what the session's reader knows about the client. The lock is held for the methods of
// flow.Peer.

// maxPongsDue limits the frames that a client can save up by leaving pings unanswered.
const maxPongsDue = 1024

func (s *session) AllowsFlowControl() bool { return !s.Stream && !s.srv.cfg.NoFlowControl }

func (s *session) LastPublish() int64 { return s.lastPublish.Load() }

func (s *session) HasHolds() bool { return s.holds != nil }

// BacklogTimeout keeps a client whose link carries a ninth of its records. Presence must not wait that long.
func (s *session) BacklogTimeout() int64 {
	if s.HasHolds() {
		return 0
	}
	return 3 * beatsUntilDead * s.srv.cfg.Heartbeat.Milliseconds()
}

func (s *session) IsWorking() bool { return s.working.Load() }

func (s *session) IsReceiving() bool { return s.frameSince.Load() != 0 }

// ExpectPong allows the client one more frame, because the node has asked for it.
func (s *session) ExpectPong() {
	if s.pongsDue.Load() < maxPongsDue {
		s.pongsDue.Add(1)
	}
}

// takeDuePong reports whether the next frame is free. It may be any frame, since its kind is not known yet. Only the
// reader calls it.
func (s *session) takeDuePong() bool {
	if s.pongsDue.Load() == 0 {
		return false
	}
	s.pongsDue.Add(-1)
	return true
}
