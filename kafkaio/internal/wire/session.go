package wire

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/segmentio/kafka-go/protocol"
)

// sessionConn is an authenticated connection to a broker that may limit how long an authentication
// is valid (connections.max.reauth.ms, or the lifetime of a token; KIP-368). Such a broker closes
// the connection at the first request after that time. So when most of the time has passed, the
// next request waits until we have authenticated again on the same connection. The code that uses
// the connection does not notice. This includes kafka-go's own connections: kafka-go never
// authenticates again, and would lose its membership of the group with each session.
//
// No timer is needed: a broker checks a session's end only when a request arrives, and allows an
// expired session to be renewed.
//
// A renewal needs the connection for itself, so it waits until no answer is outstanding. All
// our connections have one request at a time.
type sessionConn struct {
	net.Conn
	client   *Client
	addr     string
	versions map[protocol.ApiKey]int16

	asked, answered atomic.Int64 // requests started, answers read completely
	in              frames       // owned by the goroutine that reads

	// Owned by the goroutine that writes.
	out     frames
	renewAt time.Time // zero: never
	endAt   time.Time
	broken  error

	mu       sync.Mutex
	readBy   time.Time // the deadlines that the user has set; a renewal has its own
	writeBy  time.Time
	renewing bool
	stopped  bool // a deadline in the past was set during the renewal
}

const (
	// renewShare is the share of a session's time after which it is renewed. A random part of
	// renewSpread is added, so that connections do not all renew at the same moment. A token is
	// used for a smaller share of its time (see tokenCache), so when a session that ends with its
	// token is renewed, there is a new token.
	renewShare, renewSpread = 0.70, 0.10
	// minRenewal is slightly more than Kafka's minimum time between two authentications of a
	// connection.
	minRenewal = 1050 * time.Millisecond
	// renewRetry is the wait before another attempt if there were no credentials for a renewal.
	renewRetry = time.Second
)

// errSessionEnded: the broker would refuse the request, because the session has ended and there
// were no credentials to renew it.
var errSessionEnded = errors.New("the session with the broker has ended and could not be renewed")

var errHungUp = errors.New("the broker closed the connection")

func newSessionConn(c *Client, conn net.Conn, addr string, versions map[protocol.ApiKey]int16, lifetime time.Duration) *sessionConn {
	s := &sessionConn{Conn: conn, client: c, addr: addr, versions: versions}
	s.setLifetime(lifetime)
	return s
}

// setLifetime sets when the session ends, and when to renew it. A lifetime of 0 means without
// limit.
func (s *sessionConn) setLifetime(lifetime time.Duration) {
	s.renewAt, s.endAt = time.Time{}, time.Time{}
	if lifetime <= 0 {
		return
	}
	now := time.Now()
	share := renewShare + renewSpread*rand.Float64()
	s.renewAt = now.Add(max(time.Duration(share*float64(lifetime)), minRenewal))
	s.endAt = now.Add(lifetime)
}

// Write sends a part of a request. Before the first part, it renews the session if that is due.
func (s *sessionConn) Write(b []byte) (int, error) {
	if s.broken != nil {
		return 0, s.broken
	}
	if s.out.between() {
		if !s.renewAt.IsZero() && time.Now().After(s.renewAt) && s.asked.Load() == s.answered.Load() {
			if err := s.renew(); err != nil {
				s.broken = fmt.Errorf("renew the session with broker %s: %w", s.addr, err)
				return 0, s.broken
			}
		}
	}
	n, err := s.Conn.Write(b)
	started, _ := s.out.pass(b[:n])
	s.asked.Add(started)
	return n, err
}

func (s *sessionConn) Read(b []byte) (int, error) {
	n, err := s.Conn.Read(b)
	_, ended := s.in.pass(b[:n])
	s.answered.Add(ended)
	return n, err
}

