// Package waitctx puts off the cost of waiting until a call really waits. Most calls for a client could wait for Kafka
// or another node, and hardly any does.
//
// It relies on a convention of Go: code that waits asks its context for the Done channel first. Code that asks without
// need is only less efficient.
package waitctx

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// OnWait returns a context that calls f whenever somebody may be about to wait with it. Any goroutine may cause that,
// and f must not block.
func OnWait(ctx context.Context, f func()) context.Context { return &observed{ctx, f} }

type observed struct {
	context.Context
	onWait func()
}

func (c *observed) Done() <-chan struct{} {
	c.onWait()
	return c.Context.Done()
}

// Announce must be called before a wait that does not use ctx.
func Announce(ctx context.Context) { ctx.Done() }

// OnResume returns a context for which Resume calls f. Contexts that are derived from it do not inherit f, because they
// report no further wait, and may belong to other goroutines.
func OnResume(ctx context.Context, f func()) context.Context { return &resumable{ctx, f} }

type resumable struct {
	context.Context
	onResume func()
}

// Resume must be called between a wait and a long computation. It may block until the caller has a CPU for that.
func Resume(ctx context.Context) {
	if c, ok := ctx.(*resumable); ok {
		c.onResume()
	}
}

// Closed waits until a channel is closed. If it is closed already, that does not count as a wait. The only error is
// that of ctx.
func Closed(ctx context.Context, c <-chan struct{}) error {
	select {
	case <-c:
		return nil
	default:
	}
	select {
	case <-c:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// WithTimeout is like context.WithTimeout, but it needs no timer, and does not count as a wait, until somebody waits.
func WithTimeout(parent context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	c := &lazyTimeout{parent: parent, deadline: time.Now().Add(timeout)}
	return c, c.cancel
}

type lazyTimeout struct {
	parent   context.Context
	deadline time.Time

	mu         sync.Mutex
	timed      context.Context // It is nil until somebody waits, or finds that the context has ended.
	stop       context.CancelFunc
	isCanceled bool
}

// start creates the real context, if there is none yet. mu is held.
func (c *lazyTimeout) start() context.Context {
	if c.timed == nil {
		c.timed, c.stop = context.WithDeadline(c.parent, c.deadline)
		if c.isCanceled {
			c.stop()
		}
	}
	return c.timed
}

func (c *lazyTimeout) cancel() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.isCanceled = true
	if c.stop != nil {
		c.stop()
	}
}

func (c *lazyTimeout) Done() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.start().Done()
}

func (c *lazyTimeout) Err() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.timed == nil && !c.isCanceled && c.parent.Err() == nil && time.Until(c.deadline) > 0 {
		return nil
	}
	return c.start().Err()
}

func (c *lazyTimeout) Deadline() (time.Time, bool) {
	if earlier, ok := c.parent.Deadline(); ok && earlier.Before(c.deadline) {
		return earlier, true
	}
	return c.deadline, true
}

// Value asks the real context, because package context finds it that way, and then needs no goroutine for a child.
func (c *lazyTimeout) Value(key any) any {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.timed != nil {
		return c.timed.Value(key)
	}
	return c.parent.Value(key)
}

// ForEach calls f for 0 to n-1, in the caller's goroutine. As soon as one call waits, it makes up to limit calls at
// once. After an error it begins no more, and returns that error when all calls have ended.
func ForEach(ctx context.Context, n, limit int, f func(ctx context.Context, i int) error) error {
	var next atomic.Int64
	var failure atomic.Pointer[error]
	work := func(ctx context.Context) {
		for i := int(next.Add(1) - 1); i < n && failure.Load() == nil; i = int(next.Add(1) - 1) {
			if err := f(ctx, i); err != nil {
				failure.CompareAndSwap(nil, new(err))
			}
		}
	}
	var start sync.Once
	var workers sync.WaitGroup
	work(OnWait(ctx, func() {
		start.Do(func() {
			for range min(limit-1, n-int(next.Load())) {
				workers.Go(func() { work(ctx) })
			}
		})
	}))
	start.Do(func() {}) // A goroutine that has kept the context must not start workers later.
	workers.Wait()
	if err := failure.Load(); err != nil {
		return *err
	}
	return nil
}
