package fairsem

import "context"

// A Slot is a place in a channel's buffer, which is given up for each new one.
type Slot struct {
	Of   chan struct{}
	held bool
}

// Next gives up the place, and waits for another.
func (s *Slot) Next(ctx context.Context) error {
	s.End()
	select {
	case s.Of <- struct{}{}:
		s.held = true
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// End gives up the place, if it has one.
func (s *Slot) End() {
	if s.held {
		<-s.Of
		s.held = false
	}
}
