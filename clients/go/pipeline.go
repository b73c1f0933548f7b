package tidewire

import "time"

// This file keeps several publishes of a subject in flight. clients/README.md has the rules.

const (
	maxInFlight = 16 // This limit is for each subject.
	// The window limits the unanswered bytes of a connection, because its pongs wait behind them on a slow link.
	minWindow, maxWindow = 2 << 10, 256 << 10
	// An acknowledgement within promptAck shows that the link has room.
	promptAck = 300 * time.Millisecond
)

// A pipeline is what one connection knows about its publishes. Client.mu guards it.
type pipeline struct {
	isOffered bool            // The node knows `follows`.
	subjects  map[string]bool // The queues of these subjects may send without waiting for answers.
	inFlight  int             // The unanswered publishes have so many bytes.
	window    int
	isLimited bool // The last publish that could have followed another did not fit into the window.
}

func newPipeline(isOffered bool) pipeline {
	return pipeline{isOffered: isOffered, subjects: map[string]bool{}, window: minWindow}
}

// fits reports whether a publish of some size may follow another.
func (l *pipeline) fits(size int) bool {
	l.isLimited = l.inFlight+size > l.window
	return !l.isLimited
}

// acked adapts the window to the time that a publish has taken.
func (l *pipeline) acked(size int, took time.Duration) {
	switch {
	case took > promptAck:
		l.window = max(l.window/2, minWindow)
	case l.isLimited:
		l.window = min(l.window+size, maxWindow)
	}
}

// sendBehind sends the publishes of a subject that may follow those in flight. mu is held.
func (c *Client) sendBehind(n *conn, subject string) {
	// A publish that cannot be sent ends at once and changes the queue, so each step reads that again.
	for i := 1; n.pipeline.subjects[subject] && i < min(len(c.asyncQueues[subject]), maxInFlight); i++ {
		previous, p := c.asyncQueues[subject][i-1], c.asyncQueues[subject][i]
		switch {
		case previous.inFlightOn != n || !p.isAsync:
			return
		case p.sentOn == n:
		case !n.pipeline.fits(len(p.frame)):
			return
		default:
			p.sendOn(n, previous.id)
		}
	}
}

// endFlight notes that the publish's attempt needs no answer any more. mu is held.
func (p *publish) endFlight() {
	if p.inFlightOn != nil {
		p.inFlightOn.pipeline.inFlight -= len(p.frame)
		p.inFlightOn = nil
	}
}

// adaptPipeline lets an answer begin or end the pipelining of the publish's queue. mu is held.
func (p *publish) adaptPipeline(n *conn, isAcked bool) {
	if isAcked {
		n.pipeline.acked(len(p.frame), time.Since(p.sentAt))
	}
	switch {
	case !p.isQueued:
	case !isAcked:
		delete(n.pipeline.subjects, p.subject)
		queue := p.c.asyncQueues[p.subject]
		for _, other := range queue[:min(len(queue), maxInFlight)] {
			other.precedesError = true
		}
	case n.pipeline.isOffered && !p.precedesError:
		n.pipeline.subjects[p.subject] = true
	}
}
