package wsedge

import (
	"runtime"
	"time"

	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/wsedge/limits"
)

// One sweep serves all sessions, in the order of a schedule. A timer for each would cost more than everything
// else that an idle session needs.

const (
	// A pulse is the time between two looks at the sessions that are blocked or in the middle of a message. It is
	// also by how much a heartbeat may be late.
	minPulse       = 10 * time.Millisecond
	maxPulse       = time.Second
	pulsesPerBeat  = 10
	beatsUntilDead = 3 // a client that answers none of this many pings, one each heartbeat, is gone
)

// sweep sends heartbeats and pings. It ends connections whose client is gone or too slow.
func (srv *Server) sweep() {
	pulse := min(max(srv.cfg.Heartbeat/pulsesPerBeat, minPulse), maxPulse).Milliseconds()
	beat := srv.cfg.Heartbeat.Milliseconds()
	timer := time.NewTimer(0)
	defer timer.Stop()
	last, awake, nextPulse := mono.Milliseconds(), int64(0), int64(0)
	var due []*session
	for {
		select {
		case <-srv.crew.Context.Done():
			return
		case <-timer.C:
		}
		now := mono.Milliseconds()
		awake, last = awakeSince(awake, last, now, beat), now
		var main bool
		due, main = srv.schedule.due(due[:0], now)
		for _, s := range due {
			s.visit(now, beat, awake, main)
		}
		if len(due) > 0 {
			clear(due)
			runtime.Gosched() // if the sweep is late, the shards write one batch before they get the next
		}
		if now >= nextPulse {
			nextPulse = now + pulse
			for _, s := range srv.schedule.reading() {
				s.checkFrameTime(now, awake)
			}
			srv.delivery.CheckSlow()
		}
		timer.Reset(time.Duration(srv.schedule.next(nextPulse)-mono.Milliseconds()) * time.Millisecond)
	}
}

// awakeSince returns since when the node has run without a pause. awake is the previous result,
// last the time of the previous look, and beat the heartbeat. All are in milliseconds.
func awakeSince(awake, last, now, beat int64) int64 {
	if now-last > beat {
		return now
	}
	return awake
}

// checkFrameTime ends the connection of a client whose message takes too long. Its arguments are those of visit.
func (s *session) checkFrameTime(now, awake int64) {
	since, limit := s.frameSince.Load(), s.srv.cfg.Limits.FrameTimeout
	if since != 0 && limit > 0 && now-max(since, awake) > limit.Milliseconds() &&
		s.frameSince.CompareAndSwap(since, 0) { // only once for each message
		s.srv.limits.Reached(limits.FrameTime)
		s.Close(4009, "frame_too_slow", "a message took too long to arrive")
	}
}

// visit sends the heartbeat and the ping that cannot wait for the next visit, and ends the connection of a client
// that is gone. awake is since when the node has run without a pause: before that it sent no pings,
// and answers may lie unread. All times are in milliseconds.
//
// What a visit between two main ones sends, the next main one sends again. From then on an idle session gets
// its heartbeat and its ping in one write, at its batch's own time of the interval.
func (s *session) visit(now, beat, awake int64, main bool) {
	slack := min(beat/pulsesPerBeat, maxPulse.Milliseconds())
	longest := beat/2 + slack
	if main && s.offPhase {
		longest = beat/2 - slack
	}
	text := s.LastText()
	heartbeat, ping := now-text > longest, now-s.lastPing > longest
	s.offPhase = !main && (heartbeat || ping)
	if !heartbeat && !ping {
		return
	}
	s.Lock()
	switch {
	case s.Ending():
	case !s.Stream && !s.working.Load() && now-max(s.lastPong.Load(), awake) > beatsUntilDead*beat && !(s.Lagging() && now-text <= beatsUntilDead*beat):
		// A client that reads slowly answers pings late. But that it reads shows that it is alive.
		s.srv.log.Debug().Str("session", s.Name()).Msg("no pongs: disconnecting the client")
		s.releaseAll() // The client has had enough time to connect again.
		s.Abort()
	case s.Beat(heartbeat, ping) && ping:
		s.lastPing = now
	}
	s.Unlock()
	s.Enqueue()
}
