package delivery

import "github.com/tidewire/tidewire/wsedge/socket"

// This file writes a flush to a socket with TLS. The bytes of a flush are counted as without TLS,
// before encryption: a frame counts as begun when one of its bytes was encrypted. Encrypted bytes
// that the socket did not take stay in the connection until it does.

// sendSealed sends what earlier flushes have encrypted. It returns false if the flush cannot begin:
// the socket is still full, and a goroutine waits for it, or the connection has ended.
// Subscriber.mu is held.
func (f *flusher) sendSealed(s *Subscriber) bool {
	all, err := s.sock.Send(&f.out, s.raw)
	if err != nil {
		s.Abort()
		return false
	}
	s.updateHeld() // there may be nothing else to send in this flush
	s.clearInFlight()
	if !all {
		s.block(func() error { return socket.WaitWritable(s.raw) })
	}
	return all
}

// seal encrypts the pieces of the flush, one step at a time, until the socket is full. It returns
// how many bytes it has encrypted. Subscriber.mu is held.
func (f *flusher) seal(s *Subscriber) (n int, err error) {
	if f.plain == nil {
		f.plain = make([]byte, 0, socket.SealStep)
	}
	f.plain = f.plain[:0]
	step := func() (more bool, err error) {
		if _, err := s.tls.Write(f.plain); err != nil {
			return false, err
		}
		n += len(f.plain)
		f.plain = f.plain[:0]
		return s.sock.Send(&f.out, s.raw)
	}
	for i := range f.pieces {
		p := &f.pieces[i]
		for _, b := range [...][]byte{p.head, p.buf, p.tail} {
			for len(b) > 0 {
				k := copy(f.plain[len(f.plain):socket.SealStep], b)
				f.plain = f.plain[:len(f.plain)+k]
				if b = b[k:]; len(f.plain) < socket.SealStep {
					break
				}
				if more, err := step(); err != nil || !more {
					return n, err
				}
			}
		}
	}
	if len(f.plain) > 0 {
		_, err = step()
	}
	return n, err
}
