package wsedge

import (
	"time"

	"github.com/tidewire/tidewire/internal/limiter"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/wsedge/limits"
)

// meter limits how many frames of any kind and how many bytes a session reads in a second. The
// session's reader owns it.
type meter struct{ frames, bytes limiter.Rate }

// chargeBytes waits until the bytes that were just read are within the limits of the session and
// its user. Nothing is refused: the client's socket fills up, so the client can send no faster than
// the session reads.
func (s *session) chargeBytes(bytes int) {
	now, srv := mono.Now(), s.srv
	s.throttle(0, s.meter.bytes.Charge(now, bytes, srv.cfg.Limits.Bytes), srv.users.CountBytes(s.User, now, bytes, s.userBytes))
}

const (
	// opsPerFrame is how many ops in one frame count as a frame. A client that subscribes to
	// thousands of subjects at once does not notice it, but no client can escape the limit by
	// packing ops into frames.
	opsPerFrame = 16
	// authFrames is how many frames an auth counts as: verifying a token takes longer than other
	// ops, and all subscriptions are checked against its rights.
	authFrames = 50
)

// chargeFrames waits as long as this many frames require.
func (s *session) chargeFrames(frames int) {
	s.throttle(s.meter.frames.Charge(mono.Now(), frames, s.srv.cfg.Limits.Frames), 0, 0)
}

// chargeUnpacked charges a compressed message for its full size: it adds the bytes that did not
// come over the wire.
func (s *session) chargeUnpacked(size, came int) {
	if size > came {
		s.chargeBytes(size - came)
	}
}

// throttle waits until the session and its user are within their limits, but at most a second: then
// the session reads on, and the rest of the wait is added to the next one.
func (s *session) throttle(frames, bytes, user time.Duration) {
	srv := s.srv
	if frames == 0 && bytes == 0 && user == 0 {
		return
	}
	if user > 0 {
		srv.limits.Reached(limits.UserBytes)
	}
	if frames > 0 {
		srv.limits.Reached(limits.Frames)
	}
	if bytes > 0 {
		srv.limits.Reached(limits.Bytes)
	}
	s.cpu.drop()
	_ = mono.Sleep(srv.crew.Context, min(max(frames, bytes, user), time.Second))
}
