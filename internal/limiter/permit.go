package limiter

import "context"

// A Permit is one goroutine's handle on a plain semaphore, which is the buffered channel Of. It remembers
// whether it is held, so Release is always safe to call.
type Permit struct {
	Of   chan struct{}
	held bool
}

// Acquire releases the permit if it is held, and waits for a new one. So a long task lets others in between its
// steps.
func (p *Permit) Acquire(ctx context.Context) error {
	p.Release()
	if ctx.Err() != nil {
		return ctx.Err()
	}
	select { // A free permit does not count as a wait: see package waitctx.
	case p.Of <- struct{}{}:
		p.held = true
		return nil
	default:
	}
	select {
	case p.Of <- struct{}{}:
		p.held = true
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Release releases the permit if it is held.
func (p *Permit) Release() {
	if p.held {
		<-p.Of
		p.held = false
	}
}
