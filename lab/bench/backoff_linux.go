package bench

import (
	"errors"
	"math/rand/v2"
	"time"
)

// The clients of a crowd connect as clients/js does: all at once, with a timeout for each attempt, and with
// exponential backoff and full jitter. Other clients of the load take care not to overload their server.
const (
	attemptTimeout = 10 * time.Second
	minBackoff     = 250 * time.Millisecond
	maxBackoff     = 20 * time.Second
)

var errAttemptTimeout = errors.New("the server did not answer in time")

// backOff makes a client connect after a random pause, which grows with its attempts.
func (t *thread) backOff(c *conn) {
	pause := rand.N(min(maxBackoff, minBackoff<<min(c.attempts, 10)))
	time.AfterFunc(pause, func() { t.post(func() { t.attempt(c) }) })
}

func (t *thread) attempt(c *conn) {
	if t.ended {
		return
	}
	c.attempts++
	if err := t.connect(c); err != nil {
		t.fail(err)
		return
	}
	attempt := c.attempts
	giveUp := func() {
		if c.attempts == attempt && c.state < stateOpening {
			t.lost(c, errAttemptTimeout)
		}
	}
	time.AfterFunc(attemptTimeout, func() { t.post(giveUp) })
}
