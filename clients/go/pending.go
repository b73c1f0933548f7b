package tidewire

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"time"
)

// Pending is a publish that was started with PublishAsync.
type Pending struct {
	subject string
	p       *publish
}

// PublishAsync starts to publish a message and returns at once. Messages to one subject are written
// in the order of the calls, although up to 16 of them are in flight at a time. Each
// is repeated, as by Publish, until the client is closed. Errors: ErrQueueFull, ErrClosed, or that
// the message is invalid.
func (c *Client) PublishAsync(subject string, m Message) (*Pending, error) {
	if m.Mid == "" {
		m.Mid = rand.Text()
	}
	if err := m.check(); err != nil {
		return nil, err
	}
	select {
	case c.slots <- struct{}{}:
	default:
		return nil, ErrQueueFull
	}
	p := &publish{c: c, mid: m.Mid, isAsync: true, result: make(chan publishResult, 1)}
	if err := p.begin(context.Background(), subject, m); err != nil {
		return nil, err
	}
	return &Pending{subject: subject, p: p}, nil
}

// Mid returns the message id.
func (w *Pending) Mid() string { return w.p.mid }

// Wait returns the result of the publish, with the errors of Publish. If ctx ends first, it returns
// ctx's error and the publish continues. Wait may be called again, also by several goroutines.
func (w *Pending) Wait(ctx context.Context) (Acked, error) {
	select {
	case result := <-w.p.result:
		w.p.result <- result
		return result.of(w.subject, w.p.mid)
	case <-ctx.Done():
		return Acked{Mid: w.p.mid}, context.Cause(ctx)
	}
}

// enqueue puts p behind the running calls of PublishAsync for its subject. mu is held.
func (p *publish) enqueue() {
	queue := p.c.asyncQueues[p.subject]
	if p.isAsync || len(queue) > 0 {
		p.isQueued = true
		p.c.asyncQueues[p.subject] = append(queue, p)
	}
}

// dequeue removes p from its queue, and sends the publishes that have waited only for it. A call of Publish leaves
// the queue when its turn comes, so that concurrent calls do not wait for each other. mu is held.
func (p *publish) dequeue() {
	queue := p.c.asyncQueues[p.subject]
	i := slices.Index(queue, p)
	if i < 0 {
		return
	}
	queue = slices.Delete(queue, i, i+1)
	var due []*publish
	for len(queue) > 0 && !queue[0].isAsync {
		queue[0].isQueued = false
		due = append(due, queue[0])
		queue = queue[1:]
	}
	if len(queue) == 0 {
		delete(p.c.asyncQueues, p.subject)
		if n := p.c.conn; n != nil {
			delete(n.pipeline.subjects, p.subject)
		}
	} else {
		p.c.asyncQueues[p.subject] = queue
		due = append(due, queue[0])
	}
	for _, next := range due {
		next.send()
	}
}

// awaitPublishes gives the running publishes a moment for their answers, because those that are sent will most likely
// be written.
func (c *Client) awaitPublishes() {
	c.mu.Lock()
	if c.drained == nil {
		c.drained = make(chan struct{})
		c.noteDrained()
	}
	drained := c.drained
	c.mu.Unlock()
	select {
	case <-drained:
	case <-time.After(time.Second):
	}
}

// noteDrained ends the wait of Close if no publish runs. None begins after that. mu is held.
func (c *Client) noteDrained() {
	if c.drained != nil && len(c.pubs) == 0 {
		close(c.drained)
	}
}

// unanswered returns the error for a Close that ends calls of PublishAsync, or nil if none is running. A caller of
// Publish gets its own error, but a Pending may have nobody who waits for it. mu is held.
func (c *Client) unanswered() error {
	count := 0
	for _, p := range c.pubs {
		if p.isAsync {
			count++
		}
	}
	if count == 0 {
		return nil
	}
	return fmt.Errorf("%w (%d of them): call Wait for each before Close", ErrUnanswered, count)
}

// refuseLargest is called when the server has closed a connection because of a frame that was too
// large. It ends the largest publish without an answer: sent again, it would end the next
// connection too. mu is held.
func (c *Client) refuseLargest(n *conn) {
	var largest *publish
	for _, p := range c.pubs {
		if n.calls[p.id] != nil && (largest == nil || len(p.frame) > len(largest.frame)) {
			largest = p
		}
	}
	if largest != nil {
		largest.answered(&answer{Op: "error", Code: CodeTooLarge, Message: "the server closed the connection because this message is too large"})
	}
}
