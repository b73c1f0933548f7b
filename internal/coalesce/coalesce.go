// Package coalesce combines the questions of many goroutines into few requests. A question is sent
// at once, unless the maximum number of requests is already running. Then it waits until one of
// them is answered, and the next request has all waiting questions. So a single question never
// waits, and ten thousand at once need only a few requests.
package coalesce

import (
	"context"
	"errors"
	"sync"
)

// ErrClosed is returned by an Asker that is closed.
var ErrClosed = errors.New("closed: no more requests are sent")

// An Asker sends questions Q to several places K, independently for each place. It may be used from
// any goroutine.
type Asker[K, Q comparable, A any] struct {
	// Set once.
	ask    func(ctx context.Context, place K, questions []Q) (map[Q]A, error)
	most   int
	ctx    context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup

	mu           sync.Mutex
	closed       bool
	destinations map[K]*destination[Q, A] // places with running requests
}

type destination[Q comparable, A any] struct {
	requests int // how many are running
	waiting  map[Q][]chan result[A]
}

type result[A any] struct {
	answer A
	err    error
}

// New returns an Asker that runs at most this many requests at once for each place. ask sends one
// request and returns the answers. Each question is in a request only once, even if several
// goroutines ask it. If ask returns an error, all callers with a question in that request get it.
// Close cancels the context of ask. The caller must close the Asker.
func New[K, Q comparable, A any](most int, ask func(ctx context.Context, place K, questions []Q) (map[Q]A, error)) *Asker[K, Q, A] {
	a := &Asker[K, Q, A]{ask: ask, most: most, destinations: map[K]*destination[Q, A]{}}
	a.ctx, a.cancel = context.WithCancel(context.Background())
	return a
}

// Ask returns the answer to a question, from a request that started after the call. If ctx ends
// first, it returns ctx's error.
func (a *Asker[K, Q, A]) Ask(ctx context.Context, at K, q Q) (A, error) {
	done := make(chan result[A], 1)
	if !a.enqueue(at, q, done) {
		done <- result[A]{err: ErrClosed}
	}
	select {
	case r := <-done:
		return r.answer, r.err
	case <-ctx.Done():
		var none A
		return none, ctx.Err()
	}
}

func (a *Asker[K, Q, A]) enqueue(at K, q Q, done chan result[A]) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.closed {
		return false
	}
	p := a.destinations[at]
	if p == nil {
		p = &destination[Q, A]{waiting: map[Q][]chan result[A]{}}
		a.destinations[at] = p
	}
	p.waiting[q] = append(p.waiting[q], done)
	if p.requests < a.most {
		p.requests++
		a.wg.Go(func() { a.serve(at, p) })
	}
	return true
}

// serve sends waiting questions until there are none.
func (a *Asker[K, Q, A]) serve(at K, p *destination[Q, A]) {
	for {
		a.mu.Lock()
		asked := p.waiting
		if len(asked) == 0 {
			if p.requests--; p.requests == 0 {
				delete(a.destinations, at)
			}
			a.mu.Unlock()
			return
		}
		p.waiting = map[Q][]chan result[A]{}
		a.mu.Unlock()
		questions := make([]Q, 0, len(asked))
		for q := range asked {
			questions = append(questions, q)
		}
		answers, err := a.ask(a.ctx, at, questions)
		for q, all := range asked {
			for _, done := range all {
				done <- result[A]{answers[q], err}
			}
		}
	}
}

// Close cancels the running requests and waits for them.
func (a *Asker[K, Q, A]) Close() {
	a.mu.Lock()
	a.closed = true
	a.mu.Unlock()
	a.cancel()
	a.wg.Wait()
}