// renew authenticates again. After an error the connection cannot be used any more.
func (s *sessionConn) renew() error {
	s.mu.Lock()
	s.renewing, s.stopped = true, isPast(s.writeBy)
	limit := time.Now().Add(s.client.cfg.DialTimeout)
	if !s.writeBy.IsZero() && s.writeBy.Before(limit) {
		limit = s.writeBy
	}
	s.mu.Unlock()
	defer s.renewed()
	ctx, cancel := context.WithDeadline(context.Background(), limit)
	defer cancel()
	session, first, err := startSASL(ctx, s.addr, s.client.cfg.SASL)
	if err != nil {
		now := time.Now()
		if left := s.endAt.Sub(now); left > 0 {
			s.renewAt = now.Add(min(renewRetry, left/2))
			s.client.cfg.Log.Warn().Err(err).Str("broker", s.addr).Dur("left_ms", left).
				Msg("the session with the broker cannot be renewed yet")
			return nil
		}
		return fmt.Errorf("%w: %w", errSessionEnded, err)
	}
	conn := protocol.NewConn((*renewalConn)(s), s.client.cfg.ClientID)
	conn.SetVersions(s.versions)
	lifetime, err := authenticate(ctx, conn, s.client.cfg.SASL, session, first)
	if isEOF(err) {
		// The broker is stopping. authenticate takes this for refused credentials, which is
		// right only on a new connection.
		err = errHungUp
	}
	endSASL(s.addr, session, err)
	if err != nil {
		return err
	}
	s.setLifetime(lifetime)
	return nil
}

// renewed applies the deadlines that were set during the renewal.
func (s *sessionConn) renewed() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.renewing = false
	_ = s.Conn.SetReadDeadline(s.readBy)
	_ = s.Conn.SetWriteDeadline(s.writeBy)
}

func (s *sessionConn) SetDeadline(t time.Time) error { return s.deadline(t, true, true) }

func (s *sessionConn) SetReadDeadline(t time.Time) error { return s.deadline(t, true, false) }

func (s *sessionConn) SetWriteDeadline(t time.Time) error { return s.deadline(t, false, true) }

// deadline sets deadlines. During a renewal they are applied after it, except for a deadline in the
// past, which means: stop.
func (s *sessionConn) deadline(t time.Time, read, write bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if read {
		s.readBy = t
	}
	if write {
		s.writeBy = t
	}
	switch {
	case s.renewing && !isPast(t):
		return nil
	case s.renewing:
		s.stopped = true
		return s.Conn.SetDeadline(t)
	case read && write:
		return s.Conn.SetDeadline(t)
	case read:
		return s.Conn.SetReadDeadline(t)
	}
	return s.Conn.SetWriteDeadline(t)
}

func isPast(t time.Time) bool { return !t.IsZero() && !t.After(time.Now()) }

// renewalConn is the connection below a sessionConn, for the renewal's own requests.
type renewalConn sessionConn

func (r *renewalConn) Read(b []byte) (int, error)         { return r.Conn.Read(b) }
func (r *renewalConn) Write(b []byte) (int, error)        { return r.Conn.Write(b) }
func (r *renewalConn) Close() error                       { return r.Conn.Close() }
func (r *renewalConn) LocalAddr() net.Addr                { return r.Conn.LocalAddr() }
func (r *renewalConn) RemoteAddr() net.Addr               { return r.Conn.RemoteAddr() }
func (r *renewalConn) SetReadDeadline(t time.Time) error  { return r.SetDeadline(t) }
func (r *renewalConn) SetWriteDeadline(t time.Time) error { return r.SetDeadline(t) }

func (r *renewalConn) SetDeadline(t time.Time) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.stopped {
		t = time.Unix(1, 0)
	}
	return r.Conn.SetDeadline(t)
}

// frames follows a stream of Kafka frames, which may be split anywhere.
type frames struct {
	head [4]byte // length of the current frame
	have int     // bytes of head
	left int64   // bytes of the frame that have not been seen yet
}

// between reports whether the stream is between two frames.
func (f *frames) between() bool { return f.have == 0 && f.left == 0 }

// pass counts the frames that start and end in b. It can trust their lengths: frameGuard has
// checked those of the broker's frames, and the others are ours.
func (f *frames) pass(b []byte) (started, ended int64) {
	for len(b) > 0 {
		if f.left > 0 {
			n := min(f.left, int64(len(b)))
			f.left -= n
			b = b[n:]
			if f.left == 0 {
				ended++
			}
			continue
		}
		if f.have == 0 {
			started++
		}
		n := copy(f.head[f.have:], b)
		f.have += n
		b = b[n:]
		if f.have < len(f.head) {
			break
		}
		f.have = 0
		if f.left = int64(binary.BigEndian.Uint32(f.head[:])); f.left == 0 {
			ended++
		}
	}
	return started, ended
}

var (
	_ net.Conn = (*sessionConn)(nil)
	_ net.Conn = (*renewalConn)(nil)
)
